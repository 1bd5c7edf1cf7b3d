//! Determines why a replica does not count as in sync, from its node's report and from the writes that it has missed.

use std::collections::BTreeMap;

use serde::de::value::{Error as ValueError, StrDeserializer};
use serde::{Deserialize, Deserializer, Serialize};
use trellis_env::seeded::{NodeFlaw, has_flaw};
use trellis_spec::layout::{Layout, Partition};
use trellis_spec::quorum::NodeId;

use super::condition::{Condition, ConditionReply};
use crate::inventory::disks::{DiskContents, DiskReport, DiskState};
use crate::inventory::misses::Miss;
use crate::inventory::repair_state::ReplicaReport;
use crate::inventory::workers::{WorkerReport, WorkerState};
use crate::layouts::LayoutSnapshot;

/// The reason why the replicas on a node are not known to be in sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "UnsyncedReason"))]
#[serde(rename_all = "kebab-case")]
pub enum Reason {
    /// The node does not respond.
    #[serde(rename = "away")]
    Offline,
    /// The node has stopped serving because its data directory is an outdated copy.
    OldCopy,
    /// The node references blocks of which no replica remains.
    Lost,
    /// The node does not know the current layout yet.
    Behind,
    /// The node is still copying the partitions that a new layout assigned to it.
    Syncing,
    /// A disk that may hold blocks of the node is unavailable.
    #[serde(rename = "disk-away")]
    DiskOffline,
    /// The node rejected writes, or cannot copy missing data, because it has no free space.
    DiskFull,
    /// Writes to one of the node's disks neither complete nor fail.
    DiskStalled,
    /// The node failed to store writes, or can no longer read its rows, after a local error.
    Failing,
    /// The node rejected writes because its clock is behind the coordinator's.
    Clock,
    /// The node was unreachable during a write, and has not run anti-entropy repair since it was notified.
    Missed,
    /// The node found a difference and is copying the missing data.
    Comparing,
    /// The node has not run anti-entropy repair since it started.
    Starting,
    /// The node has not run anti-entropy repair since the layout changed or since a peer was unreachable.
    Outdated,
}

impl Reason {
    /// The closest reason that the first release supports. That release rejects all others.
    pub fn for_first_release(self) -> Self {
        match self {
            Reason::DiskFull
            | Reason::DiskStalled
            | Reason::Failing
            | Reason::Clock
            | Reason::Missed
            | Reason::Comparing
            | Reason::Starting => Reason::Comparing,
            Reason::Offline
            | Reason::OldCopy
            | Reason::Lost
            | Reason::Behind
            | Reason::Syncing
            | Reason::DiskOffline
            | Reason::Outdated => self,
        }
    }

    /// The reason as a clause about the node.
    pub fn description(self) -> &'static str {
        match self {
            Reason::Offline => "it does not respond",
            Reason::OldCopy => "its data directory is an outdated copy",
            Reason::Lost => "no replica of some blocks remains",
            Reason::Behind => "it has not received the latest layout yet",
            Reason::Syncing => "it is copying data for the latest layout",
            Reason::DiskOffline => "a block disk is missing",
            Reason::DiskFull => "it has no free space",
            Reason::DiskStalled => "a disk is stalled",
            Reason::Failing => "it has a storage error; check its log",
            Reason::Clock => "its clock is behind",
            Reason::Missed => "it is catching up on missed writes",
            Reason::Comparing => "some of its replicas need repair",
            Reason::Starting => "it has not verified its replicas since it started",
            Reason::Outdated => "it may have missed writes from nodes that it cannot reach",
        }
    }

    /// Deserialises a reason, or `None` for an unknown one from a later version.
    pub fn if_known<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Self>, D::Error> {
        let name = Option::<String>::deserialize(deserializer)?;
        Ok(name.and_then(|name| Self::deserialize(StrDeserializer::<ValueError>::new(&name)).ok()))
    }

    /// Whether the replica is only unverified, and no data is known to be missing.
    pub fn is_only_unverified(self) -> bool {
        match self {
            Reason::Starting | Reason::Outdated => true,
            Reason::Offline
            | Reason::OldCopy
            | Reason::Lost
            | Reason::Behind
            | Reason::Syncing
            | Reason::DiskOffline
            | Reason::DiskStalled
            | Reason::DiskFull => false,
            Reason::Failing | Reason::Clock | Reason::Missed | Reason::Comparing => false,
        }
    }
}

/// The information about the nodes of the newest layout from which redundancy is assessed.
#[derive(Debug, Default)]
pub struct NodeReports {
    /// The reported state of their replicas.
    pub nodes: BTreeMap<NodeId, ReplicaReport>,
    /// Their reported conditions.
    pub conditions: BTreeMap<NodeId, ConditionReply>,
    /// The writes that this node coordinated and that they missed.
    pub missed: BTreeMap<(NodeId, Partition), Miss>,
}

/// The reason why a node's replica of a partition does not count as in sync; `None` if it does.
pub(super) fn unsynced_reason(
    reports: &NodeReports,
    newest: &Layout,
    node: NodeId,
    partition: Partition,
) -> Option<Reason> {
    if has_flaw(NodeFlaw::FullUnseen) {
        return None;
    }
    let condition = reports.conditions.get(&node).and_then(ConditionReply::condition);
    // Blocks need the data directory too, because their references are rows.
    let is_needed = |disk: &DiskReport| disk.holds == DiskContents::Data || newest.is_block_partition(partition);
    let mut disks = condition.into_iter().flat_map(|condition| &condition.disks);
    if disks.any(|disk| disk.state == DiskState::Stalled && is_needed(disk)) {
        return Some(Reason::DiskStalled);
    }
    let Some(report) = reports.nodes.get(&node) else {
        let is_closed = condition.is_some_and(|condition| condition.closed.is_some());
        return Some(if is_closed { Reason::Failing } else { Reason::Offline });
    };
    let missed = reports.missed.get(&(node, partition));
    if report.is_old_copy {
        Some(Reason::OldCopy)
    } else if report.lost.contains_key(&partition) {
        Some(Reason::Lost)
    } else if report.layout != newest.version {
        Some(Reason::Behind)
    } else if report.unsynced.contains(&partition) {
        let is_full = condition.is_some_and(|condition| condition.without_capacity.contains(&partition));
        Some(if is_full { Reason::DiskFull } else { Reason::Syncing })
    } else if missed.is_some() || report.doubtful.contains(&partition) {
        Some(if report.disk_offline && newest.is_block_partition(partition) {
            Reason::DiskOffline
        } else {
            missing_reason(missed.copied(), condition, partition)
        })
    } else if report.outdated.contains(&partition) {
        Some(Reason::Outdated)
    } else {
        None
    }
}

/// Whether a node's pending sync of a partition only verifies an intact replica. Every owner syncs for a new layout,
/// including those that keep their data.
pub(super) fn only_verifies(
    snapshot: &LayoutSnapshot,
    reports: &NodeReports,
    node: NodeId,
    partition: Partition,
) -> bool {
    let Some(report) = reports.nodes.get(&node) else {
        return false;
    };
    let is_intact = !report.doubtful.contains(&partition) && !reports.missed.contains_key(&(node, partition));
    // A sync that fails holds up the migration, so it must remain a problem in the status.
    let is_failing = |sync: &WorkerReport| {
        let failed_at_ms = sync.last_error.as_ref().map(|error| error.at_ms);
        sync.state == WorkerState::Paused || failed_at_ms > Some(report.complete_until_us / 1000)
    };
    let layouts = Vec::from_iter(snapshot.peer.knowledge.since(snapshot.synced(partition, node)));
    // The owners of a forced layout must merge their data.
    let keeps_data = |pair: &[&Layout]| {
        let is_same_share = pair[0].share(node, partition) == pair[1].share(node, partition);
        pair[0].holds(node, partition) && is_same_share && pair[1].forced.is_none()
    };
    is_intact && !report.sync.as_ref().is_some_and(is_failing) && layouts.windows(2).all(keeps_data)
}

/// The reason why written data is or may be missing, from this node's record of missed writes and the other node's
/// condition.
fn missing_reason(missed: Option<Miss>, condition: Option<&Condition>, partition: Partition) -> Reason {
    let reported = |predicate: &dyn Fn(&Condition) -> bool| condition.is_some_and(predicate);
    let is_full = reported(&|condition| condition.without_capacity.contains(&partition));
    match missed {
        _ if is_full => Reason::DiskFull,
        Some(Miss::Full) => Reason::DiskFull,
        // The write timed out while the replica was waiting for free space.
        Some(Miss::NoReply) if reported(&|condition| condition.has_disk_in_state(DiskState::Full)) => Reason::DiskFull,
        Some(Miss::NoReply) => Reason::Missed,
        Some(Miss::Clock) => Reason::Clock,
        Some(Miss::Failed) => Reason::Failing,
        None if reported(&|condition| condition.uncompared.contains(&partition)) => Reason::Starting,
        None => Reason::Comparing,
    }
}
