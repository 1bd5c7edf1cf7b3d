//! Estimates the size of each replica in the next layout, whose [share](Share) can differ from the current one.
//!
//! The count of a block partition is the size of one current replica, with its copies and its fragments. Blocks are
//! spread by their hashes, so fragments make up the same fraction of every partition.

use trellis_spec::layout::{Layout, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::share::Share;

use super::sizes::PartitionSizes;

/// Converts the current sizes of partitions to those in the next layout.
pub(super) struct Footprint<'a> {
    newest: &'a Layout,
    next: &'a Layout,
    /// The fraction of the stored bytes that the next layout replaces.
    replaced: f64,
    /// The size of a new share, relative to the data that it replaces.
    growth: f64,
}

/// The share of a node. Every replica of a row partition has all rows.
fn share(layout: &Layout, node: NodeId, partition: Partition) -> Option<Share> {
    match layout.holds(node, partition) {
        true if layout.is_block_partition(partition) => layout.share(node, partition),
        true => Some(Share::Copy),
        false => None,
    }
}

/// Whether the node has to download data of this partition for `next`. A node with copies computes its fragments itself.
pub(super) fn downloads(newest: &Layout, next: &Layout, node: NodeId, partition: Partition) -> bool {
    let new = share(next, node, partition).filter(|new| *new != Share::Nothing);
    new.is_some_and(|new| share(newest, node, partition).is_none_or(|old| old != new && old != Share::Copy))
}

impl<'a> Footprint<'a> {
    pub(super) fn new(newest: &'a Layout, next: &'a Layout, sizes: &PartitionSizes) -> Self {
        let mut replaced = 0.0;
        let mut growth = 1.0;
        let stored_bytes = || (newest.block_partitions().map(sizes.estimator(newest))).fold(0, u64::saturating_add);
        if let Some(old) = newest.code().filter(|old| next.code() != Some(*old)) {
            let stored_bytes = stored_bytes();
            let fragment_bytes = sizes.coded_bytes().map_or(stored_bytes, |bytes| bytes / u64::from(old.data()));
            replaced = fragment_bytes.min(stored_bytes) as f64 / stored_bytes.max(1) as f64;
            growth = f64::from(old.data()) / next.code().map_or(1.0, |new| new.data().into());
            // Without the size of the coded buckets, nothing is known to shrink.
            if sizes.coded_bytes().is_none() {
                growth = growth.max(1.0);
            }
        } else if let Some(new) = next.code()
            && let Some((coded_bytes, object_bytes)) = sizes.coded_bytes().zip(sizes.object_bytes())
        {
            // The code returns. The replicas have copies of some coded data, of which a new owner stores only fragments.
            let needed_bytes = object_bytes.saturating_sub(coded_bytes) + coded_bytes / u64::from(new.data());
            replaced = 1.0;
            growth = (needed_bytes as f64 / stored_bytes().max(1) as f64).min(1.0);
        }
        Footprint { newest, next, replaced, growth }
    }

    /// The size that a replica of `bytes` has after the migration, unless it is on a witness.
    pub(super) fn stored(&self, partition: Partition, bytes: u64) -> u64 {
        let (old, new) = self.replaced_bytes(partition, bytes);
        bytes.saturating_sub(old).saturating_add(new)
    }

    /// The space that a node needs for a partition of `bytes` that it [`downloads`]. An owner that stays keeps its old
    /// fragments until the migration has finished.
    pub(super) fn added(&self, node: NodeId, partition: Partition, bytes: u64) -> u64 {
        match share(self.newest, node, partition) {
            Some(Share::Fragment(_)) => self.replaced_bytes(partition, bytes).1,
            Some(Share::Copy | Share::Nothing) | None => self.stored(partition, bytes),
        }
    }

    /// The size of the replaced fragments in a replica of `bytes`, and that of their replacements.
    fn replaced_bytes(&self, partition: Partition, bytes: u64) -> (u64, u64) {
        let old = if self.next.is_block_partition(partition) { bytes as f64 * self.replaced } else { 0.0 };
        (old as u64, (old * self.growth) as u64)
    }
}
