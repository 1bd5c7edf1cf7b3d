//! The partitions that this node has yet to sync.

use trellis_spec::layout::{LayoutVersion, Partition};

use crate::layouts::LayoutSnapshot;

/// The partitions that this node has to sync for the newest layout.
pub(super) fn due(snapshot: &LayoutSnapshot) -> Vec<Partition> {
    let partitions = snapshot.newest_layout().into_iter().flat_map(|newest| newest.partitions());
    partitions.filter(|partition| is_due(snapshot, *partition)).collect()
}

pub(super) fn is_due(snapshot: &LayoutSnapshot, partition: Partition) -> bool {
    let me = snapshot.peer.me;
    snapshot.newest_layout().is_some_and(|newest| {
        let is_first = newest.version == LayoutVersion(1);
        !is_first && newest.holds(me, partition) && snapshot.synced(partition, me) < newest.version
    })
}
