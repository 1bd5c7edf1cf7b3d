//! Maintains the outgoing connections to one peer, and reconnects with backoff.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpStream;

use crate::Lane;
use crate::calling::Calling;
use crate::connection::{IDLE_INTERVAL, Side};
use crate::handshake::{self, HandshakeError, Stream};
use crate::mesh::Shared;
use crate::roster::{FailureLog, Peer};

/// After this many consecutive failed dials, a node of a large cluster dials on demand.
const PROMPT_DIALS: u32 = 8;

/// Maintains the connection of one lane until the peer is removed or the node shuts down.
pub(crate) async fn keep_connected(shared: Arc<Shared>, peer: Arc<Peer>, lane: Lane) {
    let mut arrivals = peer.arrivals.subscribe();
    let (mut attempt, mut address_index, mut wrong_nodes, mut failures) = (0, 0, 0, 0);
    loop {
        arrivals.mark_unchanged();
        let Some(address) = peer.address(address_index) else {
            peer.set_no_address(lane);
            shared.roster.changed();
            tokio::select! {
                biased;
                () = cancelled(&shared, &peer) => return,
                _ = arrivals.changed() => continue,
            }
        };
        let dialed = tokio::select! {
            biased;
            () = cancelled(&shared, &peer) => return,
            dialed = dial(&shared, &peer, &address, lane) => dialed,
        };
        match dialed {
            Ok(stream) => {
                (wrong_nodes, failures) = (0, 0);
                let started_at = shared.env.clock.monotonic();
                use_connection(&shared, &peer, &address, lane, stream).await;
                // A short-lived connection does not reset the backoff.
                let lasted = shared.env.clock.monotonic() - started_at;
                attempt = if lasted.as_millis() < shared.timing.reconnect_max_ms.into() {
                    attempt
                } else {
                    0
                };
            }
            Err(failure) => {
                let is_wrong_node = matches!(failure, HandshakeError::WrongKey(_));
                wrong_nodes = if is_wrong_node { wrong_nodes + 1 } else { 0 };
                if is_wrong_node && lane == Lane::Control {
                    let proving = prove_cluster(Arc::clone(&shared), address.clone());
                    shared.env.spawner.spawn("prove", Box::pin(proving));
                }
                log_failure(&peer, &address, lane, failure);
                address_index += 1;
                failures += 1;
            }
        }
        shared.roster.changed();
        // If other nodes respond at all of the peer's addresses, the peer has moved. If it is running, it will dial
        // this node or announce its new address, and either interrupts the backoff.
        let pause = match wrong_nodes / peer.address_count() {
            0 => shared.timing.pause(attempt, shared.env.random_u64()),
            rounds => shared.timing.wrong_node_backoff(rounds),
        };
        attempt += 1;
        tokio::select! {
            biased;
            () = cancelled(&shared, &peer) => return,
            // A peer that can reach this node is probably reachable too. The sender lives as long as the peer.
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

/// Completes when the peer is removed or the node starts to shut down.
async fn cancelled(shared: &Shared, peer: &Peer) {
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
    let connection = shared.connection(peer.id, lane, version, Side::Dialer);
    let calling = Arc::new(Calling::new(connection, version));
    peer.connected(lane, Arc::clone(&calling));
    shared.roster.changed();
    tracing::info!(peer = %peer.id, address, ?lane, version, "connected");
    // During shutdown, outgoing calls are abandoned last, because the requests still being served may depend on them.
    let close_reason = calling
        .connection
        .run(stream, &*calling, &peer.stop, std::future::pending())
        .await;
    peer.lost(lane);
    calling.close();
    tracing::info!(peer = %peer.id, ?lane, ending = %close_reason, "connection closed");
}

fn log_failure(peer: &Peer, address: &str, lane: Lane, failure: HandshakeError) {
    let text = failure.to_string();
    match peer.failed(lane, address, failure) {
        FailureLog::Warn => tracing::warn!(peer = %peer.id, address, ?lane, reason = text, "cannot connect"),
        FailureLog::Debug => tracing::debug!(peer = %peer.id, ?lane, reason = text, "still cannot connect"),
    }
}
