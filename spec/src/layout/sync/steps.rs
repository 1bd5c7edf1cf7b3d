//! The inputs and the actions of a [`Sync`].

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Pulled, Synced};
#[cfg(doc)]
use super::{Sources, Sync, is_open};
use crate::quorum::NodeId;
use crate::register::{Accepted, Reply, RoundRequest};
use crate::stamp::Stamp;

/// The next action of a sync's driver. `D` is the result: a proof on a node, and only the announcement in a trace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SyncStep<K, V, D = Synced> {
    /// Wait for more replies.
    Wait,
    /// Request a page of rows from every node in [`Sources::pull_nodes`], which can include this node.
    Pull {
        /// The number to pass back with the replies.
        round: u32,
        /// The first key, or `None` for the start of the partition.
        from: Option<K>,
    },
    /// Durably raise the node's watermark to at least this stamp, and then call [`Sync::on_raised`]. From then on, the
    /// node is open ([`is_open`]).
    Raise(Stamp),
    /// Durably store these rows with [`Cell::copy`](crate::register::Cell::copy), and then call [`Sync::on_copied`].
    Copy(Vec<(K, Accepted<V>)>),
    /// Send this request for the row to every node in [`Sources::settle_nodes`], including this node.
    Ask(K, RoundRequest<V>),
    /// Call [`Sync::again`] with a fresh stamp, after a backoff if there is contention.
    Again {
        /// The highest stamp seen, which the fresh stamp must exceed.
        above: Stamp,
    },
    /// A live row cannot be settled, because its bucket is being deleted or has been. Call [`Sync::on_gated`], after a
    /// backoff if the bucket still exists. The driver must take over an abandoned deletion, or the sync waits forever.
    Gated(K),
    /// Persist the announcement, and then send it to the other nodes.
    Done(D),
}

/// The state of the bucket whose closed gate prevents a row from being settled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum GatedRow {
    /// The bucket exists, or its deletion is undecided.
    BucketThere,
    /// The bucket is permanently deleted, so no client will read the row.
    BucketGone,
}

/// An event for a sync. Most variants correspond to a method of [`Sync`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncInput<K, V> {
    /// Starts the sync.
    Start,
    /// A source's reply to the pull of this round.
    Pulled(u32, NodeId, Pulled<K, V>),
    /// The node has raised its watermark.
    Raised,
    /// The node has copied the rows, except for these, which it rejected because it has promised the given stamps.
    Copied(Vec<(K, Stamp)>),
    /// The fresh stamp that [`SyncStep::Again`] requested.
    Again(Stamp),
    /// A replica's reply to the settling request of this round.
    Reply(u32, NodeId, Reply<V>),
    /// The straggler timeout expired.
    StragglerTimeout,
    /// The state of the bucket of the row that is being settled.
    Gated(GatedRow),
    /// The row that is being settled has been handled by a [`PageSettling`](super::PageSettling), or through its shard
    /// map ([`repair_route`](crate::shard::ShardMap::repair_route)).
    Rerouted,
    /// The reply that a replica would have sent in this round if it had the space to store its vote.
    Unstored(u32, NodeId, Reply<V>),
    /// The row that is being settled cannot be settled or stored now.
    SetAside,
}
