//! Mistakes in configuration files and directories, on the first start and on later ones.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;

use super::generated::{Servers, generate};
use super::support::{Process, fails, free_ports, get, health, json, ok, spawn, text, trellis};

/// The user and group `nobody`.
const NOBODY_ID: u32 = 65_534;
/// This variable is set when a test has re-executed itself as the first process of new mount and PID namespaces.
const IN_NAMESPACE_VARIABLE: &str = "TRELLIS_TEST_MACHINE";

impl Servers {
    /// Generates a cluster without a first access key, so that it stores no data.
    fn empty(nodes: u16) -> Self {
        let cluster = Servers::generate(nodes, 2 * nodes);
        for node in 1..=nodes {
            cluster.edit(node, "first_access_key_file", "# first_access_key_file");
        }
        cluster
    }

    fn edit(&self, node: u16, from: &str, to: &str) {
        let config = fs::read_to_string(self.config(node)).unwrap();
        assert!(config.contains(from), "{config}");
        fs::write(self.config(node), config.replace(from, to)).unwrap();
    }

    fn endpoint(&self, node: u16) -> String {
        format!("http://127.0.0.1:{}", self.ports + node - 1)
    }

    fn run(&self, node: u16) -> Process {
        let mut running = self.spawn(node);
        running.wait_until_healthy(&self.endpoint(node));
        running
    }

    fn block_dir(&self) -> Value {
        self.status(1)["storage"]["block_folders"][0].take()
    }

    fn zone(&self) -> Value {
        json(&["layout", "show", "--json", "--config", &self.config(1)])["roles"][0]["zone"].take()
    }
}

fn stop(node: Process) {
    assert!(node.stop_by(Signal::TERM).success());
}

#[test]
fn initial_layout_can_be_edited_only_until_data_is_stored() {
    let cluster = Servers::empty(1);
    let config = cluster.config(1);
    cluster.edit(1, "capacity_bytes = 1_000_000_000_000", "capacity_bytes = 2");
    for command in [&["server", "--config", &config][..], &["config", "check", &config]] {
        let error = fails(1, command);
        assert!(error.contains("2 bytes") && error.contains("such as 2TB"), "{error}");
    }
    cluster.edit(1, "capacity_bytes = 2", "capacity_bytes = \"9000TB\"");
    cluster.edit(1, "zone-1", "hoem");
    let check_result = trellis(&["config", "check", &config]).output().unwrap();
    assert!(check_result.status.success());
    let warning = String::from_utf8(check_result.stderr).unwrap();
    assert!(warning.contains("9PB") && warning.contains("the size of its disk is only"), "{warning}");
    let node = cluster.run(1);
    assert_eq!(cluster.zone(), "hoem");
    stop(node);

    cluster.edit(1, "hoem", "home");
    let check_output = ok(&["config", "check", &config]);
    assert!(check_output.contains("is valid") && check_output.contains("replaces the previous one"), "{check_output}");
    let node = cluster.run(1);
    assert_eq!(cluster.zone(), "home");
    let check_output = ok(&["config", "check", &config]);
    assert!(check_output.contains("restart the node"), "{check_output}");
    ok(&["key", "create", "me", "--config", &config]);
    stop(node);

    cluster.edit(1, "\"home\"", "\"attic\"");
    let error = fails(1, &["server", "--config", &config]);
    for expected in ["was \"home\", not \"attic\"", "first-layout.toml", "trellis layout assign"] {
        assert!(error.contains(expected), "no {expected:?} in: {error}");
    }
    assert_eq!(fails(1, &["config", "check", &config]), error);
    let original_layout = fs::read_to_string(cluster.path("node-1/first-layout.toml")).unwrap();
    let current_config = fs::read_to_string(&config).unwrap();
    let local_settings = current_config.split("[initial_layout]").next().unwrap();
    fs::write(&config, format!("{local_settings}{original_layout}")).unwrap();
    let node = cluster.run(1);
    let id = ok(&["node", "id", "--data", text(&cluster.path("node-1"))]);
    let assign = ["layout", "assign", id.trim(), "--zone", "attic", "--config", &config];
    ok(&assign);
    ok(&["layout", "apply", "--config", &config]);
    assert_eq!(cluster.zone(), "attic");
    let tiny_capacity_error = fails(2, &["layout", "assign", id.trim(), "--capacity", "2", "--config", &config]);
    assert!(tiny_capacity_error.contains("2 bytes") && tiny_capacity_error.contains("2TB"), "{tiny_capacity_error}");
    let huge_capacity = ["layout", "assign", id.trim(), "--capacity", "8000000000000000"];
    let huge_capacity = trellis(&huge_capacity).args(["--config", &config]).output().unwrap();
    let warning = String::from_utf8(huge_capacity.stderr).unwrap();
    assert!(huge_capacity.status.success() && warning.contains("the size of its disk is only"), "{warning}");
    stop(node);
}

#[test]
fn new_node_accepts_the_initial_layout_of_an_older_cluster() {
    let cluster = Servers::empty(1);
    let new = cluster.path("new");
    cluster.edit(1, "capacity_bytes = 1_000_000_000_000", "capacity_bytes = 2000");
    ok(&["node", "init", "--data", text(&new)]);
    cluster.edit(1, "data_dir = \"node-1\"", "data_dir = \"new\"");
    let check_result = trellis(&["config", "check", &cluster.config(1)]).output().unwrap();
    let warning = String::from_utf8(check_result.stderr).unwrap();
    assert!(check_result.status.success() && warning.contains("2000 bytes"), "{warning}");
}

#[test]
fn configuration_accepts_crlf_byte_order_marks_and_utf16() {
    let cluster = Servers::empty(1);
    let config = cluster.config(1);
    let check = ["config", "check", &config];
    let plain = fs::read_to_string(&config).unwrap();
    let check_output = ok(&check);
    let dos = plain.replace('\n', "\r\n");
    let utf16 = |text: &str| -> Vec<u8> { text.encode_utf16().flat_map(u16::to_le_bytes).collect() };
    for encoded in [dos.clone().into_bytes(), format!("\u{feff}{dos}").into_bytes(), utf16(&format!("\u{feff}{dos}"))] {
        fs::write(&config, encoded).unwrap();
        assert_eq!(ok(&check), check_output);
    }
    fs::write(&config, utf16(&dos)).unwrap();
    let error = fails(1, &check);
    assert!(error.contains(&config) && error.contains("save the file as UTF-8"), "{error}");
    fs::write(&config, plain.replace("\"zone-1\"", "“zone-1”")).unwrap();
    let error = fails(1, &check);
    assert!(error.contains("“, a typographic quotation mark"), "{error}");
    fs::write(&config, plain).unwrap();

    let secret = cluster.path("cluster.secret");
    let digits = fs::read_to_string(&secret).unwrap();
    fs::write(&secret, format!("\u{feff}{}\r\n", digits.trim())).unwrap();
    assert_eq!(ok(&check), check_output);
}

#[test]
fn options_take_precedence_over_variables_that_select_the_node() {
    let cluster = Servers::empty(1);
    let config = cluster.config(1);
    let data = cluster.path("node-1");
    let run = |arguments: &[&str], variables: &[(&str, &str)]| {
        let mut command = trellis(arguments);
        command.envs(variables.iter().copied()).env("HOME", cluster.home.path());
        let output = command.output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        output.status.success().then_some(()).ok_or(error)
    };
    let by_config = ("TRELLIS_CONFIG", &*config);
    let by_data = ("TRELLIS_DATA", text(&data));
    assert_eq!(run(&["config", "check"], &[by_config]), Ok(()));
    let node = cluster.run(1);
    let list = &["key", "list"][..];
    assert!(run(list, &[]).unwrap_err().contains("trellis-dev"));
    for variables in [&[by_config][..], &[by_data], &[("TRELLIS_DATA", ""), by_config]] {
        assert_eq!(run(list, variables), Ok(()), "{variables:?}");
    }
    let error_with =
        |variables: &[(&str, &str)], options: &[&str]| run(&[list, options].concat(), variables).unwrap_err();
    assert!(error_with(&[by_config, ("TRELLIS_DATA", "/elsewhere")], &[]).contains("/elsewhere"));
    assert!(error_with(&[by_config, by_data], &["--data", "/elsewhere"]).contains("/elsewhere"));
    assert!(error_with(&[by_data], &["--config", "/elsewhere.toml"]).contains("/elsewhere.toml"));
    for command in [&["status"][..], &["layout", "assign"], &["repair", "replace-folder"]] {
        let help = ok(&[command, &["--help"]].concat());
        assert!(help.contains("TRELLIS_DATA") && help.contains("TRELLIS_CONFIG"), "{help}");
    }
    stop(node);
}

#[test]
fn files_created_by_root_belong_to_the_directory_owner() {
    assert!(rustix::process::getuid().is_root(), "this test needs root");
    let home = tempfile::tempdir().unwrap();
    let path = |name: &str| text(&home.path().join(name)).to_owned();
    chown(home.path(), Some(NOBODY_ID), Some(NOBODY_ID)).unwrap();
    ok(&["node", "init", "--data", &path("above/node")]);
    ok(&["config", "secret", &path("cluster.secret")]);
    let endpoints = generate(&home.path().join("one"), 1, free_ports(2));
    let config = path("one/node-1.toml");
    let before = fs::read_to_string(&config).unwrap();
    fs::create_dir(home.path().join("disk")).unwrap();
    chown(home.path().join("disk"), Some(NOBODY_ID), Some(NOBODY_ID)).unwrap();
    let dir = |name: &str| format!("\n[[block_dir]]\npath = \"{}\"\ncapacity = \"1GB\"\n", path(name));
    fs::write(&config, before.clone() + &dir("disk") + &dir("one/node-1/blocks")).unwrap();
    chown(&config, Some(NOBODY_ID), Some(NOBODY_ID)).unwrap();
    let mut node = spawn(&["server", "--config", &config], &home.path().join("log"));
    node.wait_until_healthy(&endpoints[0]);
    stop(node);
    ok(&["repair", "replace-folder", &path("disk"), "--config", &config]);
    let files = owners(home.path());
    let root_files = files.iter().filter(|(_, owner)| *owner != NOBODY_ID);
    assert_eq!(root_files.collect::<Vec<_>>(), [&(path("log"), 0)]);
    assert!(files.len() > 20, "{files:?}");
}

/// All paths below a directory, with their owners.
fn owners(dir: &Path) -> Vec<(String, u32)> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        paths.push((text(&entry.path()).to_owned(), entry.metadata().unwrap().uid()));
        if entry.file_type().unwrap().is_dir() {
            paths.extend(owners(&entry.path()));
        }
    }
    paths
}

#[test]
fn node_reports_a_duplicate_that_runs_on_a_copy_of_its_directory() {
    let cluster = Servers::empty(2);
    let mut first = cluster.spawn(1);
    let mut original = cluster.spawn(2);
    first.wait_until_healthy(&cluster.endpoint(1));
    original.wait_until_healthy(&cluster.endpoint(2));
    // A write needs both replicas, so its success proves that node 1 has accepted the running process of node 2.
    ok(&["key", "create", "kept", "--config", &cluster.config(2)]);
    // Pause the original. After a further write, the copy would be rejected as outdated, and not as a duplicate.
    original.signal(Signal::STOP).unwrap();
    let copied = Command::new("cp").arg("-a").arg(cluster.path("node-2")).arg(cluster.path("copy")).status();
    assert!(copied.unwrap().success());
    let config = fs::read_to_string(cluster.config(2)).unwrap();
    let ports = free_ports(2);
    let copy_config = config
        .replace("data_dir = \"node-2\"", "data_dir = \"copy\"")
        .replacen(
            &format!("listen = \"127.0.0.1:{}\"", cluster.ports + 1),
            &format!("listen = \"127.0.0.1:{ports}\""),
            1,
        )
        .replacen(
            &format!("listen = \"127.0.0.1:{}\"", cluster.ports + 3),
            &format!("listen = \"127.0.0.1:{}\"", ports + 1),
            1,
        );
    fs::write(cluster.config(3), copy_config).unwrap();
    let mut copy = cluster.spawn(3);
    copy.wait_until_healthy(&format!("http://127.0.0.1:{ports}"));
    original.signal(Signal::CONT).unwrap();
    let status = || json(&["status", "--json", "--config", &cluster.config(2)]);
    let other = format!("127.0.0.1:{}", ports + 1);
    original.wait_until("the duplicate and its address are reported", || {
        let warnings = status()["warnings"].to_string();
        warnings.contains("duplicate node") && warnings.contains(&other)
    });
    let reports_duplicate = || {
        health(&cluster.endpoint(2)).is_some_and(|(code, reason)| code == 503 && reason.contains("copy of its data"))
    };
    original.wait_until("/health reports the duplicate", reports_duplicate);
    original.wait_for_log("duplicate node: another process is running");
    let status_output = trellis(&["status", "--config", &cluster.config(2)]).output().unwrap();
    let status_output = String::from_utf8(status_output.stdout).unwrap();
    assert!(status_output.contains("- duplicate node"), "{status_output}");
    original.wait_for_log("this rejected copy disconnects");
    original.wait_until("it has no connections", || {
        status()["nodes"].as_array().unwrap().iter().all(|node| node["state"] != "connected")
    });
    copy.wait_until_healthy(&format!("http://127.0.0.1:{ports}"));
    stop(original);
    let mut original = cluster.spawn(2);
    original.wait_until("/health reports it after a restart", reports_duplicate);
}

#[test]
fn startup_errors_name_their_cause() {
    let home = tempfile::tempdir().unwrap();
    let path = |name: &str| text(&home.path().join(name)).to_owned();
    let occupied_listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = occupied_listener.local_addr().unwrap().to_string();
    let in_use = fails(1, &["dev", "--data", &path("a"), "--s3", &address]);
    assert!(in_use.contains(&format!("cannot listen on {address} for S3")), "{in_use}");

    let port_error = fails(1, &["dev", "--nodes", "3", "--data", &path("c"), "--s3", "127.0.0.1:65535"]);
    assert!(port_error.contains("3 nodes need 3 consecutive ports starting at 65535"), "{port_error}");

    fs::create_dir_all(home.path().join("b/node-1")).unwrap();
    fs::write(home.path().join("b/node-1/format"), "trellis data folder, format 99\n").unwrap();
    let format_error = fails(1, &["dev", "--data", &path("b")]);
    assert!(format_error.contains("format 99") && format_error.contains("newer version"), "{format_error}");

    fs::write(home.path().join("file"), "").unwrap();
    let not_a_dir = fails(1, &["dev", "--data", &path("file")]);
    assert!(not_a_dir.contains(&path("file")), "{not_a_dir}");

    let address_error = fails(2, &["dev", "--data", &path("d"), "--s3", "localhost:3900"]);
    assert!(address_error.contains("such as 127.0.0.1:3900"), "{address_error}");

    ok(&["node", "init", "--data", &path("node")]);
    for command in [&["dev", "--data"][..], &["config", "generate", "--folder"]] {
        let directory_error = fails(1, &[command, &[&path("node")]].concat());
        assert!(directory_error.contains("a separate directory"), "{directory_error}");
    }

    let file_error = fails(1, &["key", "list", "--data", &path("file")]);
    assert!(file_error.contains("is a file") && file_error.contains("--config"), "{file_error}");
    let no_node_error = fails(1, &["key", "list", "--data", &path("none")]);
    assert!(no_node_error.contains("no node is running") && no_node_error.contains("--data"), "{no_node_error}");
    let read_error = fails(1, &["server", "--config", &path("none.toml")]);
    assert!(
        read_error.contains("cannot read the configuration") && read_error.contains("the path is correct"),
        "{read_error}"
    );
    let mut by_variable = trellis(&["dev", "--s3", &address]);
    let variable_error = by_variable.env("TRELLIS_DATA", path("file")).env("HOME", home.path());
    let variable_error = String::from_utf8(variable_error.output().unwrap().stderr).unwrap();
    assert!(variable_error.contains(&path("file")), "{variable_error}");
}

/// Imitates the mount namespace of a systemd service. Mounts and unmounts propagate from the host, and each writable
/// path is bind-mounted onto itself unless it is already a mount point.
const SERVICE: &str = "mount --make-rslave / &&
    for path in $1; do mountpoint -q $path || mount --bind $path $path || exit; done && shift && exec \"$@\"";
const DROP_IN: &str = include_str!("../../../deploy/trellis-disks.conf");

#[test]
fn node_detects_a_disk_that_was_unmounted_only_on_the_host() {
    if std::env::var_os(IN_NAMESPACE_VARIABLE).is_some() {
        return check_unmount_detection();
    }
    let namespaces = ["--mount", "--propagation", "private", "--pid", "--fork", "--mount-proc"];
    let as_root = ["--user", "--map-root-user"];
    let variants = [&namespaces[..], &[&as_root[..], &namespaces].concat()].map(<[_]>::to_vec);
    let works = |variant: &&Vec<&str>| {
        let attempt = Command::new("unshare").args(*variant).args(["mount", "-t", "tmpfs", "none", "/mnt"]).output();
        attempt.is_ok_and(|attempt| attempt.status.success())
    };
    let variant = variants.iter().find(works).expect("this test needs root or user namespaces");
    let name = "configuration::node_detects_a_disk_that_was_unmounted_only_on_the_host";
    let mut child_test = Command::new("unshare");
    child_test.args(variant).arg(std::env::current_exe().unwrap()).args(["--exact", name, "--nocapture"]);
    assert!(child_test.env(IN_NAMESPACE_VARIABLE, "1").status().unwrap().success());
}

fn run_checked(command: &str, arguments: &[&str]) {
    assert!(Command::new(command).args(arguments).status().unwrap().success(), "{command} {arguments:?}");
}

fn check_unmount_detection() {
    // Mounts are shared on a host with systemd. This namespace started as private, so nothing propagates to the real
    // host.
    run_checked("mount", &["--make-rshared", "/"]);
    let writable_path = DROP_IN.lines().find_map(|line| line.strip_prefix("ReadWritePaths=-"));
    let writable_path = writable_path.and_then(|paths| paths.split(' ').next()).unwrap();
    let (cluster, mut node) = start_and_unmount(writable_path, "node-1");
    node.wait_until("the unmount propagates", || cluster.block_dir()["state"] == "away");
    assert!(!node.log().contains("ReadWritePaths="), "{}", node.log());

    let (cluster, mut node) = start_and_unmount("/mnt/a/blocks", "node-1");
    node.wait_until("it is detected", || cluster.block_dir()["state"] == "away");
    let reason = cluster.block_dir()["why"].take();
    assert!(reason.as_str().unwrap().contains("ReadWritePaths="), "{reason}");
    node.wait_for_log("its disk was unmounted or replaced on the host");

    // The admin socket is on the unmounted disk, so only the log is available.
    let (cluster, mut node) = start_and_unmount("/mnt/a/blocks /mnt/a/node", "disk/node");
    let log = || fs::read_to_string(cluster.path("log")).unwrap();
    node.wait_until("the node detects the unmount of its data directory", || {
        log().contains("but this service still writes to it")
    });
}

/// Starts a node with its blocks on a separate disk, as a service that may write to the `allowed` paths, and then
/// unmounts the disk on the host. `/mnt/a` in `allowed` stands for the disk's mount point.
fn start_and_unmount(allowed: &str, data: &str) -> (Servers, Process) {
    let cluster = Servers::empty(1);
    let disk = cluster.path("disk");
    let dir = cluster.path("disk/blocks");
    fs::create_dir(&disk).unwrap();
    run_checked("mount", &["-t", "tmpfs", "none", text(&disk)]);
    fs::create_dir(&dir).unwrap();
    run_checked("cp", &["-a", text(&cluster.path("node-1")), text(&disk.join("node"))]);
    cluster.edit(1, "data_dir = \"node-1\"", &format!("data_dir = {data:?}"));
    let block_dir_section = format!("\n[[block_dir]]\npath = {dir:?}\ncapacity = \"20MB\"\n");
    let config = cluster.config(1);
    fs::write(&config, fs::read_to_string(&config).unwrap() + &block_dir_section).unwrap();
    let mut service = Command::new("unshare");
    service
        .args(["--mount", "--propagation", "unchanged", "sh", "-c", SERVICE, "sh"])
        .arg(allowed.replace("/mnt/a", text(&disk)))
        .arg(env!("CARGO_BIN_EXE_trellis"))
        .args(["server", "--config", &config]);
    let mut node = Process::spawn(&mut service, &cluster.path("log"));
    node.wait_until_healthy(&cluster.endpoint(1));
    // Without `--lazy`, the unmount would fail because the node has open files on the disk.
    run_checked("umount", &["--lazy", text(&disk)]);
    (cluster, node)
}

#[test]
fn metrics_are_served_on_the_configured_port() {
    let cluster = Servers::empty(1);
    let port = free_ports(1);
    cluster.edit(1, "[s3]", &format!("[metrics]\nlisten = \"127.0.0.1:{port}\"\n\n[s3]"));
    let mut node = cluster.spawn(1);
    node.wait_until_healthy(&cluster.endpoint(1));
    assert_eq!(get(&cluster.endpoint(1), "/photos/cat.jpg").unwrap().0, 404);

    let prometheus = format!("http://127.0.0.1:{port}");
    let (status, metrics) = get(&prometheus, "/metrics").unwrap();
    assert_eq!(status, 200);
    for line in [
        "trellis_s3_requests_total{operation=\"GetObject\",code=\"404\"} 1",
        "trellis_s3_request_duration_seconds_count{operation=\"GetObject\"} 1",
        "trellis_serving 1",
        "trellis_takes_new_data 1",
    ] {
        assert!(metrics.lines().any(|actual| actual == line), "{line} is not in\n{metrics}");
    }
    let manual = include_str!("../../../docs/reference/metrics.md");
    let is_documented = |name: &str| manual.contains(&format!("`{name}")) || manual.contains(&format!(" `{name}`"));
    let names = metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let unknown: Vec<&str> = names.filter(|name| !is_documented(name)).collect();
    assert!(unknown.is_empty(), "the manual does not name {unknown:?}");
    assert_eq!(get(&prometheus, "/").unwrap().0, 404);
}
