//! The coordinator's end of [watches](crate::replica::items::watches), with which polls of K2V items wait for changes.
//!
//! For each replica that has watches of this node, one task keeps a *session*: it repeatedly requests the watches that
//! have fired. The replica's *nonce* changes if it has lost the session.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use trellis_locks::Mutex;
use trellis_spec::quorum::NodeId;

use crate::coordinator::quorum::calls::Calls;
use crate::replica::items::watches::{Fired, LISTED_MAX, Listen, WatchId};

/// The interval between two attempts to reach a replica that is offline.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The sessions of this node. Clones share them.
#[derive(Clone)]
pub(crate) struct Listeners {
    calls: Calls,
    /// How long a replica may delay its response. It is below the deadline of a request.
    wait_ms: u64,
    sessions: Arc<Mutex<BTreeMap<NodeId, Session>>>,
}

struct Session {
    id: u64,
    nonce: Option<u64>,
    last_number: u64,
    /// Dropping a sender reports that the replica may have lost the watch.
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
    /// The watches that have fired or were cancelled, which the replica can remove.
    finished: Vec<u64>,
    is_offline: bool,
}

impl Session {
    /// Records the replica's nonce. If it has changed, the replica has lost all earlier watches.
    fn confirm(&mut self, nonce: u64) {
        if self.nonce.replace(nonce).is_some_and(|previous| previous != nonce) {
            self.waiting.clear();
        }
    }
}

/// One watch on one replica. Dropping it cancels the watch.
pub(super) struct Subscription {
    sessions: Arc<Mutex<BTreeMap<NodeId, Session>>>,
    node: NodeId,
    pub(super) id: WatchId,
    /// If the replica is offline, the watch must not be sent. The subscription then fires when the replica is back, so
    /// that thousands of polls do not each retry.
    pub(super) is_offline: bool,
    fired: oneshot::Receiver<()>,
}

impl Subscription {
    /// Records the nonce of the session in which the replica has registered the watch.
    pub(super) fn confirm(&self, nonce: u64) {
        self.with_session(|session| session.confirm(nonce));
    }

    /// Waits until the watch must be sent again. Returns `false` if the replica may have lost it.
    pub(super) async fn fired(&mut self) -> bool {
        (&mut self.fired).await.is_ok()
    }

    fn with_session(&self, work: impl FnOnce(&mut Session)) {
        let mut sessions = self.sessions.lock();
        if let Some(session) = (sessions.get_mut(&self.node)).filter(|session| session.id == self.id.session) {
            work(session);
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.with_session(|session| {
            if session.waiting.remove(&self.id.number).is_some() && !session.is_offline {
                session.finished.push(self.id.number);
            }
        });
    }
}

impl Listeners {
    pub(crate) fn new(calls: Calls, request_deadline_ms: u64) -> Self {
        Listeners { calls, wait_ms: request_deadline_ms / 2, sessions: Arc::default() }
    }

    /// Allocates a watch on a replica.
    pub(super) fn subscribe(&self, node: NodeId) -> Subscription {
        let env = &self.calls.env;
        let mut sessions = self.sessions.lock();
        let is_new = !sessions.contains_key(&node);
        let session = sessions.entry(node).or_insert_with(|| Session {
            id: env.random_u64(),
            nonce: None,
            last_number: 0,
            waiting: BTreeMap::new(),
            finished: Vec::new(),
            is_offline: false,
        });
        session.last_number += 1;
        let (sender, fired) = oneshot::channel();
        session.waiting.insert(session.last_number, sender);
        let subscription = Subscription {
            sessions: self.sessions.clone(),
            node,
            id: WatchId { session: session.id, number: session.last_number },
            is_offline: session.is_offline,
            fired,
        };
        drop(sessions);
        if is_new {
            env.spawner.spawn("listen", Box::pin(self.clone().run(node)));
        }
        subscription
    }

    /// Listens to a replica until no poll is waiting for it.
    async fn run(self, node: NodeId) {
        while let Some(listen) = self.next_request(node) {
            let response = self.calls.ask(node, listen).await;
            let has_failed = response.is_none();
            self.on_response(node, response);
            if has_failed {
                self.calls.env.clock.sleep(RETRY_INTERVAL).await;
            }
        }
    }

    fn next_request(&self, node: NodeId) -> Option<Listen> {
        let mut sessions = self.sessions.lock();
        let session = sessions.get_mut(&node)?;
        if session.waiting.is_empty() && session.finished.is_empty() {
            sessions.remove(&node);
            return None;
        }
        Some(Listen {
            session: session.id,
            finished: (session.finished).split_off(session.finished.len().saturating_sub(LISTED_MAX)),
            wait_ms: if session.is_offline { 0 } else { self.wait_ms },
        })
    }

    fn on_response(&self, node: NodeId, response: Option<Fired>) {
        let mut sessions = self.sessions.lock();
        let Some(session) = sessions.get_mut(&node) else { return };
        // Polls must stop counting a replica that has gone offline, and must register with one that is back.
        if std::mem::replace(&mut session.is_offline, response.is_none()) != response.is_none() {
            session.waiting.clear();
        }
        let Some(Fired { nonce, mut watches }) = response else {
            return;
        };
        session.confirm(nonce);
        for sender in watches.iter().filter_map(|number| session.waiting.remove(number)) {
            // The poll may be ending at this moment.
            let _ = sender.send(());
        }
        session.finished.append(&mut watches);
    }
}
