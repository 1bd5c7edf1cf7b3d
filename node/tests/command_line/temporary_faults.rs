//! Faults that a running node reports, and that end without a restart.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use rustix::process::{Resource, Rlimit, Signal, prlimit};

use super::access::client::{Caller, Endpoint, Response};
use super::generated::generate;
use super::support::{Process, free_ports, get, json, status, text, trellis};

/// A cluster of one node.
struct Server {
    process: Process,
    config: String,
    s3: String,
    metrics: String,
}

impl Server {
    /// Appends `settings` to a generated configuration, and runs the node through the command `wrapper`, if there is
    /// one.
    fn start(home: &Path, settings: &str, wrapper: &[&str]) -> Self {
        let port = free_ports(3);
        let s3 = format!("127.0.0.1:{port}");
        let metrics = format!("127.0.0.1:{}", port + 2);
        let dir = home.join("cluster");
        generate(&dir, 1, port);
        let config = text(&dir.join("node-1.toml")).to_owned();
        fs::write(&config, fs::read_to_string(&config).unwrap() + "\n" + settings).unwrap();
        let mut command = trellis(&[]);
        if let [program, arguments @ ..] = wrapper {
            let node = std::mem::replace(&mut command, Command::new(program));
            command.args(arguments).arg(node.get_program());
            node.get_envs().for_each(|(name, _)| _ = command.env_remove(name));
        }
        command.args(["server", "--config", &config]).env("TRELLIS_METRICS_LISTEN", &metrics);
        let log = home.join("log");
        let mut process = Process::spawn(&mut command, &log);
        process.wait_until("the node listens", || fs::read_to_string(&log).unwrap().contains("listening"));
        let s3 = format!("http://{s3}");
        let metrics = format!("http://{metrics}");
        Server { process, config, s3, metrics }
    }

    fn wait_for_status(&mut self, verdict: &str, cause: &str) {
        let description = format!("the status is {verdict}: {cause}");
        self.process.wait_until(&description, || has_status(&self.config, verdict, cause));
    }

    /// The values of all series of a metric.
    fn metric(&self, name: &str) -> Vec<u64> {
        let (_, metrics) = get(&self.metrics, "/metrics").unwrap();
        let series = metrics.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
        series.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap()).collect()
    }

    /// Creates a bucket, and returns a function that uploads a new block to it.
    fn uploader(&mut self) -> impl Fn(u32) -> Response + use<> {
        self.process.wait_until_healthy(&self.s3);
        let caller = Caller::of_key(&json(&["key", "create", "test", "--json", "--config", &self.config]));
        let endpoint = Endpoint::new(&self.s3);
        assert_eq!(endpoint.send(&caller, "PUT /files", "").status, 200);
        move |number| endpoint.send(&caller, "PUT /files/key", &number.to_string().repeat(70_000))
    }
}

/// Whether the status has this verdict, and its problems contain `cause`.
fn has_status(config: &str, verdict: &str, cause: &str) -> bool {
    let status: serde_json::Value = serde_json::from_str(&status(&["--json", "--config", config])).unwrap();
    status["overall"]["state"] == verdict && status["overall"]["problems"].to_string().contains(cause)
}

#[test]
fn expired_certificate_is_reported_until_sighup_loads_a_new_one() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("chain.pem");
    let key = home.path().join("key.pem");
    let issue = |last_year| {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.not_after = date_time_ymd(last_year, 1, 1);
        let pair = KeyPair::generate().unwrap();
        fs::write(&file, params.self_signed(&pair).unwrap().pem()).unwrap();
        fs::write(&key, pair.serialize_pem()).unwrap();
        params.not_after.unix_timestamp().cast_unsigned()
    };
    let expiry = issue(2021);
    let settings = format!("[[certificate]]\nfile = {file:?}\nkey = {key:?}\n");
    let mut server = Server::start(home.path(), &settings, &[]);
    server.wait_for_status("degraded", "has expired");
    assert_eq!(server.metric("trellis_certificate_expiry_timestamp_seconds"), [expiry]);

    server.process.signal(Signal::HUP).unwrap();
    let is_warning = |line: &str| line.contains("after the reload") && line.contains("has expired");
    let log = home.path().join("log");
    server
        .process
        .wait_until("the reload logs a warning", || fs::read_to_string(&log).unwrap().lines().any(is_warning));

    fs::write(&key, "").unwrap();
    server.process.signal(Signal::HUP).unwrap();
    server.wait_for_status("degraded", "cannot reload the certificates");

    let expiry = issue(2999);
    server.process.signal(Signal::HUP).unwrap();
    server.wait_for_status("healthy", "");
    assert_eq!(server.metric("trellis_certificate_expiry_timestamp_seconds"), [expiry]);
    assert!(server.process.log().contains("received SIGHUP"));
    assert_eq!(server.process.stop_by(Signal::TERM).code(), Some(0));
}

#[test]
fn leaked_connections_leave_descriptors_for_storage_and_status() {
    const LIMIT: u64 = 256;
    let home = tempfile::tempdir().unwrap();
    let mut server = Server::start(home.path(), "", &[]);
    let upload = server.uploader();
    let current = Some(LIMIT);
    let maximum = Some(LIMIT);
    prlimit(Some(server.process.id().unwrap()), Resource::Nofile, Rlimit { current, maximum }).unwrap();
    let connect = |_| TcpStream::connect(server.s3.trim_start_matches("http://")).unwrap();
    // Silent connections time out, so each attempt opens new ones.
    server.process.wait_until("the shortage is reported", || {
        let _leaked: Vec<TcpStream> = (0..LIMIT).map(connect).collect();
        assert_eq!(upload(1).status, 200);
        has_status(&server.config, "degraded", "file descriptors")
    });
    server.wait_for_status("healthy", "");
    assert_eq!(upload(2).status, 200);
}

#[test]
fn block_disk_that_is_read_only_or_out_of_inodes_is_reported_and_used_again() {
    let home = tempfile::tempdir().unwrap();
    let disk = home.path().join("disk");
    fs::create_dir(&disk).unwrap();
    let script = r#"mount -t tmpfs -o size=1g,nr_inodes=10000 test "$0" && exec "$@""#;
    let wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", script, text(&disk)];
    let probe = Command::new(wrapper[0]).args(&wrapper[1..]).arg("true").output();
    assert!(probe.is_ok_and(|output| output.status.success()), "this test needs user namespaces");
    let settings = format!("[[block_dir]]\npath = {disk:?}\ncapacity = \"1GB\"\n");
    let mut server = Server::start(home.path(), &settings, &wrapper);
    let upload = server.uploader();
    let id = server.process.id().unwrap().as_raw_nonzero().to_string();
    let remount = |options: &str| {
        let mut command = Command::new("nsenter");
        command.args(["--target", &id, "--user", "--mount", "--preserve-credentials"]);
        command.args(["mount", "-o", &format!("remount,{options}"), "test", text(&disk)]);
        command.output().unwrap().status.success()
    };
    assert_eq!(upload(1).status, 200);

    // The kernel rejects this while a probe is writing.
    server.process.wait_until("the disk is read-only", || remount("ro"));
    server.wait_for_status("unavailable", "is read-only");
    let rejected = upload(2);
    assert!(rejected.body.contains("mounted read-only"), "{}", rejected.body);
    assert!(remount("rw"));
    server.process.wait_until("uploads succeed", || upload(3).status == 200);

    assert!(remount("nr_inodes=120"));
    server.wait_for_status("unavailable", "out of inodes");
    assert_eq!(upload(4).status, 503);
    let text = status(&["--config", &server.config]);
    assert!(text.contains("NO NEW BLOCKS") && !text.contains("accepting writes"), "{text}");
    assert!(server.metric("trellis_disk_free_inodes").contains(&0));
    assert!(remount("nr_inodes=10000"));
    assert_eq!(upload(5).status, 200);
}
