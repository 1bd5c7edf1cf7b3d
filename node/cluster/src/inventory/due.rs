//! The priority queue of partitions that are due for anti-entropy repair.

use std::collections::{BTreeMap, BTreeSet};

use trellis_spec::layout::Partition;

use crate::sync::{Mutex, MutexGuard, Notify};

/// The reason why a partition is due, in order of priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// Data is known or suspected to be missing.
    Urgent,
    /// It is a routine check.
    Routine,
}

/// The partitions that are waiting for a check or are being checked.
#[derive(Debug, Default)]
pub struct Due {
    table: Mutex<Table>,
    added_signal: Notify,
}

#[derive(Debug, Default)]
struct Table {
    /// The priority and sequence number of each partition. Within one priority, the order is FIFO.
    waiting: BTreeMap<Partition, (Priority, u64)>,
    in_progress: BTreeSet<Partition>,
    sequence: u64,
}

/// The exclusive right to check a partition.
#[derive(Debug)]
pub struct CheckGuard<'a> {
    due: &'a Due,
    pub partition: Partition,
    pub(crate) priority: Priority,
}

impl Due {
    /// Enqueues partitions. One that is already waiting keeps its position unless its priority rises.
    pub fn add(&self, partitions: impl IntoIterator<Item = Partition>, priority: Priority) {
        {
            let mut table = self.table();
            table.sequence += 1;
            let rank = (priority, table.sequence);
            for partition in partitions {
                let entry = table.waiting.entry(partition).or_insert(rank);
                *entry = rank.min(*entry);
            }
        }
        self.added_signal.notify_one();
    }

    /// Waits until partitions have been added since this method last returned.
    pub async fn added(&self) {
        self.added_signal.notified().await;
    }

    /// Dequeues the first partition that is not already being checked.
    pub fn take(&self) -> Option<CheckGuard<'_>> {
        self.take_among(|_| true)
    }

    /// Like [`Due::take`], for the partitions that match the predicate.
    pub fn take_among(&self, is_eligible: impl Fn(Partition) -> bool) -> Option<CheckGuard<'_>> {
        let mut table = self.table();
        let candidates = table
            .waiting
            .iter()
            .filter(|(partition, _)| !table.in_progress.contains(partition) && is_eligible(**partition));
        let (partition, (priority, _)) = candidates
            .min_by_key(|(partition, rank)| (**rank, **partition))
            .map(|(partition, rank)| (*partition, *rank))?;
        table.waiting.remove(&partition);
        table.in_progress.insert(partition);
        Some(CheckGuard { due: self, partition, priority })
    }

    /// Takes a partition for a routine check, unless it is waiting or being checked. A partition that becomes due
    /// meanwhile is skipped by [`Due::take`], so call [`Due::add`] after dropping the guard.
    pub fn claim(&self, partition: Partition) -> Option<CheckGuard<'_>> {
        let mut table = self.table();
        let is_free = !table.waiting.contains_key(&partition) && table.in_progress.insert(partition);
        is_free.then(|| CheckGuard { due: self, partition, priority: Priority::Routine })
    }

    /// Removes all waiting partitions except these.
    pub fn retain(&self, partitions: &[Partition]) {
        self.table().waiting.retain(|partition, _| partitions.contains(partition));
    }

    /// The number of waiting partitions.
    pub fn len(&self) -> usize {
        self.table().waiting.len()
    }

    /// Whether no partition is waiting.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        // Each update affects one entry, so a panic leaves the table consistent.
        self.table.lock()
    }
}

impl CheckGuard<'_> {
    /// Whether data was reported missing since the partition was dequeued.
    pub fn has_urgent_request(&self) -> bool {
        let table = self.due.table();
        let waiting = table.waiting.get(&self.partition);
        waiting.is_some_and(|(priority, _)| *priority == Priority::Urgent)
    }
}

impl Drop for CheckGuard<'_> {
    fn drop(&mut self) {
        self.due.table().in_progress.remove(&self.partition);
    }
}
