//! Accepts incoming connections. Any node that proves the cluster secret is served, even if it is not a known peer.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use trellis_locks::Mutex;

use crate::connection::{CloseReason, Connection, Side};
use crate::handshake::{Caller, HandshakeError, Session};
use crate::mesh::Shared;
use crate::relay::report::RelayedLink;
use crate::relay::{Dispatch, circuit};
use crate::serving::Serving;
use crate::{Lane, PeerId, discovery, joining};

/// The maximum number of concurrent handshakes. Further connections are closed immediately.
const HANDSHAKES_MAX: usize = 256;

/// The maximum number of incoming connections. The number of peers does not limit them, because anyone who knows the
/// secret can generate a new key for each connection.
const INCOMING_MAX: usize = 4_096;

/// The delay after a failed `accept`, whose usual cause is a shortage of file descriptors.
const ACCEPT_RETRY_MS: u64 = 100;

/// The minimum interval between two log lines about rejected connections.
const REJECTION_LOG_INTERVAL_MS: u64 = 1_000;

/// A rejection with the same address and reason is logged again only after this interval.
const REJECTION_REPEAT_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The number of logged rejections that are kept for deduplication.
const LOGGED_REJECTIONS_MAX: usize = 64;

/// The incoming connections. Only the newest one per peer and lane is kept.
#[derive(Default)]
pub(crate) struct IncomingConnections {
    connections: Mutex<BTreeMap<(PeerId, Lane), Arc<IncomingConnection>>>,
    rejections: Mutex<RejectionLog>,
}

/// One incoming connection.
pub(crate) struct IncomingConnection {
    pub connection: Arc<Connection>,
    pub origin: Origin,
    /// The latest report of the peer on this connection.
    pub relayed_links: Mutex<Vec<RelayedLink>>,
    stop: CancellationToken,
}

/// How an incoming connection was opened, with the peer's address if the connection is direct.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The peer has dialed this node.
    Dialed(SocketAddr),
    /// This node has dialed the peer, at its request.
    Reversed(SocketAddr),
    /// Both have dialed a relay.
    Relayed,
}

impl Origin {
    fn address(self) -> Option<SocketAddr> {
        match self {
            Origin::Dialed(address) | Origin::Reversed(address) => Some(address),
            Origin::Relayed => None,
        }
    }

    fn source(self) -> Option<IpAddr> {
        Some(self.address()?.ip().to_canonical())
    }
}

/// Rate-limits and deduplicates the log lines about rejected connections.
#[derive(Default)]
struct RejectionLog {
    quiet_until: Duration,
    suppressed: u64,
    /// The address, reason and time of each logged rejection, oldest first.
    logged: VecDeque<(IpAddr, String, Duration)>,
}

/// Accepts connections until the node shuts down.
pub(crate) async fn listen(shared: Arc<Shared>, listener: TcpListener) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    loop {
        let accepted = tokio::select! {
            biased;
            () = shared.finish.cancelled() => return,
            accepted = listener.accept() => accepted,
        };
        match (accepted, Arc::clone(&handshakes).try_acquire_owned()) {
            (Ok((socket, from)), Ok(permit)) => {
                shared.env.spawner.spawn("answer", Box::pin(respond(Arc::clone(&shared), socket, from, permit)));
            }
            (Ok((_, from)), Err(_)) => shared.incoming.log_rejection(&shared, from, "too many handshakes in progress"),
            (Err(error), _) => {
                tracing::warn!(%error, "cannot accept a connection");
                shared.env.clock.sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
            }
        }
    }
}

async fn respond(shared: Arc<Shared>, socket: TcpStream, from: SocketAddr, permit: OwnedSemaphorePermit) {
    let limit = shared.timing.handshake_timeout();
    let handshake = shared.handshaker.respond(socket);
    let result = tokio::select! {
        biased;
        () = shared.stop.cancelled() => return,
        result = shared.env.timeout(limit, handshake) => result.unwrap_or(Err(HandshakeError::TimedOut)),
    };
    match result {
        // A joining machine is not authenticated, so it counts against the limit on handshakes until it is served.
        Ok(Caller::Joiner(id, stream)) => {
            let Some(host) = &shared.host else {
                return shared.incoming.log_rejection(&shared, from, "this node does not accept join requests");
            };
            let result = shared.env.timeout(limit, joining::respond(&**host, id, stream)).await;
            if let Ok(Err(error)) = result {
                shared.incoming.log_rejection(&shared, from, &format!("join request failed: {error}"));
            }
        }
        Ok(Caller::Discoverer(stream)) => {
            if let Some(announcement) = shared.host.as_ref().and_then(|host| host.announcement()) {
                // The caller retries if the reply is lost.
                let _ = shared.env.timeout(limit, discovery::reply(stream, &announcement)).await;
            }
        }
        Ok(Caller::Peer(id, lane, session)) => {
            drop(permit);
            serve(shared, id, lane, Origin::Dialed(from), session).await;
        }
        Ok(Caller::Leg(id, mut session)) => {
            let leg = shared.env.timeout(limit, circuit::read_leg(&mut session.stream)).await;
            drop(permit);
            if let Ok(Some(leg)) = leg
                && let Err(error) = circuit::serve(&shared, id, leg, session).await
            {
                shared.incoming.log_rejection(&shared, from, &error.to_string());
            }
        }
        Ok(Caller::Reversed(id, lane, session)) => {
            if let Some(peer) = shared.roster.get(id) {
                peer.offer_reversed(lane, session);
            }
        }
        Ok(Caller::Misdirected) => shared.record_misdirected(from, true),
        Ok(Caller::VersionCheck) => {}
        Err(failure) => {
            shared.record_if_too_old(&failure);
            if matches!(failure, HandshakeError::Refused(_)) {
                shared.record_misdirected(from, false);
            }
            shared.incoming.log_rejection(&shared, from, &failure.to_string());
        }
    }
}

/// Serves the requests on an authenticated connection until it closes.
pub(crate) async fn serve(shared: Arc<Shared>, peer: PeerId, lane: Lane, origin: Origin, session: Session) {
    let Session { stream, generation } = session;
    let connection = Arc::new(shared.connection(peer, lane, Side::Listener));
    let entry = Arc::new(IncomingConnection {
        connection: Arc::clone(&connection),
        origin,
        relayed_links: Mutex::default(),
        stop: shared.stop.child_token(),
    });
    if !shared.incoming.register(&shared, peer, lane, &entry) {
        if let Some(from) = origin.address() {
            shared.incoming.log_rejection(&shared, from, "too many open connections");
        }
        return;
    }
    shared.service.connected(peer);
    shared.roster.changed();
    let service = Arc::new(Dispatch { shared: Arc::clone(&shared), connection: Arc::clone(&entry) });
    let backlog = Arc::clone(&shared.backlog);
    let serving = Serving::new(Arc::clone(&connection), peer, service, backlog);
    let running = connection.run(stream, &serving, &entry.stop, shared.finish.cancelled());
    let close_reason = shared.run_during(generation, &entry.stop, running).await;
    serving.close();
    shared.incoming.unregister(peer, lane, &entry);
    shared.roster.changed();
    match close_reason {
        CloseReason::Violated(violation) => tracing::warn!(%peer, ?lane, %violation, "incoming peer connection closed"),
        CloseReason::Closed | CloseReason::Stopped | CloseReason::Silent(_) | CloseReason::Io(_) => {
            tracing::debug!(%peer, ?lane, ending = %close_reason, "incoming peer connection closed");
        }
    }
}

impl IncomingConnections {
    /// Whether there are no incoming connections.
    pub(crate) fn is_empty(&self) -> bool {
        self.connections.lock().is_empty()
    }

    /// Registers a connection, or returns `false` at the limit. It replaces the peer's previous connection on this
    /// lane: a peer that dials again has abandoned that connection, even if this node has not noticed yet.
    fn register(&self, shared: &Shared, id: PeerId, lane: Lane, entry: &Arc<IncomingConnection>) -> bool {
        let mut connections = self.connections.lock();
        if connections.len() >= INCOMING_MAX && !connections.contains_key(&(id, lane)) {
            return false;
        }
        if let Some(replaced) = connections.insert((id, lane), Arc::clone(entry)) {
            replaced.stop.cancel();
        }
        drop(connections);
        if let Some(peer) = shared.roster.get(id) {
            peer.clear_too_old();
        }
        if let Some((peer, source)) = shared.roster.get(id).zip(entry.origin.source()) {
            peer.set_source(source);
            peer.reachability_hints.send_modify(|count| *count += 1);
        }
        true
    }

    /// The peer's incoming control connection, if there is one.
    pub(crate) fn control(&self, peer: PeerId) -> Option<Arc<IncomingConnection>> {
        let connections = self.connections.lock();
        connections.get(&(peer, Lane::Control)).cloned()
    }

    /// The source address of the peer's incoming control connection, if there is one and it is not relayed.
    pub(crate) fn source_address(&self, peer: PeerId) -> Option<IpAddr> {
        self.control(peer)?.origin.source()
    }

    fn unregister(&self, peer: PeerId, lane: Lane, entry: &Arc<IncomingConnection>) {
        let mut connections = self.connections.lock();
        if connections.get(&(peer, lane)).is_some_and(|newest| Arc::ptr_eq(newest, entry)) {
            connections.remove(&(peer, lane));
        }
    }

    fn log_rejection(&self, shared: &Shared, from: SocketAddr, reason: &str) {
        let now = shared.env.clock.monotonic();
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        if let Some(suppressed) = self.rejections.lock().record(from.ip(), reason, now) {
            tracing::warn!(%from, reason, suppressed, "rejected a connection");
        }
    }
}

impl RejectionLog {
    /// Records a rejection. If it should be logged, returns the number of rejections suppressed since the last log
    /// line.
    fn record(&mut self, from: IpAddr, reason: &str, now: Duration) -> Option<u64> {
        self.logged.retain(|(_, _, at)| now.saturating_sub(*at) < REJECTION_REPEAT_INTERVAL);
        let mut logged = self.logged.iter();
        if now < self.quiet_until
            || logged.any(|(address, logged_reason, _)| *address == from && logged_reason == reason)
        {
            self.suppressed += 1;
            return None;
        }
        if self.logged.len() == LOGGED_REJECTIONS_MAX {
            self.logged.pop_front();
        }
        self.logged.push_back((from, reason.to_owned(), now));
        self.quiet_until = now + Duration::from_millis(REJECTION_LOG_INTERVAL_MS);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejection_flood_logs_one_line_per_interval() {
        let mut rejections = RejectionLog::default();
        let from = |tenth: u8| IpAddr::from([192, 0, 2, tenth]);
        let counts: Vec<_> = (0..25)
            .filter_map(|tenth| {
                rejections.record(from(tenth), "no hello", Duration::from_millis(100 * u64::from(tenth)))
            })
            .collect();
        assert_eq!(counts, [0, 9, 9]);
    }

    #[test]
    fn repeated_rejection_is_logged_once_a_day() {
        let mut rejections = RejectionLog::default();
        let from = IpAddr::from([192, 0, 2, 1]);
        let mut record = |reason, minute: u64| rejections.record(from, reason, Duration::from_secs(60 * minute));
        let counts: Vec<_> = (0..1_442).filter_map(|minute| record("another node", minute)).collect();
        assert_eq!(counts, [0, 1_439]);
        assert_eq!(record("another secret", 1_442), Some(1), "a new reason is logged");
    }
}
