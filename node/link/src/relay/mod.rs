//! *Relayed* connections, between two nodes that cannot dial each other, through a member that both can dial.
//!
//! 1. A node that has no direct connection to a peer queries the nodes that it has dialed for those that the peer has
//!    dialed too ([`search`]). Each of them can be the *relay*.
//! 2. The node dials a relay once more, and names the peer. The relay sends [`Request::DialBack`] to the peer, which
//!    dials it too ([`ends`]). These two connections are the *legs* of a *circuit*.
//! 3. Once both legs are authenticated, all three nodes discard those TLS sessions, and the relay copies bytes between
//!    the two sockets ([`circuit`]). The ends perform their ordinary handshake, so the relay can neither read nor
//!    alter their traffic.
//!
//! The ends keep dialing each other, and a direct connection replaces the relayed one. They also [`report`] their
//! relayed connections, so that every node knows which failures would disconnect them.

pub(crate) mod circuit;
pub(crate) mod ends;
pub(crate) mod report;
pub(crate) mod search;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::Boxed;
use trellis_env::tags::message::CONNECTIVITY;

use crate::calling::Calling;
use crate::listening::IncomingConnection;
use crate::mesh::{Shared, check_size};
use crate::{Lane, Message, PeerId, Service};
use report::RelayedLink;

/// The head of every [`Request`]. The query for missing connections has the same tag, but a longer head.
const HEAD: &[u8] = &[CONNECTIVITY];

/// The time limit for the reply to a query or a report.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// A request that the mesh serves itself. It is the body of a message on the control lane.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// A query for those of these peers to which the receiver can relay.
    Query(Vec<PeerId>),
    /// The sender is a relay, and waits for the second leg of a circuit. The reply follows the handshake of the ends.
    DialBack { circuit: u64 },
    /// All relayed connections on which the sender sends requests.
    Report(Vec<RelayedLink>),
}

/// The only message that an end sends to the relay on a leg.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Leg {
    /// Requests a circuit to this peer. The relay replies with [`READY`].
    First { to: PeerId },
    /// Completes a circuit. There is no reply, because it could arrive in one read with the first relayed bytes.
    Second { circuit: u64 },
}

/// The byte with which a relay confirms a circuit.
const READY: u8 = 1;

/// Serves the [`Request`]s of one incoming connection, and passes all others to the node's service.
pub(crate) struct Dispatch {
    pub shared: Arc<Shared>,
    pub connection: Arc<IncomingConnection>,
}

impl Service for Dispatch {
    fn serve(&self, from: PeerId, message: Message) -> Boxed<'static, Message> {
        if message.head != HEAD {
            return self.shared.service.serve(from, message);
        }
        let mut reply = Message::default();
        match postcard::from_bytes(&message.body) {
            Ok(Request::Query(mut peers)) => {
                peers.retain(|to| circuit::target(&self.shared, from, *to).is_some());
                reply.body = encode(&peers);
            }
            Ok(Request::DialBack { circuit }) => {
                let shared = Arc::clone(&self.shared);
                return Box::pin(async move {
                    if let Err(error) = ends::dial_back(shared, from, circuit).await {
                        tracing::debug!(relay = %from, %error, "cannot accept a relayed connection");
                    }
                    reply
                });
            }
            Ok(Request::Report(links)) => report::store(&self.connection, from, links),
            Err(error) => tracing::debug!(peer = %from, %error, "ignored an unknown request about relays"),
        }
        Box::pin(std::future::ready(reply))
    }
}

/// Sends a request, and returns the body of its reply.
async fn call(calling: Arc<Calling>, request: &Request) -> Option<Bytes> {
    let message = Message { head: Bytes::from_static(HEAD), body: encode(request) };
    check_size(Lane::Control, &message).ok()?;
    Some(calling.call(message).await.ok()?.body)
}

fn encode(value: &impl Serialize) -> Bytes {
    let encoded = postcard::to_vec(value);
    encoded.expect("writing to a vector cannot fail").into()
}
