//! Maintains the outgoing connections to one peer, one for each [`Lane`], and reconnects with backoff. If the peer
//! cannot be dialed, it may open a [reversed](reversal) connection instead. Until either succeeds, the lane uses a
//! [relay](crate::relay) if there is one.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::calling::Calling;
use crate::connection::{IDLE_INTERVAL, Receive, Side};
use crate::frame::{Frame, Violation};
use crate::handshake::{Direction, HandshakeError, Session};
use crate::mesh::Shared;
use crate::relay::ends::keep_relayed;
use crate::roster::{FailureLog, Peer, Route};
use crate::tcp::{self, Connected};
use crate::{Lane, PeerId, reversal, tls};

/// After this many consecutive failed dials, a node of a large cluster dials only when a call needs the peer, or after
/// the idle interval.
const PROMPT_DIALS: u32 = 8;

/// An authenticated connection that this node has opened.
pub(crate) struct Dialed {
    /// The candidate address that led to the peer.
    pub address: String,
    pub to: SocketAddr,
    pub session: Session,
}

/// Maintains the connection of one lane until the peer is removed or the node shuts down.
pub(crate) async fn keep_connected(shared: Arc<Shared>, peer: Arc<Peer>, lane: Lane) {
    if let Some(source) = shared.incoming.source_address(peer.id) {
        peer.set_source(source);
    }
    let mut attempt = 0;
    let mut backoff = None;
    loop {
        let replaced = peer.stop.child_token();
        let direct = async {
            let opened = open_direct(&shared, &peer, lane, backoff, &mut attempt).await;
            opened.inspect(|_| replaced.cancel())
        };
        let (Some((route, session)), ()) = tokio::join!(direct, keep_relayed(&shared, &peer, lane, &replaced)) else {
            return;
        };
        if use_connection(&shared, &peer, route, lane, session, &peer.stop).await {
            attempt = 0;
        }
        backoff = Some(shared.timing.backoff(attempt, shared.env.random_u64()));
        attempt += 1;
    }
}

/// Waits for a dialed or reversed connection. Returns `None` if the peer is removed or the node shuts down first.
async fn open_direct(
    shared: &Shared,
    peer: &Peer,
    lane: Lane,
    backoff: Option<Duration>,
    attempt: &mut u32,
) -> Option<(Route, Session)> {
    let is_handshaking = AtomicBool::new(false);
    tokio::select! {
        biased;
        () = cancelled(shared, peer) => None,
        dialed = redial(shared, peer, lane, backoff, attempt, &is_handshaking) => {
            Some((Route::Dialed(dialed.address), dialed.session))
        }
        mut session = reversal::request(shared, peer, lane, &is_handshaking) => {
            reversal::accept(&mut session.stream).await;
            Some((Route::Reversed, session))
        }
    }
}

/// Dials with backoff until it succeeds, starting after `backoff`. `attempt` counts the dials.
async fn redial(
    shared: &Shared,
    peer: &Peer,
    lane: Lane,
    mut backoff: Option<Duration>,
    attempt: &mut u32,
    is_handshaking: &AtomicBool,
) -> Dialed {
    let mut reachability_hints = peer.reachability_hints.subscribe();
    let mut wrong_node_rounds = 0;
    let mut failures = 0;
    loop {
        if let Some(backoff) = backoff {
            tokio::select! {
                biased;
                // A peer that can reach this node is probably reachable too. The channel stays open as long as `peer`
                // exists.
                _ = reachability_hints.changed() => failures = 0,
                () = back_off(shared, peer, lane, backoff, failures) => {}
            }
        }
        reachability_hints.mark_unchanged();
        while peer.candidates().is_empty() {
            peer.set_no_address(lane);
            shared.roster.changed();
            let _ = reachability_hints.changed().await;
        }
        let mut errors = 0_usize;
        let mut wrong_nodes = 0_usize;
        let on_failure = |address: &str, failure: HandshakeError| {
            errors += 1;
            wrong_nodes += usize::from(matches!(failure, HandshakeError::WrongKey(_)));
            // Only the peer itself can report a mismatched setting, so that failure explains more than any other.
            if errors == 1 || failure.is_disagreement() {
                report_failure(shared, peer, address, lane, failure);
            }
        };
        if let Some(dialed) = dial(shared, peer, (lane, Direction::Forward), is_handshaking, on_failure).await {
            return dialed;
        }
        // If other nodes respond at all of the peer's addresses, the peer has moved. If it is running, it will dial
        // this node or announce its new address, and either interrupts the backoff.
        let has_moved = wrong_nodes > 0 && wrong_nodes == errors;
        wrong_node_rounds = if has_moved { wrong_node_rounds + 1 } else { 0 };
        backoff = Some(match wrong_node_rounds {
            0 => shared.timing.backoff(*attempt, shared.env.random_u64()),
            rounds => shared.timing.wrong_node_backoff(rounds),
        });
        *attempt += 1;
        failures += 1;
    }
}

/// Waits before the next dial. When a zone of a large cluster is down, dialing all its nodes at the normal rate would
/// be most of an idle node's work, so they are dialed only when a call needs them, or after the idle interval.
async fn back_off(shared: &Shared, peer: &Peer, lane: Lane, backoff: Duration, failures: u32) {
    shared.env.clock.sleep(backoff).await;
    if peer.relay(lane).is_some() {
        let lost = shared.roster.until(|| peer.relay(lane).is_none());
        let _ = shared.env.timeout(shared.timing.relayed_redial_interval(), lost).await;
    } else if failures >= PROMPT_DIALS && shared.is_large_cluster() {
        let _ = shared.env.timeout(IDLE_INTERVAL, peer.demand(lane).notified()).await;
    }
}

/// Completes when the peer is removed or the node starts to shut down.
pub(crate) async fn cancelled(shared: &Shared, peer: &Peer) {
    tokio::select! {
        biased;
        () = shared.finish.cancelled() => {}
        () = peer.stop.cancelled() => {}
    }
}

/// Tries all addresses of a peer once. `on_failure` receives each failed handshake, and then the error of the addresses
/// that accepted no connection.
///
/// TCP connections are attempted concurrently, but handshakes are not: the peer keeps only its newest connection, which
/// might not be the one that this node chose.
pub(crate) async fn dial(
    shared: &Shared,
    peer: &Peer,
    (lane, direction): (Lane, Direction),
    is_handshaking: &AtomicBool,
    mut on_failure: impl FnMut(&str, HandshakeError),
) -> Option<Dialed> {
    let env = &shared.env;
    let limit = shared.timing.handshake_timeout();
    let mut reachability_hints = peer.reachability_hints.subscribe();
    let mut tried = Vec::new();
    loop {
        let addresses = peer.candidates();
        let connected = tokio::select! {
            biased;
            connected = env.timeout(limit, tcp::connect_any(env, &addresses, &tried)) => connected,
            // The peer may have a new address, and TCP retransmits a lost connection request only after seconds.
            _ = reachability_hints.changed() => continue,
        };
        let Connected { index, to, socket } = match connected {
            Ok(Ok(connected)) => connected,
            Ok(Err(error)) => {
                let (index, error) = error?;
                on_failure(&addresses[index], error.into());
                return None;
            }
            Err(_) => {
                on_failure(addresses.first()?, HandshakeError::TimedOut);
                return None;
            }
        };
        is_handshaking.store(true, Ordering::Relaxed);
        let handshake = shared.handshaker.dial(direction, socket, peer.id, lane);
        let result = env.timeout(limit, handshake).await;
        is_handshaking.store(false, Ordering::Relaxed);
        let address = addresses[index].clone();
        let failure = match result.unwrap_or(Err(HandshakeError::TimedOut)) {
            Ok(session) => return Some(Dialed { address, to, session }),
            Err(failure) => failure,
        };
        let is_final = failure.is_disagreement();
        let is_wrong_node = matches!(failure, HandshakeError::WrongKey(_));
        shared.record_if_too_old(&failure);
        on_failure(&address, failure);
        if is_final {
            return None;
        }
        if is_wrong_node && (lane, direction) == (Lane::Control, Direction::Forward) {
            locate_peers(shared, to).await;
        }
        tried.push(to);
    }
}

/// Finds the peers that have moved, after an unexpected node responded at a peer's address.
async fn locate_peers(shared: &Shared, address: SocketAddr) {
    // If this node has received the address of a peer, that peer may have received the address of this node.
    if identify(shared, &address.to_string()).await == Some(shared.me) {
        for former in shared.roster.former_addresses() {
            identify(shared, &former).await;
        }
    }
}

/// Exchanges proofs of the cluster secret with any node at an address, and returns its ID. If the node is a peer, it is
/// dialed there from now on. Otherwise it learns that it is using the address of a member of this cluster.
async fn identify(shared: &Shared, address: &str) -> Option<PeerId> {
    let proving = async {
        let socket = tcp::connect(&shared.env, address).await?;
        shared.handshaker.dial_discovery(socket).await
    };
    let limit = shared.timing.handshake_timeout();
    // A failure is ignored, because the next dial repeats the exchange.
    let stream = shared.env.timeout(limit, proving).await.ok()?.ok()?;
    // Unlike the key in `HandshakeError::WrongKey`, this one has signed the handshake.
    let id = tls::peer_of(stream.get_ref().1.peer_certificates())?;
    if let Some(peer) = shared.roster.get(id) {
        peer.set_found(address);
    }
    Some(id)
}

/// The receiver of an outgoing connection.
struct Outgoing<'a> {
    peer: &'a Peer,
    calling: &'a Calling,
}

impl Receive for Outgoing<'_> {
    fn receive(&self, frame: Frame) -> Result<(), Violation> {
        if let Frame::Reverse { lane } = frame {
            self.peer.reversal_requests(lane).notify_one();
            return Ok(());
        }
        self.calling.receive(frame)
    }
}

/// Sends calls over a connection until it closes, or `unneeded` is cancelled. Returns whether the connection has lasted
/// long enough to reset the backoff.
pub(crate) async fn use_connection(
    shared: &Shared,
    peer: &Peer,
    route: Route,
    lane: Lane,
    session: Session,
    unneeded: &CancellationToken,
) -> bool {
    let stop = unneeded.child_token();
    let started_at = shared.env.clock.monotonic();
    let version = session.version();
    let Session { stream, generation } = session;
    let connection = shared.connection(peer.id, lane, Side::Dialer);
    let calling = Arc::new(Calling::new(connection, version));
    peer.clear_too_old();
    shared.service.connected(peer.id);
    peer.set_connected(lane, Arc::clone(&calling), route.clone(), stop.clone());
    shared.roster.changed();
    match route {
        Route::Dialed(address) => {
            tracing::info!(peer = %peer.id, address = address.as_str(), ?lane, "connected")
        }
        Route::Relayed(relay) => tracing::info!(peer = %peer.id, %relay, ?lane, "connected through a relay"),
        Route::Reversed => tracing::info!(peer = %peer.id, ?lane, "connected through a reversed connection"),
    }
    let receiver = Outgoing { peer, calling: &calling };
    // During shutdown, outgoing calls are abandoned last, because the requests still being served may depend on them.
    let running = calling.connection.run(stream, &receiver, &stop, std::future::pending());
    let close_reason = shared.run_during(generation, &stop, running).await;
    peer.set_lost(lane);
    if lane == Lane::Control && !unneeded.is_cancelled() {
        // A new address or a restarted router breaks both connections, but an idle one would fail only when it is used.
        peer.close_if_silent(Lane::Bulk, Duration::from_millis(shared.timing.peer_timeout_ms / 2));
    }
    calling.close();
    tracing::info!(peer = %peer.id, ?lane, ending = %close_reason, "connection closed");
    shared.roster.changed();
    (shared.env.clock.monotonic() - started_at).as_millis() >= shared.timing.reconnect_max_ms.into()
}

fn report_failure(shared: &Shared, peer: &Peer, address: &str, lane: Lane, failure: HandshakeError) {
    let text = failure.to_string();
    match peer.record_failure(lane, address, failure) {
        FailureLog::Warn => tracing::warn!(peer = %peer.id, address, ?lane, reason = text, "cannot connect"),
        FailureLog::Debug => tracing::debug!(peer = %peer.id, ?lane, reason = text, "still cannot connect"),
    }
    shared.roster.changed();
}
