//! The in-memory index of the events that are queued for one webhook, grouped by bucket.
//!
//! The events themselves are in the row store. The index is rebuilt from it when the node starts.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;

use super::pending::ChangePosition;

/// The queued events of one webhook.
pub(super) struct Backlog {
    queue_max: u64,
    total: u64,
    /// A bucket has an entry from its first event until [`finish`](Self::finish). During that time it has exactly one
    /// delivery task, or is in `unassigned`.
    buckets: BTreeMap<String, BucketBacklog>,
    unassigned: Vec<String>,
}

/// The queued events of one bucket.
#[derive(Default)]
pub(super) struct BucketBacklog {
    /// The events by row key, which sorts in the order of delivery.
    pub(super) events: BTreeMap<Bytes, Entry>,
    pub(super) failure: Option<Failure>,
    /// The monotonic times of the first and the last failed attempt since the last successful one. Unlike `failure`, it
    /// ignores waits for other nodes.
    pub(super) failed_attempts: Option<Range<Duration>>,
    /// Ends the backoff of the delivery task.
    pub(super) retry_now: Arc<Notify>,
}

/// The data needed to account for an event and to remove it without reading its row.
#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub(super) position: ChangePosition,
    pub(super) time_ms: u64,
}

/// Why the events of a bucket are not being delivered.
pub(super) struct Failure {
    pub(super) since_ms: u64,
    pub(super) problem: String,
}

impl Backlog {
    pub(super) fn new(queue_max: u64) -> Self {
        Backlog { queue_max, total: 0, buckets: BTreeMap::new(), unassigned: Vec::new() }
    }

    /// Whether another event of this bucket may be queued.
    ///
    /// A bucket may hold as many events as there are free slots in a queue of twice `queue_max`. So a single bucket can
    /// hold `queue_max` events, and a bucket that is stuck always leaves slots for the others.
    pub(super) fn has_capacity(&self, bucket: &str) -> bool {
        let queued = self.buckets.get(bucket).map_or(0, |bucket| bucket.events.len() as u64);
        queued < self.queue_max.saturating_mul(2).saturating_sub(self.total)
    }

    pub(super) fn insert(&mut self, bucket: &str, key: Bytes, entry: Entry) {
        let backlog = self.buckets.entry(bucket.to_owned()).or_insert_with(|| {
            self.unassigned.push(bucket.to_owned());
            BucketBacklog::default()
        });
        self.total += u64::from(backlog.events.insert(key, entry).is_none());
    }

    /// Removes an event. Returns `None` if it has already been delivered or dropped.
    pub(super) fn remove(&mut self, bucket: &str, key: &Bytes) -> Option<Entry> {
        let entry = self.buckets.get_mut(bucket)?.events.remove(key)?;
        self.total -= 1;
        Some(entry)
    }

    /// The buckets that need a delivery task. Each is returned once.
    pub(super) fn take_unassigned(&mut self) -> Vec<String> {
        std::mem::take(&mut self.unassigned)
    }

    /// Removes the entry of a bucket that has no events, and returns whether its delivery task must end.
    pub(super) fn finish(&mut self, bucket: &str) -> bool {
        let is_empty = self.get(bucket).is_none_or(|bucket| bucket.events.is_empty());
        if is_empty {
            self.buckets.remove(bucket);
        }
        is_empty
    }

    pub(super) fn get(&self, bucket: &str) -> Option<&BucketBacklog> {
        self.buckets.get(bucket)
    }

    pub(super) fn get_mut(&mut self, bucket: &str) -> Option<&mut BucketBacklog> {
        self.buckets.get_mut(bucket)
    }

    /// The buckets that have events, by name.
    pub(super) fn buckets(&self) -> impl Iterator<Item = (&String, &BucketBacklog)> {
        self.buckets.iter().filter(|(_, bucket)| !bucket.events.is_empty())
    }
}
