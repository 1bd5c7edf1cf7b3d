//! The connections between simulated nodes, which [targeted cuts](crate::simulation::faults::cuts) reset.
//!
//! The simulated network has no connections, and reports a lost message only after the peer timeout, which few requests
//! outlive. A reset fails all calls at once, so their coordinator still has the time to retry.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use trellis_env::Boxed;
use trellis_link::{Lane, LinkError, Message, Network, PeerId, Progress, Traffic};
use trellis_locks::Mutex;

/// The state of all connections. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Connections(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The directions that lose all messages, each as its sender and its receiver.
    silent: BTreeSet<(PeerId, PeerId)>,
    /// The nodes that have no connections.
    disconnected: BTreeSet<PeerId>,
    /// For each node, the signal that fails the calls from and to it.
    resets: BTreeMap<PeerId, Arc<Notify>>,
}

impl Connections {
    /// Loses the messages in one direction. Their calls wait until one of the two nodes is [reset](Self::reset).
    pub(crate) fn silence(&self, from: PeerId, to: PeerId) {
        self.0.lock().silent.insert((from, to));
    }

    /// Fails all calls from and to a node, until it [reconnects](Self::reconnect). Requests in transit still arrive.
    pub(crate) fn reset(&self, node: PeerId) {
        let signal = self.reset_signal(node);
        let mut state = self.0.lock();
        state.silent.retain(|(from, to)| *from != node && *to != node);
        state.disconnected.insert(node);
        signal.notify_waiters();
    }

    pub(crate) fn reconnect(&self, node: PeerId) {
        self.0.lock().disconnected.remove(&node);
    }

    /// Passes the calls of the node `me` through these connections.
    pub(super) fn wrap_network(&self, me: PeerId, network: Arc<dyn Network>) -> Arc<dyn Network> {
        Arc::new(ConnectedNetwork { connections: self.clone(), me, network })
    }

    fn reset_signal(&self, node: PeerId) -> Arc<Notify> {
        Arc::clone(self.0.lock().resets.entry(node).or_default())
    }

    fn are_connected(&self, first: PeerId, second: PeerId) -> bool {
        let state = self.0.lock();
        !state.disconnected.contains(&first) && !state.disconnected.contains(&second)
    }

    /// Never returns if the message is lost.
    async fn pass(&self, from: PeerId, to: PeerId) {
        let is_silent = self.0.lock().silent.contains(&(from, to));
        if is_silent {
            pending::<()>().await;
        }
    }
}

struct ConnectedNetwork {
    connections: Connections,
    me: PeerId,
    network: Arc<dyn Network>,
}

impl Network for ConnectedNetwork {
    fn call(&self, to: PeerId, lane: Lane, message: Message) -> Boxed<'static, Result<Message, LinkError>> {
        let me = self.me;
        if to == me {
            return self.network.call(to, lane, message);
        }
        let connections = self.connections.clone();
        let network = Arc::clone(&self.network);
        Box::pin(async move {
            if !connections.are_connected(me, to) {
                return Err(LinkError::NotConnected);
            }
            let own_reset = connections.reset_signal(me);
            let peer_reset = connections.reset_signal(to);
            let exchange = async {
                connections.pass(me, to).await;
                let reply = network.call(to, lane, message).await;
                connections.pass(to, me).await;
                reply
            };
            tokio::select! {
                biased;
                () = own_reset.notified() => Err(LinkError::Lost),
                () = peer_reset.notified() => Err(LinkError::Lost),
                reply = exchange => reply,
            }
        })
    }

    fn version(&self, peer: PeerId) -> Option<u16> {
        let version = self.network.version(peer);
        version.filter(|_| self.connections.are_connected(self.me, peer))
    }

    fn round_trip(&self, to: PeerId) -> Option<Duration> {
        let round_trip = self.network.round_trip(to);
        round_trip.filter(|_| self.connections.are_connected(self.me, to))
    }

    fn progress(&self, peer: PeerId, lane: Lane) -> Progress {
        self.network.progress(peer, lane)
    }

    fn traffic(&self, peer: PeerId) -> Traffic {
        self.network.traffic(peer)
    }
}
