//! The entry point and the health checks of the container image, as plain processes.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::OFlags;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use super::access::client::{Caller, Endpoint};
use super::environment::{START_SCRIPT, bin, container, url};
use super::support::{Process, free_ports, ok, text};

const SECRET: &str = "application-secret";

/// A container with the access key `app` and the bucket `uploads`.
struct Container {
    volume: TempDir,
    port: u16,
    command: Command,
}

impl Container {
    fn new() -> Container {
        let volume = tempfile::tempdir().unwrap();
        let port = free_ports(4);
        let mut command = container(volume.path(), port);
        command.envs([
            ("TRELLIS_ACCESS_KEY_ID", "app"),
            ("TRELLIS_SECRET_ACCESS_KEY", SECRET),
            ("TRELLIS_BUCKETS", "uploads"),
        ]);
        Container { volume, port, command }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.volume.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn spawn(&mut self) -> Process {
        Process::spawn(&mut self.command, &self.volume.path().join("log"))
    }

    /// Adds these variables, and starts the container.
    fn start(&mut self, variables: &[(&str, &str)]) -> Process {
        self.command.envs(variables.iter().copied());
        let mut node = self.spawn();
        node.wait_until_healthy(&url(self.port));
        node
    }

    fn error(&mut self) -> String {
        let output = self.command.stderr(Stdio::piped()).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Runs a command of `trellis` through the entry point.
    fn run(&self, command: &str) -> String {
        let output = container(self.volume.path(), self.port).args(command.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn invitation(&self) -> String {
        self.run("invite --machines 2").split(' ').nth(2).unwrap().to_owned()
    }

    fn send(&self, key: &str, request: &str) -> u16 {
        Endpoint::new(&url(self.port)).send(&caller(key), request, "").status
    }

    /// The variables that the status reports as ignored.
    fn ignored(&self) -> Vec<&'static str> {
        let status = self.run("status --json");
        let names = ["TRELLIS_JOIN was", "TRELLIS_ZONE is", "TRELLIS_ADDRESS is"].into_iter();
        names.filter(|name| status.contains(name)).map(|name| name.split(' ').next().unwrap()).collect()
    }

    /// The results of the health checks of the image and of both Compose files, with the `trellis` in `bin`.
    fn health_checks(&self, bin: &Path) -> [bool; 3] {
        [("Containerfile", " CMD "), ("compose.single.yaml", "test: >-\n"), ("compose.yaml", "test: >-\n")].map(
            |(file, prefix)| {
                let file = fs::read_to_string(Path::new(START_SCRIPT).with_file_name(file)).unwrap();
                let check = file.split_once(prefix).unwrap().1.lines().next().unwrap();
                let mut shell = Command::new("/bin/sh");
                shell.arg("-c").arg(check.replace("/var/lib/trellis", text(self.volume.path())));
                shell.env_clear().env("PATH", format!("{}:/usr/bin:/bin", bin.display()));
                shell.env("TRELLIS_CONFIG", self.path("trellis.toml"));
                shell.output().unwrap().status.success()
            },
        )
    }
}

fn caller(key: &str) -> Caller {
    Caller::Key { id: key.to_owned(), secret: SECRET.to_owned() }
}

fn stop(node: Process) {
    assert!(node.stop_by(Signal::TERM).success());
}

#[test]
fn first_start_with_the_command_server_logs_only_in_the_configured_format() {
    let mut container = Container::new();
    container.command.args(["server", "--log-format", "json"]);
    stop(container.start(&[("PUID", "54321"), ("PGID", "100"), ("MINIO_BROWSER", "off")]));
    let log = container.read("log");
    assert!(log.lines().all(|line| serde_json::from_str::<Value>(line).is_ok()), "{log}");
    for expected in ["\"listening\"", "\"stopped\"", "--user 54321:100", "MINIO_BROWSER"] {
        assert!(log.contains(expected), "{expected} is not in:\n{log}");
    }
}

#[test]
fn first_start_keeps_all_earlier_secrets_and_listens_on_all_interfaces_without_metrics() {
    let mut container = Container::new();
    for section in ["S3", "METRICS", "ADMIN"] {
        container.command.env_remove(format!("TRELLIS_{section}_LISTEN"));
    }
    // The invalid filter stops the container after the setup, and before it binds the default ports.
    container.command.args(["server", "--log", "trellis=loud"]);
    for name in ["cluster.secret", "cluster.secret.unused", "node-1.toml"] {
        fs::write(container.path(name), name).unwrap();
    }
    assert!(container.error().contains("another node may need it"));
    assert_eq!(container.read("cluster.secret"), "cluster.secret");

    fs::remove_file(container.path("node-1.toml")).unwrap();
    assert!(container.error().contains("not a valid log filter"));
    assert_eq!(container.read("cluster.secret.unused"), "cluster.secret.unused");
    assert_eq!(container.read("cluster.secret.unused-2"), "cluster.secret");
    let config: toml::Table = container.read("trellis.toml").parse().unwrap();
    let listeners = ["s3", "admin"].map(|table| config[table]["listen"].as_str().unwrap());
    assert_eq!(listeners, ["0.0.0.0:3900", "0.0.0.0:3904"]);
    assert_eq!(config.get("metrics").and_then(|metrics| metrics.get("listen")), None);
}

#[test]
fn second_container_on_a_volume_waits_for_the_setup_and_changes_nothing() {
    let mut container = Container::new();
    let volume = container.volume.path().canonicalize().unwrap();
    let data = container.path("data");
    let lock = File::open(&volume).unwrap();
    lock.lock().unwrap();
    let mut second = container.spawn();
    let process = PathBuf::from(format!("/proc/{}", second.id().unwrap().as_raw_nonzero()));
    // A listing opens the volume with O_DIRECTORY, and the descriptor that the process briefly inherits holds the lock.
    let awaits_lock = |file: &fs::DirEntry| -> Option<bool> {
        let info = fs::read_to_string(process.join("fdinfo").join(file.file_name())).ok()?;
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:"))?;
        let flags = OFlags::from_bits_retain(u32::from_str_radix(flags.trim(), 8).ok()?);
        Some(
            fs::read_link(file.path()).ok()? == volume && !flags.contains(OFlags::DIRECTORY) && !info.contains("lock:"),
        )
    };
    second.wait_until("the container waits for the lock", || {
        let mut files = fs::read_dir(process.join("fd")).unwrap().flatten();
        files.any(|file| awaits_lock(&file) == Some(true))
    });
    ok(&[
        "up",
        "--prepare",
        "--zone",
        "home",
        "--address",
        "127.0.0.1",
        "--data",
        text(&data),
        "--config",
        text(&container.path("trellis.toml")),
    ]);
    let secret = container.read("cluster.secret");
    let _first = container.start(&[]);
    lock.unlock().unwrap();
    assert_eq!(second.wait_for_exit().code(), Some(1));
    assert!(second.log().contains("in use by another process"), "{}", second.log());
    assert_eq!(container.read("cluster.secret"), secret);
}

#[test]
fn signal_during_the_setup_is_handled() {
    let mut container = Container::new();
    let silent_host = TcpListener::bind("127.0.0.1:0").unwrap();
    silent_host.set_nonblocking(true).unwrap();
    let invitation = format!("{}.{}@{}", "1".repeat(32), "2".repeat(64), silent_host.local_addr().unwrap());
    container.command.env("TRELLIS_JOIN", invitation);
    let mut node = container.spawn();
    let mut connections = Vec::new();
    node.wait_until("the container presents its invitation", || {
        connections.extend(silent_host.accept().ok());
        !connections.is_empty()
    });
    stop(node);
    assert!(!container.path("trellis.toml").exists());
}

#[test]
fn process_1_starts_without_a_network_and_collects_orphans() {
    let unshare = || {
        let mut command = Command::new("/usr/bin/unshare");
        command.args(["--map-root-user", "--net", "--pid", "--kill-child", "/bin/sh", "-c"]);
        command
    };
    if !unshare().arg("true").status().is_ok_and(|status| status.success()) {
        return println!("skipped, because user namespaces are not available");
    }
    let container = Container::new();
    let mut command = unshare();
    // The entry point inherits the child of the shell that it replaces.
    command.args(["/bin/sleep 600 & exec \"$0\"", START_SCRIPT]).env_clear().env("PATH", bin());
    command.env("TRELLIS_CONFIG", container.path("trellis.toml")).env("TRELLIS_DATA_DIR", container.path("data"));
    let mut outer = Process::spawn(&mut command, &container.path("log"));
    outer.wait_until("the container is healthy", || container.health_checks(bin())[0]);
    let child =
        |pid: i32| fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap().trim().parse::<i32>().ok();
    let node = child(outer.id().unwrap().as_raw_nonzero().get()).unwrap();
    let terminate = |pid| kill_process(Pid::from_raw(pid).unwrap(), Signal::TERM).unwrap();
    terminate(child(node).unwrap());
    outer.wait_until("no zombie remains", || child(node).is_none());
    terminate(node);
    assert!(outer.wait_for_exit().success());
}

#[test]
fn health_checks_survive_mistakes_that_the_node_has_not_loaded() {
    let mut container = Container::new();
    let node = container.start(&[]);
    let config = container.read("trellis.toml");
    fs::write(container.path("trellis.toml"), config.replace("data_dir", "dta_dir")).unwrap();
    assert_eq!(container.health_checks(bin())[..2], [true; 2]);
    fs::write(container.path("trellis.toml"), format!("{config}[log\n")).unwrap();
    assert_eq!(container.health_checks(bin()), [true; 3]);
    stop(node);
    assert_eq!(container.health_checks(bin()), [false; 3]);
}

#[test]
fn wait_on_the_inviting_node_covers_a_pending_join() {
    let mut containers = [(); 3].map(|()| Container::new());
    let [home, office, garden] = &mut containers;
    let _home = home.start(&[]);
    let invitation = home.invitation();
    let _office = office.start(&[("TRELLIS_JOIN", &invitation), ("TRELLIS_ZONE", "office")]);
    let _garden = garden.start(&[("TRELLIS_JOIN", &invitation), ("TRELLIS_ZONE", "garden")]);
    home.run("wait --timeout 2m");
    let status: Value = serde_json::from_str(&home.run("status --json")).unwrap();
    assert_eq!(status["layout"]["replication_factor"], 3, "{status}");
}

#[test]
fn variables_of_the_first_start_take_effect_later_or_are_reported() {
    let mut home = Container::new();
    let mut office = Container::new();
    let mut garden = Container::new();
    let _home = home.start(&[]);
    let invitation = home.invitation();
    let node = office.start(&[]);
    assert_eq!(office.send("app", "PUT /uploads/note"), 200);
    stop(node);
    let mut node =
        office.start(&[("TRELLIS_JOIN", &invitation), ("TRELLIS_ZONE", "office"), ("TRELLIS_ADDRESS", "localhost")]);
    node.wait_until("the status reports both", || office.ignored() == ["TRELLIS_JOIN", "TRELLIS_ZONE"]);
    assert_eq!(office.send("app", "GET /uploads/note"), 200);
    assert!(office.invitation().ends_with(&format!("@localhost:{}", office.port + 1)));
    office.run(&format!(
        "layout assign {} --zone office",
        ok(&["node", "id", "--data", text(&office.path("data"))]).trim()
    ));
    office.run("layout apply");
    node.wait_until("the zone matches", || office.ignored() == ["TRELLIS_JOIN"]);

    stop(garden.start(&[("TRELLIS_JOIN", &invitation), ("TRELLIS_ADDRESS", "127.0.0.1")]));
    let mut node = garden.start(&[("TRELLIS_ADDRESS", "localhost")]);
    node.wait_until("only the address is reported", || garden.ignored() == ["TRELLIS_ADDRESS"]);
}

#[test]
fn new_key_id_gets_the_buckets_of_the_previous_first_key_once() {
    let mut container = Container::new();
    let node = container.start(&[("TRELLIS_BUCKETS", "uploads,private,shared")]);
    // Only a key that is not an operator key has child keys.
    container.run("key deny app --operator");
    let admin = Endpoint::new(&url(container.port + 3));
    let body = r#"{"name":"child","writes":true}"#;
    let response = admin.send(&caller("app"), "POST /v1/buckets/shared/keys", body);
    let child = Caller::of_key(&serde_json::from_str(&response.body).unwrap());
    assert_eq!(container.send("app", "PUT /uploads/note"), 200);
    container.run("key create anna");
    container.run("bucket allow private --key anna --owner");
    stop(node);

    let mut node = container.start(&[("TRELLIS_ACCESS_KEY_ID", "production")]);
    assert_eq!(["app", "production"].map(|key| container.send(key, "GET /uploads/note")), [403, 200]);
    assert_eq!(container.send("production", "PUT /private/note"), 403);
    assert_eq!(container.send("production", "PUT /shared/note"), 200);
    assert_eq!(Endpoint::new(&url(container.port)).send(&child, "GET /shared/note", "").status, 200);
    node.wait_for_log("belongs to another access key");
    assert!(container.run("key show first --json").contains("\"app\""));
    assert!(container.run("key show first-2 --json").contains("\"production\""));
    container.run("bucket allow uploads --key app --owner");
    container.run("bucket deny uploads --key production");
    stop(node);

    let _node = container.start(&[]);
    assert_eq!(container.send("production", "GET /uploads/note"), 403);
}

#[test]
fn replaced_first_key_works_only_while_the_variables_name_it() {
    let mut container = Container::new();
    container.command.env_remove("TRELLIS_BUCKETS");
    for (id, expected) in [
        ("app", [200, 403, 403]),
        ("second", [403, 200, 403]),
        ("second", [403, 200, 403]),
        ("third", [403, 403, 200]),
        ("app", [200, 403, 403]),
        ("second", [403, 200, 403]),
    ] {
        let node = container.start(&[("TRELLIS_ACCESS_KEY_ID", id)]);
        let statuses = ["app", "second", "third"].map(|key| container.send(key, "GET /"));
        assert_eq!(statuses, expected, "{id}");
        stop(node);
    }

    let node = container.start(&[]);
    container.run("key rotate second");
    stop(node);
    for id in ["third", "second"] {
        let node = container.start(&[("TRELLIS_ACCESS_KEY_ID", id)]);
        assert_eq!(container.send(id, "GET /"), 403, "the secret was rotated");
        stop(node);
    }
}

#[test]
fn nodes_that_change_their_first_key_one_after_another_apply_each_change_once() {
    let mut home = Container::new();
    let mut office = Container::new();
    // Each node must see the changes of the other at once.
    let no_cache = ("TRELLIS_LIMITS_METADATA_CACHE_TTL_MS", "0");
    let mut nodes = [Some(home.start(&[no_cache])), None];
    let invitation = home.invitation();
    // The invitation admits a further machine, so the second node stays without a role.
    nodes[1] = Some(office.start(&[no_cache, ("TRELLIS_JOIN", &invitation), ("TRELLIS_ACCESS_KEY_ID", "own")]));
    let mut containers = [home, office];
    let mut restart = |index: usize, id: &str| {
        stop(nodes[index].take().unwrap());
        nodes[index] = Some(containers[index].start(&[("TRELLIS_ACCESS_KEY_ID", id)]));
        let mut valid = vec!["app", "own", "second", "third"];
        valid.retain(|key| containers[index].send(key, "GET /") == 200);
        valid.join(" ")
    };
    for (index, id, expected, scenario) in [
        (1, "own", "app own", "a first start and a restart"),
        (1, "app", "app", "a node with a separate key"),
        (0, "second", "second", "the first node to change"),
        (1, "app", "second", "a restart with the old variables"),
        (0, "third", "third", "a further change"),
        (1, "second", "third", "a node that is one change behind"),
        (1, "third", "third", "the last node to change"),
        (0, "own", "own", "a rollback to a key that only the other node had"),
        (1, "third", "own", "a restart during the rollback"),
    ] {
        assert_eq!(restart(index, id), expected, "{scenario}");
    }
}

#[test]
fn changed_variables_that_cannot_take_effect_are_reported_with_the_next_step() {
    let mut container = Container::new();
    stop(container.start(&[("TRELLIS_PUBLIC_BUCKETS", "uploads")]));

    container.command.env("TRELLIS_CLUSTER_SECRET", "12".repeat(32));
    let error = container.error();
    assert!(error.contains("Remove the variable") && !error.contains("config secret"), "{error}");
    container.command.env_remove("TRELLIS_CLUSTER_SECRET");

    let data = container.path("data");
    let other = container.path("other");
    container.command.env("TRELLIS_DATA_DIR", other);
    let error = container.error();
    assert!(error.contains("TRELLIS_DATA_DIR, revert") && !error.contains("node init"), "{error}");

    for name in ["ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "BUCKETS", "PUBLIC_BUCKETS"] {
        container.command.env_remove(format!("TRELLIS_{name}"));
    }
    let mut node = container.start(&[("TRELLIS_DATA_DIR", text(&data))]);
    node.wait_for_log("trellis bucket deny uploads --everyone");
}
