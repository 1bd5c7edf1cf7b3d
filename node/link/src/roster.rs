//! The *roster*: a node's peers, their addresses, and the state of the outgoing connections to them, one for each
//! [`Lane`].
//!
//! A [reversed](crate::reversal) connection is one that the peer has opened for this node's requests, and a
//! [relayed](crate::relay) one passes through a third node.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, oneshot, watch};
use tokio_util::sync::CancellationToken;
use trellis_locks::{Mutex, MutexGuard, RwLock};

use crate::calling::Calling;
use crate::connection::IDLE_INTERVAL;
use crate::handshake::{HandshakeError, Session};
use crate::{Lane, PeerId};

/// All peers, and a signal for changes in their state.
pub(crate) struct Roster {
    peers: RwLock<BTreeMap<PeerId, Arc<Peer>>>,
    changes: watch::Sender<u64>,
    /// The addresses that this node had before it started.
    former_addresses: Mutex<Vec<String>>,
}

/// The maximum number of distinct dial failures that are logged as warnings between two connections of a lane.
const REASONS_MAX: usize = 16;

/// How long a peer counts as too old after its last handshake. A running peer is dialed more often than this.
const TOO_OLD_FOR: Duration = IDLE_INTERVAL.saturating_mul(2);

/// One peer.
pub(crate) struct Peer {
    pub id: PeerId,
    addresses: Mutex<Addresses>,
    /// Set if a different node responded at one of this peer's addresses.
    conflict: Mutex<Option<AddressConflict>>,
    /// When a handshake last showed that the peer is too old, unless it has connected since.
    too_old_at: Mutex<Option<Duration>>,
    /// Stops all tasks and outgoing connections of this peer.
    pub stop: CancellationToken,
    /// Incremented when the peer dials this node or its addresses change. Both suggest that it is reachable again.
    pub(crate) reachability_hints: watch::Sender<u64>,
    control: Mutex<LaneSlot>,
    bulk: Mutex<LaneSlot>,
    control_demand: Notify,
    bulk_demand: Notify,
    control_reversals: Notify,
    bulk_reversals: Notify,
}

/// The candidate addresses of a peer.
struct Addresses {
    likeliest_first: Vec<String>,
    /// The source address of the peer's latest incoming connection. It can reach a peer whose IP address has changed.
    source: Option<IpAddr>,
    /// The former address of another node, at which this peer has authenticated.
    found: Option<String>,
    /// The address of the latest connection or failure. `None` if that connection was reversed or relayed.
    last: Option<String>,
}

/// The outgoing connection of one lane, and its failures.
struct LaneSlot {
    state: SlotState,
    connections: u64,
    /// Closes the current connection.
    stop: CancellationToken,
    /// Receives a reversed connection while the lane is waiting for one.
    reversed: Option<oneshot::Sender<Session>>,
    /// The distinct failures that have been logged since the last connection.
    reasons: Vec<HandshakeError>,
}

/// How an outgoing connection was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Route {
    /// This node has dialed the peer at this address.
    Dialed(String),
    Reversed,
    /// Both have dialed this relay.
    Relayed(PeerId),
}

enum SlotState {
    Connecting,
    Connected(Arc<Calling>, Route),
    Waiting(HandshakeError),
    Lost,
    NoAddress,
}

/// A different node responded at a peer's address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressConflict {
    /// The address.
    pub address: String,
    /// The key that the other node presented. It has not proved that it owns this key.
    pub by: PeerId,
}

/// The status of the outgoing connections to one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerStatus {
    /// The peer's ID.
    pub peer: PeerId,
    /// The most recently dialed address, or else the most likely one. `None` if no address is known.
    pub address: Option<String>,
    /// Set if a different node responded at one of the peer's addresses, and the peer has not been reached since.
    pub taken: Option<AddressConflict>,
    /// The estimated round-trip time on the control lane, if it has been measured.
    pub round_trip: Option<Duration>,
    /// The connection for small messages.
    pub control: LaneStatus,
    /// The connection for blocks.
    pub bulk: LaneStatus,
}

/// The status of one lane's connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaneStatus {
    /// The current state.
    pub state: LaneState,
    /// The number of connections established so far, including reconnections.
    pub connections: u64,
}

/// The state of one lane's connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LaneState {
    /// The first attempt is in progress.
    Connecting,
    /// The connection is established.
    Connected {
        /// Time since the last byte from the peer.
        silence: Duration,
    },
    /// The connection was lost, and will be reopened.
    Lost,
    /// The last attempt failed, and will be retried.
    Failing(HandshakeError),
    /// The peer is not dialed, because no address is known for it.
    NoAddress,
}

impl PeerStatus {
    /// Whether both lanes are connected.
    pub fn is_connected(&self) -> bool {
        [&self.control, &self.bulk].into_iter().all(|lane| matches!(lane.state, LaneState::Connected { .. }))
    }

    /// Whether the peer responded, but has a different cluster secret, initial layout or protocol version.
    pub fn disagrees(&self) -> bool {
        let differs =
            |lane: &LaneStatus| matches!(&lane.state, LaneState::Failing(failure) if failure.is_disagreement());
        differs(&self.control) || differs(&self.bulk)
    }
}

impl Roster {
    pub(crate) fn new() -> Self {
        Self { peers: RwLock::new(BTreeMap::new()), changes: watch::Sender::new(0), former_addresses: Mutex::default() }
    }

    pub(crate) fn former_addresses(&self) -> Vec<String> {
        self.former_addresses.lock().clone()
    }

    pub(crate) fn set_former_addresses(&self, addresses: Vec<String>) {
        *self.former_addresses.lock() = addresses;
    }

    pub(crate) fn get(&self, id: PeerId) -> Option<Arc<Peer>> {
        self.peers.read().get(&id).cloned()
    }

    /// Replaces the set of peers, and returns the new ones. Peers that remain keep their connections.
    pub(crate) fn replace(&self, new_peers: BTreeMap<PeerId, Vec<String>>, stop: &CancellationToken) -> Vec<Arc<Peer>> {
        let mut peers = self.peers.write();
        let mut old_peers = std::mem::take(&mut *peers);
        let mut added = Vec::new();
        for (id, addresses) in new_peers {
            match old_peers.remove(&id) {
                Some(peer) => {
                    peer.set_addresses(addresses);
                    peers.insert(id, peer);
                }
                None => added.push(Arc::new(Peer::new(id, addresses, stop.child_token()))),
            }
        }
        peers.extend(added.iter().map(|peer| (peer.id, Arc::clone(peer))));
        old_peers.into_values().for_each(|peer| peer.stop.cancel());
        drop(peers);
        self.changed();
        added
    }

    pub(crate) fn all(&self) -> Vec<Arc<Peer>> {
        let peers = self.peers.read();
        peers.values().cloned().collect()
    }

    pub(crate) fn status(&self) -> Vec<PeerStatus> {
        self.peers.read().values().map(|peer| peer.status()).collect()
    }

    pub(crate) fn changed(&self) {
        self.changes.send_modify(|changes| *changes += 1);
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Waits until `is_reached` returns true. It is re-evaluated after every change.
    pub(crate) async fn until(&self, mut is_reached: impl FnMut() -> bool) {
        let mut changes = self.changes.subscribe();
        while !is_reached() {
            changes.changed().await.expect("the roster holds the sender");
        }
    }
}

impl Peer {
    fn new(id: PeerId, addresses: Vec<String>, stop: CancellationToken) -> Self {
        let slot = || {
            Mutex::new(LaneSlot {
                state: SlotState::Connecting,
                connections: 0,
                stop: CancellationToken::new(),
                reversed: None,
                reasons: Vec::new(),
            })
        };
        Self {
            id,
            addresses: Mutex::new(Addresses { source: None, found: None, last: None, likeliest_first: addresses }),
            conflict: Mutex::default(),
            too_old_at: Mutex::default(),
            stop,
            reachability_hints: watch::Sender::new(0),
            control: slot(),
            bulk: slot(),
            control_demand: Notify::new(),
            bulk_demand: Notify::new(),
            control_reversals: Notify::new(),
            bulk_reversals: Notify::new(),
        }
    }

    /// Replaces the addresses. If they have changed, any backoff is interrupted.
    fn set_addresses(&self, addresses: Vec<String>) {
        let mut current = self.addresses.lock();
        if current.likeliest_first != addresses {
            current.likeliest_first = addresses;
            drop(current);
            self.reachability_hints.send_modify(|count| *count += 1);
        }
    }

    pub(crate) fn set_source(&self, source: IpAddr) {
        self.addresses.lock().source = Some(source);
    }

    /// Records an address at which the peer has authenticated. Only a new address interrupts the backoff, so that the
    /// failing dials of two peers cannot keep triggering each other.
    pub(crate) fn set_found(&self, address: &str) {
        if !self.candidates().iter().any(|known| known == address) {
            self.addresses.lock().found = Some(address.to_owned());
            self.reachability_hints.send_modify(|count| *count += 1);
        }
    }

    /// The addresses to dial: the known ones, the one at which the peer was found, and then its source address with the
    /// port of the most likely one.
    pub(crate) fn candidates(&self) -> Vec<String> {
        let current = self.addresses.lock();
        let mut candidates = current.likeliest_first.clone();
        let port = candidates.first().and_then(|address| address.rsplit_once(':')?.1.parse::<u16>().ok());
        let inferred = current.source.zip(port).map(|at| SocketAddr::from(at).to_string());
        for address in current.found.clone().into_iter().chain(inferred) {
            if !candidates.contains(&address) {
                candidates.push(address);
            }
        }
        candidates
    }

    /// The outgoing connection of a lane, if it is established.
    pub(crate) fn calling(&self, lane: Lane) -> Option<Arc<Calling>> {
        match &self.slot(lane).state {
            SlotState::Connected(calling, _) => Some(Arc::clone(calling)),
            SlotState::Connecting | SlotState::Waiting(_) | SlotState::Lost | SlotState::NoAddress => None,
        }
    }

    /// The route of a lane's connection, if it is established.
    pub(crate) fn route(&self, lane: Lane) -> Option<Route> {
        match &self.slot(lane).state {
            SlotState::Connected(_, route) => Some(route.clone()),
            SlotState::Connecting | SlotState::Waiting(_) | SlotState::Lost | SlotState::NoAddress => None,
        }
    }

    /// The relay of a lane's connection, if it has one.
    pub(crate) fn relay(&self, lane: Lane) -> Option<PeerId> {
        match self.route(lane)? {
            Route::Relayed(relay) => Some(relay),
            Route::Dialed(_) | Route::Reversed => None,
        }
    }

    /// Notified when a call finds the lane without a connection.
    pub(crate) fn demand(&self, lane: Lane) -> &Notify {
        match lane {
            Lane::Control => &self.control_demand,
            Lane::Bulk => &self.bulk_demand,
        }
    }

    /// Notified when the peer requests a reversed connection.
    pub(crate) fn reversal_requests(&self, lane: Lane) -> &Notify {
        match lane {
            Lane::Control => &self.control_reversals,
            Lane::Bulk => &self.bulk_reversals,
        }
    }

    /// Receives the next reversed connection of a lane.
    pub(crate) fn expect_reversed(&self, lane: Lane) -> oneshot::Receiver<Session> {
        let (sender, receiver) = oneshot::channel();
        self.slot(lane).reversed = Some(sender);
        receiver
    }

    /// Hands a reversed connection to its lane, or closes it if the lane is not waiting for one.
    pub(crate) fn offer_reversed(&self, lane: Lane, session: Session) {
        let waiting = self.slot(lane).reversed.take();
        if let Some(waiting) = waiting {
            let _ = waiting.send(session);
        }
    }

    /// Records a new connection, and the token that closes it.
    pub(crate) fn set_connected(&self, lane: Lane, calling: Arc<Calling>, route: Route, stop: CancellationToken) {
        self.addresses.lock().last = match &route {
            Route::Dialed(address) => Some(address.clone()),
            Route::Reversed | Route::Relayed(_) => None,
        };
        let mut slot = self.slot(lane);
        slot.connections += 1;
        slot.stop = stop;
        slot.reasons.clear();
        slot.state = SlotState::Connected(calling, route);
        drop(slot);
        *self.conflict.lock() = None;
    }

    /// Closes the connection of a lane if it has received nothing for this long, and returns whether it did.
    pub(crate) fn close_if_silent(&self, lane: Lane, limit: Duration) -> bool {
        let slot = self.slot(lane);
        let is_silent =
            matches!(&slot.state, SlotState::Connected(calling, _) if calling.connection.silence() >= limit);
        if is_silent {
            slot.stop.cancel();
        }
        is_silent
    }

    pub(crate) fn set_too_old(&self, now: Duration) {
        *self.too_old_at.lock() = Some(now);
    }

    pub(crate) fn clear_too_old(&self) {
        *self.too_old_at.lock() = None;
    }

    pub(crate) fn is_too_old(&self, now: Duration) -> bool {
        self.too_old_at.lock().is_some_and(|at| now < at + TOO_OLD_FOR)
    }

    pub(crate) fn set_lost(&self, lane: Lane) {
        self.slot(lane).state = SlotState::Lost;
    }

    pub(crate) fn set_no_address(&self, lane: Lane) {
        if self.relay(lane).is_none() {
            self.slot(lane).state = SlotState::NoAddress;
        }
    }

    /// Records a failed dial, and returns whether it deserves a warning.
    ///
    /// Each reason is reported once between two connections. A wrong key is reported only for the control lane, because
    /// both lanes reach the same node. Failures are expected, and not recorded, while the lane is relayed.
    pub(crate) fn record_failure(&self, lane: Lane, address: &str, failure: HandshakeError) -> FailureLog {
        if self.relay(lane).is_some() {
            return FailureLog::Debug;
        }
        let is_wrong_node = matches!(failure, HandshakeError::WrongKey(_));
        self.record_conflict(address, &failure);
        self.addresses.lock().last = Some(address.to_owned());
        let mut slot = self.slot(lane);
        slot.state = SlotState::Waiting(failure.clone());
        let is_logged = slot.reasons.contains(&failure) || slot.reasons.len() == REASONS_MAX;
        if is_logged || is_wrong_node && lane == Lane::Bulk {
            return FailureLog::Debug;
        }
        slot.reasons.push(failure);
        FailureLog::Warn
    }

    fn record_conflict(&self, address: &str, failure: &HandshakeError) {
        let mut conflict = None;
        if let HandshakeError::WrongKey(Some(by)) = failure {
            let address = address.to_owned();
            let by = *by;
            conflict = Some(AddressConflict { address, by });
        }
        *self.conflict.lock() = conflict;
    }

    fn address(&self) -> Option<String> {
        let current = self.addresses.lock();
        current.last.as_ref().or(current.likeliest_first.first()).cloned()
    }

    fn status(&self) -> PeerStatus {
        let round_trip = self.calling(Lane::Control).and_then(|calling| calling.connection.round_trip());
        let control = self.slot(Lane::Control).status();
        let bulk = self.slot(Lane::Bulk).status();
        PeerStatus {
            peer: self.id,
            address: self.address(),
            taken: self.conflict.lock().clone(),
            round_trip,
            control,
            bulk,
        }
    }

    fn slot(&self, lane: Lane) -> MutexGuard<'_, LaneSlot> {
        let slot = match lane {
            Lane::Control => &self.control,
            Lane::Bulk => &self.bulk,
        };
        slot.lock()
    }
}

impl LaneSlot {
    fn status(&self) -> LaneStatus {
        let state = match &self.state {
            SlotState::Connecting => LaneState::Connecting,
            SlotState::Connected(calling, _) => LaneState::Connected { silence: calling.connection.silence() },
            SlotState::Waiting(failure) => LaneState::Failing(failure.clone()),
            SlotState::Lost => LaneState::Lost,
            SlotState::NoAddress => LaneState::NoAddress,
        };
        LaneStatus { state, connections: self.connections }
    }
}

/// Whether a dial failure is logged as a warning.
pub(crate) enum FailureLog {
    Warn,
    Debug,
}
