//! The two ends of a [circuit](super). The end that requests the circuit sends the requests on it.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio_util::sync::CancellationToken;

use super::{Leg, READY};
use crate::handshake::{Caller, Direction, HandshakeError, Session};
use crate::listening::{self, Origin};
use crate::mesh::Shared;
use crate::roster::{Peer, Route};
use crate::{Lane, PeerId, dialing, joining};

/// How long a lane waits for a direct connection before it uses a relay. That is enough for a reversed connection.
const DIRECT_HEAD_START: Duration = Duration::from_secs(2);

/// Keeps a lane connected through relays until `replaced` is cancelled, the peer is removed or the node shuts down.
pub(crate) async fn keep_relayed(shared: &Shared, peer: &Peer, lane: Lane, replaced: &CancellationToken) {
    let mut attempt = 0;
    let mut delay = DIRECT_HEAD_START;
    let mut need = None;
    let mut previous = None;
    loop {
        let opening = async {
            shared.env.clock.sleep(delay).await;
            need.get_or_insert_with(|| shared.relays.need(&shared.roster, peer.id, lane));
            open_any(shared, peer.id, lane, previous).await
        };
        let opened = tokio::select! {
            biased;
            () = replaced.cancelled() => return,
            () = shared.finish.cancelled() => return,
            opened = opening => opened,
        };
        if let Some((relay, session)) = opened {
            if dialing::use_connection(shared, peer, Route::Relayed(relay), lane, session, replaced).await {
                attempt = 0;
            }
            previous = Some(relay);
        }
        delay = shared.timing.backoff(attempt, shared.env.random_u64());
        attempt = attempt.saturating_add(1);
    }
}

/// Waits until there are relays to a peer, and tries each of them once, nearest first. The relay of the `previous`
/// connection comes last, because its failure may not have been detected yet.
async fn open_any(shared: &Shared, to: PeerId, lane: Lane, previous: Option<PeerId>) -> Option<(PeerId, Session)> {
    let mut relays = Vec::from_iter(shared.relays.wait_for(to).await);
    let incoming = shared.incoming.control(to);
    if previous.is_none() && incoming.is_some_and(|incoming| incoming.origin != Origin::Relayed) {
        // The peer may have just started, and is about to open a reversed connection.
        shared.env.clock.sleep(DIRECT_HEAD_START).await;
    }
    let round_trip = |relay: PeerId| shared.roster.get(relay)?.calling(Lane::Control)?.connection.round_trip();
    relays.sort_by_cached_key(|relay| (Some(*relay) == previous, round_trip(*relay).unwrap_or(Duration::MAX)));
    for relay in relays {
        match open(shared, relay, to, lane).await {
            Ok(session) => return Some((relay, session)),
            Err(error) => tracing::debug!(peer = %to, %relay, ?lane, %error, "cannot connect through a relay"),
        }
    }
    None
}

/// Requests a circuit, and performs the dialer's side of the handshake on it.
pub(crate) async fn open(shared: &Shared, relay: PeerId, to: PeerId, lane: Lane) -> Result<Session, HandshakeError> {
    let mut leg = open_leg(shared, relay, &Leg::First { to }).await?;
    let reply = shared.env.timeout(shared.timing.handshake_timeout(), leg.stream.read_u8());
    if !matches!(reply.await, Ok(Ok(READY))) {
        return Err(HandshakeError::Io("the relay did not connect to the peer".to_owned()));
    }
    let handshake = shared.handshaker.dial(Direction::Forward, leg.into_socket(), to, lane);
    let result = shared.env.timeout(shared.timing.handshake_timeout(), handshake).await;
    let result = result.unwrap_or(Err(HandshakeError::TimedOut));
    result.inspect_err(|failure| shared.record_if_too_old(failure))
}

/// Opens the second leg of a circuit, and starts to serve the peer at its other end.
pub(super) async fn dial_back(shared: Arc<Shared>, relay: PeerId, circuit: u64) -> Result<(), HandshakeError> {
    let leg = open_leg(&shared, relay, &Leg::Second { circuit }).await?;
    let handshake = shared.handshaker.respond(leg.into_socket());
    let result = shared.env.timeout(shared.timing.handshake_timeout(), handshake).await;
    let result = result.unwrap_or(Err(HandshakeError::TimedOut));
    let Caller::Peer(peer, lane, session) = result.inspect_err(|failure| shared.record_if_too_old(failure))? else {
        return Err(HandshakeError::Malformed);
    };
    let serving = listening::serve(Arc::clone(&shared), peer, lane, Origin::Relayed, session);
    shared.env.spawner.spawn("answer", Box::pin(serving));
    let probing = probe_other_relay(Arc::clone(&shared), peer, relay);
    shared.env.spawner.spawn("relay probe", Box::pin(probing));
    Ok(())
}

/// Checks the control connection to a peer that has just connected through another relay, probably because the old one failed.
///
/// The heartbeat would be too late. It allows a long silence while the peer is sending on another connection, but the peer's
/// requests are served only after a greeting on this one.
async fn probe_other_relay(shared: Arc<Shared>, peer: PeerId, relay: PeerId) {
    let uses_other_relay = |peer: &Arc<Peer>| peer.relay(Lane::Control).is_some_and(|own| own != relay);
    let Some(peer) = shared.roster.get(peer).filter(uses_other_relay) else {
        return;
    };
    if let Some(calling) = peer.calling(Lane::Control) {
        calling.connection.ping();
    }
    let limit = Duration::from_millis(shared.timing.peer_timeout_ms / 2);
    shared.env.clock.sleep(limit).await;
    for lane in [Lane::Control, Lane::Bulk] {
        // An idle bulk connection is always silent, so it is closed only with the control connection.
        if !peer.close_if_silent(lane, limit) {
            return;
        }
    }
}

async fn open_leg(shared: &Shared, relay: PeerId, leg: &Leg) -> Result<Session, HandshakeError> {
    let mut failure = HandshakeError::Io("the relay has no known address".to_owned());
    let Some(relay) = shared.roster.get(relay) else {
        return Err(failure);
    };
    let purpose = (Lane::Control, Direction::Leg);
    let is_handshaking = AtomicBool::new(false);
    let dialed = dialing::dial(shared, &relay, purpose, &is_handshaking, |_, error| failure = error).await;
    let mut session = dialed.ok_or(failure)?.session;
    joining::write(&mut session.stream, &super::encode(leg)).await?;
    Ok(session)
}
