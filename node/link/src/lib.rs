//! Authenticated request-reply transport between nodes.
//!
//! The rest of a node sends requests through [`Network`] and serves them through [`Service`]. [`Mesh`] implements the
//! network over TLS, and [`simulated`] implements it deterministically from a seed.
//!
//! In a mesh, every node keeps two connections to every peer, one per [`Lane`]. Each connection carries requests in one
//! direction, so two nodes never need to agree on which of two simultaneous connections to keep. A node dials its own
//! connections if it can; otherwise the peer opens them on request (`reversal`). If neither can dial the other, a third
//! node forwards their connections (`relay`).
//!
//! `listening` and `dialing` open connections with `tcp`, and `handshake` authenticates them with `tls` and `identity`.
//! The [`Keychain`] holds the generations of the cluster secret.
//! `connection` transfers frames within `limits`; `calling` and `serving` are its two sides.
//!
//! This crate is internal: its interface can change in any release.

mod backlog;
mod calling;
mod connection;
mod dialing;
pub mod discovery;
pub mod fanout;
pub mod frame;
pub mod handshake;
mod identity;
pub mod joining;
mod keychain;
mod limits;
mod listening;
pub mod mesh;
mod queue;
mod relay;
mod reversal;
mod roster;
mod serving;
pub mod simulated;
mod socket;
pub mod tcp;
pub mod tls;
mod traffic;

#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use trellis_env::Boxed;
// The loom tests include some files of this crate, and supply their own `crate::sync`.
use trellis_env::sync;

pub use handshake::HandshakeError;
pub use identity::{ClusterSecret, Identity, NotAPeerId};
pub use joining::Host;
pub use keychain::{Keychain, KeychainState, KeychainStore, SaveError};
pub use limits::Timing;
pub use mesh::{Mesh, MeshConfig};
pub use relay::report::RelayedLink;
pub use roster::{AddressConflict, LaneState, LaneStatus, PeerStatus};
pub use traffic::{Flow, Progress, RateEstimate, Traffic};

/// The newest link version, which determines the messages that nodes can exchange.
pub const VERSION: u16 = 21;
/// The oldest supported link version, which is that of the first release.
pub const FIRST_VERSION: u16 = 7;
/// The first link version in which nodes report their health to each other.
pub const SINCE_CONDITION: u16 = 8;
/// The first link version with range reads of blocks.
pub const SINCE_PARTS_OF_BLOCKS: u16 = 9;
/// The first link version with queries for bucket usage.
pub const SINCE_USAGE: u16 = 10;
/// The first link version in which nodes query each other for older pending events.
pub const SINCE_EVENTS: u16 = 11;
/// The first link version in which listings transfer only summaries of objects.
pub const SINCE_SUMMARIES: u16 = 11;
/// The first link version in which listings skip tombstones.
pub const SINCE_SKIPS: u16 = 12;
/// The first link version in which replicas evaluate search filters.
pub const SINCE_SEARCH: u16 = 15;
/// The first link version with K2V requests.
pub const SINCE_ITEM_CALLS: u16 = 13;
/// The first link version in which nodes compare their migration progress by digests of ranges of partitions.
pub const SINCE_RANGE_DIGESTS: u16 = 14;
/// The first link version in which nodes announce their activity, so that idle peers need not poll them.
pub const SINCE_QUIET_PEERS: u16 = 16;
/// The first link version in which nodes reserve bandwidth at the sender of background traffic.
pub const SINCE_BANDWIDTH: u16 = 16;
/// The first link version in which nodes compare their settings.
pub const SINCE_SETTINGS: u16 = 16;
/// The first link version in which nodes report their observations for automatic re-replication.
pub const SINCE_HEALING: u16 = 16;
/// The first link version with local reads.
pub const SINCE_LOCAL_READS: u16 = 15;
/// The first link version in which a node can ask a peer how far the node's own commit log was last seen to extend.
pub const SINCE_RECALL: u16 = 16;
/// The first link version with reversed connections, and with reports of missing connections.
pub const SINCE_REVERSED_CONNECTIONS: u16 = 16;
/// The first link version in which long messages are sent in fragments, and calls can be cancelled.
pub const SINCE_FRAGMENTS: u16 = 16;
/// The first link version in which a replica can be requested to fetch a new block from another replica.
pub const SINCE_RELAYS: u16 = 16;
/// The first link version in which a replica repeats its rejection of a K2V write, so that the write can be cancelled.
pub const SINCE_CANCELLED_WRITES: u16 = 16;
/// The first link version in which a read can ask replicas to delay the writes of its key.
pub const SINCE_HOLDS: u16 = 16;
/// The first link version in which a usage reply can count current objects separately from versions.
pub const SINCE_OBJECT_COUNTS: u16 = 16;
/// The first link version in which the cluster secret can be rotated.
pub const SINCE_SECRET_ROTATION: u16 = 16;
/// The first link version in which nodes notify each other of dropped versions.
pub const SINCE_GARBAGE_NOTICES: u16 = 18;
/// The first link version in which replicas can omit dead or known rows from a page.
pub const SINCE_ABRIDGED_PAGES: u16 = 18;
/// The first link version whose nodes transfer blocks above 1 MiB within their memory limits.
pub const SINCE_LARGE_BLOCKS: u16 = 18;
/// The first link version in which a node can be the relay or an end of a relayed connection.
const SINCE_RELAYED_CONNECTIONS: u16 = 19;
/// The first link version in which a layout can have an erasure code or a witness.
pub const SINCE_SHARES: u16 = 20;
/// The first link version in which owners verify their data for a former owner, and fetch lost content from it.
pub const SINCE_HANDOVER: u16 = 21;
/// The first link version in which a replica lists its recent rows for a node that is catching up.
pub const SINCE_RECENT_ROWS: u16 = 21;

/// A node's identity on the network: its ed25519 public key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct PeerId(pub [u8; 32]);

/// The class of a message. Each lane has its own connection, so that a row never queues behind a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Small messages, such as rows and listings.
    Control,
    /// Blocks.
    Bulk,
}

/// A request or reply. Bulk data is kept apart from the encoded part, so that it is never copied.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Message {
    /// Encoded request or reply.
    pub head: Bytes,
    /// Block data, or empty.
    pub body: Bytes,
}

impl fmt::Debug for Message {
    /// Prints only the lengths, because message contents must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Message(head of {} bytes, body of {})",
            self.head.len(),
            self.body.len()
        )
    }
}

/// The reason why a call got no reply. The peer may or may not have executed the request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// There is no connection to the peer. The request was not sent.
    #[error("not connected to the peer")]
    NotConnected,
    /// The connection closed, or the peer's service failed, before the reply arrived.
    #[error("the connection was lost")]
    Lost,
    /// The request or its reply exceeds the lane's size limit.
    #[error("a message of {bytes} bytes is over the limit of {limit}")]
    TooLarge {
        /// The size of the message.
        bytes: usize,
        /// The lane's limit, in bytes.
        limit: usize,
    },
}

/// Sends requests to peers.
pub trait Network: Send + Sync {
    /// Sends `message` to `to` and waits for the reply. There is no timeout: the caller abandons the call by dropping
    /// the future, which discards whatever has not been sent yet.
    fn call(&self, to: PeerId, lane: Lane, message: Message) -> Boxed<'static, Result<Message, LinkError>>;

    /// Like [`Self::call`], but fails with [`LinkError::NotConnected`] unless the connection has at least this link
    /// version.
    fn call_since(
        &self,
        version: u16,
        to: PeerId,
        lane: Lane,
        message: Message,
    ) -> Boxed<'static, Result<Message, LinkError>> {
        if self.version(to) < version {
            return Box::pin(std::future::ready(Err(LinkError::NotConnected)));
        }
        self.call(to, lane, message)
    }

    /// The bytes that this node's calls to the peer have transferred on a lane. They never decrease.
    fn progress(&self, _peer: PeerId, _lane: Lane) -> Progress {
        Progress::default()
    }

    /// All traffic with the peer, and the measured rates.
    fn traffic(&self, _peer: PeerId) -> Traffic {
        Traffic::default()
    }

    /// The estimated round-trip time of a small message to the peer, if it is known.
    fn round_trip(&self, to: PeerId) -> Option<Duration>;

    /// The link version negotiated with the peer, which cannot decode newer messages. Without a connection, nothing can
    /// be sent, and this returns [`VERSION`].
    fn version(&self, _to: PeerId) -> u16 {
        VERSION
    }
}

/// Serves requests from peers.
pub trait Service: Send + Sync + 'static {
    /// Returns the reply to `message` from the peer `from`.
    fn serve(&self, from: PeerId, message: Message) -> Boxed<'static, Message>;

    /// Returns the reply to a message that arrived on a connection of this link version. Networks call this method.
    fn serve_versioned(&self, from: PeerId, _version: u16, message: Message) -> Boxed<'static, Message> {
        self.serve(from, message)
    }

    /// Called for each new connection to or from a peer, before it carries a request.
    fn connected(&self, _peer: PeerId) {}
}
