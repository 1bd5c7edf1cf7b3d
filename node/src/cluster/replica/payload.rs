//! The data that accompanies a request.

use bytes::Bytes;
use trellis_spec::row::BlockName;

use crate::storage::Block;

/// What comes with a request.
pub(crate) enum Payload {
    /// Nothing.
    Nothing,
    /// A block that this node named.
    Named(Block),
    /// Unverified data: a block that a peer sent, or a request about items.
    Received(Bytes),
}

impl Payload {
    /// The block of this name.
    pub(super) fn into_block(self, name: BlockName) -> Block {
        match self {
            Payload::Named(block) => block,
            Payload::Received(data) => Block::received(name, data),
            Payload::Nothing => Block::received(name, Bytes::new()),
        }
    }

    /// The bytes that travel behind the request.
    pub(crate) fn into_bytes(self) -> Bytes {
        match self {
            Payload::Named(block) => block.into_data(),
            Payload::Received(data) => data,
            Payload::Nothing => Bytes::new(),
        }
    }
}
