//! The production [`Network`]: TLS connections to and from every peer.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;
use trellis_env::{Boxed, Env};
use trellis_locks::RwLock;

use crate::backlog::NodeBacklog;
use crate::connection::{CloseReason, Connection, Side};
use crate::handshake::{HandshakeError, Handshaker};
use crate::joining::Host;
use crate::limits::Timing;
use crate::listening::{self, IncomingConnections};
use crate::relay::circuit::Circuits;
use crate::relay::report::{self, RelayedLink};
use crate::relay::search::{self, Relays};
use crate::roster::{PeerStatus, Roster};
use crate::tls::Credentials;
use crate::traffic::{Meters, Progress, Traffic};
use crate::{Identity, Keychain, Lane, LinkError, Message, Network, PeerId, Service, dialing, fanout, reversal};

/// The configuration and dependencies of a [`Mesh`].
pub struct MeshConfig {
    /// Clock, randomness and tasks.
    pub env: Env,
    /// This node's key pair.
    pub identity: Identity,
    /// The generations of the cluster secret.
    pub keychain: Arc<Keychain>,
    /// The hash of the initial layout, which identifies the cluster.
    pub cluster: [u8; 32],
    /// The socket for incoming peer connections.
    pub listener: TcpListener,
    /// The known peers, each with its candidate addresses (`host:port`), most likely first.
    pub peers: Vec<(PeerId, Vec<String>)>,
    /// Serves requests from peers.
    pub service: Arc<dyn Service>,
    /// Handles join requests. If `None`, they are rejected.
    pub host: Option<Arc<dyn Host>>,
    /// Timeouts and intervals.
    pub timing: Timing,
}

/// Encrypted connections to all peers. Dropping the mesh closes them immediately; [`Mesh::close`] sends pending replies
/// first.
pub struct Mesh {
    pub(crate) shared: Arc<Shared>,
}

/// A connection from a node that expected another node at this address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Misdirected {
    pub from: IpAddr,
    /// Whether the caller has proved the cluster secret, and belongs to another cluster. Otherwise it can be anyone.
    pub is_authenticated: bool,
}

/// The control connections to and from one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Directions {
    pub peer: PeerId,
    /// Whether this node can send requests to the peer.
    pub has_outgoing: bool,
    /// Whether the peer can send requests to this node.
    pub has_incoming: bool,
    /// The time since the last byte on either connection, if there is one.
    pub silence: Option<Duration>,
}

/// The state shared by the tasks of a mesh.
pub(crate) struct Shared {
    pub env: Env,
    pub(crate) handshaker: Handshaker,
    pub timing: Timing,
    pub service: Arc<dyn Service>,
    pub host: Option<Arc<dyn Host>>,
    pub(crate) roster: Arc<Roster>,
    pub(crate) incoming: IncomingConnections,
    pub(crate) backlog: Arc<NodeBacklog>,
    pub(crate) relays: Relays,
    pub(crate) circuits: Circuits,
    /// Starts a graceful shutdown: no connections are opened, and incoming ones close once their requests have been
    /// served.
    pub finish: CancellationToken,
    /// Closes all connections immediately.
    pub stop: CancellationToken,
    pub me: PeerId,
    /// The traffic counters of every authenticated peer that has been connected.
    meters: RwLock<BTreeMap<PeerId, Arc<Meters>>>,
    is_large_cluster: AtomicBool,
    misdirected: watch::Sender<Option<Misdirected>>,
}

impl Shared {
    pub(crate) fn is_large_cluster(&self) -> bool {
        self.is_large_cluster.load(Ordering::Relaxed)
    }

    pub(crate) fn record_misdirected(&self, from: SocketAddr, is_authenticated: bool) {
        let from = from.ip().to_canonical();
        self.misdirected.send_modify(|latest| {
            if !latest.is_some_and(|latest| latest.is_authenticated) {
                *latest = Some(Misdirected { from, is_authenticated });
            }
        });
    }

    /// Marks the peer, if the failure shows that it is too old. The handshake has proved its key, so nobody else can
    /// cause this. A key that belongs to no peer can be anyone's, and is ignored.
    pub(crate) fn record_if_too_old(&self, failure: &HandshakeError) {
        if let HandshakeError::TooOld(id) = failure
            && let Some(peer) = self.roster.get(*id)
        {
            peer.set_too_old(self.env.clock.monotonic());
            self.roster.changed();
        }
    }

    /// Creates this node's side of a connection with a peer.
    pub(crate) fn connection(&self, peer: PeerId, lane: Lane, side: Side) -> Connection {
        let mut meters = self.meters.write();
        let meters = Arc::clone(meters.entry(peer).or_default());
        Connection::new(self.env.clone(), lane, self.timing, side, meters)
    }

    /// Runs a connection, and closes it through `stop` when the cluster secret is no longer of this generation.
    pub(crate) async fn run_during(
        &self,
        generation: u32,
        stop: &CancellationToken,
        connection: impl Future<Output = CloseReason>,
    ) -> CloseReason {
        let expiry = async {
            self.handshaker.keychain.superseded(generation).await;
            stop.cancel();
            std::future::pending().await
        };
        tokio::select! {
            biased;
            never = expiry => never,
            close_reason = connection => close_reason,
        }
    }

    fn measure<T: Default>(&self, peer: PeerId, read: impl FnOnce(&Meters) -> T) -> T {
        let meters = self.meters.read();
        meters.get(&peer).map(|meters| read(meters)).unwrap_or_default()
    }
}

impl Mesh {
    /// Starts listening and dialing.
    pub fn start(config: MeshConfig) -> Arc<Self> {
        let MeshConfig { env, identity, keychain, cluster, listener, peers, service, host, timing } = config;
        let stop = CancellationToken::new();
        let shared = Arc::new(Shared {
            env,
            handshaker: Handshaker { credentials: Credentials::new(&identity), keychain, cluster },
            timing,
            service,
            host,
            roster: Arc::new(Roster::new()),
            incoming: IncomingConnections::default(),
            backlog: Arc::default(),
            relays: Relays::default(),
            circuits: Circuits::default(),
            finish: stop.child_token(),
            stop,
            me: identity.peer_id(),
            meters: RwLock::default(),
            is_large_cluster: AtomicBool::default(),
            misdirected: watch::Sender::new(None),
        });
        let listening = listening::listen(Arc::clone(&shared), listener);
        shared.env.spawner.spawn("listen", Box::pin(listening));
        let searching = search::run(Arc::clone(&shared));
        shared.env.spawner.spawn("relays", Box::pin(searching));
        let mesh = Self { shared };
        mesh.set_peers(peers);
        Arc::new(mesh)
    }

    /// This node's ID.
    pub fn me(&self) -> PeerId {
        self.shared.me
    }

    /// Sets the addresses that this node had before it started. They are tried if it now has the address of a peer.
    pub fn set_former_addresses(&self, addresses: Vec<String>) {
        self.shared.roster.set_former_addresses(addresses);
    }

    /// Replaces the set of peers to dial. A peer's new addresses are used as soon as it is not connected.
    ///
    /// Outgoing connections to nodes outside the set are closed. Their incoming connections stay open, because any node
    /// that proves the cluster secret is served.
    pub fn set_peers(&self, peers: Vec<(PeerId, Vec<String>)>) {
        let others: BTreeMap<_, _> = peers.into_iter().filter(|(id, _)| *id != self.shared.me).collect();
        let is_large = fanout::is_large(others.len());
        self.shared.is_large_cluster.store(is_large, Ordering::Relaxed);
        for peer in self.shared.roster.replace(others, &self.shared.stop) {
            for lane in [Lane::Control, Lane::Bulk] {
                let dial_task = dialing::keep_connected(Arc::clone(&self.shared), Arc::clone(&peer), lane);
                self.shared.env.spawner.spawn("dial", Box::pin(dial_task));
                let reversal_task = reversal::open_on_request(Arc::clone(&self.shared), Arc::clone(&peer), lane);
                self.shared.env.spawner.spawn("reverse", Box::pin(reversal_task));
            }
        }
    }

    /// The source address of the peer's incoming control connection, if there is one and it is not relayed.
    pub fn source_address(&self, peer: PeerId) -> Option<IpAddr> {
        self.shared.incoming.source_address(peer)
    }

    /// The directions in which each peer is connected.
    pub fn directions(&self) -> Vec<Directions> {
        let directions = self.shared.roster.all().into_iter().map(|peer| {
            let outgoing = peer.calling(Lane::Control);
            let incoming = self.shared.incoming.control(peer.id);
            let outgoing = outgoing.map(|calling| calling.connection.silence());
            let incoming = incoming.map(|entry| entry.connection.silence());
            Directions {
                peer: peer.id,
                has_outgoing: outgoing.is_some(),
                has_incoming: incoming.is_some(),
                silence: outgoing.into_iter().chain(incoming).min(),
            }
        });
        directions.collect()
    }

    /// The pairs of nodes, among this one and its connected peers, that are connected through a relay.
    pub fn relayed_links(&self) -> Vec<RelayedLink> {
        report::all_links(&self.shared)
    }

    /// Watches for callers that expected another node at this address. The value is the latest such caller, until one
    /// proves the cluster secret; that caller is then kept.
    pub fn misdirected(&self) -> watch::Receiver<Option<Misdirected>> {
        self.shared.misdirected.subscribe()
    }

    /// The peers that are rejected because they share no link version with this node.
    pub fn older_peers(&self) -> Vec<PeerId> {
        let now = self.shared.env.clock.monotonic();
        let peers = self.shared.roster.all().into_iter();
        peers.filter(|peer| peer.is_too_old(now)).map(|peer| peer.id).collect()
    }

    /// Whether both lanes to a peer are connected.
    pub fn is_connected(&self, peer: PeerId) -> bool {
        let peer = self.shared.roster.get(peer);
        peer.is_some_and(|peer| peer.calling(Lane::Control).is_some() && peer.calling(Lane::Bulk).is_some())
    }

    /// The status of the outgoing connections to all peers.
    pub fn status(&self) -> Vec<PeerStatus> {
        self.shared.roster.status()
    }

    /// Waits until the status satisfies `is_reached`, which is re-evaluated whenever a connection opens, closes or
    /// fails.
    pub async fn until(&self, mut is_reached: impl FnMut(&[PeerStatus]) -> bool) {
        self.shared.roster.until(|| is_reached(&self.status())).await;
    }

    /// Stops accepting requests, waits up to [`Timing::close_grace_ms`] for pending replies to be sent, and closes all
    /// connections. Calls in flight fail with [`LinkError::Lost`].
    pub async fn close(&self) {
        self.shared.finish.cancel();
        let served = self.shared.roster.until(|| self.shared.incoming.is_empty());
        let grace = Duration::from_millis(self.shared.timing.close_grace_ms);
        if self.shared.env.timeout(grace, served).await.is_err() {
            tracing::warn!("shutting down with peer requests still in progress");
        }
        self.shared.stop.cancel();
    }
}

impl Drop for Mesh {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

impl Network for Mesh {
    fn call(&self, to: PeerId, lane: Lane, message: Message) -> Boxed<'static, Result<Message, LinkError>> {
        if let Err(too_large) = check_size(lane, &message) {
            return Box::pin(std::future::ready(Err(too_large)));
        }
        if to == self.shared.me {
            return Box::pin(call_self(Arc::clone(&self.shared), lane, message));
        }
        if let Some(peer) = self.shared.roster.get(to) {
            match peer.calling(lane) {
                Some(calling) => return Box::pin(calling.call(message)),
                None => peer.demand(lane).notify_one(),
            }
        }
        Box::pin(std::future::ready(Err(LinkError::NotConnected)))
    }

    fn progress(&self, peer: PeerId, lane: Lane) -> Progress {
        self.shared.measure(peer, |meters| meters.progress(lane))
    }

    fn traffic(&self, peer: PeerId) -> Traffic {
        self.shared.measure(peer, Meters::traffic)
    }

    fn round_trip(&self, to: PeerId) -> Option<Duration> {
        self.shared.roster.get(to)?.calling(Lane::Control)?.connection.round_trip()
    }

    fn version(&self, peer: PeerId) -> Option<u16> {
        Some(self.shared.roster.get(peer)?.calling(Lane::Control)?.version)
    }
}

/// Calls this node's own service in a separate task, as for a peer, so that dropping the call does not interrupt the
/// service.
async fn call_self(shared: Arc<Shared>, lane: Lane, message: Message) -> Result<Message, LinkError> {
    let (sender, receiver) = oneshot::channel();
    let service = Arc::clone(&shared.service);
    let me = shared.me;
    let serving = async move {
        // The receiver is gone if the caller abandoned the call.
        let _ = sender.send(service.serve(me, message).await);
    };
    shared.env.spawner.spawn("serve", Box::pin(serving));
    let reply = receiver.await.map_err(|_| LinkError::Lost)?;
    check_size(lane, &reply).map(|()| reply)
}

pub(crate) fn check_size(lane: Lane, message: &Message) -> Result<(), LinkError> {
    let bytes = message.size_bytes();
    let limit = lane.message_max_bytes();
    if bytes > limit { Err(LinkError::TooLarge { bytes, limit }) } else { Ok(()) }
}
