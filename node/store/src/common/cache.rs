//! A small cache of buckets and keys, with bounded staleness.
//!
//! Every request looks up a bucket and an access key. A cached value may be stale by up to the TTL. It is used for
//! lookups and authentication, but never decides whether a write takes effect: the bucket's [gate](trellis_spec::gate)
//! on the replicas does that.
//!
//! An entry that is used in the second half of its TTL is refreshed in the background. Only the first request therefore
//! waits for the lookup, which takes one or two possibly long round trips. [`Cache::refresh_active`] extends this to
//! clients that pause between requests.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::Notify;
use trellis_cluster::Coordinator;
use trellis_env::Clock;
use trellis_locks::Mutex;
use trellis_s3api::reads::offline;

/// The number of TTLs after its last use for which an entry stays active.
const ACTIVE_TTLS: u32 = 10;
/// The number of active entries that are refreshed without a request. It bounds the additional traffic between nodes.
const ACTIVE_ENTRIES_MAX: usize = 16;
/// How often per TTL the active entries are checked.
const CHECKS_PER_TTL: u32 = 8;

/// A map whose entries expire after a fixed TTL.
pub struct Cache<K, V> {
    clock: Arc<dyn Clock>,
    ttl: Duration,
    entries: Mutex<BTreeMap<K, Entry<V>>>,
    /// The last time at which an entry was removed during its refresh. It is locked only while `entries` is.
    invalidated_at: Mutex<Duration>,
    /// Signals that an entry has become active.
    activation: Notify,
}

struct Entry<V> {
    read_at: Duration,
    refresh: Refresh,
    usage: Usage,
    value: V,
}

/// The times of the first and the last of a series of uses, without a pause of [`ACTIVE_TTLS`] between them.
#[derive(Clone, Copy)]
struct Usage {
    first: Duration,
    last: Duration,
}

impl Usage {
    fn starting_at(time: Duration) -> Self {
        Usage {
            first: time,
            last: time,
        }
    }

    fn is_recent(self, now: Duration, ttl: Duration) -> bool {
        now.saturating_sub(self.last) < ttl * ACTIVE_TTLS
    }

    /// Whether a further use is likely. A single request or a short burst, such as a periodic probe, does not count.
    fn is_active(self, now: Duration, ttl: Duration) -> bool {
        self.is_recent(now, ttl) && self.last.saturating_sub(self.first) >= ttl / 2
    }
}

impl<V> Entry<V> {
    /// Returns whether the caller must refresh the entry. A refresh that fails is not retried.
    fn start_refresh(&mut self, now: Duration, ttl: Duration) -> bool {
        let is_due = (ttl / 2..ttl).contains(&now.saturating_sub(self.read_at));
        is_due && std::mem::replace(&mut self.refresh, Refresh::Started) == Refresh::NotStarted
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Refresh {
    NotStarted,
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
            invalidated_at: Mutex::default(),
            activation: Notify::new(),
        }
    }

    pub(crate) fn get(&self, key: &K) -> Lookup<V> {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(key) else {
            return Lookup::Miss;
        };
        let (now, previous) = (self.now(), entry.usage);
        entry.usage = match previous.is_recent(now, self.ttl) {
            true => Usage { last: now, ..previous },
            false => Usage::starting_at(now),
        };
        if !previous.is_active(now, self.ttl) && entry.usage.is_active(now, self.ttl) {
            self.activation.notify_one();
        }
        if now.saturating_sub(entry.read_at) >= self.ttl {
            Lookup::Miss
        } else if entry.start_refresh(now, self.ttl) {
            Lookup::NeedsRefresh(entry.value.clone())
        } else {
            Lookup::Fresh(entry.value.clone())
        }
    }

    /// Refreshes the active entries before they expire, until the node stops. `look_up` must insert or remove the
    /// entry. No value is used beyond its TTL, so the bound on staleness holds even if a refresh is late or fails.
    pub(crate) async fn refresh_active<F: Future<Output = ()>>(&self, look_up: impl Fn(K) -> F) {
        loop {
            let Some(due) = self.start_refreshes() else {
                self.activation.notified().await;
                continue;
            };
            let lookups: Vec<F> = due.into_iter().map(&look_up).collect();
            join_all(lookups).await;
            self.clock.sleep(self.ttl / CHECKS_PER_TTL).await;
        }
    }

    /// The keys that the caller must refresh now, or `None` if no entry is active.
    fn start_refreshes(&self) -> Option<Vec<K>> {
        let (now, mut entries) = (self.now(), self.entries.lock());
        let active = entries
            .iter_mut()
            .filter(|(_, entry)| entry.usage.is_active(now, self.ttl));
        let mut active: Vec<_> = active.collect();
        if active.is_empty() {
            return None;
        }
        active.sort_by_key(|(_, entry)| Reverse(entry.usage.last));
        let latest = active.into_iter().take(ACTIVE_ENTRIES_MAX);
        let due = latest.filter_map(|(key, entry)| entry.start_refresh(now, self.ttl).then(|| key.clone()));
        Some(due.collect())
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
        // A change takes effect at once on the node that made it, so a refresh must not restore the earlier value.
        if read_at < *self.invalidated_at.lock() {
            return;
        }
        if entries.len() >= ENTRIES_MAX {
            entries.retain(|_, entry| now.saturating_sub(entry.read_at) < self.ttl);
        }
        if entries.len() < ENTRIES_MAX {
            let refresh = Refresh::NotStarted;
            let entry = Entry {
                read_at,
                refresh,
                usage: entries.get(&key).map_or(Usage::starting_at(now), |entry| entry.usage),
                value,
            };
            entries.insert(key, entry);
        }
    }

    /// Removes all entries whose value matches the predicate.
    pub(crate) fn remove_where(&self, mut is_match: impl FnMut(&V) -> bool) {
        let mut entries = self.entries.lock();
        for (_, entry) in entries.extract_if(.., |_, entry| is_match(&entry.value)) {
            self.invalidate_refresh(&entry);
        }
    }

    pub fn remove(&self, key: &K) {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.remove(key) {
            self.invalidate_refresh(&entry);
        }
    }

    fn invalidate_refresh(&self, removed: &Entry<V>) {
        if removed.refresh == Refresh::Started {
            *self.invalidated_at.lock() = self.now();
        }
    }
}
