//! A simulated operator that changes the layout with `trellis` commands, through random nodes, while clients run.
//!
//! The *layout* assigns partitions to the nodes that have a *role*. Changes are first *staged* at one node and then
//! applied, which makes the nodes *elect* a new layout. A *transition* lasts until the data has moved
//! (docs/design/layouts.md). In this module, nodes are numbered from one, and `via` is the node that runs a command.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use fastrand::Rng;
use serde_json::Value;
use tokio::sync::oneshot::Receiver;

use crate::clock::Clock;
use crate::cluster::{Replaced, command};

/// The time allowed for a transition once the clients and the faults have ended.
pub(super) const TRANSITION_TIMEOUT: Duration = Duration::from_secs(90);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A command that takes longer is abandoned.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
/// The time allowed for a new node to take over from a failed one.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);
/// The minimum number of nodes in a layout.
const NODES_MIN: usize = 3;
const CAPACITY: &str = "1TB";
const ZONES: u8 = 3;

/// Runs `trellis` commands against the nodes of a cluster.
#[derive(Clone, Debug)]
pub struct Operator {
    /// The `trellis` binary.
    pub binary: PathBuf,
    /// The directory with the `node-N.toml` of every node.
    pub directory: PathBuf,
    /// The number of nodes.
    pub nodes: u16,
    /// The average pause between two changes.
    pub every: Duration,
    /// The replication factors to choose from. They must be at least three if a node can fail permanently.
    pub factors: Vec<u8>,
    /// Determines the operator's choices.
    pub seed: u64,
    /// The number of layouts elected so far.
    pub applied_count: Arc<AtomicU32>,
}

/// The results of the operator's layout changes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Changes {
    /// The layouts that were reported as elected.
    pub applied: u32,
    /// The changes that were rejected, lost their election or got no response. An operator would retry them later.
    pub deferred: u32,
}

/// A node of the newest layout, or one without a role.
struct Node {
    id: String,
    has_role: bool,
}

impl Operator {
    /// Changes the layout repeatedly until `done_receiver` is signalled.
    pub async fn change_repeatedly(&self, mut done_receiver: Receiver<()>) -> Changes {
        let mut rng = Rng::with_seed(self.seed);
        let mut changes = Changes::default();
        while tokio::time::timeout(self.every.mul_f64(0.5 + rng.f64()), &mut done_receiver).await.is_err() {
            let via = rng.u16(1..=self.nodes);
            match self.change(&mut rng, via).await {
                Some(()) => {
                    changes.applied += 1;
                    self.applied_count.fetch_add(1, Ordering::Relaxed);
                }
                None => changes.deferred += 1,
            }
        }
        changes
    }

    /// Distributes the nodes, which start in separate zones, over [`ZONES`] zones. Returns `None` if a command fails.
    pub(super) async fn distribute_over_zones(&self) -> Option<()> {
        for (node, zone) in (1..=self.nodes).zip((1..=ZONES).cycle()) {
            let id = self.status(node).await?["id"].as_str()?.to_owned();
            self.assign(1, &id, &format!("zone-{zone}")).await?;
        }
        self.run(1, &["layout", "apply"]).await.map(|_| ())
    }

    /// An operator for explicit commands only, without random changes.
    pub(crate) fn manual(binary: &Path, directory: &Path, nodes: u16) -> Self {
        Operator {
            binary: binary.to_owned(),
            directory: directory.to_owned(),
            nodes,
            every: Duration::ZERO,
            factors: Vec::new(),
            seed: 0,
            applied_count: Arc::default(),
        }
    }

    /// Removes the roles of node `first` and all later nodes.
    pub(crate) async fn remove_roles_from(&self, first: u16) -> Option<()> {
        for node in first..=self.nodes {
            let id = self.status(node).await?["id"].as_str()?.to_owned();
            self.run(1, &["layout", "remove", &id]).await?;
        }
        self.run(1, &["layout", "apply"]).await.map(|_| ())
    }

    /// Gives a role to one more node.
    pub(crate) async fn add_role(&self, node: u16) -> Option<()> {
        let id = self.status(node).await?["id"].as_str()?.to_owned();
        self.assign(1, &id, &format!("zone-{node}")).await?;
        self.run(1, &["layout", "apply"]).await.map(|_| ())
    }

    async fn assign(&self, via: u16, id: &str, zone: &str) -> Option<()> {
        let assign = ["layout", "assign", id, "--zone", zone, "--capacity", CAPACITY];
        self.run(via, &assign).await.map(|_| ())
    }

    /// Stages a replication factor and a zone redundancy.
    async fn stage_replication(&self, via: u16, factor: usize, zones: &str) -> Option<()> {
        let factor = factor.to_string();
        let config = ["layout", "config", "--zone-redundancy", zones, "--replication-factor", &factor];
        self.run(via, &config).await.map(|_| ())
    }

    /// The number of layouts elected so far.
    pub(super) fn applied(&self) -> u32 {
        self.applied_count.load(Ordering::Relaxed)
    }

    /// Stages a few random changes at a node and applies them. Returns `None` if a command fails.
    async fn change(&self, rng: &mut Rng, via: u16) -> Option<()> {
        self.run(via, &["layout", "revert"]).await?;
        let mut nodes = self.nodes_of(&self.show(via).await?);
        // An unreachable node gets no new role, because two such nodes could be the majority of a partition.
        let connected = connected(&self.status(via).await?);
        nodes.retain(|node| node.has_role || connected.contains(&node.id));
        let (mut storage_nodes, mut idle): (Vec<Node>, Vec<Node>) = nodes.into_iter().partition(|node| node.has_role);
        rng.shuffle(&mut storage_nodes);
        rng.shuffle(&mut idle);
        let joining = rng.usize(0..=idle.len());
        for node in &idle[..joining] {
            let zone = format!("zone-{}", rng.u8(1..=ZONES));
            self.assign(via, &node.id, &zone).await?;
        }
        // Keep at least the minimum number of nodes.
        let removable = (storage_nodes.len() + joining).saturating_sub(NODES_MIN);
        let leaving = rng.usize(0..=removable.min(storage_nodes.len()));
        for node in &storage_nodes[..leaving] {
            self.run(via, &["layout", "remove", &node.id]).await?;
        }
        if rng.u8(0..3) == 0 {
            let factor = self.factors[rng.usize(0..self.factors.len())];
            let zones = if rng.bool() { "maximum" } else { "1" };
            self.stage_replication(via, usize::from(factor), zones).await?;
        }
        self.run(via, &["layout", "apply"]).await.map(|_| ())
    }

    /// Waits until every node reports that all transitions have finished. Returns a description of the problem on
    /// timeout.
    pub(crate) async fn wait_until_settled(&self, timeout: Duration) -> Option<String> {
        let clock = Clock::start();
        loop {
            let unfinished = self.unfinished_transitions().await?;
            if clock.elapsed() > timeout {
                return Some(format!("a transition does not finish: {unfinished}"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Describes the unfinished transitions that the nodes report, if there are any.
    pub(super) async fn unfinished_transitions(&self) -> Option<String> {
        let mut unfinished = Vec::new();
        for node in 1..=self.nodes {
            let layout = self.show(node).await.unwrap_or_default();
            if layout["state"] != "settled" || layout["shares_synced"] != layout["shares"] {
                unfinished.push(format!("node {node}: {}", summary(&layout)));
            }
        }
        (!unfinished.is_empty()).then(|| unfinished.join("; "))
    }

    /// Replaces a failed node in the layout, and returns whether that succeeded. It retries, because another layout may
    /// be elected first, or a transition may have to finish.
    pub(super) async fn replace(&self, replaced: &Replaced, member: usize, rng: &mut Rng) -> bool {
        let clock = Clock::start();
        while clock.elapsed() < REPLACEMENT_TIMEOUT {
            let other = (member + rng.usize(1..usize::from(self.nodes))) % usize::from(self.nodes);
            let via = u16::try_from(other + 1).unwrap_or(1);
            if self.try_replace(via, replaced, rng).await.is_some() {
                return true;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        false
    }

    /// Gives one of the other nodes the address of a new node, because all peers in the new node's configuration may
    /// have been replaced.
    pub(super) async fn introduce(&self, Replaced { new_id, address, .. }: &Replaced, member: usize) {
        let others = (1..=self.nodes).filter(|node| usize::from(*node) != member + 1);
        for node in others {
            let peer = format!("{new_id}@{address}");
            if self.run(node, &["node", "connect", &peer]).await.is_some() {
                return;
            }
        }
    }

    async fn try_replace(&self, via: u16, Replaced { old_id, new_id, .. }: &Replaced, rng: &mut Rng) -> Option<()> {
        self.run(via, &["layout", "revert"]).await?;
        let zone = format!("zone-{}", rng.u8(1..=ZONES));
        self.assign(via, new_id, &zone).await?;
        let nodes = self.nodes_of(&self.show(via).await?);
        if nodes.iter().any(|node| node.has_role && node.id == *old_id) {
            self.run(via, &["layout", "remove", old_id]).await?;
        }
        self.run(via, &["layout", "apply"]).await.map(|_| ())
    }

    /// The output of `trellis status --json` at a node.
    pub(super) async fn status(&self, via: u16) -> Option<Value> {
        serde_json::from_str(&self.run(via, &["status", "--json"]).await?).ok()
    }

    async fn show(&self, via: u16) -> Option<Value> {
        let output = self.run(via, &["layout", "show", "--json"]).await?;
        serde_json::from_str(&output).ok()
    }

    fn nodes_of(&self, layout: &Value) -> Vec<Node> {
        let ids = |list: &Value| -> Vec<String> {
            let list = list.as_array().into_iter().flatten();
            list.filter_map(|node| node["id"].as_str().map(str::to_owned)).collect()
        };
        let roles = ids(&layout["roles"]);
        let without_role = ids(&layout["nodes"]).into_iter().filter(|id| !roles.contains(id));
        let idle: Vec<Node> = without_role.map(|id| Node { id, has_role: false }).collect();
        let storage_nodes = roles.into_iter().map(|id| Node { id, has_role: true });
        storage_nodes.chain(idle).collect()
    }

    pub(super) async fn run(&self, via: u16, arguments: &[&str]) -> Option<String> {
        self.run_with_config(&self.directory.join(format!("node-{via}.toml")), arguments).await
    }

    /// Runs a command with a node's configuration, and returns its output if it succeeds.
    pub(super) async fn run_with_config(&self, config: &Path, arguments: &[&str]) -> Option<String> {
        let output = command::run_with_config(&self.binary, arguments, config, COMMAND_TIMEOUT);
        let output = output.await.ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// The IDs of the connected nodes in a status report.
fn connected(status: &Value) -> Vec<String> {
    let nodes = status["nodes"].as_array().into_iter().flatten();
    let connected = nodes.filter(|node| node["state"] == "connected" || node["state"] == "this-node");
    connected.filter_map(|node| node["id"].as_str().map(str::to_owned)).collect()
}

fn summary(layout: &Value) -> String {
    match layout["version"].as_u64() {
        Some(version) => format!("layout {version}, {} of {} synced", layout["shares_synced"], layout["shares"]),
        None => "no response".to_owned(),
    }
}
