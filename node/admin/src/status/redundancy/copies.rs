//! Replication status for operators: converts [`Redundancy`] to a form with node IDs and ages.
//!
//! In the names of these types, *copies* are replicas, and a *lack* is the data that one node is missing for
//! one reason.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_cluster::{
    self as cluster, Absence, Coordinator, Missing, MissingCopies, Reason, Redundancy, ReplicaReport, UnderReplicated,
};
use trellis_env::CollectTree;
use trellis_spec::layout::{Layout, Partition};
use trellis_spec::quorum::NodeId;

use crate::status::local::workers;
use crate::status::storage::disks;
use crate::status::{NodeDisks, NodeWork};

/// Whether all acknowledged writes are fully replicated and, if not, which data is missing and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ReplicationStatus"))]
pub struct CopiesStatus {
    /// The overall state of replication.
    pub state: CopiesState,
    /// All writes acknowledged before this time, in milliseconds since the Unix epoch, are on every replica. Null while
    /// data is missing.
    pub full_until_ms: Option<u64>,
    /// The age of `full_until_ms`.
    pub full_until_seconds_ago: Option<u64>,
    /// On the nodes that replied, all blocks older than this age have since been scrubbed. Null until the first scrub
    /// finishes.
    pub blocks_read_since_seconds_ago: Option<u64>,
    /// The total number of row and block partitions.
    pub partitions: u64,
    /// The number of partitions whose replicas are all verified to be in sync.
    #[serde(rename = "partitions_whole")]
    pub partitions_complete: u64,
    /// The number of partitions with fewer in-sync replicas than the replication factor.
    pub partitions_below: u64,
    /// The number of partitions in `partitions_below` that are unverified, but not known to be missing data.
    pub partitions_outdated: u64,
    /// The largest number of replicas that any partition is missing.
    pub worst_missing: u64,
    /// The total amount of missing data.
    pub missing: Missing,
    /// The estimated time until all replicas are in sync. Null if it is unknown or no data is missing.
    pub seconds_left: Option<u64>,
    /// The missing data, by node and reason.
    pub lacks: Vec<NodeMissingData>,
    /// The missing data, by partition.
    pub below: Vec<PartitionCopies>,
    /// Each node's report on its own replicas.
    pub nodes: Vec<NodeCopies>,
}

/// The overall state of replication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ReplicationState"))]
#[serde(rename_all = "kebab-case")]
pub enum CopiesState {
    /// All replicas are verified to be in sync.
    Full,
    /// Some data is missing or unverified.
    Lacking,
}

/// The data that one node is missing for one reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeMissingData {
    /// The node ID.
    pub id: String,
    /// The number of affected partitions.
    pub partitions: u64,
    /// The closest reason from a fixed set of values.
    pub why: Reason,
    /// The exact reason. Later versions may add values.
    #[serde(default, deserialize_with = "Reason::if_known")]
    pub reason: Option<Reason>,
    /// The amount of missing data.
    pub missing: Missing,
    /// The estimated time until the node is in sync, or null if it is unknown.
    pub seconds_left: Option<u64>,
    /// The nodes that the affected node cannot reach, if that is the cause.
    pub cannot_reach: Vec<String>,
    /// How long the affected node has been unreachable from this node. Null if it is reachable.
    #[serde(rename = "away_seconds")]
    pub offline_seconds: Option<u64>,
    /// Whether the node has been offline long enough to be left out of the next layout.
    #[serde(rename = "is_long_away")]
    pub is_long_offline: bool,
}

/// A partition with fewer in-sync replicas than the replication factor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "UnderReplicatedPartition"))]
pub struct PartitionCopies {
    /// The partition number.
    pub partition: u16,
    /// The kind of data in the partition.
    pub holds: PartitionKind,
    /// The replicas that are not known to be in sync.
    pub replicas: Vec<ReplicaCopies>,
}

/// The kind of data in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum PartitionKind {
    /// Rows: metadata and small objects.
    Rows,
    /// Blocks: the data of larger objects.
    Blocks,
}

/// A partition replica that is not known to be in sync.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "UnsyncedReplica"))]
pub struct ReplicaCopies {
    /// The ID of the node that stores the replica.
    pub id: String,
    /// The closest reason from a fixed set of values.
    pub why: Reason,
    /// The exact reason. Later versions may add values.
    #[serde(default, deserialize_with = "Reason::if_known")]
    pub reason: Option<Reason>,
    /// The amount of missing data.
    pub missing: Missing,
}

/// A node's report on its own replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "NodeReplicas"))]
pub struct NodeCopies {
    /// The node ID.
    pub id: String,
    /// The report.
    pub evidence: ReplicaReport,
}

impl NodeMissingData {
    /// The most specific reason that the node reported.
    pub fn exact_reason(&self) -> Reason {
        self.reason.unwrap_or(self.why)
    }
}

impl CopiesStatus {
    /// Whether no data is known to be missing. Some replicas may still be unverified until their next anti-entropy
    /// repair.
    pub fn is_nothing_known_to_be_missing(&self) -> bool {
        let is_only_unverified = |missing_data: &NodeMissingData| {
            missing_data.exact_reason().is_only_unverified() && missing_data.cannot_reach.is_empty()
        };
        self.lacks.iter().all(is_only_unverified)
    }

    /// The number of partitions as the layout counts them. The fields of this type count the rows and the blocks of a
    /// partition separately, so they reach twice this number.
    pub fn layout_partitions(&self) -> u64 {
        self.partitions / 2
    }

    /// Counts the partitions of the layout whose rows or blocks are under-replicated and match `filter`.
    pub fn count_partitions(&self, filter: impl Fn(&PartitionCopies) -> bool) -> u64 {
        let matching = self.below.iter().filter(|partition| filter(partition));
        let numbers =
            matching.filter_map(|partition| u64::from(partition.partition).checked_rem(self.layout_partitions()));
        numbers.collect_tree::<BTreeSet<u64>>().len() as u64
    }

    /// Counts the partitions of the layout that `missing_data` affects.
    pub fn partitions_of(&self, missing_data: &NodeMissingData) -> u64 {
        let is_affected = |replica: &ReplicaCopies| {
            replica.id == missing_data.id && (replica.why, replica.reason) == (missing_data.why, missing_data.reason)
        };
        self.count_partitions(|partition| partition.replicas.iter().any(is_affected))
    }
}

/// Converts the result of querying all nodes into the status of replicas, disks and background work.
pub fn status(
    coordinator: &Coordinator,
    redundancy: Redundancy,
    now_ms: u64,
) -> (CopiesStatus, Vec<NodeDisks>, Vec<NodeWork>) {
    let snapshot = coordinator.layouts().now();
    let members = snapshot.all_members();
    let names: BTreeMap<NodeId, String> =
        members.map(|member| (member.id, NodeName::of(member).to_string())).collect_tree();
    let row_partitions = snapshot.newest_layout().into_iter().flat_map(Layout::row_partitions);
    let disks = disks::node_disks(&redundancy, |node| name(&names, node));
    let work = workers::node_work(&redundancy, |node| name(&names, node));
    let absences = cluster::absent_nodes(coordinator);
    let copies = build_status(redundancy, &names, &row_partitions.collect_tree(), &absences, now_ms);
    (copies, disks, work)
}

fn name(names: &BTreeMap<NodeId, String>, node: NodeId) -> String {
    names.get(&node).cloned().unwrap_or_else(|| format!("{:016x}", node.0))
}

fn build_status(
    redundancy: Redundancy,
    names: &BTreeMap<NodeId, String>,
    row_partitions: &BTreeSet<Partition>,
    absences: &BTreeMap<NodeId, Absence>,
    now_ms: u64,
) -> CopiesStatus {
    let name = |node: &NodeId| name(names, *node);
    let full_until_ms = redundancy.full_until_us.map(|us| us / 1000);
    let seconds_ago = |since_ms: u64| now_ms.saturating_sub(since_ms) / 1000;
    let absence =
        |missing_data: &MissingCopies| absences.get(&missing_data.node).filter(|_| missing_data.why == Reason::Offline);
    let describe_missing = |missing_data: &MissingCopies| NodeMissingData {
        id: name(&missing_data.node),
        partitions: missing_data.partitions,
        why: missing_data.why.for_first_release(),
        reason: Some(missing_data.why),
        missing: missing_data.missing,
        seconds_left: missing_data.left_s,
        cannot_reach: match redundancy.nodes.get(&missing_data.node) {
            Some(report) if missing_data.why == Reason::Outdated => report.offline.iter().map(name).collect(),
            Some(_) | None => Vec::new(),
        },
        offline_seconds: absence(missing_data).map(|absence| absence.since.as_secs()),
        is_long_offline: absence(missing_data).is_some_and(|absence| absence.is_long),
    };
    let replica = |(node, reason, missing): &(NodeId, Reason, Missing)| ReplicaCopies {
        id: name(node),
        why: reason.for_first_release(),
        reason: Some(*reason),
        missing: *missing,
    };
    let describe_partition = |partition: &UnderReplicated| PartitionCopies {
        partition: partition.partition.0,
        holds: if row_partitions.contains(&partition.partition) { PartitionKind::Rows } else { PartitionKind::Blocks },
        replicas: partition.replicas.iter().map(replica).collect(),
    };
    CopiesStatus {
        state: if redundancy.lacks.is_empty() { CopiesState::Full } else { CopiesState::Lacking },
        full_until_ms,
        full_until_seconds_ago: full_until_ms.map(seconds_ago),
        blocks_read_since_seconds_ago: redundancy.scrubbed_since_us().map(|us| seconds_ago(us / 1000)),
        partitions: redundancy.partitions,
        partitions_complete: redundancy.partitions.saturating_sub(redundancy.below.len() as u64),
        partitions_below: redundancy.below.len() as u64,
        partitions_outdated: redundancy.outdated,
        worst_missing: redundancy.worst_missing,
        missing: redundancy.missing(),
        seconds_left: redundancy.seconds_left().filter(|_| !redundancy.lacks.is_empty()),
        lacks: redundancy.lacks.iter().map(describe_missing).collect(),
        below: redundancy.below.iter().map(describe_partition).collect(),
        nodes: redundancy
            .nodes
            .into_iter()
            .map(|(node, report)| NodeCopies { id: name(&node), evidence: report })
            .collect(),
    }
}
