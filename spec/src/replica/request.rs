//! The input of the [replica's step](super).
//!
//! A request's *header* carries the sender's copies of the [fence](crate::shard::Fence) and the [gate](crate::gate). A
//! *mover* is a node that copies a key range to another shard.

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::gate::{Gate, GateState};
use crate::layout::{FencingState, LayoutMark, Partition, View};
use crate::register::{self, Accepted, Fetch};
use crate::row::VersionedKey;
use crate::shard::{Header, ShardId, shard_of_row};
use crate::version::{self, RowId, VersionId};

/// A request about one row or one object key. Rows hold values of type `V`, and versions hold payloads of type `P`.
#[derive(Debug)]
pub struct Request<'a, V, P> {
    /// The views of the sender and the replica.
    pub fencing: Fencing,
    /// The header of a request to a [shard](crate::shard).
    pub header: Option<&'a Header>,
    /// The row that the request addresses. For a request about a versioned key, it is any row of that key.
    pub target: Target,
    /// The requested operation.
    pub operation: Operation<'a, V, P>,
}

/// The inputs of [epoch fencing](FencingState::admit).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fencing {
    /// The partition that the request concerns.
    pub partition: Partition,
    /// The replica's view of the partition, and the layouts in which it holds that partition.
    pub state: FencingState,
    /// Identifies the replica's newest layout.
    pub local_newest: LayoutMark,
    /// The sender's view.
    pub view: View,
    /// Identifies the sender's newest layout.
    pub sender_newest: LayoutMark,
    /// Whether the request [needs the purge watermark](crate::peer::Call::needs_watermark).
    pub needs_watermark: bool,
}

/// The properties of a row that follow from its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// The shard whose fence applies to the row.
    pub shard: Option<ShardId>,
    /// The row's role in its object key, if the [versioning protocol](crate::version) can govern it.
    pub row: Option<RowId>,
}

/// The operation that a [`Request`] asks for.
#[derive(Debug)]
pub enum Operation<'a, V, P> {
    /// Only the checks of the view and the shard map. The caller then serves a request about a range.
    Enter,
    /// A register request, from a client of an unversioned bucket, a repair, a sync or the garbage collector.
    Row(&'a register::Request<V>),
    /// A request of the versioning protocol, with the gate according to its sender.
    Key(GateState, &'a version::Request<P>),
    /// A [local read](crate::local).
    Report(Fetch),
    /// Stores a value that a quorum holds with no promise above it.
    Copy {
        /// The value.
        value: &'a Accepted<V>,
        /// The shard and the fence version of the mover that sends the value; `None` for the replica's own sync.
        mover: Option<(ShardId, u64)>,
    },
}

impl<V, P> Request<'_, V, P> {
    /// The version of the target's fence according to the sender; `None` if the request is not fenced.
    pub(super) fn fence_version(&self) -> Option<u64> {
        let carried = match self.operation {
            Operation::Copy { mover, .. } => Some(mover?),
            Operation::Enter | Operation::Row(_) | Operation::Key(..) | Operation::Report(_) => {
                self.header.map(|header| (header.fence.shard, header.fence.version))
            }
        };
        let carried = carried.filter(|(shard, _)| Some(*shard) == self.target.shard);
        Some(carried.map_or(0, |(_, version)| version))
    }
}

// A derived implementation would require the values to be `Copy`.
impl<V, P> Copy for Operation<'_, V, P> {}

impl<V, P> Clone for Operation<'_, V, P> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V, P> Operation<'_, V, P> {
    /// Whether the operation never changes a row, so that a shared lock suffices.
    pub fn is_read(&self) -> bool {
        match self {
            Operation::Enter | Operation::Report(_) | Operation::Key(_, version::Request::Scan(_)) => true,
            Operation::Row(request) => is_read(request),
            Operation::Key(_, version::Request::Row(_, request)) => is_read(request),
            Operation::Copy { .. } => false,
        }
    }
}

impl Target {
    /// The target with this row key. It allocates only for the row of a stamped version.
    pub fn of_row(key: &[u8]) -> Self {
        let shard = shard_of_row(key);
        let row = match key.first().filter(|_| shard.is_some()) {
            Some(b'c') => Some(RowId::Current),
            Some(b'o') => Some(RowId::Version(VersionId::Null)),
            // The number of the index shard does not affect the keys of rows.
            Some(b'v') => VersionedKey::of_row(key, 0).map(|(_, row)| row),
            Some(_) | None => None,
        };
        Target { shard, row }
    }

    /// The row's role, if the versioning protocol governs it under this gate. The row of an object is an ordinary
    /// register until the gate is versioned.
    pub(super) fn versioned_row<R: Rules>(self, gate: Gate) -> Option<RowId> {
        let is_governed = |row: &RowId| *row != RowId::Version(VersionId::Null) || gate.is_versioned();
        self.row.filter(|row| is_governed(row) && !R::has_flaw(Flaw::VersionedRowChangedAlone))
    }
}

pub(super) fn is_read<V>(request: &register::Request<V>) -> bool {
    matches!(request, register::Request::Read(_))
}

/// The value that a request proposes.
pub(super) fn proposed<V>(request: &register::Request<V>) -> Option<&Accepted<V>> {
    match request {
        register::Request::Write(new) | register::Request::WriteBack(new) | register::Request::Accept(new) => Some(new),
        register::Request::Read(_) | register::Request::Prepare { .. } => None,
    }
}

/// The part of its row that a request needs.
pub(super) fn needed_part<V>(request: &register::Request<V>) -> Fetch {
    match request {
        register::Request::Read(fetch) => *fetch,
        register::Request::Prepare { .. } if request.reserved_kind().is_some() => Fetch::Metadata,
        register::Request::Prepare { .. } => Fetch::Full,
        register::Request::Write(_) | register::Request::WriteBack(_) | register::Request::Accept(_) => Fetch::Metadata,
    }
}
