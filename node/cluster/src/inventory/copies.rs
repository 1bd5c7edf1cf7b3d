//! The results of checks of this node's replicas, by partition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trellis_env::CollectTree;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::digest::leaves::LeafSet;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::row::VersionId;

use super::lost::{LostBlocks, PossibleHolders, UnavailableBlocks};
use super::retries::RetrySchedule;
use crate::common::amount::{Amount, Count};
use crate::layouts::LayoutSnapshot;

type Table<T> = Mutex<BTreeMap<Partition, T>>;

/// The known state of each local partition.
#[derive(Debug, Default)]
pub struct Copies {
    /// The partitions whose repair has failed for a lasting cause.
    pub(crate) failed_repairs: RetrySchedule<()>,
    /// The partitions that were in sync at their last check.
    in_sync: Table<SyncCheck>,
    /// [`SyncCheck::until_us`] of the last check that has been invalidated.
    last_in_sync_us: Table<u64>,
    /// The partitions that were in sync when a layout assigned them to other nodes. They are no longer compared, but
    /// this node stays their replica until the migration has finished.
    left_in_sync: Mutex<BTreeSet<Partition>>,
    /// The last known size of each partition.
    sizes: Table<Count>,
    /// The partitions that have been found to be in sync, or to differ, since the process started, and whether a lack of
    /// space prevented the repair.
    compared: Table<bool>,
    /// The leaves of each partition of blocks that have references without data, usually from interrupted uploads.
    missing_leaves: Table<LeafSet>,
    /// Blocks that the last repair found at no node.
    lost: Table<LostBlocks>,
    /// Blocks that the last repair or sync could not read, and that an offline node or disk may have.
    unavailable: Table<UnavailableBlocks>,
    /// Objects whose data a forced layout has lost, by the partition of their rows.
    unreadable: Table<LostBlocks>,
}

/// A check that found a partition to be in sync.
#[derive(Debug, Clone, Copy)]
pub struct SyncCheck {
    /// This node had all data acknowledged before this time: the start of the comparison, or of the disk scan that it
    /// relied on.
    pub until_us: u64,
    /// When the comparison started, in monotonic time.
    pub at: Duration,
    pub layout: LayoutVersion,
}

impl Copies {
    /// The partitions that were in sync at their last check.
    pub fn in_sync(&self) -> MutexGuard<'_, BTreeMap<Partition, SyncCheck>> {
        self.in_sync.lock()
    }

    /// Whether the partition was in sync at its last check.
    pub fn is_in_sync(&self, partition: Partition) -> bool {
        self.in_sync().contains_key(&partition)
    }

    /// Whether a partition that is now assigned to other nodes was in sync, and has lost nothing since.
    pub(crate) fn was_left_in_sync(&self, partition: Partition) -> bool {
        self.is_in_sync(partition) || self.left_in_sync.lock().contains(&partition)
    }

    /// Records that these partitions may be missing data. The status reports them until a repair has succeeded.
    pub fn invalidate(&self, partitions: &[Partition]) {
        for partition in partitions {
            let check = self.in_sync().remove(partition);
            (self.last_in_sync_us.lock()).extend(check.map(|check| (*partition, check.until_us)));
            self.left_in_sync.lock().remove(partition);
            self.compared.lock().entry(*partition).or_default();
        }
    }

    /// The time until which an [invalidated](Self::invalidate) partition was last known to be complete.
    pub(crate) fn last_in_sync_us(&self, partition: Partition) -> Option<u64> {
        self.last_in_sync_us.lock().get(&partition).copied()
    }

    /// Records the leaves of a partition of blocks that have references without data.
    pub(crate) fn record_missing_leaves(&self, partition: Partition, leaves: LeafSet) {
        self.missing_leaves.lock().insert(partition, leaves);
    }

    /// The leaves in which the last check of a partition of blocks found references without data.
    pub(crate) fn missing_leaves(&self, partition: Partition) -> LeafSet {
        self.missing_leaves.lock().get(&partition).copied().unwrap_or_default()
    }

    /// The partitions of blocks in which every reference had its data at the last check.
    pub fn complete(&self, snapshot: &LayoutSnapshot) -> Vec<Partition> {
        let in_sync = self.in_sync();
        let newest = snapshot.newest_layout();
        let block_partitions = newest.into_iter().flat_map(|newest| newest.block_partitions());
        block_partitions
            .filter(|partition| in_sync.contains_key(partition) && self.missing_leaves(*partition).is_empty())
            .collect()
    }

    /// Records the counted size of a partition.
    pub(crate) fn record_size(&self, partition: Partition, count: Count) {
        self.sizes.lock().insert(partition, count);
    }

    /// Adds copied data to the counted size of a partition.
    pub(crate) fn record_copy(&self, partition: Partition, copied: Amount) {
        if let Some(count) = self.sizes.lock().get_mut(&partition) {
            count.amount = count.amount.plus(copied);
        }
    }

    /// The last known size of a partition.
    pub fn size_of(&self, partition: Partition) -> Option<Count> {
        self.sizes.lock().get(&partition).copied()
    }

    /// The last known sizes of all partitions.
    pub(crate) fn all_sizes(&self) -> BTreeMap<Partition, Count> {
        self.sizes.lock().clone()
    }

    /// Records that a partition was compared, and whether a lack of space prevented its repair.
    pub(crate) fn record_comparison(&self, partition: Partition, is_disk_full: bool) {
        self.compared.lock().insert(partition, is_disk_full);
    }

    /// Records whether a sync has failed for lack of space.
    pub(crate) fn record_sync(&self, partition: Partition, is_disk_full: bool) {
        let mut compared = self.compared.lock();
        if is_disk_full || compared.contains_key(&partition) {
            compared.insert(partition, is_disk_full);
        }
    }

    /// Those of these partitions that have not been compared since the process started.
    pub fn uncompared(&self, partitions: &[Partition]) -> Vec<Partition> {
        let compared = self.compared.lock();
        let uncompared = partitions.iter().filter(|partition| !compared.contains_key(partition));
        uncompared.copied().collect()
    }

    /// The partitions whose missing data this node has no space for.
    pub(crate) fn without_space(&self) -> Vec<Partition> {
        let compared = self.compared.lock();
        let full = compared.iter().filter(|(_, is_disk_full)| **is_disk_full);
        full.map(|(partition, _)| *partition).collect()
    }

    /// Blocks that the last repairs found at no node.
    pub fn lost(&self) -> MutexGuard<'_, BTreeMap<Partition, LostBlocks>> {
        self.lost.lock()
    }

    /// Replaces the unavailable blocks of a partition.
    pub(crate) fn record_unavailable(&self, partition: Partition, blocks: UnavailableBlocks) {
        if blocks.is_empty() {
            self.unavailable.lock().remove(&partition)
        } else {
            self.unavailable.lock().insert(partition, blocks)
        };
    }

    /// The unavailable blocks of each partition.
    pub(crate) fn unavailable(&self) -> MutexGuard<'_, BTreeMap<Partition, UnavailableBlocks>> {
        self.unavailable.lock()
    }

    /// Replaces the unreadable objects of a partition of rows.
    pub fn record_unreadable(&self, partition: Partition, lost: &LostBlocks) {
        if lost.is_empty() {
            self.unreadable.lock().remove(&partition)
        } else {
            self.unreadable.lock().insert(partition, lost.clone())
        };
    }

    /// The number of lost blocks that were found in each partition, by repairs or from the rows of objects.
    pub(crate) fn lost_blocks(&self) -> BTreeMap<Partition, u64> {
        let lost = self.lost();
        let unreadable = self.unreadable.lock();
        let entries = lost.iter().chain(unreadable.iter());
        entries.map(|(partition, lost)| (*partition, lost.blocks())).collect_tree()
    }

    /// Passes the records of the blocks that only `holders` may have to `read`, in a stable order. Without holders, those
    /// are the lost blocks.
    pub(crate) fn read_missing<T>(&self, holders: &PossibleHolders, read: impl FnOnce(Vec<&LostBlocks>) -> T) -> T {
        if holders.is_empty() {
            let lost = self.lost();
            let unreadable = self.unreadable.lock();
            return read(lost.values().chain(unreadable.values()).collect());
        }
        let unavailable = self.unavailable();
        read(unavailable.values().filter_map(|blocks| blocks.get(holders)).collect())
    }

    /// Whether one of these versions has a block that is lost or unavailable.
    pub(crate) fn misses_any(&self, versions: &[VersionId]) -> bool {
        let versions = BTreeSet::from_iter(versions);
        let includes = |blocks: &LostBlocks| blocks.references().any(|reference| versions.contains(&reference.version));
        let is_lost = self.lost().values().any(includes);
        let is_unreadable = self.unreadable.lock().values().any(includes);
        is_lost || is_unreadable || self.unavailable().values().flat_map(BTreeMap::values).any(includes)
    }

    /// Discards the state of all partitions except these.
    pub fn retain(&self, assigned: &[Partition]) {
        let mut in_sync = self.in_sync();
        let mut left_in_sync = self.left_in_sync.lock();
        left_in_sync.extend(in_sync.keys());
        left_in_sync.retain(|partition| !assigned.contains(partition));
        in_sync.retain(|partition, _| assigned.contains(partition));
        drop((left_in_sync, in_sync));
        self.unavailable().retain(|partition, _| assigned.contains(partition));
        self.sizes.lock().retain(|partition, _| assigned.contains(partition));
        self.lost().retain(|partition, _| assigned.contains(partition));
        self.unreadable.lock().retain(|partition, _| assigned.contains(partition));
        self.compared.lock().retain(|partition, _| assigned.contains(partition));
    }
}
