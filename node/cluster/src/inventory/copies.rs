//! What was seen of this node's own copies, partition by partition.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use trellis_spec::digest::leaves::LeafSet;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::row::BlockReference;

use super::lost::Lost;
use crate::common::amount::{Amount, Count};
use crate::layouts::Known;

type Table<T> = Mutex<BTreeMap<Partition, T>>;

/// See the module.
#[derive(Debug, Default)]
pub struct Copies {
    /// When a partition was last seen to be whole.
    whole: Table<Seen>,
    held: Table<Count>,
    /// Partitions that were compared since the process started, with or without success: was it for want of room that
    /// something was still missing afterwards?
    compared: Table<bool>,
    /// Leaves of partitions of blocks in which references without data were met: those of uploads that were cut short, as
    /// a rule.
    lacking: Table<LeafSet>,
    /// Blocks that the last repair found at no node.
    lost: Table<Lost>,
    /// Objects whose data a forced layout has lost, by the partition of their rows.
    unreadable: Table<Lost>,
}

/// A partition was found whole.
#[derive(Debug, Clone, Copy)]
pub struct Seen {
    /// What was acknowledged before this moment was here: the comparison had not begun, nor the look at the disk that it
    /// relied on.
    pub until_us: u64,
    /// When the comparison began, in monotonic time.
    pub at: Duration,
    pub layout: LayoutVersion,
}

impl Copies {
    /// Partitions that were whole when they were looked at last.
    pub fn whole(&self) -> MutexGuard<'_, BTreeMap<Partition, Seen>> {
        locked(&self.whole)
    }

    /// Was the partition whole when it was looked at last?
    pub fn is_whole(&self, partition: Partition) -> bool {
        self.whole().contains_key(&partition)
    }

    /// These are not known to be whole any more.
    pub fn doubt(&self, partitions: &[Partition]) {
        self.whole().retain(|partition, _| !partitions.contains(partition));
    }

    /// A look at a partition of blocks met references without data in these leaves.
    pub(crate) fn note_lacking(&self, partition: Partition, leaves: LeafSet) {
        locked(&self.lacking).insert(partition, leaves);
    }

    /// Where the last look at a partition of blocks met references without data.
    pub(crate) fn lacking(&self, partition: Partition) -> LeafSet {
        locked(&self.lacking).get(&partition).copied().unwrap_or_default()
    }

    /// Partitions of blocks of which every reference had its data when it was last looked at.
    pub fn complete(&self, known: &Known) -> Vec<Partition> {
        let whole = self.whole();
        let newest = known.peer.knowledge.newest();
        let of_blocks = newest.into_iter().flat_map(|newest| newest.block_partitions());
        of_blocks
            .filter(|partition| whole.contains_key(partition) && self.lacking(*partition).is_empty())
            .collect()
    }

    /// So much was found here.
    pub(crate) fn note_held(&self, partition: Partition, held: Count) {
        locked(&self.held).insert(partition, held);
    }

    /// So much was added to what was found here.
    pub(crate) fn note_copied(&self, partition: Partition, copied: Amount) {
        if let Some(held) = locked(&self.held).get_mut(&partition) {
            held.amount = held.amount.plus(copied);
        }
    }

    /// What is known to be here.
    pub fn held(&self, partition: Partition) -> Option<Count> {
        locked(&self.held).get(&partition).copied()
    }

    /// The same of all partitions.
    pub(crate) fn all_held(&self) -> BTreeMap<Partition, Count> {
        locked(&self.held).clone()
    }

    /// A partition was compared, and copied where something was missing. Is it for want of room that it is not whole?
    pub(crate) fn note_compared(&self, partition: Partition, lacks_room: bool) {
        locked(&self.compared).insert(partition, lacks_room);
    }

    /// Those of these that were not compared since the process started.
    pub fn uncompared(&self, partitions: &[Partition]) -> Vec<Partition> {
        let compared = locked(&self.compared);
        let others = partitions.iter().filter(|partition| !compared.contains_key(partition));
        others.copied().collect()
    }

    /// Partitions in which something is missing for which there is no room.
    pub(crate) fn without_room(&self) -> Vec<Partition> {
        let compared = locked(&self.compared);
        let lacking = compared.iter().filter(|(_, lacks_room)| **lacks_room);
        lacking.map(|(partition, _)| *partition).collect()
    }

    /// Blocks that the last repairs found at no node.
    pub fn lost(&self) -> MutexGuard<'_, BTreeMap<Partition, Lost>> {
        locked(&self.lost)
    }

    /// Replaces the unreadable objects of a partition of rows.
    pub fn note_unreadable(&self, partition: Partition, lost: &Lost) {
        match lost.is_empty() {
            true => locked(&self.unreadable).remove(&partition),
            false => locked(&self.unreadable).insert(partition, lost.clone()),
        };
    }

    /// The number of lost blocks that were found in each partition, by repairs or from the rows of objects.
    pub(crate) fn lost_blocks(&self) -> BTreeMap<Partition, u64> {
        let (lost, unreadable) = (self.lost(), locked(&self.unreadable));
        let all = lost.iter().chain(unreadable.iter());
        all.map(|(partition, lost)| (*partition, lost.blocks())).collect()
    }

    /// The references to them, always in the same order.
    pub(crate) fn lost_references(&self) -> Vec<BlockReference> {
        let (lost, unreadable) = (self.lost(), locked(&self.unreadable));
        let all = lost.values().chain(unreadable.values());
        all.flat_map(Lost::references).cloned().collect()
    }

    /// Nothing is known any more of partitions that are not among these.
    pub fn retain(&self, mine: &[Partition]) {
        self.whole().retain(|partition, _| mine.contains(partition));
        locked(&self.held).retain(|partition, _| mine.contains(partition));
        self.lost().retain(|partition, _| mine.contains(partition));
        locked(&self.unreadable).retain(|partition, _| mine.contains(partition));
        locked(&self.compared).retain(|partition, _| mine.contains(partition));
    }
}

fn locked<T>(table: &Table<T>) -> MutexGuard<'_, BTreeMap<Partition, T>> {
    // Entries come and go one by one, so what a panicking holder left is whole.
    table.lock().unwrap_or_else(PoisonError::into_inner)
}
