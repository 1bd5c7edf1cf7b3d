//! Replacing a node with another one at the same address, and `trellis node forget`, with separate server processes.

use std::fs;

use rustix::process::Signal;

use super::generated::Servers;
use super::support::{fails, json, ok, status, text, trellis};

/// The length of an abbreviated node ID.
const ID_DIGITS: usize = 16;

impl Servers {
    /// Creates a fourth node with the configuration and addresses of the third.
    fn create_fourth(&self) {
        ok(&["node", "init", "--data", text(&self.path("node-4"))]);
        let config = fs::read_to_string(self.config(3)).unwrap();
        fs::write(self.config(4), config.replace("\"node-3\"", "\"node-4\"")).unwrap();
    }

    /// Moves the third node to unused ports.
    fn move_third(&self) {
        let config = fs::read_to_string(self.config(3)).unwrap();
        let listen = |port: u16| format!("listen = \"127.0.0.1:{port}\"");
        let new_config = config
            .replace(&listen(self.ports + 2), &listen(self.ports + 6))
            .replace(&listen(self.ports + 5), &listen(self.ports + 7));
        assert!(new_config.contains(&listen(self.ports + 7)), "{config}");
        fs::write(self.config(3), new_config).unwrap();
    }

    fn short_id(&self, number: u16) -> String {
        self.id(number)[..ID_DIGITS].to_owned()
    }

    fn run_failing(&self, arguments: &[&str]) -> String {
        fails(1, &[arguments, &["--config", &self.config(1)]].concat())
    }

    /// Runs a command on the first node, which must warn that the backup `usb` stops. Returns its output.
    fn run_naming_the_backup(&self, arguments: &[&str]) -> String {
        let output = trellis(arguments).args(["--config", &self.config(1)]).output().unwrap();
        let warns = String::from_utf8_lossy(&output.stderr).contains("the backup usb to offsite/usb stops");
        assert!(output.status.success() && warns, "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn lists(&self, observer: u16, id: &str) -> bool {
        self.run_on(observer, &["node", "list"]).contains(id)
    }

    fn is_connected(&self, observer: u16, to: &str) -> bool {
        let nodes = json(&["node", "list", "--json", "--config", &self.config(observer)]);
        let mut nodes = nodes.as_array().unwrap().iter();
        nodes.any(|node| node["id"].as_str().unwrap().starts_with(to) && node["state"] == "connected")
    }

    fn log_lines(&self, number: u16, fragment: &str) -> usize {
        let log = fs::read_to_string(self.path(&format!("node-{number}.log"))).unwrap();
        log.lines().filter(|line| line.contains(fragment)).count()
    }
}

#[test]
fn replaced_node_is_forgotten_by_all_nodes_until_it_restarts() {
    let servers = Servers::generate(3, 8);
    let [mut first, second, mut third] = [1, 2, 3].map(|number| servers.start(number));
    let old_id = servers.short_id(3);
    first.wait_until("all are connected", || {
        servers.is_connected(1, &old_id)
            && servers.is_connected(2, &old_id)
            && servers.is_connected(1, &servers.short_id(2))
    });
    // The run fails for lack of a profile, but is recorded with its node.
    let mut backup = trellis(&["backup", "create", "cluster", "offsite/usb", "--key-file", "key", "--record", "usb"]);
    backup.env_clear().env("TRELLIS_CONFIG", servers.config(3));
    third.wait_until("the backup is recorded", || {
        backup.output().unwrap();
        servers.run_on(1, &["backup", "list"]).contains("offsite/usb")
    });
    assert!(third.stop_by(Signal::TERM).success());
    servers.create_fourth();
    let new_id = servers.short_id(4);
    let mut fourth = servers.start(4);
    let conflict_message =
        format!("node {old_id} is no longer at 127.0.0.1:{}: node {new_id} responds there. ", servers.ports + 5);
    let status_of = |number: u16| status(&["--config", &servers.config(number)]);
    first.wait_until("the status reports the address conflict", || {
        let next = format!("trellis node replace {old_id} {new_id} --config");
        status_of(1).contains(&format!("{conflict_message}To make that node its replacement, run: {next}"))
    });
    let error = servers.run_failing(&["node", "forget", &old_id]);
    assert!(
        error.contains("still has a role in the layout")
            && error.contains(&format!("trellis node replace {old_id} NEW")),
        "{error}"
    );

    servers.run_naming_the_backup(&["node", "replace", &old_id, &new_id]);
    first.wait_until("the new one is connected", || servers.is_connected(1, &new_id));
    let applied = servers.run_on(1, &["layout", "apply", "--wait"]);
    assert!(applied.contains("the migration has finished"), "{applied}");
    let forget = format!("{conflict_message}If it was replaced, run: trellis node forget {old_id} --config");
    first.wait_until("the status suggests `node forget`", || status_of(1).contains(&forget));
    assert!(!status_of(1).contains("UNREACHABLE"), "{}", status_of(1));

    // Node 2 is offline while the others forget the old node, and still lists it when it returns.
    assert!(second.stop_by(Signal::TERM).success());
    let output = servers.run_naming_the_backup(&["node", "forget", &old_id]);
    assert!(status_of(1).contains("backup usb has stopped"), "{}", status_of(1));
    servers.run_on(1, &["backup", "forget", "usb"]);
    assert!(output.contains(&format!("node {old_id} is forgotten")), "{output}");
    assert!(output.contains("Its data was not checked"), "{output}");
    let repetition = servers.run_on(1, &["node", "forget", &old_id]);
    assert!(repetition.contains("was already forgotten"), "{repetition}");
    let mut second = servers.start(2);
    second.wait_until("all have forgotten it", || {
        [1, 2, 4].iter().all(|observer| !servers.lists(*observer, &old_id)) && servers.is_connected(2, &new_id)
    });
    first.wait_until("the cluster is healthy", || {
        json(&["status", "--json", "--config", &servers.config(1)])["overall"]["state"] == "healthy"
    });
    assert!(!servers.lists(1, &old_id) && !status_of(1).contains(&old_id));
    for number in [1, 2, 4] {
        let other = servers.log_lines(number, "a different node responded at this address");
        let error = servers.log_lines(number, "expects a different node at this address");
        assert!(other <= 2 && error <= 2, "node {number}: {other}, {error}");
    }

    for (node_id, expected) in [
        (new_id.as_str(), "still has a role in the layout"),
        (&servers.short_id(1), "cannot forget itself"),
        ("nobody", "no node ID starts with \"nobody\""),
        ("", "several node IDs start with"),
    ] {
        let error = servers.run_failing(&["node", "forget", node_id]);
        assert!(error.contains(expected), "{error}");
    }

    // The forgotten node can rejoin, because it still has its key and the cluster secret.
    servers.move_third();
    let mut third = servers.start(3);
    third.wait_until("all nodes are connected to it", || {
        [1, 2, 4].iter().all(|observer| servers.is_connected(*observer, &old_id))
    });
    assert_eq!(servers.log_lines(3, "has rejoined the cluster"), 1);
    let warning = format!("node {old_id} was removed from the layout, but has connected again");
    first.wait_until("the status warns about it", || status_of(1).contains(&warning));
    let error = servers.run_failing(&["node", "forget", &old_id]);
    assert!(error.contains("stop it first"), "{error}");
    assert!(third.stop_by(Signal::TERM).success());
    first.wait_until("it is disconnected", || !servers.is_connected(1, &old_id));
    let forgotten = json(&["node", "forget", &old_id, "--json", "--config", &servers.config(1)]);
    assert_eq!(forgotten["was_known"], true, "{forgotten}");
    fourth.wait_until("it is forgotten again", || !servers.lists(4, &old_id));
}
