//! The placement of an automatic layout ([`trellis_spec::healing`]), once all timers have run out.
//!
//! The initial state has one letter for each node, which is its zone. A capital letter is an absent node.
//!
//! | Letter | Actor |
//! |---|---|
//! | `F` | A node fails. |
//! | `U` | A node stops serving, or one of its disks fails. |
//! | `D` | Other files fill most of a node's disk. |
//! | `G` | The data grows. |
//! | `C` | The nodes have not counted the blocks yet. |
//! | `W` | A node is still copying for the newest layout, or reconciling after a forced one. |
//! | `E` | A node decides. |

use std::collections::BTreeSet;

use trellis_spec::healing::{DiskSpace, Evidence, Observation, Proposal, Timers, decide};
use trellis_spec::layout::{
    Announcement, AnnouncementSet, Knowledge, Layout, Member, Partition, View, barred, initial, successor,
};
use trellis_spec::quorum::NodeId;

use super::{Action, Findings, System};
use crate::workbench::show::words;
use crate::worlds::rules::MutantRules;

const REQUIREMENTS: &str = "the layout is optimal, is not forced, and keeps the members and the replication factor";
const ZONES: &str = "no partition spans fewer zones";
const SITES: &str = "no node is left out while a zone with several nodes is down";
const SHARE: &str = "three quarters of the storage nodes are kept";
const QUORUMS: &str = "every partition has a quorum in both layouts";
const RECEIVERS: &str = "only healthy nodes receive data";
const SPACE: &str = "every receiver ends below 85% of its capacity and of its disk";
const SETTLED: &str = "no node is still copying or reconciling";
const PROPOSED: &str = "a layout is proposed";

const PARTITIONS: u32 = 8;
const CAPACITY_BYTES: u64 = 1_000;
const DISK_BYTES: u64 = 2_000;
/// The size of other files on a crowded disk. With them, the disk reaches its limit before the capacity does.
const OTHER_FILES_BYTES: u64 = 1_250;
/// The sizes of a block partition. With all partitions, a node then uses 8%, 48% and 88% of its capacity.
const BLOCK_BYTES: [u64; 3] = [10, 60, 110];
const NODES_MAX: usize = 8;

/// A storage node.
pub(super) fn member(id: u64, zone: char) -> Member {
    Member { id: NodeId(id), ..Member::storage([0; 32], [0; 16], zone, CAPACITY_BYTES) }
}

/// The observation of a healthy node with an empty disk, which has counted all partitions.
pub(super) fn healthy(layout: &Layout, block_bytes: u64) -> Observation {
    let size = |partition| block_bytes * u64::from(layout.is_block_partition(partition));
    Observation {
        is_serving: true,
        row_disk: Some(DiskSpace { size_bytes: DISK_BYTES, free_bytes: DISK_BYTES }),
        partition_bytes: layout.partitions().map(|partition| (partition, size(partition))).collect(),
        ..Observation::default()
    }
}

/// The announcements that the selected nodes have synced all their partitions.
pub(super) fn all_synced(layout: &Layout, is_selected: impl Fn(NodeId) -> bool) -> AnnouncementSet {
    let announcements = layout.partitions().flat_map(|partition| {
        let replicas = layout.replicas(partition).into_iter();
        replicas.map(move |node| Announcement { node, partition, version: layout.version })
    });
    announcements.filter(|synced| is_selected(synced.node)).collect()
}

/// Retires all layouts but the newest.
pub(super) fn retire(knowledge: &mut Knowledge) {
    let newest = knowledge.newest().expect("there is a first layout");
    let lo = newest.version;
    let hi = newest.version;
    for partition in newest.partitions() {
        knowledge.adopt_view(partition, View { lo, hi });
    }
}

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Condition {
    Healthy,
    Offline,
    NotServing,
    FaultyDisk,
    CrowdedDisk,
    Copying,
    Reconciling,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    knowledge: Knowledge,
    nodes: Vec<Condition>,
    /// An index into [`BLOCK_BYTES`].
    growth: usize,
    is_counted: bool,
    /// Whether each actor has had its one step. Only `F` and `G` have several.
    has_acted: Vec<bool>,
}

impl Cluster {
    fn newest(&self) -> &Layout {
        self.knowledge.newest().expect("there is a first layout")
    }

    fn condition(&self, node: NodeId) -> Condition {
        self.nodes[node.0 as usize]
    }

    fn serves(&self, node: NodeId) -> bool {
        !matches!(self.condition(node), Condition::Offline | Condition::NotServing)
    }

    /// The size of the block partitions for which the predicate holds.
    fn bytes(&self, is_selected: impl Fn(Partition) -> bool) -> u64 {
        let partitions = self.newest().block_partitions();
        partitions.filter(|partition| is_selected(*partition)).count() as u64 * BLOCK_BYTES[self.growth]
    }

    fn other_files_bytes(&self, node: NodeId) -> u64 {
        OTHER_FILES_BYTES * u64::from(self.condition(node) == Condition::CrowdedDisk)
    }

    fn observe(&self, node: NodeId) -> Observation {
        let newest = self.newest();
        let condition = self.condition(node);
        let mut observation = healthy(newest, BLOCK_BYTES[self.growth]);
        observation.timers =
            Timers { elapsed_ms: newest.members.iter().map(|member| (member.id, 1)).collect(), ..Timers::default() };
        observation.is_serving = self.serves(node);
        observation.is_reconciling = condition == Condition::Reconciling;
        observation.row_disk = (condition != Condition::FaultyDisk).then(|| DiskSpace {
            size_bytes: DISK_BYTES,
            free_bytes: (DISK_BYTES - self.other_files_bytes(node))
                .saturating_sub(self.bytes(|partition| newest.holds(node, partition))),
        });
        let is_counted = |partition: Partition| self.is_counted || !newest.is_block_partition(partition);
        let sizes = &mut observation.partition_bytes;
        sizes.retain(|partition, _| newest.holds(node, *partition) && is_counted(*partition));
        observation
    }

    fn evidence(&self) -> Evidence {
        let nodes = self.newest().members.iter().map(|member| member.id);
        let online = nodes.filter(|node| self.condition(*node) != Condition::Offline);
        Evidence {
            period_ms: 1,
            knowledge: self.knowledge.clone(),
            announcements: all_synced(self.newest(), |node| self.condition(node) != Condition::Copying),
            observations: online.map(|node| (node, self.observe(node))).collect(),
            ..Evidence::default()
        }
    }

    fn check(&self, Proposal { layout: next, .. }: &Proposal, findings: &mut Findings) {
        let newest = self.newest();
        let requirements = |layout: &Layout| layout.requirements().without_offline(|_| false);
        let is_optimal = next.check(Some(newest)).is_ok();
        findings
            .require(REQUIREMENTS, is_optimal && next.forced.is_none() && requirements(next) == requirements(newest));
        for partition in newest.partitions() {
            let zones = |layout: &Layout| {
                let holders = layout.members.iter().filter(|member| layout.holds(member.id, partition));
                holders.map(|member| &member.zone).collect::<BTreeSet<_>>().len()
            };
            findings.require(ZONES, zones(next) >= zones(newest));
            for layout in [newest, next] {
                let replicas = layout.replicas(partition).into_iter();
                findings.require(QUORUMS, replicas.filter(|node| self.serves(*node)).count() >= 2);
            }
        }
        for (before, after) in newest.members.iter().zip(&next.members) {
            if before.role.stores() && !after.role.stores() {
                let site = || newest.members.iter().filter(|member| member.zone == before.zone);
                let is_up = site().any(|member| self.condition(member.id) != Condition::Offline);
                findings.require(SITES, is_up || site().count() == 1);
                let kept = next.members.iter().filter(|member| member.role.stores()).count();
                findings.require(SHARE, 4 * kept >= 3 * next.members.len());
            }
            self.check_node(before, next, findings);
        }
        findings.witness(PROPOSED, true);
    }

    fn check_node(&self, member: &Member, next: &Layout, findings: &mut Findings) {
        let newest = self.newest();
        let node = member.id;
        let is_busy = matches!(self.condition(node), Condition::Copying | Condition::Reconciling);
        findings.require(SETTLED, !is_busy || self.bytes(|blocks| newest.holds(node, blocks)) == 0);
        if self.bytes(|blocks| next.holds(node, blocks) && !newest.holds(node, blocks)) > 0 {
            let is_healthy = self.serves(node) && self.condition(node) != Condition::FaultyDisk;
            findings.require(RECEIVERS, is_healthy);
            let stored_bytes = self.bytes(|blocks| next.holds(node, blocks));
            let peak_bytes = self.bytes(|blocks| next.holds(node, blocks) || newest.holds(node, blocks));
            findings.require(SPACE, stored_bytes * 100 < CAPACITY_BYTES * 85);
            findings.require(SPACE, (peak_bytes + self.other_files_bytes(node)) * 100 < DISK_BYTES * 85);
        }
    }
}

impl System for Cluster {
    const INVARIANTS: &[&str] = &[REQUIREMENTS, ZONES, SITES, SHARE, QUORUMS, RECEIVERS, SPACE, SETTLED];
    const WITNESSES: &[&str] = &[PROPOSED];

    fn new(zones: &str, actors: usize) -> Self {
        let node = |(id, zone): (u64, char)| {
            let member = member(id, zone.to_ascii_lowercase());
            let role = member.role.absent_if(zone.is_uppercase());
            Member { role, ..member }
        };
        let first = initial((0..).zip(zones.chars()).map(node).collect(), 3, PARTITIONS);
        let first = first.expect("there are three storage nodes");
        // No node copies data for the first layout, so there is a second one.
        let mut knowledge = Knowledge::of(first.clone());
        let second = successor(&first, first.requirements(), barred(&knowledge, |_| first.version));
        let learned = knowledge.learn(second.expect("the requirements are unchanged"));
        learned.expect("the layout is the successor");
        retire(&mut knowledge);
        Cluster {
            knowledge,
            nodes: vec![Condition::Healthy; zones.len()],
            growth: 0,
            is_counted: true,
            has_acted: vec![false; actors],
        }
    }

    fn role(letter: char) -> (&'static str, usize) {
        match letter {
            'F' => ("failure", NODES_MAX),
            'U' => ("fault", 2 * NODES_MAX),
            'D' => ("other files", NODES_MAX),
            'G' => ("clients", 1),
            'C' => ("count", 1),
            'W' => ("background work", 2 * NODES_MAX),
            _ => ("proposer", 1),
        }
    }

    fn step(
        &mut self,
        letter: char,
        Action { actor, choice }: Action,
        findings: &mut Findings,
    ) -> Option<&'static str> {
        let (condition, description) = match (letter, choice / NODES_MAX) {
            _ if self.has_acted[actor] => return None,
            ('F', _) => (Condition::Offline, "stop a node"),
            ('U', 0) => (Condition::NotServing, "reject a node"),
            ('U', _) => (Condition::FaultyDisk, "break a disk"),
            ('D', _) => (Condition::CrowdedDisk, "fill most of a disk"),
            ('W', 0) => (Condition::Copying, "delay a node's migration"),
            ('W', _) => (Condition::Reconciling, "delay a node's reconciliation"),
            ('G', _) => {
                self.growth = (self.growth + 1).min(BLOCK_BYTES.len() - 1);
                return Some("write data");
            }
            ('C', _) => {
                self.is_counted = false;
                return Some("discard the counts of blocks");
            }
            _ => {
                self.check(&decide::<MutantRules>(&self.evidence()).proposal?, findings);
                return Some("propose a layout");
            }
        };
        let node = self.nodes.get_mut(choice % NODES_MAX);
        *node.filter(|node| **node == Condition::Healthy)? = condition;
        self.has_acted[actor] = letter != 'F';
        Some(description)
    }

    fn facts(&self) -> Vec<String> {
        let describe = |member: &Member| {
            let condition = words(&self.condition(member.id));
            format!("node {} in zone {}: {condition}", member.id.0, member.zone)
        };
        let counted = if self.is_counted { "counted" } else { "not counted" };
        let data = format!("{} bytes per partition, {counted}", BLOCK_BYTES[self.growth]);
        self.newest().members.iter().map(describe).chain([data]).collect()
    }
}
