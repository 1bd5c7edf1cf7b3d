//! The state that the [replica's step](super) reads.
//!
//! A *stamped row* holds a version other than the null version. The *ledger* records the rows that the replica may
//! serve without a quorum.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::gate::GateState;
use crate::layout::LayoutVersion;
use crate::local::Ledger;
use crate::register::{Cell, Fetch, Value};
use crate::shard::{Fence, ShardId};
use crate::stamp::Stamp;
use crate::version::{RowId, Version, Window};

/// A replica's state at one instant, for one request. The step loads only what it needs.
///
/// No method changes that state. They take `&mut self` so that an implementation can record what was loaded.
pub trait Store {
    /// The value of a row.
    type Value: Value;
    /// The payload of a version.
    type Payload: Value;

    /// The version that a row holds; `None` for another kind of row.
    fn version_of(&self, value: Self::Value) -> Option<Version<Self::Payload>>;
    /// The inverse of [`version_of`](Self::version_of).
    fn value_of(&self, version: Version<Self::Payload>) -> Self::Value;
    /// The key under which the [ledger](Self::ledger) knows a row.
    fn row_key(&self, row: RowRef) -> Cow<'_, [u8]>;

    /// The state that determines whether the replica serves the partition.
    fn openness(&mut self) -> Loaded<Openness>;
    /// The partition's [purge watermark](crate::tombstone).
    fn watermark(&mut self) -> Loaded<Stamp>;
    /// The replica's fence for a shard.
    fn fence(&mut self, shard: ShardId) -> Loaded<Option<Fence>>;
    /// A gate. It is open if it was never written, or if the request names none.
    fn gate(&mut self, gate: GateRef) -> Loaded<GateState>;
    /// A row. It must include its inline body if `fetch` requests that.
    fn row(&mut self, row: RowRef, fetch: Fetch) -> Loaded<Cell<Self::Value>>;
    /// Whether the object key has a [mark](super#marks).
    fn mark(&mut self) -> Loaded<bool>;
    /// The newest stamped row of the object key that holds a version, among those strictly between two stamps.
    fn newest_version(&mut self, above: Stamp, below: Option<Stamp>) -> Loaded<Option<(Stamp, Cell<Self::Value>)>>;
    /// The stamped rows of a window. The store can end the page early, but not before its first row.
    fn window(&mut self, window: Window) -> Loaded<VersionPage<Self::Value>>;
    /// The [ceiling](crate::register::corrupt) of a corrupt row. A read does not request it.
    fn ceiling(&mut self, row: RowRef) -> Loaded<Stamp>;
    /// Whether no other replica can replace this one in a quorum.
    ///
    /// This also holds if the last load failed on a body that has been [declared lost](crate::register::loss).
    fn is_sole_replica(&mut self) -> bool;
    /// The replica's wall clock.
    fn clock(&mut self) -> Clock;
    /// The partition's ledger, if it has one.
    fn ledger(&self) -> Option<&Ledger>;
    /// The time on the ledger's monotonic clock, in milliseconds.
    fn ledger_ms(&mut self) -> u64;
}

/// The result of loading a part of the replica's state.
pub type Loaded<T> = Result<T, Unreadable>;

/// Why a part of the replica's state cannot be loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unreadable {
    /// The row exists, but its metadata or its inline body is lost.
    Corrupt,
    /// The store has failed.
    Failed,
}

/// Identifies a row, relative to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowRef {
    /// The row that the request addresses.
    Target,
    /// A row of the object key that the request addresses.
    OfKey(RowId),
}

/// Identifies a gate, relative to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GateRef {
    /// The gate that the request names.
    Named,
    /// The gate of the shard in the request's header.
    OfShard(ShardId),
}

/// The arguments of [`is_open`](crate::layout::is_open), other than the layout at which the node entered the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Openness {
    /// The newest layout for which the node is synced.
    pub synced: LayoutVersion,
    /// The layout at which the node had entered the partition when it last adopted the purge watermarks.
    pub raised: LayoutVersion,
}

/// A reading of the replica's [wall clock](crate::date).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Clock {
    /// The time that new stamps are compared with, in microseconds.
    pub now_us: u64,
    /// How far a new stamp may be ahead of that time, in microseconds.
    pub skew_us: u64,
    /// The time at which locks are evaluated, in milliseconds.
    pub due_ms: u64,
}

/// Consecutive stamped rows of an object key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionPage<V> {
    /// The rows, newest first.
    pub rows: Vec<(Stamp, Cell<V>)>,
    /// The stamp of the next row; `None` if the page reaches the oldest row.
    pub bound: Option<Stamp>,
}
