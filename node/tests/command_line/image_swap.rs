//! A container that replaces MinIO's in an existing service.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

use super::access::client::{Caller, Endpoint};
use super::environment::{START_SCRIPT, bin, container, url};
use super::support::{Process, free_ports, get, json, ok, text};

fn shop(secret: &str) -> Caller {
    Caller::Key { id: "shop".to_owned(), secret: secret.to_owned() }
}

/// Runs a container that must stop without writing a configuration, and returns its error output.
fn rejection(command: &mut Command, volume: &Path) -> String {
    let output = command.output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(!volume.join("trellis.toml").exists() && !volume.join("data/node.key").exists());
    error
}

#[test]
fn service_for_minio_stops_with_the_lines_to_change() {
    let home = tempfile::tempdir().unwrap();
    let alias = home.path().join("minio");
    std::os::unix::fs::symlink(START_SCRIPT, &alias).unwrap();
    for (program, arguments, console) in [
        (Path::new(START_SCRIPT), "server /data --console-address :8900", "8900"),
        (Path::new(START_SCRIPT), "minio server /data --console-address=:9090", "9090"),
        (alias.as_path(), "server /data", "9001"),
        (Path::new(START_SCRIPT), "", "9001"),
    ] {
        let mut command = Command::new(program);
        command.env_clear().env("PATH", bin()).args(arguments.split_whitespace());
        command.env("TRELLIS_CONFIG", home.path().join("trellis.toml"));
        command.env("TRELLIS_DATA_DIR", home.path().join("data"));
        command.envs([
            ("MINIO_ROOT_USER", "shop"),
            ("MINIO_ROOT_PASSWORD", "hidden-password"),
            ("MINIO_DEFAULT_BUCKETS", "uploads,assets:download"),
            ("MINIO_NOTIFY_WEBHOOK_AUTH_TOKEN", "hidden-token"),
            ("MINIO_SERVICE_HOST", "10.0.0.1"),
        ]);
        let error = rejection(&mut command, home.path());
        for line in [
            "-     MINIO_ROOT_USER\n+     TRELLIS_ACCESS_KEY_ID: \"shop\"",
            "-     MINIO_ROOT_PASSWORD\n+     TRELLIS_SECRET_ACCESS_KEY:",
            "TRELLIS_S3_LISTEN: \"0.0.0.0:9000\"",
            &format!("TRELLIS_ADMIN_LISTEN: \"0.0.0.0:{console}\""),
            "TRELLIS_BUCKETS: \"uploads,assets\"",
            "TRELLIS_PUBLIC_BUCKETS: \"assets\"",
            "MINIO_NOTIFY_WEBHOOK_AUTH_TOKEN    # has no effect",
            "trellis:/var/lib/trellis",
        ] {
            assert!(error.contains(line), "{line} is not in:\n{error}");
        }
        assert_eq!(error.contains("command:"), !arguments.is_empty(), "{error}");
        assert!(!error.contains("hidden") && !error.contains("SERVICE_HOST"), "{error}");
    }
}

#[test]
fn data_of_minio_is_not_mistaken_for_an_empty_volume_or_a_node() {
    for drive in ["", "data", "minio"] {
        let home = tempfile::tempdir().unwrap();
        let drive = home.path().join(drive);
        // A bucket can have the name of one of a node's directories.
        for entry in [".minio.sys", "rows"] {
            fs::create_dir_all(drive.join(entry)).unwrap();
        }
        let error = rejection(&mut container(home.path(), free_ports(4)), home.path());
        assert!(error.contains("holds the data of MinIO"), "{error}");
        for command in [&["node", "init"][..], &["dev", "--s3", "127.0.0.1:0"]] {
            let error = super::support::fails(1, &[command, &["--data", text(&drive)]].concat());
            assert!(error.contains("holds the data of MinIO"), "{error}");
        }
        assert_eq!(fs::read_dir(&drive).unwrap().count(), 2);
    }
}

#[test]
fn changed_variables_take_effect_and_unchanged_ones_do_not_undo_commands() {
    let home = tempfile::tempdir().unwrap();
    let port = free_ports(4);
    let volume = home.path().join("volume");
    let log = home.path().join("container.log");
    let data = volume.join("data");
    let s3 = Endpoint::new(&url(port));
    let mut command = container(&volume, port);
    command.envs([
        ("TRELLIS_ACCESS_KEY_ID", "shop"),
        ("TRELLIS_SECRET_ACCESS_KEY", "first-secret"),
        ("TRELLIS_BUCKETS", "'uploads'"),
        ("TRELLIS_PUBLIC_BUCKETS", "assets,logos"),
        ("TRELLIS_CORS_ORIGINS", "https://shop.example.org/"),
        ("TRELLIS_METRICS_LISTEN", "off"),
    ]);
    let start = |command: &mut Command| {
        let mut node = Process::spawn(command, &log);
        node.wait_until_healthy(&url(port));
        node
    };
    let is_public = |bucket: &str| get(&url(port), &format!("/{bucket}/note")).unwrap().0 == 200;
    let is_valid = |secret: &str| s3.send(&shop(secret), "GET /uploads/note", "").status == 200;

    let node = start(&mut command);
    // As in MinIO, these buckets accept and ignore a public ACL, and the public ones are readable.
    for bucket in ["uploads", "assets", "logos"] {
        let acl = [("x-amz-acl", "public-read")];
        let request = format!("PUT /{bucket}/note");
        assert_eq!(s3.send_with(&shop("first-secret"), &request, &acl, "hello").status, 200);
    }
    assert_eq!(["uploads", "assets", "logos"].map(is_public), [false, true, true]);
    let cors = |secret: &str| s3.send(&shop(secret), "GET /uploads?cors=", "");
    assert!(cors("first-secret").body.contains(">https://shop.example.org<"));
    assert!(get(&url(port + 2), "/metrics").is_none());
    assert!(!fs::read_to_string(volume.join("trellis.toml")).unwrap().contains("\nregion"));
    let rotated = json(&["key", "rotate", "shop", "--json", "--data", text(&data)]);
    let rotated = rotated["secret"].as_str().unwrap();
    ok(&["bucket", "deny", "logos", "--everyone", "--data", text(&data)]);
    assert!(node.stop_by(Signal::TERM).success());

    // Kubernetes applies `fsGroup` like this. An existing node starts despite variables that would stop a new one.
    let chmod = Command::new("chmod").args(["-R", "g+rwX"]).arg(&volume).status();
    assert!(chmod.unwrap().success());
    command.envs([("MINIO_REGION", "eu"), ("TRELLIS_CORS_ORIGINS", "shop"), ("TRELLIS_LOG_FILTER", "wran")]);
    let node = start(&mut command);
    assert_eq!([rotated, "first-secret"].map(is_valid), [true, false]);
    assert_eq!(["assets", "logos"].map(is_public), [true, false]);
    assert_eq!(cors(rotated).status, 200);
    assert!(node.log().contains("not a log level"));
    assert!(node.stop_by(Signal::TERM).success());

    command.env_remove("TRELLIS_LOG_FILTER").env_remove("TRELLIS_PUBLIC_BUCKETS").env_remove("TRELLIS_CORS_ORIGINS");
    let mut node = start(command.env("TRELLIS_SECRET_ACCESS_KEY", "second-secret"));
    node.wait_for_log("MINIO_REGION is a variable of MinIO");
    assert_eq!([rotated, "second-secret"].map(is_valid), [false, true]);
    assert!(!is_public("assets"));
    assert_eq!(cors("second-secret").status, 404);
}
