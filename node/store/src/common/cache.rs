//! A small memory of control rows with bounded staleness.
//!
//! Buckets and keys are looked up for every request. What is remembered here may be out of date by the limit; it is
//! used to find things and to authenticate, never to decide whether a write counts: the gate at the replicas does that.
//!
//! What is in use is looked up again, beside the requests, when half of its time is over: only the first request for a
//! thing waits for the lookup, which is a round trip or two over long links.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use trellis_cluster::Coordinator;
use trellis_env::Clock;
use trellis_s3api::reads::offline;

/// Values that are remembered for a while.
pub struct Cache<K, V> {
    clock: Arc<dyn Clock>,
    limit: Duration,
    entries: Mutex<BTreeMap<K, Entry<V>>>,
}

struct Entry<V> {
    since: Duration,
    renewal: Renewal,
    value: V,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Renewal {
    NotYet,
    /// Somebody was told to.
    Begun,
}

/// What is remembered.
pub(crate) enum Remembered<V> {
    /// Good for a while yet.
    Fresh(V),
    /// Good now; the caller that is told this looks it up again. Nobody else is told.
    Aging(V),
    /// Nothing, or it is too old.
    Nothing,
}

impl<K: Ord + Clone, V: Clone> Cache<K, V> {
    /// A cache whose entries are valid for `limits.control_cache_ms`.
    pub fn new(coordinator: &Coordinator) -> Self {
        Cache {
            clock: coordinator.env.clock.clone(),
            limit: Duration::from_millis(coordinator.limits.control_cache_ms),
            entries: Mutex::new(BTreeMap::new()),
        }
    }

    pub fn get(&self, key: &K) -> Remembered<V> {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(entry) = entries.get_mut(key) else {
            return Remembered::Nothing;
        };
        let age = self.now().saturating_sub(entry.since);
        if age >= self.limit {
            Remembered::Nothing
        } else if age >= self.limit / 2 && entry.renewal == Renewal::NotYet {
            entry.renewal = Renewal::Begun;
            Remembered::Aging(entry.value.clone())
        } else {
            Remembered::Fresh(entry.value.clone())
        }
    }

    /// What was found last, however long ago.
    pub fn last(&self, key: &K) -> Option<V> {
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.get(key).map(|entry| entry.value.clone())
    }

    /// Applies `read` to the last value, and returns the result with the value's age.
    pub(crate) fn peek<T>(&self, key: &K, read: impl FnOnce(&V) -> T) -> Option<(T, Duration)> {
        let entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = entries.get(key)?;
        Some((read(&entry.value), self.now().saturating_sub(entry.since)))
    }

    /// The time to begin a lookup at. It includes suspends, during which a key may be revoked.
    pub fn now(&self) -> Duration {
        self.clock.monotonic_with_suspend()
    }

    /// Remembers what a lookup found that began at `since`.
    pub fn insert(&self, key: K, value: V, since: Duration) {
        const ENTRIES_MAX: usize = 10_000;
        // A local copy may be stale, and must not authorise other requests.
        if offline::limit_ms().is_some() {
            return;
        }
        let now = self.now();
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        if entries.len() >= ENTRIES_MAX {
            entries.retain(|_, entry| now.saturating_sub(entry.since) < self.limit);
        }
        if entries.len() < ENTRIES_MAX {
            let renewal = Renewal::NotYet;
            let entry = Entry { since, renewal, value };
            entries.insert(key, entry);
        }
    }

    /// Forgets all of which this holds.
    pub(crate) fn remove_where(&self, mut goes: impl FnMut(&V) -> bool) {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|_, entry| !goes(&entry.value));
    }

    pub fn remove(&self, key: &K) {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner).remove(key);
    }
}
