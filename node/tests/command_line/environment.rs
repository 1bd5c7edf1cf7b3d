//! Nodes that are configured by environment variables, as in a container.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

use super::access::client::{Caller, Endpoint};
use super::support::{Process, free_ports, get, health, json, ok, status, text, trellis};

pub(crate) const START_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/container/start");
const SECRET: &str = "application/secret+1";
const CLUSTER_SECRET: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

fn application() -> Caller {
    Caller::Key { id: "application".to_owned(), secret: SECRET.to_owned() }
}

/// Writes a world-readable file, as Docker mounts a secret, in the form in which a Windows editor saves it.
fn mounted_secret(home: &Path, name: &str, value: &str) -> String {
    let path = home.join(name);
    fs::write(&path, format!("\u{feff}{value}\r\n")).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o444)).unwrap();
    text(&path).to_owned()
}

pub(crate) fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

fn status_of(port: u16, path: &str) -> Option<u16> {
    get(&url(port), path).map(|(status, _)| status)
}

/// The directory of the `trellis` binary.
pub(crate) fn bin() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_trellis")).parent().unwrap()
}

/// The image's entry point. S3, peers, the metrics and the console use consecutive ports from `port`.
pub(crate) fn container(volume: &Path, port: u16) -> Command {
    let mut command = Command::new(START_SCRIPT);
    command.env_clear().env("PATH", bin());
    command.env("TRELLIS_CONFIG", volume.join("trellis.toml"));
    command.env("TRELLIS_DATA_DIR", volume.join("data"));
    for (port, section) in (port..).zip(["S3", "LINKS", "METRICS", "ADMIN"]) {
        command.env(format!("TRELLIS_{section}_LISTEN"), format!("127.0.0.1:{port}"));
    }
    command
}

fn bucket_names(data: &Path) -> Vec<String> {
    let buckets = json(&["bucket", "list", "--json", "--data", text(data)]);
    let buckets = buckets.as_array().unwrap().iter();
    buckets.map(|bucket| bucket["name"].as_str().unwrap().to_owned()).collect()
}

/// Waits until the first access key exists, as an operator key.
fn wait_until_key_is_operator(node: &mut Process, data: &Path) {
    node.wait_until("the key is an operator key", || {
        json(&["key", "list", "--json", "--data", text(data)])[0]["operator"] == true
    });
}

#[test]
fn container_serves_an_applications_bucket_on_its_first_start() {
    let home = tempfile::tempdir().unwrap();
    let port = free_ports(8);
    let volume = home.path().join("volume");
    let log = home.path().join("container.log");
    let data = volume.join("data");
    let mut command = container(&volume, port);
    command.envs([
        ("TRELLIS_ACCESS_KEY_ID", "application"),
        ("TRELLIS_SECRET_ACCESS_KEY_FILE", &mounted_secret(home.path(), "key", SECRET)),
        ("TRELLIS_CLUSTER_SECRET_FILE", &mounted_secret(home.path(), "cluster", CLUSTER_SECRET)),
        ("TRELLIS_BUCKETS", "uploads, thumbnails"),
        ("TRELLIS_LOG_FILTER", "debug"),
        ("TRELLIS_PORT", "tcp://10.0.0.1:3900"),
    ]);
    let mut node = Process::spawn(&mut command, &log);
    node.wait_until("the node is ready", || status_of(port, "/health/ready") == Some(200));
    let s3 = Endpoint::new(&url(port));
    assert_eq!(s3.send(&application(), "PUT /uploads/note", "hello").status, 200);
    assert_eq!(bucket_names(&data), ["thumbnails", "uploads"]);
    assert_eq!(status_of(port + 2, "/metrics"), Some(200));
    assert_eq!(status_of(port + 3, "/console/"), Some(200));
    wait_until_key_is_operator(&mut node, &data);
    assert!(!volume.join("credentials.env").exists() && !volume.join("cluster.secret").exists());

    // A restart creates the buckets that were added to the variable. It does not recreate a deleted bucket, and it
    // applies a changed secret.
    assert_eq!(s3.send(&application(), "DELETE /thumbnails", "").status, 204);
    assert!(node.stop_by(Signal::TERM).success());
    command.env("TRELLIS_BUCKETS", "uploads,thumbnails,videos");
    command.env("TRELLIS_SECRET_ACCESS_KEY_FILE", mounted_secret(home.path(), "new", "another-secret"));
    let mut node = Process::spawn(&mut command, &log);
    node.wait_until_healthy(&url(port));
    let changed = Caller::Key { id: "application".to_owned(), secret: "another-secret".to_owned() };
    assert_eq!(s3.send(&changed, "GET /uploads/note", "").body, "hello");
    assert_eq!(s3.send(&application(), "GET /uploads/note", "").status, 403);
    assert_eq!(bucket_names(&data), ["uploads", "videos"]);

    let invite_output = ok(&["invite", "--machines", "2", "--data", text(&data)]);
    let invitation = invite_output.split_whitespace().find(|word| word.contains('@')).unwrap();
    let mut command = container(&home.path().join("second"), port + 4);
    command.env("TRELLIS_JOIN_FILE", mounted_secret(home.path(), "invitation", invitation));
    let mut second = Process::spawn(&mut command, &log);
    second.wait_until_healthy(&url(port + 4));
    let through_second = Endpoint::new(&url(port + 4)).send(&changed, "GET /uploads/note", "");
    assert_eq!(through_second.body, "hello");

    let log = second.log();
    for unwanted in [
        SECRET,
        "another-secret",
        CLUSTER_SECRET,
        // A printed invitation. The audit entry of the command has no argument.
        "trellis join ",
        &invitation[..32],
        "is unknown and",
    ] {
        assert!(!log.contains(unwanted), "{unwanted} is in the log:\n{log}");
    }
}

#[test]
fn container_with_a_separate_data_volume_needs_its_secret_from_a_variable() {
    // `/dev/shm` is a separate mount. Each container gets a new volume for its configuration, as after
    // `docker compose down`.
    let home = tempfile::tempdir().unwrap();
    let mount = tempfile::tempdir_in("/dev/shm").unwrap();
    let port = free_ports(4);
    let log = home.path().join("container.log");
    let recreate = |name: &str, secret: &str| {
        let mut command = container(&mount.path().join(name), port);
        command.env("TRELLIS_DATA_DIR", home.path().join("data")).env("TRELLIS_ZONE", name);
        command.envs([
            ("TRELLIS_CLUSTER_SECRET", secret),
            ("TRELLIS_ACCESS_KEY_ID", "application"),
            ("TRELLIS_SECRET_ACCESS_KEY", SECRET),
            ("TRELLIS_BUCKETS", "uploads"),
        ]);
        command
    };
    let rejects = |name: &str, secret: &str, cause: &str| {
        let output = recreate(name, secret).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(1) && error.contains(cause), "{error}");
        assert!(!mount.path().join(name).join("cluster.secret").exists());
    };
    rejects("first", "", "on another volume than the data");
    assert!(!home.path().join("data").exists());

    let mut node = Process::spawn(&mut recreate("second", CLUSTER_SECRET), &log);
    node.wait_until("the node is ready", || status_of(port, "/health/ready") == Some(200));
    let s3 = Endpoint::new(&url(port));
    assert_eq!(s3.send(&application(), "PUT /uploads/note", "hello").status, 200);
    assert!(node.stop_by(Signal::TERM).success());

    rejects("third", "", "its cluster secret is missing");
    rejects("fourth", &"ab".repeat(32), "is not the one that the data");
    let mut node = Process::spawn(&mut recreate("fifth", CLUSTER_SECRET), &log);
    node.wait_until_healthy(&url(port));
    assert_eq!(s3.send(&application(), "GET /uploads/note", "").body, "hello");
}

/// The first container of a cluster restarts with an empty volume, because its disk is not mounted.
fn check_unmounted_volume(cluster_secret: Option<&str>) {
    let home = tempfile::tempdir().unwrap();
    let port = free_ports(8);
    let log = home.path().join("container.log");
    let empty = home.path().join("empty/data");
    let start_first = |volume: &str| {
        let mut command = container(&home.path().join(volume), port);
        command.envs(cluster_secret.map(|secret| ("TRELLIS_CLUSTER_SECRET", secret)));
        command.envs([
            ("TRELLIS_ACCESS_KEY_ID", "application"),
            ("TRELLIS_SECRET_ACCESS_KEY", SECRET),
            ("TRELLIS_BUCKETS", "uploads"),
        ]);
        Process::spawn(&mut command, &log)
    };
    let start_ready = |volume: &str| {
        let mut node = start_first(volume);
        node.wait_until("the node is ready", || status_of(port, "/health/ready") == Some(200));
        node
    };
    let send = |request: &str, body: &str| Endpoint::new(&url(port)).send(&application(), request, body);
    let is_stopped = || health(&url(port)).is_some_and(|(code, reason)| code == 503 && reason.contains("empty volume"));

    let first = start_ready("disk");
    assert_eq!(send("PUT /uploads/note", "hello").status, 200);
    let invite_output = ok(&["invite", "--machines", "2", "--data", text(&home.path().join("disk/data"))]);
    let invitation = invite_output.split_whitespace().find(|word| word.contains('@')).unwrap();
    let mut joining = container(&home.path().join("second"), port + 4);
    let mut second = Process::spawn(joining.env("TRELLIS_JOIN", invitation), &log);
    second.wait_until_healthy(&url(port + 4));
    second.kill();
    first.kill();

    let mut node = start_ready("empty");
    if cluster_secret.is_some() {
        // An authenticated peer stops the new cluster regardless of its age, so backdate its creation.
        node.kill();
        fs::write(empty.join("provisional"), "0\n").unwrap();
        node = start_ready("empty");
    }
    assert_eq!(send("PUT /uploads/meanwhile", "stray").status, 200);
    let second = Process::spawn(&mut joining, &log);
    node.wait_until("the node has stopped serving", is_stopped);
    assert_eq!(send("PUT /uploads/later", "stray").status, 503);
    assert!(status(&["--data", text(&empty)]).contains("TRELLIS_JOIN"));
    node.wait_until("the stop is persisted", || {
        fs::read_to_string(empty.join("provisional")).is_ok_and(|content| content.lines().count() == 2)
    });

    second.kill();
    node.kill();
    let mut node = start_first("empty");
    node.wait_until("the node still does not serve", is_stopped);
    node.kill();

    let _second = Process::spawn(&mut joining, &log);
    fs::remove_file(empty.join("provisional")).unwrap();
    let node = start_ready("empty");
    assert_eq!(send("GET /uploads/meanwhile", "").body, "stray");
    node.kill();
    let _first = start_ready("disk");
    assert_eq!(send("GET /uploads/note", "").body, "hello");
}

#[test]
fn container_with_an_unmounted_volume_stops_when_a_former_peer_connects() {
    check_unmounted_volume(None);
}

#[test]
fn container_with_an_unmounted_volume_stops_for_an_authenticated_peer_at_any_age() {
    check_unmounted_volume(Some(CLUSTER_SECRET));
}

#[test]
fn invalid_variable_stops_the_first_start_before_it_writes_a_configuration() {
    let key = [("ACCESS_KEY_ID", "application"), ("SECRET_ACCESS_KEY", "hidden")];
    for (variables, expected) in [
        (&key[..], "TRELLIS_SECRET_ACCESS_KEY: a secret must have 8"),
        (&key[..1], "TRELLIS_SECRET_ACCESS_KEY: required"),
        (&[("BUCKETS", "one two")], "TRELLIS_BUCKETS: \"one two\" is not a valid bucket name"),
        (&[("CLUSTER_SECRET", "hidden")], "64 hexadecimal digits"),
        (&[("LIMITS_HEDGE_MS", "0")], "TRELLIS_LIMITS_HEDGE_MS: 0 is not between"),
        (&[("SECRET_ACCESS_KEY", "'hidden-secret'")], "TRELLIS_SECRET_ACCESS_KEY: the quotes"),
        (&[("LOG_FILTER", "wran")], "not a log level"),
        (&[("BUCKETS", "one"), ("CORS_ORIGINS", "example.org")], "is not an origin"),
        (&[("JOIN", "hidden")], "TRELLIS_JOIN: invalid invitation"),
    ] {
        let home = tempfile::tempdir().unwrap();
        let mut command = container(home.path(), free_ports(4));
        command.envs(variables.iter().map(|(name, value)| (format!("TRELLIS_{name}"), value)));
        let output = command.output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{error}");
        assert!(error.contains(expected) && !error.contains("hidden"), "{error}");
        assert!(!home.path().join("trellis.toml").exists());
    }
}

#[test]
fn nodes_without_files_create_the_key_and_buckets_once_they_have_a_quorum() {
    let home = tempfile::tempdir().unwrap();
    let first_port = free_ports(6);
    let data = |node: u16| home.path().join(format!("node-{node}"));
    let mut shared = Vec::new();
    let mut set = |name: &str, value: &str| shared.push((format!("TRELLIS_{name}"), value.to_owned()));
    set("CLUSTER_SECRET", CLUSTER_SECRET);
    set("ACCESS_KEY_ID", "application");
    set("SECRET_ACCESS_KEY", SECRET);
    set("BUCKETS", "one,two,three");
    set("CONFIG", "");
    set("INITIAL_LAYOUT_REPLICATION_FACTOR", "3");
    set("INITIAL_LAYOUT_PARTITIONS", "32");
    for node in 0..3 {
        ok(&["node", "init", "--data", text(&data(node))]);
        let id = ok(&["node", "id", "--data", text(&data(node))]);
        let entry = format!("INITIAL_LAYOUT_NODES_{node}");
        set(&format!("{entry}_ID"), &id);
        set(&format!("{entry}_ZONE"), &node.to_string());
        set(&format!("{entry}_CAPACITY_BYTES"), "1GB");
        set(&format!("{entry}_ADDRESS"), &format!("127.0.0.1:{}", first_port + 3 + node));
    }
    let command = |node: u16, arguments: &[&str]| {
        let mut command = trellis(arguments);
        command.envs(shared.clone()).env("TRELLIS_DATA_DIR", data(node));
        command.env("TRELLIS_S3_LISTEN", format!("127.0.0.1:{}", first_port + node));
        command.env("TRELLIS_LINKS_LISTEN", format!("127.0.0.1:{}", first_port + 3 + node));
        command
    };
    let start = |node: u16| Process::spawn(&mut command(node, &["server"]), &data(node).with_extension("log"));
    let check_output = command(0, &["config", "check"]).env("TRELLIS_BUCKET", "typo").output().unwrap();
    assert!(check_output.status.success(), "{check_output:?}");
    assert!(String::from_utf8_lossy(&check_output.stderr).contains("TRELLIS_BUCKET is unknown"));

    let mut first = start(0);
    first.wait_until("the node is alive", || status_of(first_port, "/health/live") == Some(200));
    assert_eq!(status_of(first_port, "/minio/health/live"), Some(200));
    assert_eq!(status_of(first_port, "/health/ready"), Some(503));
    assert_eq!(command(0, &["status"]).output().unwrap().status.code(), Some(4));

    let mut nodes = [first, start(1), start(2)];
    for (port, node) in (first_port..).zip(&mut nodes) {
        node.wait_until("the node is ready", || status_of(port, "/health/ready") == Some(200));
        let s3 = Endpoint::new(&url(port));
        assert_eq!(s3.send(&application(), "PUT /three/note", "hello").status, 200);
    }
    assert_eq!(bucket_names(&data(0)), ["one", "three", "two"]);
    wait_until_key_is_operator(&mut nodes[0], &data(0));
}

#[test]
fn dev_creates_the_requested_key_and_buckets() {
    let home = tempfile::tempdir().unwrap();
    let port = free_ports(1);
    let data = home.path().join("dev");
    let mut command = trellis(&["dev", "--data", text(&data), "--s3", &format!("127.0.0.1:{port}")]);
    command.envs([
        ("TRELLIS_ACCESS_KEY_ID", "application"),
        ("TRELLIS_SECRET_ACCESS_KEY", SECRET),
        ("TRELLIS_BUCKETS", "uploads"),
    ]);
    let mut node = Process::spawn(&mut command, &home.path().join("dev.log"));
    node.wait_until_healthy(&url(port));
    let s3 = Endpoint::new(&url(port));
    assert_eq!(s3.send(&application(), "PUT /uploads/note", "hello").status, 200);
    assert!(fs::read_to_string(data.join("credentials.env")).unwrap().contains(SECRET));
    wait_until_key_is_operator(&mut node, &data);
}

#[test]
fn up_writes_its_listen_options_to_the_configuration() {
    let home = tempfile::tempdir().unwrap();
    let options = "up --prepare --zone home --address nas.example.org --s3 0.0.0.0:9000 --admin 0.0.0.0:9001 \
                   --metrics [::]:9002 --website 0.0.0.0:9003 --k2v 0.0.0.0:9004";
    let mut command = trellis(&options.split(' ').collect::<Vec<_>>());
    command.arg("--data").arg(home.path().join("data"));
    let conflict = command.env("TRELLIS_S3_LISTEN", "0.0.0.0:1").output().unwrap();
    assert!(String::from_utf8_lossy(&conflict.stderr).contains("TRELLIS_S3_LISTEN: differs from --s3"));
    assert!(command.env_remove("TRELLIS_S3_LISTEN").output().unwrap().status.success());

    let read = |file: &str| fs::read_to_string(home.path().join(file)).unwrap();
    let config: toml::Table = read("trellis.toml").parse().unwrap();
    let listeners = ["s3", "admin", "metrics", "website", "k2v"].map(|table| config[table]["listen"].as_str().unwrap());
    assert_eq!(listeners.join(" "), "0.0.0.0:9000 0.0.0.0:9001 [::]:9002 0.0.0.0:9003 0.0.0.0:9004");
    assert!(read("credentials.env").contains("AWS_ENDPOINT_URL=http://nas.example.org:9000\n"));
}
