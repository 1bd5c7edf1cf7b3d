//! The data that accompanies a request.

use bytes::Bytes;
use trellis_spec::peer::Call;
use trellis_spec::row::BlockName;
use trellis_storage::Block;

use crate::wire::{decode, encode};

/// The body of a request.
pub enum Payload {
    /// No body.
    Nothing,
    /// A block that this node has hashed.
    Named(Block),
    /// Unverified data: a block that a peer sent, a request about items, or an encoded call to a shard.
    Received(Bytes),
    /// The call that [`Call::Shard`] wraps.
    Call(Box<Call>),
}

impl Payload {
    /// The payload as the block with this hash.
    pub(super) fn into_block(self, name: BlockName) -> Block {
        match self {
            Payload::Named(block) => block,
            Payload::Received(data) => Block::received(name, data),
            Payload::Nothing | Payload::Call(_) => Block::received(name, Bytes::new()),
        }
    }

    /// The payload as a message body.
    pub fn into_bytes(self) -> Bytes {
        match self {
            Payload::Named(block) => block.into_data(),
            Payload::Received(data) => data,
            Payload::Call(call) => encode(&call),
            Payload::Nothing => Bytes::new(),
        }
    }

    /// The call that [`Call::Shard`] wraps.
    pub(super) fn into_call(self) -> Option<Call> {
        match self {
            Payload::Call(call) => Some(*call),
            Payload::Received(data) => decode(&data).ok(),
            Payload::Nothing | Payload::Named(_) => None,
        }
    }
}
