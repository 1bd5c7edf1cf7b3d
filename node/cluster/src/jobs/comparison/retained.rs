//! The lasting differences in a partition of blocks that one of its owners [retains](retains_permanently).
//!
//! That owner keeps the references of dead versions, which the others drop. Their digests then differ permanently, and
//! every round would pull the same references again. The digest of a leaf is a sum, so the *offset* between the replicas'
//! digests stays the same until one of them misses a change.

use std::collections::BTreeMap;

use trellis_locks::Mutex;
use trellis_spec::digest::leaves::LeafSet;
use trellis_spec::layout::{Partition, retains_permanently};

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Place;
use crate::differences::{Difference, LeafOffsets};

/// The offsets of each such partition before its last successful repair.
#[derive(Default)]
pub(super) struct RetainedDifferences(Mutex<BTreeMap<Partition, LeafOffsets>>);

impl RetainedDifferences {
    /// The leaves that differ, except those that a repair has already examined with the same offset. A repair that adds
    /// a reference or a block changes the offset, so nothing was missing in those.
    pub(super) fn unexplained(&self, partition: Partition, difference: &Difference) -> LeafSet {
        let recorded = self.0.lock();
        let Some(recorded) = recorded.get(&partition) else {
            return difference.doubtful;
        };
        let changed = (difference.offsets.iter()).filter(|offset| recorded.binary_search(offset).is_err());
        let changed: LeafSet = changed.map(|(leaf, _)| *leaf).collect();
        changed.intersection(&difference.doubtful)
    }

    /// Records a comparison whose differences have all been repaired or explained.
    pub(super) fn record(&self, coordinator: &Coordinator, place: &Place, difference: &Difference) {
        let snapshot = coordinator.layouts().now();
        let retains = |owner| retains_permanently(&snapshot.peer.knowledge, owner, place.partition);
        if coordinator.replica.is_block_partition(place.partition) && place.sets.members().into_iter().any(retains) {
            let mut offsets = difference.offsets.clone();
            offsets.retain(|(leaf, _)| difference.doubtful.has(*leaf));
            self.0.lock().insert(place.partition, offsets);
        }
    }
}
