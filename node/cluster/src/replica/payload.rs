//! The data that accompanies a request.

use bytes::Bytes;
use trellis_env::tags::message::ENVELOPE;
use trellis_spec::peer::Call;
use trellis_spec::row::BlockName;
use trellis_storage::Block;

use crate::wire::encode;

/// The body of a request.
pub enum Payload {
    /// No body.
    Nothing,
    /// A block that this node has hashed.
    Named(Block),
    /// Unverified data: a block that a peer sent, a request about items, an abridgement, or an encoded call to a shard.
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

    /// Removes the call that [`Call::Shard`] wraps. The remaining bytes are the payload of that call.
    pub(super) fn take_call(&mut self) -> Option<Call> {
        match std::mem::replace(self, Payload::Nothing) {
            Payload::Call(call) => Some(*call),
            Payload::Received(data) => {
                let (call, rest) = postcard::take_from_bytes(data.strip_prefix(&[ENVELOPE])?).ok()?;
                *self = Payload::Received(data.slice_ref(rest));
                Some(call)
            }
            Payload::Nothing | Payload::Named(_) => None,
        }
    }
}
