//! *Reversed* connections, to a peer that can only dial out, such as one behind NAT without port forwarding.
//!
//! 1. A node cannot dial a peer that has dialed it. It sends [`Frame::Reverse`] on the peer's control connection.
//! 2. The peer dials once more, and marks its [handshake](crate::handshake) as reversed.
//! 3. If the node still has no connection on that lane, it sends one byte to accept. The two ends then swap roles: the
//!    node sends requests, and the peer serves them.
//!
//! The peer keeps its incoming connection until the byte arrives, so a late reversed connection never displaces one
//! that the node is using.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::Lane;
use crate::dialing::{self, Dialed};
use crate::frame::Frame;
use crate::handshake::{Direction, Session, Stream};
use crate::listening::{self, Origin};
use crate::mesh::Shared;
use crate::roster::Peer;

/// How long dialing is tried alone before a reversed connection is requested, and the interval between requests.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);

/// The byte with which a node accepts a reversed connection.
const ACCEPTED: u8 = 1;

/// Requests a reversed connection whenever the peer is connected to this node directly, until one arrives. No request
/// is sent while `is_handshaking` is set, because the peer is then slow rather than unreachable.
pub(crate) async fn request(shared: &Shared, peer: &Peer, lane: Lane, is_handshaking: &AtomicBool) -> Session {
    let mut reachability_hints = peer.reachability_hints.subscribe();
    let mut reversed = peer.expect_reversed(lane);
    let control = || {
        let control = shared.incoming.control(peer.id);
        control.filter(|control| control.origin != Origin::Relayed)
    };
    loop {
        let is_possible = control().is_some();
        tokio::select! {
            biased;
            session = &mut reversed => match session {
                Ok(session) => return session,
                Err(_) => reversed = peer.expect_reversed(lane),
            },
            _ = reachability_hints.changed(), if !is_possible => {}
            () = shared.env.clock.sleep(REQUEST_INTERVAL), if is_possible => {
                if let Some(control) = control().filter(|_| !is_handshaking.load(Ordering::Relaxed)) {
                    control.connection.send(Frame::Reverse { lane }, None);
                }
            }
        }
    }
}

/// Accepts a reversed connection that [`request`] has returned.
pub(crate) async fn accept(stream: &mut Stream) {
    // Errors are ignored here, because they recur as soon as the connection is used.
    let _ = stream.write_u8(ACCEPTED).await;
    let _ = stream.flush().await;
}

/// Opens the reversed connections that a peer requests on one lane, until the peer is removed or the node shuts down.
pub(crate) async fn open_on_request(shared: Arc<Shared>, peer: Arc<Peer>, lane: Lane) {
    let opening = async {
        loop {
            peer.reversal_requests(lane).notified().await;
            // The peer repeats its request after a failure.
            if let Some(Dialed { to, session, .. }) = open(&shared, &peer, lane).await {
                let serving = listening::serve(Arc::clone(&shared), peer.id, lane, Origin::Reversed(to), session);
                shared.env.spawner.spawn("answer", Box::pin(serving));
            }
        }
    };
    tokio::select! {
        biased;
        () = dialing::cancelled(&shared, &peer) => {}
        () = opening => {}
    }
}

async fn open(shared: &Shared, peer: &Peer, lane: Lane) -> Option<Dialed> {
    let is_handshaking = AtomicBool::new(false);
    let dialing = dialing::dial(shared, peer, (lane, Direction::Reversed), &is_handshaking, |_, _| {});
    let mut dialed = dialing.await?;
    let limit = shared.timing.handshake_timeout();
    let reply = shared.env.timeout(limit, dialed.session.stream.read_u8()).await;
    matches!(reply, Ok(Ok(ACCEPTED))).then_some(dialed)
}
