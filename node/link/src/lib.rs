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

/// The newest link version. The version of a connection determines the messages that it can carry.
pub const VERSION: u16 = 22;
/// The oldest link version, which is the newest one of the previous release.
pub const OLDEST_VERSION: u16 = 22;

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
        write!(f, "Message(head of {} bytes, body of {})", self.head.len(), self.body.len())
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
    ///
    /// A request is delivered at most once, so a call that returns a reply was served exactly once. If the connection
    /// breaks, the call fails, and the caller decides whether to send the request again. Unconditional writes rely on
    /// this to know whether a replica may have served an earlier copy.
    fn call(&self, to: PeerId, lane: Lane, message: Message) -> Boxed<'static, Result<Message, LinkError>>;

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

    /// The link version of the control connection to the peer, if there is one.
    fn version(&self, _peer: PeerId) -> Option<u16> {
        Some(VERSION)
    }
}

/// Serves requests from peers.
pub trait Service: Send + Sync + 'static {
    /// Returns the reply to `message` from the peer `from`.
    fn serve(&self, from: PeerId, message: Message) -> Boxed<'static, Message>;

    /// Called for each new connection to or from a peer, before it carries a request.
    fn connected(&self, _peer: PeerId) {}
}
