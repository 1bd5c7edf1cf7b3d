//! Running totals over the entries of a table, such as digests and sizes.
//!
//! A change subtracts the old entry and adds the new one. After the node starts, the entries are scanned once, in
//! steps. A change to an entry that the scan has passed updates the total, and any other entry is counted when the scan
//! reaches it. Every change is therefore counted exactly once.
//!
//! Later scans compute a second total in the same way. If it differs from the running total, the entries on disk are
//! not those that were written.
//!
//! Scan steps and changes both hold the lock of their partition (`PartitionLocks`).

#![expect(clippy::disallowed_types, reason = "a poisoned lock shows that its totals must be reset")]

use std::ops::{Deref, DerefMut};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use trellis_spec::layout::Partition;
use trellis_storage::cold::HeldLock;
use trellis_storage::{Position, Versioned};

/// A running total, and the state of the scan that computes or verifies it.
#[derive(Debug)]
pub(crate) struct RunningTotal<T> {
    /// `None` until the first scan has finished.
    total: Option<T>,
    /// The scan in progress.
    scan: Option<PartialScan<T>>,
    /// The log position that must be durable before the totals are reported.
    written_at: Position,
}

/// A scan in progress, with the total of the entries before `next`.
#[derive(Debug)]
struct PartialScan<T> {
    next: Vec<u8>,
    total: T,
}

/// The result of one step of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScanProgress {
    /// More entries remain.
    More,
    /// The scan has finished, and its total equals the running total, if there was one.
    Finished,
    /// The scan has finished, and its total differs from the running total.
    Mismatch,
}

impl<T> Default for RunningTotal<T> {
    fn default() -> Self {
        RunningTotal { total: None, scan: None, written_at: Position::default() }
    }
}

impl<T> RunningTotal<T> {
    /// Applies the change of an entry to every total that includes its key.
    pub(crate) fn change(&mut self, key: &[u8], position: Position, change: impl Fn(&mut T)) {
        let scan = self.scan.as_mut().filter(|scan| key < &scan.next[..]);
        let totals = self.total.iter_mut().chain(scan.map(|scan| &mut scan.total));
        totals.for_each(change);
        self.written_at = self.written_at.max(position);
    }

    /// The key at which the scan continues.
    pub(crate) fn next(&self) -> &[u8] {
        self.scan.as_ref().map_or(&[], |scan| &scan.next)
    }

    /// Records one step of the scan. `next_key` holds the next key, or `None` after the last entry. `empty` creates an
    /// empty total, `add` adds the step's entries to it, and `is_equal` compares two totals.
    pub(crate) fn add_step(
        &mut self,
        next_key: Versioned<Option<Vec<u8>>>,
        empty: impl FnOnce() -> T,
        add: impl FnOnce(&mut T),
        is_equal: impl FnOnce(&T, &T) -> bool,
    ) -> ScanProgress {
        let mut total = self.scan.take().map_or_else(empty, |scan| scan.total);
        add(&mut total);
        self.written_at = self.written_at.max(next_key.written_at);
        if let Some(next) = next_key.value {
            self.scan = Some(PartialScan { next, total });
            return ScanProgress::More;
        }
        let is_same = self.total.as_ref().is_none_or(|running_total| is_equal(running_total, &total));
        self.total = Some(total);
        if is_same { ScanProgress::Finished } else { ScanProgress::Mismatch }
    }

    /// The total of all entries, with the log position that must be durable before it is reported. `None` until the
    /// first scan has finished.
    pub(crate) fn total(&self) -> Option<Versioned<&T>> {
        Some(Versioned { value: self.total.as_ref()?, written_at: self.written_at })
    }

    /// The running total and the partial total of the scan, if they exist.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.total.iter().chain(self.scan.iter().map(|scan| &scan.total))
    }

    /// Like [`Self::iter`], for changing the totals.
    pub(crate) fn totals(&mut self) -> impl Iterator<Item = &mut T> {
        let scan = self.scan.iter_mut().map(|scan| &mut scan.total);
        self.total.iter_mut().chain(scan)
    }
}

/// A lock for each partition, with the state that it protects. Several partitions may share a lock.
///
/// Network threads wait for these locks, so a holder may read rows only within the functions of `common::reader`.
#[derive(Debug)]
pub(crate) struct PartitionLocks<T>(Vec<RwLock<T>>);

/// The guard of a partition's lock.
pub(crate) struct PartitionGuard<G> {
    guard: G,
    _held: HeldLock,
}

/// Readers must not rely on the totals, because only a writer resets them after a panic.
pub(crate) type SharedGuard<'a, T> = PartitionGuard<RwLockReadGuard<'a, T>>;
pub(crate) type ExclusiveGuard<'a, T> = PartitionGuard<RwLockWriteGuard<'a, T>>;

impl<G> PartitionGuard<G> {
    fn new(guard: G) -> Self {
        PartitionGuard { guard, _held: HeldLock::default() }
    }
}

impl<G: Deref> Deref for PartitionGuard<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.guard
    }
}

impl<G: DerefMut> DerefMut for PartitionGuard<G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.guard
    }
}

impl<T: Default> PartitionLocks<T> {
    pub(crate) fn new() -> Self {
        const LOCKS: usize = 256;
        PartitionLocks((0..LOCKS).map(|_| RwLock::default()).collect())
    }

    pub(crate) fn lock(&self, partition: Partition) -> ExclusiveGuard<'_, T> {
        let lock = self.lock_for(partition);
        let guard = lock.write().unwrap_or_else(|poisoned| {
            // Batches are atomic, so a panic leaves the store consistent, but the totals may be missing its change.
            lock.clear_poison();
            let mut state = poisoned.into_inner();
            *state = T::default();
            state
        });
        PartitionGuard::new(guard)
    }

    /// Locks a partition for reading, which excludes writers but not other readers.
    pub(crate) fn lock_shared(&self, partition: Partition) -> SharedGuard<'_, T> {
        let guard = self.lock_for(partition).read().unwrap_or_else(PoisonError::into_inner);
        PartitionGuard::new(guard)
    }

    fn lock_for(&self, partition: Partition) -> &RwLock<T> {
        &self.0[usize::from(partition.0) % self.0.len()]
    }
}
