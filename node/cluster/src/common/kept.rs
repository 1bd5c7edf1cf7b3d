//! The totals of a table's entries, kept up to date with them.
//!
//! A change takes out what was there and adds what is there now. After a start the entries are read once, step by step: a
//! change to one that was read already changes the total, and one that was not is read when its turn comes. So no change is
//! missed, and none is counted twice.
//!
//! Later on they are read again in the same way, beside the total that is kept. If the two differ in the end, the entries on
//! disk are not those that were written.
//!
//! All of it happens under the lock of a partition ([`PartitionLocks`]), as do the changes themselves.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use trellis_spec::layout::Partition;
use trellis_storage::{Position, Versioned};

/// A total, and how far it was read again.
#[derive(Debug)]
pub(crate) struct Kept<T> {
    /// Nothing until all entries were read once.
    total: Option<T>,
    /// Entries are being read.
    reading: Option<Reading<T>>,
    /// How far the log must be durable for everything that is in the totals.
    written_at: Position,
}

/// Entries before `next` were read, and this is their total.
#[derive(Debug)]
struct Reading<T> {
    next: Vec<u8>,
    total: T,
}

/// How it is after some more entries were read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Read {
    /// There are others.
    Some,
    /// Those were the last, and their total is the one that was kept, if any was.
    All,
    /// Those were the last, and what was kept was something else.
    Differing,
}

impl<T> Default for Kept<T> {
    /// Nothing was read yet.
    fn default() -> Self {
        Kept {
            total: None,
            reading: None,
            written_at: Position::default(),
        }
    }
}

impl<T> Kept<T> {
    /// What lies under a key was changed.
    pub fn change(&mut self, key: &[u8], at: Position, change: impl Fn(&mut T)) {
        let reading = self.reading.as_mut().filter(|reading| key < &reading.next[..]);
        let totals = self.total.iter_mut().chain(reading.map(|reading| &mut reading.total));
        totals.for_each(change);
        self.written_at = self.written_at.max(at);
    }

    /// From where on entries are to be read next.
    pub fn next(&self) -> &[u8] {
        self.reading.as_ref().map_or(&[], |reading| &reading.next)
    }

    /// Entries were read from there on, up to this key if there are more. The total begins as `nothing`, and `add` adds them.
    pub(crate) fn take_in(
        &mut self,
        read: Versioned<Option<Vec<u8>>>,
        nothing: impl FnOnce() -> T,
        add: impl FnOnce(&mut T),
        is_like: impl FnOnce(&T, &T) -> bool,
    ) -> Read {
        let mut total = self.reading.take().map_or_else(nothing, |reading| reading.total);
        add(&mut total);
        self.written_at = self.written_at.max(read.written_at);
        if let Some(next) = read.value {
            self.reading = Some(Reading { next, total });
            return Read::Some;
        }
        let is_same = self.total.as_ref().is_none_or(|kept| is_like(kept, &total));
        self.total = Some(total);
        if is_same { Read::All } else { Read::Differing }
    }

    /// The total of all entries, and how far the log must be durable before it may be told. `None` before they were
    /// read.
    pub fn total(&self) -> Option<Versioned<&T>> {
        Some(Versioned {
            value: self.total.as_ref()?,
            written_at: self.written_at,
        })
    }

    /// Every total that is kept or being made.
    pub fn totals(&mut self) -> impl Iterator<Item = &mut T> {
        let reading = self.reading.iter_mut().map(|reading| &mut reading.total);
        self.total.iter_mut().chain(reading)
    }
}

/// A lock for each partition, and what is kept under it. Some partitions may share one.
#[derive(Debug)]
pub(crate) struct PartitionLocks<T>(Vec<RwLock<T>>);

/// The lock of a partition in the hands of a reader. It does not show the totals: only a writer mends them after a panic.
pub(crate) struct Shared<'a, T> {
    guard: RwLockReadGuard<'a, T>,
}

impl<T> std::ops::Deref for Shared<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.guard
    }
}

impl<T: Default> PartitionLocks<T> {
    pub fn new() -> Self {
        const LOCKS: usize = 256;
        PartitionLocks((0..LOCKS).map(|_| RwLock::default()).collect())
    }

    pub fn lock(&self, partition: Partition) -> RwLockWriteGuard<'_, T> {
        let lock = self.of(partition);
        lock.write().unwrap_or_else(|poisoned| {
            // What a panicking request left in the store is whole, for batches are atomic; totals may lack its change.
            lock.clear_poison();
            let mut kept = poisoned.into_inner();
            *kept = T::default();
            kept
        })
    }

    /// Keeps changes out, but not other readers.
    pub fn share(&self, partition: Partition) -> Shared<'_, T> {
        let guard = self.of(partition).read().unwrap_or_else(PoisonError::into_inner);
        Shared { guard }
    }

    fn of(&self, partition: Partition) -> &RwLock<T> {
        &self.0[usize::from(partition.0) % self.0.len()]
    }
}
