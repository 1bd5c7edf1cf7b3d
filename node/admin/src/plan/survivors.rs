//! Finds the survivors of a forced layout that have not finished copying, and the former owners that may have more.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use trellis_cluster::coordinator::Coordinator;
use trellis_cluster::{LayoutSnapshot, handover_of};
use trellis_spec::layout::{Forced, Layout, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::share::Share;

/// The doubtful partitions in which too few survivors have finished their sync. A layout retires as soon as a majority
/// of the new owners is synced, so the others can still be filling although no transition is active.
pub(crate) fn unsynced_partitions(snapshot: &LayoutSnapshot, forced: &Forced, are_coded: bool) -> BTreeSet<Partition> {
    let knowledge = &snapshot.peer.knowledge;
    let is_complete = |layout: &Layout, partition: Partition| {
        let is_blocks = layout.is_block_partition(partition);
        let is_source = |(node, share): &(NodeId, Share)| {
            let is_lost = forced.lost.contains(node) || knowledge.lost().contains(node);
            let is_synced = Some(snapshot.synced(partition, *node)) >= knowledge.entered(*node, partition);
            !is_lost && is_synced && (!is_blocks || *share != Share::Nothing)
        };
        let code = layout.code().filter(|_| is_blocks && are_coded);
        layout.shares(partition).filter(is_source).count() >= code.map_or(1, |code| code.data().into())
    };
    let is_unsynced = |partition: &Partition| {
        let mut active = knowledge.since(knowledge.view(*partition).lo);
        !active.any(|layout| is_complete(layout, *partition))
    };
    forced.doubtful.iter().copied().filter(is_unsynced).collect()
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
