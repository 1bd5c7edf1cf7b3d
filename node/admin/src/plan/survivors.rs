//! Finds out how much data the survivors of a forced layout have, and the former owners that may have more.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use trellis_cluster::coordinator::Coordinator;
use trellis_cluster::{LayoutSnapshot, ReplicaReport, handover_of, survey_redundancy};
use trellis_spec::layout::{Forced, Layout, Partition, SurvivingData, SurvivingReplica};
use trellis_spec::quorum::NodeId;

/// The state of the replicas that survive a forced layout, as their nodes report it.
pub struct Survivors<'a> {
    pub(super) forced: &'a Forced,
    snapshot: Arc<LayoutSnapshot>,
    reports: BTreeMap<NodeId, ReplicaReport>,
}

impl<'a> Survivors<'a> {
    /// Queries the nodes.
    pub async fn survey(coordinator: &Coordinator, forced: &'a Forced) -> Self {
        let reports = survey_redundancy(coordinator).await.nodes;
        Survivors { forced, snapshot: coordinator.layouts().now(), reports }
    }

    /// The partitions whose survivors are in this state.
    pub(crate) fn partitions(&self, state: SurvivingData, are_coded: bool) -> BTreeSet<Partition> {
        let partitions = self.snapshot.newest_layout().into_iter().flat_map(Layout::partitions);
        partitions.filter(|partition| self.data_in(*partition, are_coded) == Some(state)).collect()
    }

    /// The time until which the verified survivors of all doubtful partitions are complete, in microseconds since the Unix
    /// epoch.
    pub(super) fn complete_until_us(&self) -> Option<u64> {
        let states = |partition: &Partition| [false, true].map(|are_coded| self.data_in(*partition, are_coded));
        let time = |state| match state? {
            SurvivingData::CompleteUntil(until_us) => Some(until_us),
            SurvivingData::Unsynced | SurvivingData::Unverified => None,
        };
        self.forced.doubtful.iter().flat_map(states).filter_map(time).min()
    }

    fn data_in(&self, partition: Partition, are_coded: bool) -> Option<SurvivingData> {
        let replica_on = |node| SurvivingReplica {
            synced: self.snapshot.synced(partition, node),
            complete_until_us: self.verified_until_us(node, partition),
        };
        let knowledge = &self.snapshot.peer.knowledge;
        self.forced.surviving_data(knowledge, partition, are_coded, replica_on)
    }

    fn verified_until_us(&self, node: NodeId, partition: Partition) -> Option<u64> {
        let newest = self.snapshot.newest_layout()?;
        let report = self.reports.get(&node)?;
        // The time in a report covers only the partitions that its layout assigns to the node.
        let is_covered = report.layout == newest.version && newest.holds(node, partition);
        let lacks_disk = report.disk_offline && newest.is_block_partition(partition);
        let is_incomplete = report.doubtful.contains(&partition) || report.lost.contains_key(&partition);
        let is_verified = is_covered && !is_incomplete && !lacks_disk && !report.is_old_copy;
        is_verified.then_some(report.complete_until_us)
    }
}

/// The nodes that may still have data of the partitions that lose some, but are in none of their active layouts. Those
/// that report a complete handover are omitted.
pub async fn unused_former_owners(coordinator: &Coordinator, forced: &Forced) -> BTreeSet<NodeId> {
    let snapshot = coordinator.layouts().now();
    let knowledge = &snapshot.peer.knowledge;
    let mut former = BTreeSet::new();
    for &partition in forced.doubtful.union(&forced.gone) {
        let active = knowledge.since(knowledge.view(partition).lo);
        let active = Vec::from_iter(active.flat_map(|layout| layout.replicas(partition)));
        let owners = knowledge.newest_first().flat_map(|layout| layout.replicas(partition));
        former.extend(owners.filter(|node| !active.contains(node)));
    }
    former.retain(|node| !forced.lost.contains(node) && !knowledge.lost().contains(node));
    let may_have_data = async |node: NodeId| {
        let report = handover_of(coordinator, node).await;
        report.is_none_or(|report| !report.is_complete()).then_some(node)
    };
    let replies = join_all(former.into_iter().map(may_have_data)).await;
    replies.into_iter().flatten().collect()
}
