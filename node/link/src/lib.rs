//! How nodes talk to each other.
//!
//! [`Network`] and [`Service`] are what the rest of a node sees: it asks peers and answers them. [`Mesh`] is the real thing,
//! [`crate::simulated`] its twin under a seed.
//!
//! In a mesh every node keeps two TLS connections to every peer, one per [`Lane`], and sends its own requests over the
//! connections it dialed; the connections that peers dialed carry their requests. So no two nodes need to agree on
//! which of two crossing connections survives, and a firewall that lets one direction through harms the other alone.
//!
//! From the outside in: `listening` and `dialing` make connections, `handshake` (with `tls` and `identity`) makes sure who
//! is at the other end, `connection` moves `frame`s within `limits`, `asking` and `serving` are its two roles.
//!
//! This crate is internal: its interface can change in any release. Other programs use `trellis-node`.

mod asking;
mod connection;
mod dialing;
pub mod discovery;
pub mod fanout;
pub mod frame;
pub mod handshake;
mod identity;
pub mod joining;
mod limits;
mod listening;
pub mod mesh;
mod queue;
mod roster;
mod serving;
pub mod simulated;
pub mod tls;

#[cfg(test)]
mod tests;

// The loom tests include some files of this crate, and supply their own `crate::sync`.
use trellis_env::sync;

use std::fmt;
use std::time::Duration;

use bytes::Bytes;

pub use handshake::HandshakeError;
pub use identity::{ClusterSecret, Identity, NotAPeerId};
pub use joining::Host;
pub use limits::Timing;
pub use mesh::{Mesh, MeshConfig};
pub use roster::{LaneState, LaneStatus, PeerStatus, Taken};

use trellis_env::Boxed;

/// The newest version of the messages between nodes.
pub const VERSION: u16 = 16;
/// Since this version, nodes tell each other how they are.
pub const SINCE_CONDITION: u16 = 8;
/// Since this version, they ask for parts of blocks.
pub const SINCE_PARTS_OF_BLOCKS: u16 = 9;
/// Since this version, they ask each other how much buckets hold.
pub const SINCE_USAGE: u16 = 10;
/// Since this version, they ask each other for older events.
pub const SINCE_EVENTS: u16 = 11;
/// Since this version, they send only what listings show of objects.
pub const SINCE_SUMMARIES: u16 = 11;
/// Since this version, listings skip tombstones.
pub const SINCE_SKIPS: u16 = 12;
/// Since this version, replicas evaluate the filters of searches.
pub const SINCE_SEARCH: u16 = 15;
/// Since this version, they exchange K2V items.
pub const SINCE_ITEM_CALLS: u16 = 13;
/// Since this version, they accept that an idle connection is silent.
const SINCE_IDLE_CONNECTIONS: u16 = 14;
/// Since this version, they compare sync announcements by ranges of partitions.
pub const SINCE_RANGE_DIGESTS: u16 = 14;
/// Since this version, they serve local reads.
pub const SINCE_LOCAL_READS: u16 = 15;
/// Since this version, a node can fetch the commit position that a peer remembers of it.
pub const SINCE_RECALL: u16 = 16;

/// A node's identity on the network: its ed25519 public key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct PeerId(pub [u8; 32]);

/// Which connection a message takes, so that a row never queues behind a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Small messages: rows, listings.
    Control,
    /// Blocks.
    Bulk,
}

/// One message: a small encoded part and, for blocks, opaque bytes that are never copied into it.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Message {
    /// Encoded request or reply.
    pub head: Bytes,
    /// Block data, or nothing.
    pub body: Bytes,
}

impl fmt::Debug for Message {
    /// Lengths only: what is in a message belongs into no log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Message(head of {} bytes, body of {})",
            self.head.len(),
            self.body.len()
        )
    }
}

/// Why a call got no answer. The peer may or may not have acted on it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// No connection to that peer now; the request was not sent.
    #[error("not connected to the peer")]
    NotConnected,
    /// The connection ended while the request was on its way.
    #[error("the connection was lost")]
    Lost,
    /// The peer refuses messages of this size.
    #[error("a message of {bytes} bytes is over the limit of {limit}")]
    TooLarge {
        /// Size of the message.
        bytes: usize,
        /// The limit it is over.
        limit: usize,
    },
}

/// Sends requests to peers.
pub trait Network: Send + Sync {
    /// Sends `message` to `to` and waits for the answer. Dropping the future forgets the call; the caller sets deadlines.
    fn call(&self, to: PeerId, lane: Lane, message: Message) -> Boxed<'static, Result<Message, LinkError>>;

    /// How long a small message takes to the peer and back; nothing if that is not known now.
    fn round_trip(&self, to: PeerId) -> Option<Duration>;

    /// The version that is spoken with the peer: it cannot read messages that are newer. Where there is no connection there is
    /// nothing to be careful about.
    fn version(&self, _to: PeerId) -> u16 {
        VERSION
    }
}

/// Answers requests of peers.
pub trait Service: Send + Sync + 'static {
    /// The answer to `message`, which the peer `from` sent.
    fn serve(&self, from: PeerId, message: Message) -> Boxed<'static, Message>;

    /// The answer to a message that arrived on a connection of this link version. Networks call this method.
    fn serve_versioned(&self, from: PeerId, _version: u16, message: Message) -> Boxed<'static, Message> {
        self.serve(from, message)
    }
}
