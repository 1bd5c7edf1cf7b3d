//! The peers of a node: who they are, where they should be, and how the connections to them fare.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use crate::asking::Asking;
use crate::handshake::HandshakeError;
use crate::{Lane, PeerId};

/// All peers, and a signal that something about them changed.
pub(crate) struct Roster {
    peers: RwLock<BTreeMap<PeerId, Arc<Peer>>>,
    changes: watch::Sender<u64>,
}

/// Reasons for failed dials that are news, from one connection to the next.
const REASONS_MAX: usize = 16;

/// One peer.
pub(crate) struct Peer {
    pub id: PeerId,
    addresses: Mutex<Addresses>,
    /// Another node was found where this one should be.
    taken: Mutex<Option<Taken>>,
    /// Ends everything that has to do with the peer.
    pub stop: CancellationToken,
    /// Counts the connections that the peer dialed, and news of its addresses. Each is a sign that it can be reached again.
    pub(crate) arrivals: watch::Sender<u64>,
    control: Mutex<Line>,
    bulk: Mutex<Line>,
    control_demand: Notify,
    bulk_demand: Notify,
}

/// Where a peer may be.
struct Addresses {
    likeliest_first: Vec<String>,
    /// The one that was dialed last, if the peer was dialed.
    last: Option<String>,
}

/// The connection of one lane, or why there is none.
struct Line {
    state: LineState,
    connections: u64,
    /// How often it was dialed in vain since it was connected last.
    misses: usize,
    /// Why, as far as that was news.
    reasons: Vec<HandshakeError>,
}

enum LineState {
    Connecting,
    Connected(Arc<Asking>),
    Waiting(HandshakeError),
    Lost,
    NoAddress,
}

/// Another node answers at the address of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Taken {
    /// The address.
    pub address: String,
    /// The key that the other node showed. It was not asked to prove it.
    pub by: PeerId,
}

/// How the connections to one peer fare.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerStatus {
    /// Who.
    pub peer: PeerId,
    /// Where it is, or was looked for last; nothing while its address is not known.
    pub address: Option<String>,
    /// Whether another node was found at one of its addresses, and not the peer anywhere since.
    pub taken: Option<Taken>,
    /// An estimate of the round trip time on the control lane, once there is one.
    pub round_trip: Option<Duration>,
    /// The connection for small messages.
    pub control: LaneStatus,
    /// The connection for blocks.
    pub bulk: LaneStatus,
}

/// How one connection fares.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaneStatus {
    /// Whether calls go through.
    pub state: LaneState,
    /// Connections made so far: one, and one for each time that it was lost.
    pub connections: u64,
}

/// Whether calls go through.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LaneState {
    /// The first attempt is under way.
    Connecting,
    /// They do.
    Connected {
        /// Time since the last byte from the peer.
        silence: Duration,
    },
    /// The connection was lost and will be made again.
    Lost,
    /// The last attempt failed; others follow.
    Failing(HandshakeError),
    /// Nobody has said where the peer is. There are no attempts until somebody does.
    NoAddress,
}

impl PeerStatus {
    /// Whether both lanes are connected.
    pub fn is_connected(&self) -> bool {
        [&self.control, &self.bulk]
            .into_iter()
            .all(|lane| matches!(lane.state, LaneState::Connected { .. }))
    }

    /// Whether the peer is where it was looked for, but the two nodes are not of one cluster, or of one version.
    pub fn disagrees(&self) -> bool {
        let differs =
            |lane: &LaneStatus| matches!(&lane.state, LaneState::Failing(failure) if failure.is_disagreement());
        differs(&self.control) || differs(&self.bulk)
    }
}

impl Roster {
    pub fn new() -> Self {
        Self {
            peers: RwLock::new(BTreeMap::new()),
            changes: watch::Sender::new(0),
        }
    }

    pub fn get(&self, id: PeerId) -> Option<Arc<Peer>> {
        self.peers.read().expect("no holder panics").get(&id).cloned()
    }

    /// Makes `wanted` the peers. Those that stay keep their connections; the new ones are returned.
    pub fn replace(&self, wanted: BTreeMap<PeerId, Vec<String>>, stop: &CancellationToken) -> Vec<Arc<Peer>> {
        let mut peers = self.peers.write().expect("no holder panics");
        let mut before = std::mem::take(&mut *peers);
        let mut added = Vec::new();
        for (id, addresses) in wanted {
            match before.remove(&id) {
                Some(peer) => {
                    peer.may_be_at(addresses);
                    peers.insert(id, peer);
                }
                None => added.push(Arc::new(Peer::new(id, addresses, stop.child_token()))),
            }
        }
        peers.extend(added.iter().map(|peer| (peer.id, Arc::clone(peer))));
        before.into_values().for_each(|peer| peer.stop.cancel());
        drop(peers);
        self.changed();
        added
    }

    pub fn status(&self) -> Vec<PeerStatus> {
        self.peers
            .read()
            .expect("no holder panics")
            .values()
            .map(|peer| peer.status())
            .collect()
    }

    pub fn changed(&self) {
        self.changes.send_modify(|changes| *changes += 1);
    }

    /// Waits until `reached` holds; it is asked again after every change.
    pub async fn until(&self, mut reached: impl FnMut() -> bool) {
        let mut changes = self.changes.subscribe();
        while !reached() {
            changes.changed().await.expect("the roster holds the sender");
        }
    }
}

impl Peer {
    fn new(id: PeerId, addresses: Vec<String>, stop: CancellationToken) -> Self {
        let line = || {
            Mutex::new(Line {
                state: LineState::Connecting,
                connections: 0,
                misses: 0,
                reasons: Vec::new(),
            })
        };
        Self {
            id,
            addresses: Mutex::new(Addresses {
                last: addresses.first().cloned(),
                likeliest_first: addresses,
            }),
            taken: Mutex::default(),
            stop,
            arrivals: watch::Sender::new(0),
            control: line(),
            bulk: line(),
            control_demand: Notify::new(),
            bulk_demand: Notify::new(),
        }
    }

    /// It is looked for at these addresses from now on; at once, if they are news.
    fn may_be_at(&self, addresses: Vec<String>) {
        let mut held = self.addresses();
        if held.likeliest_first != addresses {
            held.likeliest_first = addresses;
            drop(held);
            self.arrivals.send_modify(|arrivals| *arrivals += 1);
        }
    }

    /// Where to dial it this time, if that is known: its addresses take turns.
    pub fn address(&self, attempt: u32) -> Option<String> {
        let mut held = self.addresses();
        let turn = attempt as usize % held.likeliest_first.len().max(1);
        let address = held.likeliest_first.get(turn).cloned();
        held.last.clone_from(&address);
        address
    }

    fn addresses(&self) -> MutexGuard<'_, Addresses> {
        self.addresses.lock().expect("no holder panics")
    }

    /// The connection for calls, if there is one.
    pub fn asking(&self, lane: Lane) -> Option<Arc<Asking>> {
        match &self.line(lane).state {
            LineState::Connected(asking) => Some(Arc::clone(asking)),
            LineState::Connecting | LineState::Waiting(_) | LineState::Lost | LineState::NoAddress => None,
        }
    }

    /// Notified when a call finds the lane without a connection.
    pub fn demand(&self, lane: Lane) -> &Notify {
        match lane {
            Lane::Control => &self.control_demand,
            Lane::Bulk => &self.bulk_demand,
        }
    }

    pub(crate) fn connected(&self, lane: Lane, asking: Arc<Asking>) {
        let mut line = self.line(lane);
        line.connections += 1;
        line.misses = 0;
        line.reasons.clear();
        line.state = LineState::Connected(asking);
        drop(line);
        *self.taken() = None;
    }

    pub fn lost(&self, lane: Lane) {
        self.line(lane).state = LineState::Lost;
    }

    pub(crate) fn has_no_address(&self, lane: Lane) {
        self.line(lane).state = LineState::NoAddress;
    }

    /// Returns whether this is news: no dial failed for this reason since the peer was connected last, and if nobody
    /// answered, it was looked for at all of its addresses. One of them may be out of date. That another node answers is said
    /// of one lane, for both find the same one.
    pub fn failed(&self, lane: Lane, address: &str, failure: HandshakeError) -> News {
        let is_elsewhere = matches!(failure, HandshakeError::WrongKey(_));
        self.note_taken(address, &failure);
        let addresses = self.address_count();
        let mut line = self.line(lane);
        line.state = LineState::Waiting(failure.clone());
        let may_be_elsewhere = matches!(failure, HandshakeError::Io(_) | HandshakeError::TimedOut);
        line.misses += 1;
        let is_told = line.reasons.contains(&failure) || line.reasons.len() == REASONS_MAX;
        if may_be_elsewhere && line.misses < addresses || is_told || is_elsewhere && lane == Lane::Bulk {
            return News::Old;
        }
        line.reasons.push(failure);
        News::New
    }

    /// At how many addresses it is looked for.
    pub(crate) fn address_count(&self) -> usize {
        self.addresses().likeliest_first.len().max(1)
    }

    fn note_taken(&self, address: &str, failure: &HandshakeError) {
        let mut taken = self.taken();
        if let HandshakeError::WrongKey(Some(by)) = failure {
            let (address, by) = (address.to_owned(), *by);
            *taken = Some(Taken { address, by });
        } else if taken.as_ref().is_some_and(|taken| taken.address == address) {
            // The other node is gone as well.
            *taken = None;
        }
    }

    fn taken(&self) -> MutexGuard<'_, Option<Taken>> {
        self.taken.lock().expect("no holder panics")
    }

    fn status(&self) -> PeerStatus {
        let round_trip = self
            .asking(Lane::Control)
            .and_then(|asking| asking.connection.round_trip());
        let (control, bulk) = (self.line(Lane::Control).status(), self.line(Lane::Bulk).status());
        PeerStatus {
            peer: self.id,
            address: self.addresses().last.clone(),
            taken: self.taken().clone(),
            round_trip,
            control,
            bulk,
        }
    }

    fn line(&self, lane: Lane) -> MutexGuard<'_, Line> {
        let line = match lane {
            Lane::Control => &self.control,
            Lane::Bulk => &self.bulk,
        };
        line.lock().expect("no holder panics")
    }
}

impl Line {
    fn status(&self) -> LaneStatus {
        let state = match &self.state {
            LineState::Connecting => LaneState::Connecting,
            LineState::Connected(asking) => LaneState::Connected {
                silence: asking.connection.silence(),
            },
            LineState::Waiting(failure) => LaneState::Failing(failure.clone()),
            LineState::Lost => LaneState::Lost,
            LineState::NoAddress => LaneState::NoAddress,
        };
        LaneStatus {
            state,
            connections: self.connections,
        }
    }
}

/// Whether something is worth a line in the log.
pub(crate) enum News {
    New,
    Old,
}
