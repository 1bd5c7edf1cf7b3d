//! `trellis discover`. verification/helm tests it as the Helm chart uses it, with DNS names and lost volumes.

use std::path::{Path, PathBuf};

use super::support::{Process, fails, free_ports, json, ok, spawn, text};

/// A node's files and ports.
struct Machine {
    root: PathBuf,
    data: PathBuf,
    secret: PathBuf,
    address: String,
    s3: String,
}

impl Machine {
    fn new(parent: &Path, name: &str, secret: &Path) -> Self {
        let root = parent.join(name);
        let port = free_ports(2);
        std::fs::create_dir(&root).unwrap();
        Machine {
            data: root.join("data"),
            root,
            secret: secret.to_owned(),
            address: format!("127.0.0.1:{port}"),
            s3: format!("127.0.0.1:{}", port + 1),
        }
    }

    fn discover<'a>(&'a self, peers: &'a str, replicas: &'a str) -> Vec<&'a str> {
        let options = [
            ["--data", text(&self.data)],
            ["--cluster-secret-file", text(&self.secret)],
            ["--address", &self.address],
            ["--links", &self.address],
            ["--peers", peers],
            ["--replication-factor", replicas],
            ["--zone", "home"],
            ["--capacity", "1GB"],
            ["--partitions", "4"],
        ];
        [&["discover"], options.as_flattened()].concat()
    }

    /// Starts a discovery that cannot finish, and waits for the reason.
    fn wait_for(&self, peers: &str, reason: &str) -> Process {
        let log = self.root.join("discover.log");
        let mut running = spawn(&self.discover(peers, "1"), &log);
        running.wait_until(reason, || std::fs::read_to_string(&log).unwrap().contains(reason));
        running
    }

    fn serve(&self, layout: &str) -> Process {
        let config = self.root.join("trellis.toml");
        let settings = format!(
            "data_dir = {:?}\ncluster_secret_file = {:?}\ns3.listen = {:?}\nlinks.listen = {:?}\nadmin.listen = \"off\"\n",
            self.data, self.secret, self.s3, self.address
        );
        std::fs::write(&config, settings + layout).unwrap();
        let mut node = spawn(&["server", "--config", text(&config)], &self.root.join("node.log"));
        node.wait_until_healthy(&format!("http://{}", self.s3));
        node
    }

    fn run(&self, command: &[&str]) -> String {
        ok(&[command, &["--data", text(&self.data)]].concat())
    }

    fn id(&self) -> String {
        self.run(&["node", "id"]).trim().to_owned()
    }
}

fn new_secret(parent: &Path, name: &str) -> PathBuf {
    let file = parent.join(name);
    ok(&["config", "secret", text(&file)]);
    file
}

#[test]
fn new_node_finds_a_cluster_whose_initial_nodes_have_all_been_replaced() {
    let home = tempfile::tempdir().unwrap();
    let secret = new_secret(home.path(), "secret");
    let [first, second, third] = ["a", "b", "c"].map(|name| Machine::new(home.path(), name, &secret));
    let layout = ok(&first.discover(&first.address, "1"));
    assert!(layout.contains(&first.id()), "{layout}");
    let mut founder = first.serve(&layout);
    first.run(&["key", "create", "kept"]);

    assert_eq!(ok(&second.discover(&first.address, "1")), layout);
    let _successor = second.serve(&layout);
    founder.wait_until("the second node is known", || {
        json(&["node", "list", "--json", "--data", text(&first.data)])[1].is_object()
    });
    first.run(&["node", "replace", &first.id(), &second.id()]);
    first.run(&["layout", "apply", "--wait"]);
    second.run(&["wait", "--timeout", "10m"]);
    founder.kill();

    let peers = format!("{}, {},", first.address, second.address);
    assert_eq!(ok(&third.discover(&peers, "1")), layout);
    let newcomer = third.serve(&layout);
    assert!(third.run(&["key", "list"]).contains("kept"));
    newcomer.kill();
    assert_eq!(ok(&third.discover(&first.address, "1")), layout, "no peer is needed again");
}

#[test]
fn nodes_with_different_secrets_neither_form_nor_join_a_cluster() {
    let home = tempfile::tempdir().unwrap();
    let [ours, theirs] = ["a", "b"].map(|name| {
        let secret = new_secret(home.path(), &format!("{name}.secret"));
        Machine::new(home.path(), name, &secret)
    });
    let peers = format!("{},{}", ours.address, theirs.address);
    let reason = "it has a different cluster secret";
    let discovery = ours.wait_for(&peers, "needs all of its nodes");
    theirs.wait_for(&peers, reason).kill();
    discovery.kill();

    let _running = ours.serve(&ok(&ours.discover(&ours.address, "1")));
    std::fs::remove_file(theirs.root.join("discover.log")).unwrap();
    theirs.wait_for(&peers, reason);
}

#[test]
fn invalid_settings_are_reported_and_can_be_corrected() {
    let home = tempfile::tempdir().unwrap();
    let machine = Machine::new(home.path(), "a", &new_secret(home.path(), "secret"));
    for (peers, replicas, expected) in [
        ("http://a.example.org", "1", "is not an address"),
        (" , ", "1", "--peers is empty"),
        (&machine.address, "3", "replication_factor"),
    ] {
        let error = fails(1, &machine.discover(peers, replicas));
        assert!(error.contains(expected), "{error}");
    }
    assert!(ok(&machine.discover(&machine.address, "1")).contains("replication_factor = 1"));
}
