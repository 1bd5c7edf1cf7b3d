//! The requests that a coordinator sends about one [K2V item](super), and the replicas' responses. A [dot](Dot)
//! identifies a write.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::item::Value;
use super::token::Token;
use super::vector::Dot;
use crate::quorum::NodeId;
use crate::register::Audience;

/// Values that a replica must apply, and dots that it must treat as replaced, in one step.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Offer<B> {
    /// The values, with their content.
    pub values: Vec<Value<B>>,
    /// The dots that are known to be replaced or purged.
    pub gone: Vec<Dot>,
}

/// A request about one item.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Request<B> {
    /// Applies a client's write.
    Write(Value<B>),
    /// Requests the item's values. Only the given replicas send their content.
    Read(Audience),
    /// Applies an offer, and requests the values that the item has afterwards.
    Offer(Offer<B>),
    /// Applies an offer, and requests the item's values as soon as they [outdate](Token::is_outdated_by) the token.
    Watch(Token, Offer<B>),
}

/// A replica's response. Everything that it reports is durable when it is sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Response<B> {
    /// The replica has the write, or a value that replaced it.
    Written,
    /// The item's values.
    Values(Vec<Value<B>>),
    /// The token is current. The driver serves the request again after every change of the item, until it has sent a
    /// different response. It rejects the request as stale as soon as the replica's view advances.
    Watching,
    /// The request changed nothing.
    Rejected(Rejection),
}

/// The reason why a replica rejected a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Rejection {
    /// The request has a live value, and the bucket's [gate](crate::gate) is closed.
    Gated,
    /// The item would exceed [`ITEM_VALUES_MAX`](super::ITEM_VALUES_MAX) or a related limit. A write with the token of
    /// a new read resolves this.
    ItemFull,
    /// The request has a live value without its content.
    Incomplete,
}

impl<B> Default for Offer<B> {
    fn default() -> Self {
        Offer { values: Vec::new(), gone: Vec::new() }
    }
}

impl<B> Request<B> {
    /// Whether the replica `replica` must load the content of this value before it serves the request.
    pub fn needs_bytes(&self, replica: NodeId, dot: Dot) -> bool {
        match self {
            Request::Write(_) => false,
            Request::Read(audience) => [Audience::All, Audience::One(replica)].contains(audience),
            Request::Offer(offer) | Request::Watch(_, offer) => offer.values.iter().all(|value| value.dot != dot),
        }
    }
}
