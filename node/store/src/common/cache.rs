//! A small cache of buckets and keys, with bounded staleness.
//!
//! Every request looks up a bucket and an access key. A cached value may be stale by up to the TTL. It is used for
//! lookups and authentication, but never decides whether a write takes effect: the bucket's [gate](trellis_spec::gate)
//! on the replicas does that.
//!
//! An entry that is used in the second half of its TTL is refreshed in the background. Only the first request therefore
//! waits for the lookup, which takes one or two possibly long round trips.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::Coordinator;
use trellis_env::Clock;
use trellis_locks::Mutex;
use trellis_s3api::reads::offline;

/// A map whose entries expire after a fixed TTL.
pub struct Cache<K, V> {
    clock: Arc<dyn Clock>,
    ttl: Duration,
    entries: Mutex<BTreeMap<K, Entry<V>>>,
}

struct Entry<V> {
    read_at: Duration,
    refresh: Refresh,
    value: V,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Refresh {
    NotStarted,
    /// A caller has received [`Lookup::NeedsRefresh`] for this entry.
    Started,
}

/// The result of a cache lookup.
pub(crate) enum Lookup<V> {
    /// The value is valid.
    Fresh(V),
    /// The value is valid, but the caller must refresh it. Only one caller receives this for each entry.
    NeedsRefresh(V),
    /// The entry is missing or has expired.
    Miss,
}

impl<K: Ord + Clone, V: Clone> Cache<K, V> {
    /// A cache whose entries are valid for `limits.control_cache_ms`.
    pub fn new(coordinator: &Coordinator) -> Self {
        Cache {
            clock: coordinator.env.clock.clone(),
            ttl: Duration::from_millis(coordinator.limits.control_cache_ms),
            entries: Mutex::new(BTreeMap::new()),
        }
    }

    pub(crate) fn get(&self, key: &K) -> Lookup<V> {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(key) else {
            return Lookup::Miss;
        };
        let age = self.now().saturating_sub(entry.read_at);
        if age >= self.ttl {
            Lookup::Miss
        } else if age >= self.ttl / 2 && entry.refresh == Refresh::NotStarted {
            entry.refresh = Refresh::Started;
            Lookup::NeedsRefresh(entry.value.clone())
        } else {
            Lookup::Fresh(entry.value.clone())
        }
    }

    /// The last cached value, even if it has expired.
    pub fn last(&self, key: &K) -> Option<V> {
        let entries = self.entries.lock();
        entries.get(key).map(|entry| entry.value.clone())
    }

    /// Applies `read` to the last value, and returns the result with the value's age.
    pub(crate) fn peek<T>(&self, key: &K, read: impl FnOnce(&V) -> T) -> Option<(T, Duration)> {
        let entries = self.entries.lock();
        let entry = entries.get(key)?;
        Some((read(&entry.value), self.now().saturating_sub(entry.read_at)))
    }

    /// The current time, to be recorded before a lookup. It includes suspends, during which a key may be revoked.
    pub fn now(&self) -> Duration {
        self.clock.monotonic_with_suspend()
    }

    /// Caches the result of a lookup that started at `read_at`.
    pub fn insert(&self, key: K, value: V, read_at: Duration) {
        const ENTRIES_MAX: usize = 10_000;
        // During a read without a quorum, the value comes from a single replica. It may be stale, and must not
        // authorise other requests.
        if offline::limit_ms().is_some() {
            return;
        }
        let now = self.now();
        let mut entries = self.entries.lock();
        if entries.len() >= ENTRIES_MAX {
            entries.retain(|_, entry| now.saturating_sub(entry.read_at) < self.ttl);
        }
        if entries.len() < ENTRIES_MAX {
            let refresh = Refresh::NotStarted;
            let entry = Entry {
                read_at,
                refresh,
                value,
            };
            entries.insert(key, entry);
        }
    }

    /// Removes all entries whose value matches the predicate.
    pub(crate) fn remove_where(&self, mut is_match: impl FnMut(&V) -> bool) {
        let mut entries = self.entries.lock();
        entries.retain(|_, entry| !is_match(&entry.value));
    }

    pub fn remove(&self, key: &K) {
        self.entries.lock().remove(key);
    }
}
