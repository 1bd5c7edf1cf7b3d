//! The requests with which a node plans and drives the move of a key range between [shards](super), and the replicas'
//! responses.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::keys::{KeySpan, ShardId};
use crate::layout::Pulled;
use crate::register::Accepted;
use crate::row::{Row, RowKey};
use crate::stamp::Stamp;

/// A request to a replica of a shard. Row keys contain the shard's ID. `Watermark`, `Pull`, `Copy` and `IsClean` must
/// carry a [header](super::Header), which has the sender's version of the shard map.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Request {
    /// Requests the [purge watermark](crate::tombstone).
    Watermark,
    /// Requests a page of rows with their promises, without inline bodies.
    Pull {
        /// The first row key, inclusive.
        from: RowKey,
        /// The end, exclusive.
        to: RowKey,
    },
    /// Stores rows that a quorum of the source holds with no promise above them.
    Copy(Vec<(RowKey, Accepted<Row>)>),
    /// Queries whether the rows that have moved out of the shard are removed.
    IsClean,
    /// Requests rows with their inline bodies, whether or not the shard serves them.
    Fetch(Vec<RowKey>),
    /// Requests the size of a shard's rows.
    Size(ShardId),
    /// Requests a key at which a shard can be split.
    Cut {
        /// The shard.
        shard: ShardId,
        /// The shard's keys.
        keys: KeySpan,
        /// The fraction of its size that should be above the cut, in thousandths.
        upper_permille: u16,
    },
    /// Makes the node check for moves to drive.
    Wake,
}

/// A replica's response.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Response {
    /// The purge watermark, in response to `Watermark`.
    Watermark(Stamp),
    /// A page of rows, in response to `Pull`.
    Pulled(Pulled<RowKey, Row>),
    /// One result for each row, in response to `Copy`.
    Copied(Vec<CopyResult>),
    /// Whether the rows that have moved out are removed, in response to `IsClean`.
    IsClean(bool),
    /// As many of the requested rows as fit in a message, in order, in response to `Fetch`.
    Rows(Vec<Option<Accepted<Row>>>),
    /// The size in bytes, in response to `Size`.
    Size(u64),
    /// The response to `Cut`; `None` if the shard has fewer than two keys.
    Cut(Option<Cut>),
    /// The acknowledgement of `Wake`.
    Awake,
}

/// The result of copying one row to one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CopyResult {
    /// The replica durably stores this value or a newer one.
    Stored,
    /// The value must be sent with its inline body.
    NeedsBody,
    /// The replica has promised a higher ballot, or does not [accept copies](super::accepts_copies) yet.
    Promised,
}

/// A key at which a shard can be split.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Cut {
    /// The first key of the requested upper part.
    pub key: RowKey,
    /// The fraction of the size that is above that key, in thousandths. One key can have many rows.
    pub upper_permille: u16,
    /// A key just below the last one, if the most recent write is near the end of the shard.
    pub tail: Option<RowKey>,
}
