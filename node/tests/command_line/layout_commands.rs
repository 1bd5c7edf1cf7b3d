//! The `trellis layout` commands: adding and removing nodes, changing replication settings, and forcing a layout.
//!
//! Changes are first *staged* on one node, and then applied. In the JSON output, a layout is `settled` once its
//! migration has finished, and a *share* is one replica of one partition.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::thread;

use rustix::process::Signal;
use serde_json::Value;

use super::support::{Process, fails, json, ok, start_dev, text, trellis};

/// A development cluster, with helpers that run `trellis layout` against its nodes.
struct Cluster {
    nodes: usize,
    home: tempfile::TempDir,
    dev: Process,
}

impl Cluster {
    fn start(nodes: usize) -> Self {
        let home = tempfile::tempdir().unwrap();
        let dev = start_dev(home.path(), &["--nodes", &nodes.to_string()]);
        Cluster { nodes, home, dev }
    }

    fn dir(&self, node: usize) -> String {
        text(&self.home.path().join(format!("node-{node}"))).to_owned()
    }

    fn id(&self, node: usize) -> String {
        ok(&["node", "id", "--data", &self.dir(node)])[..12].to_owned()
    }

    fn run(&self, node: usize, arguments: &[&str]) -> String {
        ok(&[&["layout"], arguments, &["--data", &self.dir(node)]].concat())
    }

    fn json(&self, node: usize, arguments: &[&str]) -> Value {
        json(&[&["layout"], arguments, &["--json", "--data", &self.dir(node)]].concat())
    }

    /// The layout history, newest first.
    fn versions(&self, node: usize) -> Value {
        self.json(node, &["history"])["versions"].take()
    }

    /// Runs a command with `--wait`, and returns its result and its progress output.
    fn run_waiting(&self, node: usize, arguments: &[&str]) -> (String, String) {
        let output = trellis(&[&["layout"], arguments, &["--wait", "--data", &self.dir(node)]].concat()).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{output:?}");
        (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
    }

    fn run_failing(&self, node: usize, arguments: &[&str]) -> String {
        fails(1, &[&["layout"], arguments, &["--data", &self.dir(node)]].concat())
    }

    /// Waits until all nodes report that the migration to this layout is complete.
    fn wait_until_settled(&mut self, version: u64) {
        let dirs: Vec<String> = (1..=self.nodes).map(|node| self.dir(node)).collect();
        let is_settled = |dir: &String| {
            let layout = json(&["layout", "show", "--json", "--data", dir]);
            layout["version"] == version && layout["state"] == "settled" && layout["shares_synced"] == layout["shares"]
        };
        self.dev.wait_until("the layout is settled", || dirs.iter().all(is_settled));
    }
}

fn partitions(layout: &Value, id: &str) -> Option<u64> {
    let roles = layout["roles"].as_array().unwrap();
    let role = roles.iter().find(|role| role["id"].as_str().unwrap().starts_with(id))?;
    role["partitions"].as_u64()
}

fn assert_contains_all(text: &str, words: &[&str]) {
    for word in words {
        assert!(text.contains(word), "no {word:?} in: {text}");
    }
}

#[test]
fn node_is_removed_and_added_again_and_each_command_prints_the_next_step() {
    let mut cluster = Cluster::start(4);
    let first = cluster.id(1);
    let last = cluster.id(4);
    let output = cluster.run(1, &["show"]);
    assert_contains_all(&output, &["layout  1", "3 replicas, in as many zones", "192 ", &first, "zone-4", "1.0 TiB"]);

    let staged = cluster.run(1, &["remove", &last]);
    assert_contains_all(&staged, &["remove node", "Nothing has changed yet", "trellis layout preview --data"]);
    let other_node_error = cluster.run_failing(2, &["preview"]);
    assert_contains_all(&other_node_error, &["nothing is staged on this node"]);
    let preview = cluster.run(1, &["preview"]);
    assert_contains_all(
        &preview,
        &["layout  2, if applied", "192 -> 0", "removed", "192 partition replicas", "currently 1.3 TiB"],
    );
    assert_contains_all(&preview, &["Next: trellis layout apply --version 2 --hash "]);
    // A preview triggers the count of the data to move.
    let dir = cluster.dir(1);
    cluster.dev.wait_until("the data to move is counted", || {
        let preview = json(&["layout", "preview", "--json", "--data", &dir]);
        preview["copies"]["uncounted"] == 0 && preview["copies"]["counted"]["bytes"].is_u64()
    });
    let version_error = cluster.run_failing(1, &["apply", "--version", "3"]);
    assert_contains_all(&version_error, &["would now be version 2", "Nothing was changed"]);
    let applied = cluster.run(1, &["apply", "--version", "2"]);
    assert_contains_all(&applied, &["layout 2 was applied", "192 partition replicas", "trellis layout history"]);
    cluster.wait_until_settled(2);
    let layout = cluster.json(3, &["show"]);
    assert_eq!((partitions(&layout, &first), partitions(&layout, &last)), (Some(256), None));
    assert_eq!(cluster.json(1, &["show"])["staged"]["nodes"], Value::Array(Vec::new()));
    let show_output = cluster.run(2, &["show"]);
    assert_contains_all(&show_output, &["Without a role:", &format!("trellis layout assign {last}")]);

    cluster.run(3, &["assign", &last, "--zone", "attic", "--capacity", "1TiB", "--tag", "old", "--tag", "loud"]);
    assert_contains_all(&cluster.run(3, &["show"]), &["in zone attic (old loud)", "Next: trellis layout preview"]);
    let (result, progress) = cluster.run_waiting(3, &["apply"]);
    assert_contains_all(&result, &["layout 3 was applied, and the migration has finished"]);
    assert!(!progress.contains('\r'), "no terminal: {progress:?}");
    let layout = cluster.json(3, &["show"]);
    let history_versions = cluster.versions(3);
    assert_eq!((&layout["state"], &layout["version"]), (&"settled".into(), &3.into()));
    assert_eq!(history_versions[0]["shares_synced"], history_versions[0]["shares"]);
    cluster.wait_until_settled(3);
    let layout = cluster.json(2, &["show"]);
    assert_eq!((partitions(&layout, &last), &layout["placement"]), (Some(192), &"proven".into()));
    let history = cluster.run(2, &["history"]);
    assert_contains_all(&history, &["retired", "active", "100%", "No migration is in progress."]);
    assert_contains_all(&history, &["APPLIED", "initial", "retired 20"]);
    let versions = cluster.versions(1);
    let dates = |version: usize| ["decided_ms", "retired_ms"].map(|date| versions[version][date].as_u64());
    assert_eq!((dates(0)[1], dates(2)[0]), (None, None), "{versions}");
    assert!(dates(0)[0] > dates(1)[0] && dates(1)[1] > dates(1)[0] && dates(1)[0].is_some(), "{versions}");
    assert_eq!(
        versions[0]["decided_ms"],
        cluster.versions(4)[0]["decided_ms"],
        "the commit time spreads with the layout"
    );
    let versions: Vec<u64> =
        versions.as_array().unwrap().iter().map(|entry| entry["version"].as_u64().unwrap()).collect();
    assert_eq!(versions, [3, 2, 1]);
}

#[test]
fn replication_settings_change_and_invalid_changes_are_explained() {
    let mut cluster = Cluster::start(3);
    let [first_id, second_id] = [1, 2].map(|node| cluster.id(node));
    let unknown = cluster.run_failing(1, &["assign", "fffffffffff", "--zone", "z", "--gateway"]);
    assert_contains_all(&unknown, &["trellis node list", "trellis node connect ID@HOST:PORT"]);
    assert_contains_all(&cluster.run_failing(1, &["assign", "", "--gateway"]), &["use a longer prefix", &first_id]);
    assert_contains_all(&cluster.run_failing(1, &["apply"]), &["nothing is staged"]);
    assert_contains_all(&cluster.run_failing(1, &["config"]), &["--replication-factor N"]);
    fails(2, &["layout", "assign", &first_id, "--capacity", "2T"]);
    fails(2, &["layout", "config", "--zone-redundancy", "most"]);
    fails(2, &["layout", "config", "--replication-factor", "0"]);

    cluster.run(1, &["remove", &second_id]);
    let too_few = cluster.run_failing(1, &["apply"]);
    assert_contains_all(
        &too_few,
        &["3 replicas cannot be stored on 2 storage nodes", "add nodes or lower the replication factor"],
    );
    cluster.run(1, &["config", "--replication-factor", "2"]);
    let data = cluster.home.path().to_owned();
    let mut staged_changes = cluster.json(1, &["show"])["staged"].take();
    assert_eq!(
        (staged_changes["nodes"].as_array().unwrap().len(), &staged_changes["replication_factor"]),
        (1, &Value::from(2))
    );
    assert_eq!(cluster.dev.stop_by(Signal::TERM).code(), Some(0));
    cluster = Cluster { dev: start_dev(&data, &[]), nodes: cluster.nodes, home: cluster.home };
    assert_eq!(cluster.json(1, &["show"])["staged"].take(), staged_changes, "staged changes are durable");
    let revert_output = cluster.run(1, &["revert"]);
    assert_contains_all(&revert_output, &["Discarded", "remove node", "replication factor 2"]);
    staged_changes = cluster.json(1, &["show"])["staged"].take();
    assert_eq!(staged_changes["nodes"].as_array().unwrap().len(), 0);

    cluster.run(2, &["assign", &first_id, "--zone", "zone-2"]);
    let zones = ["config", "--zone-redundancy", "2", "--replication-factor", "2"];
    cluster.run(2, &zones);
    let preview = cluster.json(2, &["preview"]);
    assert_eq!((&preview["version"], &preview["zone_redundancy"]), (&Value::from(2), &Value::from(2)));
    cluster.run(2, &["apply"]);
    cluster.wait_until_settled(2);
    let layout = cluster.json(3, &["show"]);
    assert_eq!((&layout["replication_factor"], &layout["zone_redundancy"]), (&Value::from(2), &Value::from(2)));
    assert!(has_keys(&data), "existing keys are kept");
}

fn has_keys(data: &Path) -> bool {
    let list = json(&["key", "list", "--json", "--data", text(data)]);
    !list.as_array().unwrap().is_empty()
}

#[test]
fn background_work_is_listed_and_can_be_awaited() {
    let mut cluster = Cluster::start(3);
    let dir = cluster.dir(2);
    let is_compared = || trellis(&["repair", "compare", "--wait", "--data", &dir]).status().unwrap().success();
    // Until all nodes are connected, some partitions cannot be compared, and the command fails.
    cluster.dev.wait_until("all partitions are compared", is_compared);
    let reconcile_error = fails(1, &["repair", "reconcile", "--data", &dir]);
    assert!(reconcile_error.contains("nothing to reconcile"), "{reconcile_error}");
    let scrubbed = ok(&["repair", "scrub", "--wait", "--data", &dir]);
    assert_contains_all(&scrubbed, &["done in"]);
    let workers = json(&["worker", "list", "--json", "--data", &dir]);
    let worker = |name: &str| {
        let reports = workers.as_array().unwrap();
        reports.iter().find(|worker| worker["worker"] == name).unwrap().clone()
    };
    let comparison = worker("comparison");
    assert!(comparison["runs"].as_u64() >= Some(1) && comparison["steps"].as_u64() >= Some(1), "{comparison}");
    assert!(worker("scrub")["runs"].as_u64() >= Some(1));
    assert_eq!(worker("membership")["steps"], 2);
    assert_eq!(worker("migration")["jobs"]["handover"]["state"], "idle");
    let table = ok(&["worker", "list", "--data", &dir]);
    assert_contains_all(&table, &["\nhandover ", "\nconversion ", "\nusage-scan ", "\nsharding "]);
    assert_contains_all(&table, &["WORKER", "comparison", " partitions", "2 of 2 nodes connected"]);
    let redundancy = json(&["status", "--json", "--data", &dir])["copies"].take();
    assert!(redundancy["below"].is_array() && redundancy["missing"]["at_least"]["bytes"].is_u64());
}

/// The arguments of `trellis layout force` that declare these nodes lost, for the node in the given directory.
fn force_arguments(dir: &str, lost: &[&str], options: &[&str]) -> Vec<String> {
    let lost = lost.iter().flat_map(|id| ["--lost", id]);
    let arguments = ["layout", "force", "--epoch", "1", "--data", dir].into_iter().chain(lost);
    arguments.chain(options.iter().copied()).map(str::to_owned).collect()
}

#[test]
fn layout_is_forced_only_if_necessary_and_confirmed() {
    let mut cluster = Cluster::start(3);
    let first_id = cluster.id(1);
    let second_id = cluster.id(2);
    let third_id = cluster.id(3);
    let own_dir = cluster.dir(1);
    let lost_dir = cluster.dir(2);
    let run_failing = |lost: &[&str], options: &[&str]| {
        let arguments = force_arguments(&own_dir, lost, options);
        fails(1, &arguments.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let run = |lost: &[&str], options: &[&str]| {
        let arguments = force_arguments(&own_dir, lost, options);
        ok(&arguments.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let allow_recent = "--allow-recently-seen";
    let too_soon = run_failing(&[&second_id, &third_id], &[]);
    assert_contains_all(&too_soon, &["less than 60 seconds ago", &second_id, "--allow-recently-seen"]);
    assert_contains_all(&run_failing(&[&second_id], &[allow_recent]), &["no quorum is lost", "trellis node replace"]);
    assert_contains_all(&run_failing(&[&first_id, &second_id], &[allow_recent]), &["is this node"]);
    let too_few = run_failing(&[&second_id, &third_id], &[allow_recent]);
    assert_contains_all(&too_few, &["--replication-factor", "Nothing was changed"]);

    let keys = json(&["key", "list", "--json", "--data", &own_dir]);
    let owner = keys[0]["id"].as_str().unwrap();
    ok(&["bucket", "create", "photos", "--owner", owner, "--data", &own_dir]);
    ok(&["wait", "--data", &own_dir]);
    cluster.run(1, &["config", "--replication-factor", "1"]);
    let output = run(&[&second_id, &third_id], &[allow_recent]);
    let expected = ["1 of 3 storage nodes", "MAY BE LOST", "--version 2 --yes-lose-data"];
    assert_contains_all(&output, &expected);
    let buckets = ["names and access keys are kept, except", "photos  stays readable as of 20"];
    assert_contains_all(&output, &buckets);
    assert_eq!(cluster.json(1, &["show"])["version"], 1, "a preview changes nothing");
    let version_error = run_failing(&[&second_id, &third_id], &[allow_recent, "--version", "3", "--yes-lose-data"]);
    assert_contains_all(&version_error, &["version 2"]);

    let unnumbered = force_arguments(&own_dir, &[&second_id, &third_id], &[allow_recent, "--yes-lose-data"]);
    let unnumbered: Vec<&str> = unnumbered.iter().map(String::as_str).collect();
    assert_contains_all(&fails(2, &unnumbered), &["--version"]);

    let force_output = run(&[&second_id, &third_id], &[allow_recent, "--version", "2", "--yes-lose-data"]);
    assert_contains_all(&force_output, &["layout 2 was forced, epoch 1"]);
    let is_settled = || {
        let layout = json(&["layout", "show", "--json", "--data", &own_dir]);
        layout["state"] == "settled" && layout["epoch"] == 1 && layout["staged"]["replication_factor"].is_null()
    };
    cluster.dev.wait_until("the survivor is synced", is_settled);
    let forced = cluster.versions(1)[0]["forced"].clone();
    assert_eq!((&forced["epoch"], &forced["gone"]), (&Value::from(1), &Value::from(0)));
    assert_eq!(forced["lost"].as_array().unwrap().len(), 2);
    assert!(forced["doubtful"].as_u64().unwrap() > 0);
    let history = cluster.run(1, &["history"]);
    assert_contains_all(&history, &["Layout 2 was forced, epoch 1", &second_id]);
    let health = |dir: &str| json(&["status", "--json", "--data", dir])["health"].clone();
    cluster.dev.wait_until("a lost node reports its state", || {
        let reason = health(&lost_dir)["reason"].as_str().unwrap().to_owned();
        reason.contains("declared lost") && reason.contains("new node with an empty data directory")
    });
    assert_eq!(health(&own_dir)["state"], "well");
    assert_contains_all(&run_failing(&[&second_id], &[allow_recent]), &["no quorum is lost"]);
    let rejoin_error = cluster.run_failing(1, &["assign", &second_id, "--zone", "attic", "--gateway"]);
    assert_contains_all(&rejoin_error, &["declared lost", "trellis node init"]);
}

/// A mock node that lists no nodes, confirms one staged change, and then closes the connection.
fn stage_and_disconnect(listener: &UnixListener) {
    let (mut stream, _) = listener.accept().unwrap();
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let staged = r#"{"nodes": [{"change": "assign", "id": "0123abcd", "zone": "attic", "tags": [],
        "role": {"kind": "storage", "capacity_bytes": 2000000000000}}],
        "replication_factor": null, "zone_redundancy": null, "away": null,
        "shares": {"erasure_code": null, "allow_zone_loss": false, "witnesses": {}}}"#;
    for response in ["[]", staged] {
        let mut line = String::new();
        let mut bytes = 0;
        while reader.read_line(&mut line).unwrap() > 2 {
            if let Some(length) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                bytes = length.trim().parse().unwrap();
            }
            line.clear();
        }
        reader.read_exact(&mut vec![0; bytes]).unwrap();
        let length = response.len();
        write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {length}\r\n\r\n{response}").unwrap();
    }
}

#[test]
fn assign_succeeds_even_if_the_capacity_warning_cannot_be_fetched() {
    let home = tempfile::tempdir().unwrap();
    let listener = UnixListener::bind(home.path().join("admin.sock")).unwrap();
    let node = thread::spawn(move || stage_and_disconnect(&listener));
    let assign = ["layout", "assign", "0123abcd", "--zone", "attic", "--capacity", "2TB"];
    let staged = ok(&[&assign[..], &["--data", text(home.path())]].concat());
    assert!(staged.contains("attic") && staged.contains("Nothing has changed yet"), "{staged}");
    node.join().unwrap();
}
