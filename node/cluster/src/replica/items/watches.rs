//! The *watches* that clients' polls of K2V items have registered on this replica.
//!
//! A link serves only a few hundred requests at a time, so a poll cannot wait in a request of its own. Instead, each
//! coordinator has a *session*, and keeps one [`Listen`] request outstanding, which returns the watches that have
//! fired. A watch fires once, and the coordinator then repeats the poll's request. A session has a random nonce, by
//! which the coordinator notices that a restart or an expiry has discarded its watches.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use trellis_env::Env;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::layout::{Partition, View};
use trellis_spec::row::RowKey;
use trellis_storage::Position;

use super::ItemReplica;
use crate::common::item_keys::{ItemRange, partition_prefix_of};
use crate::layouts::LayoutSnapshot;
use crate::replica::Replica;
use crate::replica::fencing::RequestContext;
use crate::replica::serve::Serve;

/// A session is discarded when its coordinator has not used it for this long.
const SESSION_TIMEOUT: Duration = Duration::from_secs(60);
/// A watch fires at this age, which exceeds the longest poll. That removes watches whose cancellation was lost.
const WATCH_MAX_AGE: Duration = Duration::from_secs(660);
/// The interval between two searches for watches that are older than [`WATCH_MAX_AGE`].
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of watches in one message.
pub(crate) const LISTED_MAX: usize = 50_000;

/// The identity of a watch, which its coordinator chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct WatchId {
    pub session: u64,
    pub number: u64,
}

/// Requests the watches of a session that have fired.
#[derive(Debug, Serialize, Deserialize)]
pub struct Listen {
    pub session: u64,
    /// The watches to discard, because their polls have ended or have been notified.
    pub finished: Vec<u64>,
    /// How long to wait if none has fired.
    pub(crate) wait_ms: u64,
}

/// The response to [`Listen`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Fired {
    pub nonce: u64,
    pub(crate) watches: Vec<u64>,
}

impl Serve for Listen {
    async fn serve(self, replica: &Replica) -> Option<Fired> {
        Some(replica.items().listen(self).await)
    }
}

/// The subject of a watch.
#[derive(Debug)]
pub(super) enum Watched {
    Item(RowKey),
    Range(Box<ItemRange>),
}

impl Watched {
    fn prefix(&self) -> &RowKey {
        match self {
            Watched::Item(key) => key,
            Watched::Range(range) => &range.parent,
        }
    }

    fn contains(&self, key: &[u8]) -> bool {
        match self {
            Watched::Item(watched) => watched == key,
            Watched::Range(range) => range.contains(key),
        }
    }
}

#[derive(Debug)]
struct Watch {
    subject: Watched,
    partition: Partition,
    view: View,
    expires: Duration,
}

#[derive(Debug)]
struct Session {
    nonce: u64,
    watches: BTreeMap<u64, Watch>,
    fired: BTreeSet<u64>,
    wakeup: Arc<Notify>,
    used_at: Duration,
    /// When the views and ages of the watches were last checked, and the state of the layouts at that time.
    checked: (Duration, Position),
}

/// All sessions.
#[derive(Debug, Default)]
pub(super) struct Watches(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    sessions: BTreeMap<u64, Session>,
    /// The watches by item key or partition prefix.
    by_prefix: BTreeMap<RowKey, BTreeSet<WatchId>>,
}

impl Watches {
    /// Fires the watches of an item that has changed.
    pub(super) fn fire(&self, key: &[u8]) {
        let mut table = self.table();
        if table.by_prefix.is_empty() {
            return;
        }
        let candidates = [key, partition_prefix_of(key)].map(|prefix| table.by_prefix.get(prefix));
        let is_affected = |id: &&WatchId| {
            let watch = (table.sessions.get(&id.session)).and_then(|session| session.watches.get(&id.number));
            watch.is_some_and(|watch| watch.subject.contains(key))
        };
        let affected: Vec<WatchId> =
            (candidates.into_iter().flatten().flatten().filter(is_affected).copied()).collect();
        affected.into_iter().for_each(|id| table.fire(id));
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock()
    }
}

impl Table {
    /// Returns a session, creating it if necessary.
    fn session(&mut self, id: u64, env: &Env) -> &mut Session {
        let now = env.clock.monotonic();
        let session = self.sessions.entry(id).or_insert_with(|| Session {
            nonce: env.random_u64(),
            watches: BTreeMap::new(),
            fired: BTreeSet::new(),
            wakeup: Arc::default(),
            used_at: now,
            checked: (now, Position::default()),
        });
        session.used_at = now;
        session
    }

    fn fire(&mut self, id: WatchId) {
        self.remove(id);
        if let Some(session) = self.sessions.get_mut(&id.session) {
            session.fired.insert(id.number);
            session.wakeup.notify_one();
        }
    }

    fn remove(&mut self, id: WatchId) {
        let Some(session) = self.sessions.get_mut(&id.session) else {
            return;
        };
        session.fired.remove(&id.number);
        if let Some(watch) = session.watches.remove(&id.number)
            && let Some(ids) = self.by_prefix.get_mut(watch.subject.prefix())
            && ids.remove(&id)
            && ids.is_empty()
        {
            self.by_prefix.remove(watch.subject.prefix());
        }
    }

    fn discard_idle_sessions(&mut self, now: Duration) {
        let idle = (self.sessions.iter()).filter(|(_, session)| session.used_at + SESSION_TIMEOUT < now);
        let idle: Vec<(u64, Vec<u64>)> =
            (idle.map(|(id, idle)| (*id, idle.watches.keys().copied().collect()))).collect();
        for (session, numbers) in idle {
            (numbers.into_iter()).for_each(|number| self.remove(WatchId { session, number }));
            self.sessions.remove(&session);
        }
    }

    /// Fires the watches that are too old, or were registered under an older view.
    fn fire_stale(&mut self, session: u64, env: &Env, snapshot: &LayoutSnapshot) {
        let now = env.clock.monotonic();
        let state = self.session(session, env);
        if state.checked.1 == snapshot.written_at && now < state.checked.0 + EXPIRY_INTERVAL {
            return;
        }
        state.checked = (now, snapshot.written_at);
        let is_stale =
            |watch: &Watch| watch.expires <= now || watch.view != snapshot.peer.knowledge.view(watch.partition);
        let stale = state.watches.iter().filter(|(_, watch)| is_stale(watch));
        let stale: Vec<u64> = stale.map(|(number, _)| *number).collect();
        (stale.into_iter()).for_each(|number| self.fire(WatchId { session, number }));
    }
}

impl ItemReplica<'_> {
    /// Registers a watch, and returns the nonce of its session. The caller holds the partition's lock.
    pub(super) fn watch(&self, id: WatchId, context: RequestContext, subject: Watched) -> u64 {
        let mut table = self.replica.items.watches.table();
        table.by_prefix.entry(subject.prefix().clone()).or_default().insert(id);
        let watch = Watch {
            subject,
            partition: context.partition,
            view: context.view,
            expires: self.replica.env.clock.monotonic() + WATCH_MAX_AGE,
        };
        let session = table.session(id.session, &self.replica.env);
        session.watches.insert(id.number, watch);
        let nonce = session.nonce;
        // The view may have advanced, and the other watches been checked, since the request was admitted.
        if self.replica.layouts.now().peer.knowledge.view(context.partition) != context.view {
            table.fire(id);
        }
        nonce
    }

    /// Waits until a watch of the session has fired, or the request's time is over.
    pub async fn listen(&self, listen: Listen) -> Fired {
        let watches = &self.replica.items.watches;
        let session = listen.session;
        let wakeup = {
            let mut table = watches.table();
            table.discard_idle_sessions(self.replica.env.clock.monotonic());
            (listen.finished.into_iter()).for_each(|number| table.remove(WatchId { session, number }));
            table.fire_stale(session, &self.replica.env, &self.replica.layouts.now());
            table.session(session, &self.replica.env).wakeup.clone()
        };
        let fired = || {
            let mut table = watches.table();
            let Session { nonce, fired, .. } = table.session(session, &self.replica.env);
            let nonce = *nonce;
            let watches = fired.iter().copied().take(LISTED_MAX).collect();
            Fired { nonce, watches }
        };
        let waiting = async {
            while fired().watches.is_empty() {
                wakeup.notified().await;
            }
        };
        let _ = self.replica.env.timeout(Duration::from_millis(listen.wait_ms), waiting).await;
        fired()
    }
}
