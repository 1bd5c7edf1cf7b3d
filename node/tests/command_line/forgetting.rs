//! Replacing a node with another one at the same address, and `trellis node forget`, with separate server processes.

use std::fs;

use rustix::process::Signal;

use super::generated::Servers;
use super::support::{fails, json, ok, status, text};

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
        let moved = config
            .replace(&listen(self.ports + 2), &listen(self.ports + 6))
            .replace(&listen(self.ports + 5), &listen(self.ports + 7));
        assert!(moved.contains(&listen(self.ports + 7)), "{config}");
        fs::write(self.config(3), moved).unwrap();
    }

    fn short_id(&self, number: u16) -> String {
        self.id(number)[..ID_DIGITS].to_owned()
    }

    fn run_failing(&self, arguments: &[&str]) -> String {
        fails(1, &[arguments, &["--config", &self.config(1)]].concat())
    }

    fn lists(&self, by: u16, id: &str) -> bool {
        self.run_on(by, &["node", "list"]).contains(id)
    }

    fn is_connected(&self, by: u16, to: &str) -> bool {
        let nodes = json(&["node", "list", "--json", "--config", &self.config(by)]);
        let mut nodes = nodes.as_array().unwrap().iter();
        nodes.any(|node| node["id"].as_str().unwrap().starts_with(to) && node["state"] == "connected")
    }

    fn log_lines(&self, number: u16, words: &str) -> usize {
        let log = fs::read_to_string(self.path(&format!("node-{number}.log"))).unwrap();
        log.lines().filter(|line| line.contains(words)).count()
    }
}

#[test]
fn replaced_node_is_forgotten_by_all_nodes_until_it_restarts() {
    let servers = Servers::generate(3, 8);
    let [mut one, two, three] = [1, 2, 3].map(|number| servers.start(number));
    let old = servers.short_id(3);
    one.wait_until("all are connected", || {
        servers.is_connected(1, &old) && servers.is_connected(2, &old) && servers.is_connected(1, &servers.short_id(2))
    });
    assert!(three.stop_by(Signal::TERM).success());
    servers.create_fourth();
    let (new, mut four) = (servers.short_id(4), servers.start(4));
    let moved = format!(
        "node {old} is no longer at 127.0.0.1:{}: node {new} responds there. ",
        servers.ports + 5
    );
    let status_of = |number: u16| status(&["--config", &servers.config(number)]);
    one.wait_until("the status reports the address conflict", || {
        let next = format!("trellis node replace {old} {new} --config");
        status_of(1).contains(&format!("{moved}To make that node its replacement, run: {next}"))
    });
    let error = servers.run_failing(&["node", "forget", &old]);
    assert!(
        error.contains("still has a role in the layout") && error.contains(&format!("trellis node replace {old} NEW")),
        "{error}"
    );

    servers.run_on(1, &["node", "replace", &old, &new]);
    one.wait_until("the new one is connected", || servers.is_connected(1, &new));
    let applied = servers.run_on(1, &["layout", "apply", "--wait"]);
    assert!(applied.contains("the migration has finished"), "{applied}");
    let forget = format!("{moved}If it was replaced, run: trellis node forget {old} --config");
    one.wait_until("the status suggests `node forget`", || status_of(1).contains(&forget));
    assert!(!status_of(1).contains("UNREACHABLE"), "{}", status_of(1));

    // Node 2 is offline while the others forget the old node, and still lists it when it returns.
    assert!(two.stop_by(Signal::TERM).success());
    let output = servers.run_on(1, &["node", "forget", &old]);
    assert!(output.contains(&format!("node {old} is forgotten")), "{output}");
    let again = servers.run_on(1, &["node", "forget", &old]);
    assert!(again.contains("was already forgotten"), "{again}");
    let mut two = servers.start(2);
    two.wait_until("all have forgotten it", || {
        [1, 2, 4].iter().all(|by| !servers.lists(*by, &old)) && servers.is_connected(2, &new)
    });
    one.wait_until("the cluster is healthy", || {
        json(&["status", "--json", "--config", &servers.config(1)])["verdict"] == "well"
    });
    assert!(!servers.lists(1, &old) && !status_of(1).contains(&old));
    for number in [1, 2, 4] {
        let (other, error) = (
            servers.log_lines(number, "a different node responded at this address"),
            servers.log_lines(number, "expects a different node at this address"),
        );
        assert!(other <= 2 && error <= 2, "node {number}: {other}, {error}");
    }

    for (wrong, why) in [
        (new.as_str(), "still has a role in the layout"),
        (&servers.short_id(1), "cannot forget itself"),
        ("nobody", "no node ID starts with \"nobody\""),
        ("", "several node IDs start with"),
    ] {
        let error = servers.run_failing(&["node", "forget", wrong]);
        assert!(error.contains(why), "{error}");
    }

    // The forgotten node can rejoin, because it still has its key and the cluster secret.
    servers.move_third();
    let mut three = servers.start(3);
    three.wait_until("all nodes are connected to it", || {
        [1, 2, 4].iter().all(|by| servers.is_connected(*by, &old))
    });
    assert_eq!(servers.log_lines(3, "has rejoined the cluster"), 1);
    let error = servers.run_failing(&["node", "forget", &old]);
    assert!(error.contains("stop it first"), "{error}");
    assert!(three.stop_by(Signal::TERM).success());
    one.wait_until("it is disconnected", || !servers.is_connected(1, &old));
    let forgotten = json(&["node", "forget", &old, "--json", "--config", &servers.config(1)]);
    assert_eq!(forgotten["was_known"], true, "{forgotten}");
    four.wait_until("it is forgotten again", || !servers.lists(4, &old));
}
