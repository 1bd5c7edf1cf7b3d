//! Keeps the connections to one peer: dials, uses, dials again.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;

use crate::Lane;
use crate::asking::Asking;
use crate::connection::{IDLE_INTERVAL, Side};
use crate::handshake::{self, HandshakeError, Stream};
use crate::mesh::Shared;
use crate::roster::{News, Peer};

/// After this many failed dials in a row, a node of a large cluster dials on demand.
const PROMPT_DIALS: u32 = 8;

/// Keeps the connection of one lane until the peer is removed or the node closes.
pub(crate) async fn keep_connected(shared: Arc<Shared>, peer: Arc<Peer>, lane: Lane) {
    let mut arrivals = peer.arrivals.subscribe();
    let (mut attempt, mut turn, mut others, mut failures) = (0, 0, 0, 0);
    loop {
        arrivals.mark_unchanged();
        let Some(address) = peer.address(turn) else {
            peer.has_no_address(lane);
            shared.roster.changed();
            tokio::select! {
                biased;
                () = dismissed(&shared, &peer) => return,
                _ = arrivals.changed() => continue,
            }
        };
        let dialed = tokio::select! {
            biased;
            () = dismissed(&shared, &peer) => return,
            dialed = dial(&shared, &peer, &address, lane) => dialed,
        };
        match dialed {
            Ok(stream) => {
                (others, failures) = (0, 0);
                let began = shared.env.clock.monotonic();
                use_connection(&shared, &peer, &address, lane, stream).await;
                // One that did not last is not much better than one that was not established.
                let lasted = shared.env.clock.monotonic() - began;
                attempt = if lasted.as_millis() < shared.timing.reconnect_max_ms.into() {
                    attempt
                } else {
                    0
                };
            }
            Err(failure) => {
                let is_elsewhere = matches!(failure, HandshakeError::WrongKey(_));
                others = if is_elsewhere { others + 1 } else { 0 };
                if is_elsewhere && lane == Lane::Control {
                    let proving = prove_cluster(Arc::clone(&shared), address.clone());
                    shared.env.spawner.spawn("prove", Box::pin(proving));
                }
                note_failure(&peer, &address, lane, failure);
                turn += 1;
                failures += 1;
            }
        }
        shared.roster.changed();
        // Where other nodes answer at every address, the peer is not there any more. If it runs, it dials this node or tells where
        // it is, which ends the pause.
        let pause = match others / peer.address_count() {
            0 => shared.timing.pause(attempt, shared.env.random_u64()),
            rounds => shared.timing.pause_elsewhere(rounds),
        };
        attempt += 1;
        tokio::select! {
            biased;
            () = dismissed(&shared, &peer) => return,
            // A peer that reaches us can most likely be reached. The sender lives as long as the peer.
            _ = arrivals.changed() => failures = 0,
            () = back_off(&shared, &peer, lane, pause, failures) => {}
        }
    }
}

/// Waits before the next dial. When a zone of a large cluster is down, dialing all its nodes at the normal rate would be most
/// of an idle node's work, so they are dialed only when a call needs them, or after the idle interval.
async fn back_off(shared: &Shared, peer: &Peer, lane: Lane, pause: Duration, failures: u32) {
    shared.env.clock.sleep(pause).await;
    if failures >= PROMPT_DIALS && shared.is_large_cluster() {
        let _ = shared.env.timeout(IDLE_INTERVAL, peer.demand(lane).notified()).await;
    }
}

/// No further connection is wanted.
async fn dismissed(shared: &Shared, peer: &Peer) {
    tokio::select! {
        biased;
        () = shared.finish.cancelled() => {}
        () = peer.stop.cancelled() => {}
    }
}

async fn dial(shared: &Shared, peer: &Peer, address: &str, lane: Lane) -> Result<Stream, HandshakeError> {
    let dialing = async {
        let socket = TcpStream::connect(address).await?;
        shared.handshaker.dial(socket, peer.id, lane).await
    };
    let limit = Duration::from_millis(shared.timing.handshake_timeout_ms);
    shared
        .env
        .timeout(limit, dialing)
        .await
        .unwrap_or(Err(HandshakeError::TimedOut))
}

/// Proves the cluster secret to the node that responded instead of a peer. If that node has the same secret, it learns that it
/// has the address of a member of this cluster.
async fn prove_cluster(shared: Arc<Shared>, address: String) {
    let proving = async {
        let socket = TcpStream::connect(&address).await?;
        shared.handshaker.dial_discovery(socket).await
    };
    let limit = Duration::from_millis(shared.timing.handshake_timeout_ms);
    // The next dial repeats it, whatever the result.
    let _ = shared
        .stop
        .run_until_cancelled(shared.env.timeout(limit, proving))
        .await;
}

async fn use_connection(shared: &Shared, peer: &Peer, address: &str, lane: Lane, stream: Stream) {
    let version = handshake::version(&stream);
    let connection = shared.connection(lane, version, Side::Dialer);
    let asking = Arc::new(Asking::new(connection, version));
    peer.connected(lane, Arc::clone(&asking));
    shared.roster.changed();
    tracing::info!(peer = %peer.id, address, ?lane, version, "connected");
    // A node that closes gives up its own calls at the very end, when nothing it still answers can need them.
    let ending = asking
        .connection
        .run(stream, &*asking, &peer.stop, std::future::pending())
        .await;
    peer.lost(lane);
    asking.close();
    tracing::info!(peer = %peer.id, ?lane, %ending, "connection closed");
}

fn note_failure(peer: &Peer, address: &str, lane: Lane, failure: HandshakeError) {
    let text = failure.to_string();
    match peer.failed(lane, address, failure) {
        News::New => tracing::warn!(peer = %peer.id, address, ?lane, reason = text, "cannot connect"),
        News::Old => tracing::debug!(peer = %peer.id, ?lane, reason = text, "still cannot connect"),
    }
}
