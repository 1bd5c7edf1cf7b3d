//! `trellis node revoke` and `trellis cluster-secret`, with separate server processes whose secret is in a variable.

mod quorum;
mod recovery;

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use super::access::client::{Caller, Endpoint};
use super::generated::Servers;
use super::machines::invitation;
use super::support::{Process, fails, health, json, ok, status, text, trellis};

const SSE_S3: &[(&str, &str)] = &[("x-amz-server-side-encryption", "AES256")];
const SSE_KMS: &[(&str, &str)] =
    &[("x-amz-server-side-encryption", "aws:kms"), ("x-amz-server-side-encryption-aws-kms-key-id", "office")];
/// The pause between the requests of a client, which bounds the load on the test machine.
const THINK_TIME: Duration = Duration::from_millis(20);

/// Servers in which every node stores every partition, so that five of them keep a quorum without two.
struct Cluster {
    servers: Servers,
    nodes: u16,
    first_secret: String,
}

impl Cluster {
    /// Reserves the ports of the nodes, of an admin port on node 1, and of one more node.
    fn generate(nodes: u16) -> Self {
        let servers = Servers::generate(nodes, 2 * nodes + 3);
        for number in 1..=nodes {
            let config = fs::read_to_string(servers.config(number)).unwrap();
            let is_kept = |line: &&str| !line.starts_with("cluster_secret_file") && !line.starts_with("first_access");
            let config = config.lines().filter(is_kept).collect::<Vec<_>>().join("\n");
            let config =
                config.replace("replication_factor = 3", &format!("replication_factor = {nodes}\npartitions = 16"));
            let admin = match number {
                1 => format!("127.0.0.1:{}", servers.ports + 2 * nodes),
                _ => "off".to_owned(),
            };
            let sections = format!("\n[admin]\nlisten = \"{admin}\"\n[limits]\nmetadata_cache_ttl_ms = 200\n");
            fs::write(servers.config(number), config + &sections).unwrap();
        }
        let first_secret = fs::read_to_string(servers.path("cluster.secret")).unwrap();
        Cluster { servers, nodes, first_secret }
    }

    fn url(&self, number: u16) -> String {
        let offset = if number > self.nodes { 2 * self.nodes + 1 } else { number - 1 };
        format!("http://127.0.0.1:{}", self.servers.ports + offset)
    }

    /// Creates a node that is in no layout, with the configuration of node 2 and the spare ports. Returns its number.
    fn create_outsider(&self) -> u16 {
        let servers = &self.servers;
        let number = self.nodes + 1;
        ok(&["node", "init", "--data", text(&servers.path(&format!("node-{number}")))]);
        let listen = |offset: u16| format!("listen = \"127.0.0.1:{}\"", servers.ports + offset);
        let config = (fs::read_to_string(servers.config(2)).unwrap())
            .replace("\"node-2\"", &format!("\"node-{number}\""))
            .replace(&listen(1), &listen(2 * self.nodes + 1))
            .replace(&listen(self.nodes + 1), &listen(2 * self.nodes + 2));
        fs::write(servers.config(number), config).unwrap();
        number
    }

    fn spawn(&self, number: u16, secret: &str) -> Process {
        let mut command = trellis(&["server", "--config", &self.servers.config(number)]);
        let log = self.servers.path(&format!("node-{number}.log"));
        Process::spawn(command.env("TRELLIS_CLUSTER_SECRET", secret.trim()), &log)
    }

    fn start(&self, number: u16, secret: &str) -> Process {
        let mut node = self.spawn(number, secret);
        node.wait_until_healthy(&self.url(number));
        node
    }

    /// The error of a node that must not start with this secret.
    fn rejection(&self, number: u16, secret: &str) -> String {
        let mut command = trellis(&["server", "--config", &self.servers.config(number)]);
        let output = command.env("TRELLIS_CLUSTER_SECRET", secret.trim()).output().unwrap();
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    fn run(&self, number: u16, command: &str) -> String {
        self.servers.run_on(number, &command.split(' ').collect::<Vec<_>>())
    }

    fn json(&self, number: u16, command: &str) -> Value {
        serde_json::from_str(&self.run(number, &format!("{command} --json"))).unwrap()
    }

    fn error(&self, number: u16, command: &str) -> String {
        let config = self.servers.config(number);
        fails(1, &command.split(' ').chain(["--config", &config]).collect::<Vec<_>>())
    }

    fn warnings(&self, number: u16) -> String {
        let status: Value =
            serde_json::from_str(&status(&["--json", "--config", &self.servers.config(number)])).unwrap();
        status["warnings"].to_string()
    }

    /// Creates the bucket `photos` with an encryption key `office`, and returns the owner.
    fn create_bucket(&self) -> Caller {
        let owner = Caller::of_key(&self.json(1, "key create app"));
        self.run(1, "bucket create photos --owner app");
        self.run(1, "encryption-key create office");
        owner
    }

    /// Writes an inline object and one with a block, under each kind of encryption key.
    fn write_objects(&self, number: u16, owner: &Caller, prefix: &str) -> Vec<StoredObject> {
        let s3 = Endpoint::new(&self.url(number));
        let write = |(index, (headers, repeats)): (usize, (&[_], usize))| {
            let path = format!("/photos/{prefix}-{index}");
            let body = format!("{prefix:>10}").repeat(repeats);
            let response = s3.send_with(owner, &format!("PUT {path}"), headers, &body);
            assert_eq!(response.status, 200, "{}", response.body);
            let etag = response.header("etag").unwrap().to_owned();
            StoredObject { path, body, etag }
        };
        let kinds = [(SSE_S3, 1), (SSE_S3, 10_000), (SSE_KMS, 1), (SSE_KMS, 10_000)];
        kinds.into_iter().enumerate().map(write).collect()
    }

    fn assert_readable(&self, number: u16, owner: &Caller, objects: &[StoredObject]) {
        let s3 = Endpoint::new(&self.url(number));
        let listing = s3.send(owner, "GET /photos?list-type=2&prefix=kept", "").body;
        for StoredObject { path, body, etag } in objects {
            let response = s3.send(owner, &format!("GET {path}"), "");
            assert!(response.body == *body, "{path} through node {number}: {}", response.status);
            assert_eq!(response.header("etag"), Some(etag.as_str()));
            assert!(listing.contains(etag.trim_matches('"')), "{listing}");
        }
    }

    /// Overwrites and reads an encrypted object until `stop` is set. Returns the number of rounds.
    fn run_client(&self, number: u16, owner: &Caller, stop: &AtomicBool) -> usize {
        let s3 = Endpoint::new(&self.url(number));
        let path = format!("/photos/load-{number}");
        let mut rounds = 0;
        let mut etag = None::<String>;
        while !stop.load(Ordering::Relaxed) {
            let body = format!("{rounds:>10}").repeat([1, 1, 1, 7_000][rounds % 4]);
            let mut headers = SSE_S3.to_vec();
            headers.extend(etag.as_deref().map(|etag| ("if-match", etag)));
            let written = s3.send_with(owner, &format!("PUT {path}"), &headers, &body);
            assert_eq!(written.status, 200, "{}", written.body);
            etag = written.header("etag").map(str::to_owned);
            let read = s3.send(owner, &format!("GET {path}"), "");
            assert!(read.body == body, "{}", read.status);
            rounds += 1;
            std::thread::sleep(THINK_TIME);
        }
        rounds
    }

    /// Runs a command on node 1 while clients use nodes 1 and 2. None of their requests may fail.
    fn run_under_load(&self, owner: &Caller, command: &str) -> String {
        let stop = AtomicBool::new(false);
        let config = self.servers.config(1);
        let arguments: Vec<&str> = command.split(' ').chain(["--config", &config]).collect();
        let output = std::thread::scope(|scope| {
            let stop = &stop;
            let clients = [1, 2].map(|number| scope.spawn(move || self.run_client(number, owner, stop)));
            let output = trellis(&arguments).output();
            stop.store(true, Ordering::Relaxed);
            assert!(clients.into_iter().all(|client| client.join().unwrap() > 0));
            output.unwrap()
        });
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }
}

struct StoredObject {
    path: String,
    body: String,
    etag: String,
}

fn element<'a>(document: &'a str, name: &str) -> &'a str {
    let (_, rest) = document.split_once(&format!("<{name}>")).unwrap();
    rest.split_once('<').unwrap().0
}

#[test]
fn revoked_node_is_excluded_under_load_while_a_member_is_offline() {
    let cluster = Cluster::generate(5);
    let servers = &cluster.servers;
    let first_secret = &cluster.first_secret;
    let [mut first, second, third, offline, mut stolen] =
        [1, 2, 3, 4, 5].map(|number| cluster.spawn(number, first_secret));
    (1..=5).for_each(|number| first.wait_until_healthy(&cluster.url(number)));
    first.wait_until("all nodes are connected", || {
        cluster.run(1, "node list --json").matches("\"connected\"").count() == 4
    });
    let owner = cluster.create_bucket();
    let mut objects = cluster.write_objects(1, &owner, "kept-0");
    let operator = Caller::of_key(&cluster.json(5, "key create thief --operator"));
    let token = Caller::Token(cluster.json(5, "token create thief --scope all")["token"].as_str().unwrap().to_owned());
    let earlier_invitation = cluster.run(1, "invite");
    let [offline_id, stolen_id] = [4, 5].map(|number| servers.id(number)[..16].to_owned());

    assert!(cluster.error(1, &format!("node revoke {stolen_id}")).contains("--yes"));
    assert!(cluster.error(5, &format!("node revoke {stolen_id} --yes")).contains("cannot revoke itself"));
    offline.kill();
    let report = cluster.run_under_load(&owner, &format!("node revoke {stolen_id} --yes"));
    for step in [&format!("Reconnect node {offline_id}"), "thief  (operator)  known to a revoked node", "TLS"] {
        assert!(report.contains(step), "{report}");
    }
    let warnings = cluster.warnings(2);
    for warning in ["is not known to have switched", "is revoked, but", "access keys: 2, tokens: 1", "earlier cluster"]
    {
        assert!(warnings.contains(warning), "{warnings}");
    }
    let summary = status(&["--config", &servers.config(2)]);
    assert!(summary.contains("replace it, or remove it from the layout"), "{summary}");
    // Only the offline member is to be started, according to the verdict and to the state of the replicas.
    let mut advice = summary.lines().filter(|line| line.contains("start it or check"));
    assert!(advice.all(|line| line.contains(&offline_id)), "{summary}");
    assert_eq!(summary.matches("start the node or").count(), 1, "{summary}");
    objects.extend(cluster.write_objects(2, &owner, "kept-1"));

    // The thief has no access with the node's key, a new key, an operator's credentials or an earlier invitation.
    let outsider = cluster.create_outsider();
    let mut impostor = cluster.spawn(outsider, first_secret);
    for (thief, number) in [(&mut stolen, 5), (&mut impostor, outsider)] {
        thief.wait_until("the remaining nodes have rejected the thief", || {
            let is_listening = health(&cluster.url(number)).is_some();
            is_listening && cluster.run(number, "node list --json").matches("\"cluster-secret\"").count() == 3
        });
    }
    std::thread::scope(|scope| {
        let cluster = &cluster;
        let owner = &owner;
        for number in [5, outsider] {
            scope.spawn(move || cluster.error(number, "key create again --operator"));
            for request in ["GET /photos/kept-1-0", "DELETE /photos/kept-0-0"] {
                let s3 = Endpoint::new(&cluster.url(number));
                scope.spawn(move || assert!(s3.send(owner, request, "").status >= 500));
            }
        }
    });
    assert_eq!(cluster.run(5, "cluster-secret export").trim(), first_secret.trim());
    let admin = Endpoint::new(&format!("http://127.0.0.1:{}", servers.ports + 10));
    for caller in [&operator, &token] {
        let response = admin.send(caller, "POST /v1/invitations", r#"{"machines": 1, "valid_s": 60}"#);
        assert!(response.status >= 400 && response.body.contains("revo"), "{}", response.body);
    }
    drop((stolen, impostor));
    let data = servers.path("joiner/data");
    let links = format!("127.0.0.1:{}", servers.ports + 12);
    let s3 = cluster.url(outsider).replace("http://", "");
    let options = ["--data", text(&data), "--links", &links, "--s3", &s3, "--zone", "z", "--capacity", "1GB"];
    let error = fails(1, &[&["join", invitation(&earlier_invitation)][..], &options].concat());
    assert!(error.contains("invalid or has expired"), "{error}");

    // The offline member returns with the old secret in its variable, and another node restarts with the new one.
    let offline = cluster.start(4, first_secret);
    cluster.assert_readable(4, &owner, &objects);
    let second_secret = cluster.run(4, "cluster-secret export");
    assert_ne!(second_secret.trim(), first_secret.trim());
    third.kill();
    let third = cluster.start(3, &second_secret);
    cluster.assert_readable(3, &owner, &objects);

    // A member misses a second rotation, and returns with a secret that it has never seen.
    offline.kill();
    first.wait_until("node 3 is connected again", || {
        cluster.run(1, "node list --json").matches("\"connected\"").count() == 2
    });
    cluster.run_under_load(&owner, "cluster-secret rotate --yes");
    let third_secret = cluster.run(3, "cluster-secret export");
    assert!(cluster.rejection(4, &"ab".repeat(32)).contains("does not decrypt"));
    let _offline = cluster.start(4, &third_secret);
    objects.extend(cluster.write_objects(4, &owner, "kept-2"));

    // A new node needs only the current secret.
    let _new = cluster.start(outsider, &third_secret);
    cluster.assert_readable(outsider, &owner, &objects);

    cluster.run(1, "key rotate app");
    let operator = Caller::of_key(&cluster.json(1, "key rotate thief"));
    cluster.run(1, "token delete thief");
    cluster.run(1, &format!("layout remove {stolen_id}"));
    let response = admin.send(&operator, "DELETE /v1/layout/staged", "");
    assert_eq!(response.status, 200, "{}", response.body);
    let warnings = cluster.warnings(4);
    assert!(warnings.matches(". ").count() == 1 && warnings.contains("still has a role"), "{warnings}");
    drop((second, third));
}

#[test]
fn single_node_keeps_its_data_with_either_secret_and_one_copy_of_its_keychain() {
    let cluster = Cluster::generate(1);
    let first_secret = &cluster.first_secret;
    let path = |name: &str| cluster.servers.path("node-1").join(name);
    let node = cluster.start(1, first_secret);
    let owner = cluster.create_bucket();
    let mut objects = cluster.write_objects(1, &owner, "kept-0");
    let s3 = Endpoint::new(&cluster.url(1));
    let [completed, open] = ["completed", "open"].map(|name| {
        let created = s3.send_with(&owner, &format!("POST /photos/{name}?uploads"), SSE_S3, "").body;
        let target = format!("/photos/{name}?uploadId={}", element(&created, "UploadId"));
        let part = s3.send(&owner, &format!("PUT {target}&partNumber=1"), name);
        let part = format!("<Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>", part.header("etag").unwrap());
        (format!("POST {target}"), format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>"))
    });
    let complete =
        |(request, body): &(String, String)| element(&s3.send(&owner, request, body).body, "ETag").to_owned();
    let etag = complete(&completed);

    assert_eq!(cluster.json(1, "cluster-secret rotate --yes")["generation"], 1);
    assert_eq!(complete(&completed), etag, "a retry is recognised after the rotation");
    complete(&open);
    assert_eq!(s3.send(&owner, "GET /photos/open", "").body, "open");
    let keys = json(&["encryption-key", "list", "--json", "--config", &cluster.servers.config(1)]);
    assert!(keys.as_array().unwrap().iter().all(|key| key["version"] == 2), "{keys}");
    assert!(fs::read_to_string(path("format")).unwrap().contains("format 12"));
    objects.extend(cluster.write_objects(1, &owner, "kept-1"));
    let second_secret = cluster.run(1, "cluster-secret export");
    node.kill();

    for (secret, corrupt_file) in [(first_secret, "cluster-secrets"), (&second_secret, "cluster-secrets.copy")] {
        fs::write(path(corrupt_file), "corrupt").unwrap();
        let node = cluster.start(1, secret);
        cluster.assert_readable(1, &owner, &objects);
        assert_eq!(cluster.warnings(1).contains("earlier cluster secret"), secret == first_secret);
        assert!(node.stop_by(Signal::TERM).success());
    }
    assert!(cluster.rejection(1, first_secret).contains("does not decrypt"));
    for file in ["cluster-secrets", "cluster-secrets.copy"] {
        fs::remove_file(path(file)).unwrap();
    }
    for secret in [first_secret, &second_secret] {
        assert!(cluster.rejection(1, secret).contains("The node does not start"));
    }
}
