//! A small cache of buckets and keys, with bounded staleness.
//!
//! Every request looks up a bucket and an access key. A cached value may be stale by up to the TTL. It is used for
//! lookups and authentication, but never decides whether a write takes effect: the bucket's [gate](trellis_spec::gate)
//! on the replicas does that.
//!
//! An entry that is used in the second half of its TTL is refreshed in the background, and [`Cache::refresh_active`]
//! extends this to clients that pause between requests. After a longer pause, the entry is
//! [revalidated](trellis_spec::cache) in one round trip, during which a read continues [tentatively](tentative).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, join_all};
use tokio::sync::{Notify, oneshot};
use trellis_cluster::Coordinator;
use trellis_env::seeded::NodeRules;
use trellis_locks::Mutex;
use trellis_s3api::reads::{offline, tentative};
use trellis_spec::cache::{Use, Validity, withholds_response};

use super::sources::Sources;

/// The number of TTLs after its last use for which an entry stays active.
const ACTIVE_TTLS: u32 = 10;
/// The number of active entries that are refreshed without a request. It bounds the additional traffic between nodes.
const ACTIVE_ENTRIES_MAX: usize = 16;
/// How often per TTL the active entries are checked.
const CHECKS_PER_TTL: u32 = 8;

/// A map whose entries expire after a fixed TTL.
pub struct Cache<K, V> {
    coordinator: Arc<Coordinator>,
    ttl: Duration,
    entries: Mutex<BTreeMap<K, Entry<V>>>,
    /// The last time at which an entry was removed during its refresh. It is locked only while `entries` is.
    invalidated_at: Mutex<Duration>,
    /// Signals that an entry has become active.
    activation: Notify,
}

/// Whether a revalidation has confirmed its entry.
type Confirmation = Shared<BoxFuture<'static, bool>>;

struct Entry<V> {
    validity: Validity,
    sources: Option<Arc<Sources>>,
    /// The result of the revalidation in progress.
    confirmation: Option<Confirmation>,
    refresh: Refresh,
    usage: Usage,
    value: V,
}

/// When and from which rows a value was read.
pub(crate) struct Reading {
    started: Duration,
    sources: Option<Arc<Sources>>,
}

/// The times of the first and the last of a series of uses, without a pause of [`ACTIVE_TTLS`] between them.
#[derive(Clone, Copy)]
struct Usage {
    first: Duration,
    last: Duration,
}

impl Usage {
    fn starting_at(time: Duration) -> Self {
        Usage { first: time, last: time }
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
        let is_due = (ttl / 2..ttl).contains(&self.validity.age(now));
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
    /// The entry is missing, or has expired and could not be confirmed.
    Miss,
}

impl<K: Ord + Clone + Send + 'static, V: Clone + Send + 'static> Cache<K, V> {
    /// A cache whose entries are valid for `limits.metadata_cache_ttl_ms`.
    pub fn new(coordinator: &Arc<Coordinator>) -> Self {
        Cache {
            coordinator: Arc::clone(coordinator),
            ttl: Duration::from_millis(coordinator.limits.metadata_cache_ttl_ms),
            entries: Mutex::new(BTreeMap::new()),
            invalidated_at: Mutex::default(),
            activation: Notify::new(),
        }
    }

    /// Returns an entry, after revalidating it if it has expired. A tentative attempt does not wait for that.
    pub(crate) async fn get(self: &Arc<Self>, key: &K) -> Lookup<V> {
        let (lookup, confirmation) = self.get_unconfirmed(key);
        let is_confirmed = match confirmation.and_then(defer) {
            Some(confirmation) => confirmation.await,
            None => true,
        };
        if is_confirmed { lookup } else { Lookup::Miss }
    }

    fn get_unconfirmed(self: &Arc<Self>, key: &K) -> (Lookup<V>, Option<Confirmation>) {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(key) else {
            return (Lookup::Miss, None);
        };
        let now = self.now();
        let previous = entry.usage;
        entry.usage =
            if previous.is_recent(now, self.ttl) { Usage { last: now, ..previous } } else { Usage::starting_at(now) };
        if !previous.is_active(now, self.ttl) && entry.usage.is_active(now, self.ttl) {
            self.activation.notify_one();
        }
        if entry.validity.age(now) >= self.ttl {
            match self.revalidate(key, entry, now) {
                Some(confirmation) => (Lookup::Fresh(entry.value.clone()), Some(confirmation)),
                None => (Lookup::Miss, None),
            }
        } else if entry.start_refresh(now, self.ttl) {
            (Lookup::NeedsRefresh(entry.value.clone()), None)
        } else {
            (Lookup::Fresh(entry.value.clone()), None)
        }
    }

    /// Starts the revalidation of an entry that a request is about to use. Returns its value if it has expired.
    pub(crate) fn prefetch(self: &Arc<Self>, key: &K) -> Option<V> {
        let mut entries = self.entries.lock();
        let entry = entries.get_mut(key)?;
        // This also keeps an attempt tentative until it uses the entry.
        defer(self.revalidate(key, entry, self.now())?);
        Some(entry.value.clone())
    }

    /// Starts or joins the revalidation of an entry. Returns `None` if the entry is valid, or must be looked up again.
    fn revalidate(self: &Arc<Self>, key: &K, entry: &mut Entry<V>, now: Duration) -> Option<Confirmation> {
        let usage = entry.validity.on_use::<NodeRules>(now, self.ttl);
        if usage != Use::Revalidate {
            return entry.confirmation.clone().filter(|_| usage == Use::Join);
        }
        let sources = entry.sources.clone().expect("an entry without sources is looked up again");
        let (sender, receiver) = oneshot::channel();
        let cache = Arc::clone(self);
        let key = key.clone();
        // A separate task serves all requests that wait for the entry, even if the first one is cancelled.
        let revalidation = async move {
            let coordinator = &cache.coordinator;
            // A later result could not renew the entry.
            let result = (coordinator.env).timeout(cache.ttl, sources.are_unchanged(coordinator));
            let is_unchanged = result.await.unwrap_or(false);
            let _ = sender.send(cache.finish_revalidation(&key, now, is_unchanged));
        };
        (self.coordinator.env.spawner).spawn("cache-revalidation", Box::pin(revalidation));
        entry.confirmation = Some(receiver.map(|result| result.unwrap_or(false)).boxed().shared());
        entry.confirmation.clone()
    }

    /// Returns whether the entry is confirmed. One that was removed meanwhile is not, and stays removed.
    fn finish_revalidation(&self, key: &K, started: Duration, is_unchanged: bool) -> bool {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(key) else {
            return false;
        };
        let is_confirmed = (entry.validity).on_revalidated::<NodeRules>(started, self.now(), is_unchanged);
        if is_confirmed {
            // A refresh from before the expiry may still be running, and a removal would no longer know of it.
            self.invalidate_refresh(entry);
            entry.refresh = Refresh::NotStarted;
            entry.confirmation = None;
        }
        is_confirmed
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
            self.coordinator.env.clock.sleep(self.ttl / CHECKS_PER_TTL).await;
        }
    }

    /// The keys that the caller must refresh now, or `None` if no entry is active.
    fn start_refreshes(&self) -> Option<Vec<K>> {
        let now = self.now();
        let mut entries = self.entries.lock();
        let active = entries.iter_mut().filter(|(_, entry)| entry.usage.is_active(now, self.ttl));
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
        Some((read(&entry.value), entry.validity.age(self.now())))
    }

    /// The current time. It includes suspends, during which a key may be revoked.
    fn now(&self) -> Duration {
        self.coordinator.env.clock.monotonic_with_suspend()
    }

    /// Runs a lookup, and records the [control rows](crate::buckets::control) that it reads.
    pub(crate) async fn read<T, E>(&self, lookup: impl Future<Output = Result<T, E>>) -> Result<(T, Reading), E> {
        let started = self.now();
        let (result, sources) = Sources::of(&self.coordinator, lookup).await;
        let sources = Some(Arc::new(sources));
        Ok((result?, Reading { started, sources }))
    }

    /// Caches a value that is current, and that is looked up again when it has expired.
    pub(crate) fn insert_current(&self, key: K, value: V) {
        let reading = Reading { started: self.now(), sources: None };
        self.insert(key, value, reading);
    }

    /// Caches the result of a lookup.
    pub(crate) fn insert(&self, key: K, value: V, Reading { started, sources }: Reading) {
        const ENTRIES_MAX: usize = 10_000;
        // During a read without a quorum, the value comes from a single replica. It may be stale, and must not
        // authorise other requests.
        if offline::limit_ms().is_some() {
            return;
        }
        let now = self.now();
        let mut entries = self.entries.lock();
        // A change takes effect at once on the node that made it, so a refresh must not restore the earlier value.
        if started < *self.invalidated_at.lock() {
            return;
        }
        if entries.len() >= ENTRIES_MAX {
            entries.retain(|_, entry| entry.validity.age(now) < self.ttl);
        }
        if entries.len() < ENTRIES_MAX {
            let refresh = Refresh::NotStarted;
            let entry = Entry {
                validity: Validity::new(started, sources.is_some()),
                sources,
                confirmation: None,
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

/// Leaves a confirmation to the request's tentative attempt. Returns it if there is none.
fn defer(confirmation: Confirmation) -> Option<Confirmation> {
    if !tentative::is_active() {
        return Some(confirmation);
    }
    if withholds_response::<NodeRules>() {
        tentative::require(Box::pin(confirmation));
    }
    None
}
