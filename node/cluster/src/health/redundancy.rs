//! Assesses whether all acknowledged data is at full redundancy, and if not, which data is missing, why, and for how
//! long.
//!
//! Every node reports the results of its own anti-entropy repair. A replica does not count as in
//! sync if its node does not reply, if it was last verified before the newest layout or before a peer was unreachable,
//! or if it missed a write that this node coordinated. The assessment rests on these verifications, never on an empty
//! repair queue.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};
use trellis_env::{CollectTree, boxed};
use trellis_spec::layout::{Layout, LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;

use super::condition::{ConditionReply, Inquiry};
use super::reason::{NodeReports, Reason, only_verifies, unsynced_reason};
use super::time_left::{estimate_from_bytes, is_repairing_blocks, withhold_partial_estimates};
use crate::common::amount::Amount;
use crate::coordinator::Coordinator;
use crate::gossip::{LayoutRequest, LayoutResponse};
use crate::inventory::repair_state::ReplicaReport;
use crate::layouts::LayoutSnapshot;
use crate::layouts::active::in_use;

/// The timeout for a node's report on its replicas.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// Counts that started within this time of each other belong to the same comparison.
const COUNTED_TOGETHER_US: u64 = 10_000_000;

/// The redundancy of all acknowledged data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redundancy {
    /// The newest layout of the node that made the assessment.
    pub layout: LayoutVersion,
    /// All data acknowledged before this time has been verified on all its replicas. In microseconds since the Unix
    /// epoch, by the clocks of the replicas. `None` while `lacks` is not empty.
    pub full_until_us: Option<u64>,
    /// The missing or unverified data, by node and reason.
    pub lacks: Vec<MissingCopies>,
    /// The missing or unverified data, by partition.
    pub below: Vec<UnderReplicated>,
    /// The number of partitions in `below` that are only unverified, with no data known to be missing.
    pub outdated: u64,
    /// The total number of partitions.
    pub partitions: u64,
    /// The highest number of replicas that any partition is missing, excluding those that are only unverified.
    pub worst_missing: u64,
    /// The report of each node that replied.
    pub nodes: BTreeMap<NodeId, ReplicaReport>,
    /// The condition of each node of the layout, as reported by that node.
    #[serde(default)]
    pub conditions: BTreeMap<NodeId, ConditionReply>,
}

/// The replicas on one node that are not in sync for the same reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingCopies {
    /// The node.
    pub node: NodeId,
    /// The number of affected partitions.
    pub partitions: u64,
    /// The reason.
    pub why: Reason,
    /// The amount of missing data.
    pub missing: Missing,
    /// The estimated number of seconds until the replicas are in sync, if it is known.
    pub left_s: Option<u64>,
}

/// A partition with a replica that is not known to be in sync.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnderReplicated {
    /// The partition.
    pub partition: Partition,
    /// The replicas that are not known to be in sync.
    pub replicas: Vec<(NodeId, Reason, Missing)>,
}

/// An estimate of the data that replicas are missing. Each replica counts separately. It omits the writes and deletions
/// since the last count of each partition, and the size of lost blocks, which is unknown.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "MissingData"))]
pub struct Missing {
    /// The amount by which other replicas held more at their last count.
    pub at_least: Amount,
    /// The amount that other replicas held at their last count, less what an `outdated` replica held. It is not an upper
    /// bound, because any amount may have been written since.
    pub at_most: Amount,
    /// The number of partition replicas whose size no node has counted yet.
    pub uncounted: u64,
}

impl Missing {
    /// The sum of both amounts.
    pub fn plus(self, other: Self) -> Self {
        Missing {
            at_least: self.at_least.plus(other.at_least),
            at_most: self.at_most.plus(other.at_most),
            uncounted: self.uncounted + other.uncounted,
        }
    }
}

impl Redundancy {
    /// The total amount of missing data.
    pub fn missing(&self) -> Missing {
        self.lacks.iter().fold(Missing::default(), |sum, entry| sum.plus(entry.missing))
    }

    /// The time since which every node that replied has scrubbed all its blocks, in microseconds since the Unix epoch.
    /// `None` if one of them has not finished a scrub yet.
    pub fn scrubbed_since_us(&self) -> Option<u64> {
        let storage_nodes = self.nodes.values().filter(|report| report.partitions > 0);
        let since: Option<Vec<u64>> = storage_nodes.map(|report| report.scrubbed_us).collect();
        since?.into_iter().min()
    }

    /// The estimated number of seconds until redundancy is full. `None` if it is unknown for any replica.
    pub fn seconds_left(&self) -> Option<u64> {
        let estimates: Option<Vec<u64>> = self.lacks.iter().map(|entry| entry.left_s).collect();
        estimates?.into_iter().max()
    }
}

/// Queries every node of the newest layout for the state of its replicas, and combines the replies.
pub async fn assess_redundancy(coordinator: &Coordinator) -> Redundancy {
    assess(coordinator, false).await
}

/// Like [`assess_redundancy`], for frequent callers. The sizes of partitions are transferred only if data is missing,
/// and no disk is probed with a write.
pub async fn survey_redundancy(coordinator: &Coordinator) -> Redundancy {
    assess(coordinator, true).await
}

async fn query_replicas(coordinator: &Coordinator, node: NodeId, is_brief: bool) -> Option<ReplicaReport> {
    let request = if is_brief { LayoutRequest::BriefEvidence } else { LayoutRequest::Evidence };
    let response = coordinator.calls.send_layout_request(node, &request);
    let Ok(Some(LayoutResponse::Evidence(report))) = coordinator.env.timeout(QUERY_TIMEOUT, response).await else {
        return None;
    };
    Some(report)
}

/// The reports of the connected nodes that were removed from the layout, but are replicas until the migration finishes.
async fn query_leaving_nodes(coordinator: &Coordinator, snapshot: &LayoutSnapshot) -> Vec<(NodeId, ReplicaReport)> {
    let knowledge = &snapshot.peer.knowledge;
    let members = in_use(knowledge).flat_map(|layout| &layout.members);
    let mut nodes: BTreeSet<NodeId> = members.map(|member| member.id).collect_tree();
    nodes.retain(|node| knowledge.newest().is_some_and(|newest| newest.member(*node).is_none()));
    nodes.retain(|node| *node == coordinator.me() || coordinator.is_connected(*node));
    let query = |node| async move { Some((node, query_replicas(coordinator, node, true).await?)) };
    let reports = join_all(nodes.into_iter().map(query)).await;
    reports.into_iter().flatten().collect()
}

/// Adds the sizes of partitions to brief reports.
async fn add_sizes(coordinator: &Coordinator, reports: &mut BTreeMap<NodeId, ReplicaReport>) {
    let nodes: Vec<NodeId> = reports.keys().copied().collect();
    let full_reports = join_all(nodes.into_iter().map(|node| query_replicas(coordinator, node, false))).await;
    for (report, full_report) in reports.values_mut().zip(full_reports) {
        report.held = full_report.map(|full_report| full_report.held).unwrap_or_default();
    }
}

#[boxed]
async fn assess(coordinator: &Coordinator, is_brief: bool) -> Redundancy {
    let snapshot = coordinator.layouts().now();
    let misses = &coordinator.replica.repairs().contact.misses;
    let members = snapshot.newest_layout().map(|newest| newest.members.clone());
    let queries = members.into_iter().flatten().map(|member| async move {
        let requested_at = misses.logical_time();
        let request_report = || query_replicas(coordinator, member.id, is_brief);
        let inquiry = if is_brief { Inquiry::Condition } else { Inquiry::Probe };
        let condition = coordinator.calls.inquire(member.id, &inquiry);
        let (mut report, condition) = join(request_report(), coordinator.env.timeout(QUERY_TIMEOUT, condition)).await;
        // If the node's first comparison finished between the two responses, the report is outdated and would suggest
        // that the comparison found a difference. It is therefore requested again.
        if let (Some(first), Ok(ConditionReply::Condition(condition))) = (&report, &condition)
            && first.doubtful.iter().any(|partition| !condition.uncompared.contains(partition))
        {
            report = request_report().await.or(report);
        }
        if let Some(report) = &report {
            misses.on_report(member.id, requested_at, report);
        }
        (member.id, report, condition.unwrap_or(ConditionReply::Nothing))
    });
    let mut reports = NodeReports::default();
    let (replies, leaving) = join(join_all(queries), query_leaving_nodes(coordinator, &snapshot)).await;
    reports.nodes.extend(leaving);
    for (node, report, condition) in replies {
        reports.nodes.extend(report.map(|report| (node, report)));
        reports.conditions.insert(node, condition);
    }
    // A node with a newer layout may have dropped partitions that this node's layout assigns to it.
    if let Some((newer_node, _)) = reports.nodes.iter().find(|(_, report)| report.layout > snapshot.newest()) {
        coordinator.calls.exchange(*newer_node).await;
    }
    let snapshot = coordinator.layouts().now();
    let newest = snapshot.newest_layout();
    reports.missed = misses.outstanding(|node, partition| newest.is_some_and(|newest| newest.holds(node, partition)));
    let is_missing_data = |newest: &Layout| {
        let mut partitions = newest.partitions();
        partitions.any(|partition| under_replicated(&snapshot, newest, partition, &reports).is_some())
    };
    if is_brief && newest.is_some_and(is_missing_data) {
        add_sizes(coordinator, &mut reports.nodes).await;
    }
    combine_reports(&snapshot, reports)
}

/// Combines the reports of all nodes.
pub fn combine_reports(snapshot: &LayoutSnapshot, mut reports: NodeReports) -> Redundancy {
    let Some(newest) = snapshot.newest_layout() else {
        return Redundancy { nodes: reports.nodes, conditions: reports.conditions, ..Redundancy::default() };
    };
    let affected: Vec<UnderReplicated> =
        newest.partitions().filter_map(|partition| under_replicated(snapshot, newest, partition, &reports)).collect();
    let mut groups = group_by_node(&affected, &reports.nodes);
    estimate_from_bytes(&mut groups, &mut reports.conditions);
    withhold_partial_estimates(&mut groups, &mut reports);
    let storage_nodes = reports.nodes.values().filter(|report| report.partitions > 0);
    let until = storage_nodes.map(|report| report.complete_until_us).min();
    Redundancy {
        layout: newest.version,
        full_until_us: until.filter(|_| groups.is_empty()),
        lacks: groups,
        partitions: newest.partitions().count() as u64,
        worst_missing: affected.iter().map(known_missing).max().unwrap_or(0),
        outdated: affected.iter().filter(|entry| known_missing(entry) == 0).count() as u64,
        below: affected,
        nodes: reports.nodes,
        conditions: reports.conditions,
    }
}

/// The replicas of a partition that are not known to be in sync; `None` if there are none.
pub fn under_replicated(
    snapshot: &LayoutSnapshot,
    newest: &Layout,
    partition: Partition,
    reports: &NodeReports,
) -> Option<UnderReplicated> {
    let replicas: Vec<(NodeId, Reason, Missing)> = newest
        .replicas(partition)
        .into_iter()
        .filter_map(|node| {
            let mut reason = unsynced_reason(reports, newest, node, partition)?;
            if reason == Reason::Syncing && only_verifies(snapshot, reports, node, partition) {
                reason = Reason::Outdated;
            }
            // After a disk was replaced, most partitions wait for their first comparison behind the repair of others.
            let likely_reason = if reason == Reason::Starting && is_repairing_blocks(reports, node) {
                Reason::Comparing
            } else {
                reason
            };
            let missing = estimate_missing(snapshot, node, likely_reason, partition, &reports.nodes);
            Some((node, reason, missing))
        })
        .collect();
    (!replicas.is_empty()).then_some(UnderReplicated { partition, replicas })
}

/// The number of replicas that are not in sync, excluding those that are only unverified.
fn known_missing(partition: &UnderReplicated) -> u64 {
    let is_known = |(_, reason, _): &&(NodeId, Reason, Missing)| !reason.is_only_unverified();
    partition.replicas.iter().filter(is_known).count() as u64
}

/// Estimates how much of a partition a node is missing, from the counts of the other nodes.
pub fn estimate_missing(
    snapshot: &LayoutSnapshot,
    node: NodeId,
    reason: Reason,
    partition: Partition,
    nodes: &BTreeMap<NodeId, ReplicaReport>,
) -> Missing {
    if reason == Reason::Lost {
        let lost = nodes.get(&node).and_then(|report| report.lost.get(&partition));
        let blocks = Amount { blocks: lost.copied().unwrap_or_default(), ..Amount::default() };
        return Missing { at_least: blocks, at_most: blocks, uncounted: 0 };
    }
    let layout = snapshot.newest_layout();
    let with_shares = layout.filter(|layout| layout.is_block_partition(partition) && layout.has_shares());
    let witness = with_shares.and_then(Layout::witness);
    let others = || nodes.iter().filter(|(other, _)| **other != node && Some(**other) != witness);
    let other_counts = || others().filter_map(|(_, report)| report.held.get(&partition));
    let Some(mut at_most) = other_counts().map(|count| count.amount).reduce(Amount::max) else {
        return Missing { uncounted: 1, ..Missing::default() };
    };
    // Writes after the node's count have usually reached it too, so later counts would overstate the difference.
    let largest_until = |at_us| {
        let earlier_counts = other_counts().filter(|count| count.at_us <= at_us);
        earlier_counts.map(|count| count.amount).reduce(Amount::max).unwrap_or_default()
    };
    let own_count = nodes.get(&node).and_then(|report| report.held.get(&partition));
    if let (Reason::Outdated, Some(own_count)) = (reason, own_count) {
        // The replica was in sync when it counted, so it can be missing only what has been added since.
        let added = at_most.saturating_sub(own_count.amount);
        let bytes = match with_shares {
            // The sizes of fragments and copies are not comparable.
            Some(_) => at_most.bytes.checked_div(at_most.blocks).unwrap_or(0) * added.blocks,
            None => added.bytes,
        };
        at_most = Amount { bytes, ..added };
    }
    let newest = snapshot.newest();
    let mut at_least = match (reason, own_count.filter(|own_count| own_count.layout == newest)) {
        (Reason::Syncing, Some(own_count)) => largest_until(own_count.at_us).saturating_sub(own_count.amount),
        // The node has just entered the partition, and has copied nothing yet.
        (Reason::Syncing, None) if snapshot.peer.knowledge.entered(node, partition) == Some(newest) => at_most,
        // The replicas in one comparison count at the same time, but their clocks may differ.
        (Reason::Comparing | Reason::DiskFull | Reason::Failing | Reason::Clock | Reason::Missed, Some(own_count)) => {
            largest_until(own_count.at_us.saturating_add(COUNTED_TOGETHER_US)).saturating_sub(own_count.amount)
        }
        // The node may have all the data.
        (
            Reason::Syncing | Reason::Comparing | Reason::DiskFull | Reason::Failing | Reason::Clock | Reason::Missed,
            None,
        ) => Amount::default(),
        (Reason::Offline | Reason::OldCopy | Reason::Lost | Reason::Behind | Reason::DiskOffline, _) => {
            Amount::default()
        }
        (Reason::Starting | Reason::Outdated | Reason::DiskStalled, _) => Amount::default(),
    };
    if witness == Some(node) {
        // A witness needs only the references.
        (at_least.bytes, at_most.bytes) = (0, 0);
    } else if with_shares.is_some() {
        // One replica can have fragments while another still has copies, so only the numbers of blocks are comparable.
        at_least.bytes = at_most.bytes.checked_div(at_most.blocks).unwrap_or(0) * at_least.blocks;
    }
    Missing { at_least, at_most, uncounted: 0 }
}

/// Groups the replicas that are not in sync by node and reason.
pub fn group_by_node(affected: &[UnderReplicated], nodes: &BTreeMap<NodeId, ReplicaReport>) -> Vec<MissingCopies> {
    let mut groups: BTreeMap<(NodeId, Reason), (u64, Missing)> = BTreeMap::new();
    for (node, reason, missing) in affected.iter().flat_map(|entry| &entry.replicas) {
        let (partitions, sum) = groups.entry((*node, *reason)).or_default();
        *partitions += 1;
        *sum = sum.plus(*missing);
    }
    let entry = |((node, reason), (partitions, missing))| MissingCopies {
        node,
        partitions,
        why: reason,
        missing,
        left_s: nodes.get(&node).and_then(|report| estimate_seconds_left(report, reason)),
    };
    groups.into_iter().map(entry).collect()
}

/// The estimated number of seconds until a node has resolved this reason, if that can be estimated.
pub fn estimate_seconds_left(report: &ReplicaReport, reason: Reason) -> Option<u64> {
    match reason {
        // The time of a node's or disk's return is unknown, and a new layout arrives soon.
        Reason::Offline | Reason::DiskOffline | Reason::DiskStalled | Reason::Behind => None,
        // These need action by an operator.
        Reason::OldCopy | Reason::Lost | Reason::DiskFull | Reason::Failing | Reason::Clock => None,
        // The comparison is waiting for an unreachable node.
        Reason::Outdated if !report.offline.is_empty() => None,
        // A comparison follows the sync.
        Reason::Syncing => {
            let left_s = report.sync.as_ref()?.seconds_left?;
            Some(left_s.saturating_add(report.comparison_left_s.unwrap_or(0)))
        }
        Reason::Comparing | Reason::Starting | Reason::Missed | Reason::Outdated => report.comparison_left_s,
    }
}
