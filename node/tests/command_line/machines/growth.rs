//! A cluster reaches its desired replication factor by every route, and a confirmed join outlives its command.

use serde_json::Value;

use super::{invitation, machine, start};
use crate::support::{Process, ok, spawn, text, trellis};

/// A cluster that starts as the single node `home`, on which the commands run.
struct Cluster {
    first: Process,
    directory: tempfile::TempDir,
}

impl Cluster {
    fn up() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (first, _) = start(directory.path(), "home", &["up", "--partitions", "4"]);
        Cluster { first, directory }
    }

    fn path(&self, file: &str) -> String {
        text(&self.directory.path().join(file)).to_owned()
    }

    /// Returns both outputs of a command that must succeed.
    fn run(&self, command: &str) -> String {
        let mut command = trellis(&command.split(' ').collect::<Vec<_>>());
        let output = command.args(["--data", &self.path("home/data")]).output().unwrap();
        assert!(output.status.success(), "{command:?}: {output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    fn layout(&self) -> Value {
        serde_json::from_str(&self.run("layout show --json")).unwrap()
    }

    /// The current and the desired replication factor.
    fn factors(&self) -> [u64; 2] {
        let layout = self.layout();
        ["replication_factor", "desired_replication_factor"].map(|field| layout[field].as_u64().unwrap())
    }

    fn wait_for_nodes(&self, node: &mut Process, count: usize) {
        node.wait_until("the migration has finished", || {
            let layout = self.layout();
            layout["roles"].as_array().unwrap().len() == count && layout["state"] == "settled"
        });
    }

    /// Adds the node with this number, and checks the output of `trellis join`.
    fn join(&self, zone: &str, number: usize, expected: &str) -> Process {
        let line = self.run("invite");
        let (mut node, output) = start(self.directory.path(), zone, &["join", invitation(&line), "--yes"]);
        assert!(output.contains(expected), "{output}");
        self.wait_for_nodes(&mut node, number);
        node
    }

    /// Leaves the files of a confirmed join that was interrupted before its node started.
    fn prepare(&self, zone: &str, line: &str) {
        let options = machine(self.directory.path(), zone);
        let mut arguments = vec!["join", invitation(line), "--yes", "--prepare"];
        arguments.extend(options.iter().map(String::as_str));
        ok(&arguments);
    }

    /// Starts a node as the service and a restarted container do.
    fn serve(&self, zone: &str) -> Process {
        let config = self.path(&format!("{zone}/trellis.toml"));
        spawn(&["server", "--config", &config], &self.directory.path().join(format!("{zone}.log")))
    }

    fn id(&self, zone: &str) -> String {
        ok(&["node", "id", "--data", &self.path(&format!("{zone}/data"))])[..16].to_owned()
    }
}

#[test]
fn single_joins_reach_three_replicas_after_another_change_and_after_a_disaster() {
    let cluster = Cluster::up();
    cluster.run("layout assign home --capacity 2GB");
    assert!(cluster.run("layout apply --wait").contains("A single node stores"));
    cluster.join("barn", 2, "Two nodes stop when either fails").kill();

    cluster.run("layout config --replication-factor 1");
    let force = format!("layout force --lost {} --epoch 1 --allow-recently-seen", cluster.id("barn"));
    let preview = cluster.run(&force);
    assert!(preview.contains("3 are desired") && preview.contains("A single node stores"), "{preview}");
    assert!(preview.contains("MAY ONLY BE CUT OFF"), "{preview}");
    cluster.run(&format!("{force} --version 4 --yes-lose-data"));

    let _second = cluster.join("office", 2, "will have 2 replicas");
    let _third = cluster.join("garden", 3, "Keeps serving after the failure of any 1 node or any 1 zone");
    assert_eq!(cluster.factors(), [3, 3]);
    let data = cluster.path("office/data");
    cluster.first.kill();
    ok(&["key", "create", "without-home", "--data", &data]);
}

#[test]
fn too_few_replicas_are_reported_until_the_operator_chooses_them() {
    let cluster = Cluster::up();
    let lost = cluster.join("barn", 2, "will have 2 replicas");
    let line = cluster.run("invite --machines 2");
    let (mut spare, _) = start(cluster.directory.path(), "office", &["join", invitation(&line)]);
    let id = cluster.id("office");
    spare.wait_until("the spare is known", || cluster.run("node list").contains(&id));
    cluster.run(&format!("layout assign {id} --zone office --capacity 1GB"));
    spare.wait_until("the spare is connected", || !cluster.run("layout preview").contains("NOT CONNECTED"));
    lost.kill();
    cluster.run("layout config --replication-factor 1");
    let force = "layout force --epoch 1 --allow-recently-seen --version 3 --yes-lose-data";
    cluster.run(&format!("{force} --lost {}", cluster.id("barn")));
    cluster.wait_for_nodes(&mut spare, 2);

    let warns = || cluster.run("status --json").contains("too-few-replicas");
    spare.wait_until("the status warns", warns);
    assert!(cluster.run("layout preview").contains("rises from 1 to 2"));
    cluster.run("layout config --replication-factor 1");
    assert!(cluster.run("layout apply").contains("No node gets a new partition"));
    spare.wait_until("the warning has ended", || !warns());
    assert_eq!(cluster.factors(), [1, 1]);
}

#[test]
fn factor_that_a_file_declares_is_kept_by_joins() {
    let cluster = Cluster::up();
    assert_eq!(cluster.factors(), [1, 3]);
    let file = cluster.path("cluster.toml");
    std::fs::write(&file, "[layout]\nreplication_factor = 1\n").unwrap();
    cluster.run(&format!("apply {file}"));
    assert!(cluster.run(&format!("apply {file}")).contains("No changes"));
    let _second = cluster.join("office", 2, "depends on all 2 nodes");
    assert_eq!(cluster.factors(), [1, 1]);
    assert!(!cluster.run("status --json").contains("--replication-factor"));
}

#[test]
fn concurrent_joins_finish_without_their_commands() {
    let cluster = Cluster::up();
    for zone in ["office", "garden"] {
        cluster.prepare(zone, &cluster.run("invite"));
    }
    let mut nodes = ["office", "garden"].map(|zone| cluster.serve(zone));
    cluster.wait_for_nodes(&mut nodes[0], 3);
    assert_eq!(cluster.factors(), [3, 3]);
}

#[test]
fn restarted_join_keeps_the_role_that_the_operator_assigned() {
    let cluster = Cluster::up();
    let line = cluster.run("invite --machines 2");
    for zone in ["office", "garden"] {
        cluster.prepare(zone, &line);
    }
    let mut last = cluster.serve("garden");
    last.wait_for_log(&format!("node {} is not connected", cluster.id("office")));
    cluster.run(&format!("layout assign {} --zone attic --capacity 1GB", cluster.id("garden")));
    assert!(cluster.run("layout apply --wait").contains("rises from 1 to 2"));
    last.kill();

    let mut nodes = ["office", "garden"].map(|zone| cluster.serve(zone));
    cluster.wait_for_nodes(&mut nodes[1], 3);
    assert_eq!(cluster.layout()["roles"][0]["zone"], "attic");
    assert_eq!(cluster.factors(), [3, 3]);
    let request = cluster.directory.path().join("garden/data/join.json");
    nodes[1].wait_until("the request is removed", || !request.exists());
}

#[test]
fn node_that_restarts_while_half_of_the_nodes_are_down_reports_that_it_cannot_serve() {
    let cluster = Cluster::up();
    let line = cluster.run("invite --machines 3");
    let zones = ["office", "garden", "shed"];
    for zone in zones {
        cluster.prepare(zone, &line);
    }
    let [mut office, garden, shed] = zones.map(|zone| cluster.serve(zone));
    cluster.wait_for_nodes(&mut office, 4);
    cluster.run(&format!("layout assign {} --zone garden", cluster.id("shed")));
    cluster.run("layout apply --wait");
    let status = || {
        let output = trellis(&["status", "--json", "--data", &cluster.path("office/data")]).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    office.wait_until("the cluster is healthy", || status().contains("\"healthy\""));
    garden.kill();
    shed.kill();
    office.wait_until("the status warns of a restart", || {
        let status = status();
        status.contains("half of the storage nodes are down") && status.contains("disaster-recovery.md")
    });
    assert!(!status().contains("no-quorum") && !status().contains("layout force"));

    office.kill();
    cluster.serve("office").wait_until("the status reports the outage", || {
        let status = status();
        status.contains("no-quorum") && status.contains("has confirmed its data directory")
    });
}
