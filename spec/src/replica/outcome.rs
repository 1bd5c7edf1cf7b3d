//! The result of the [replica's step](super).
//!
//! A *settled* value is one that a quorum holds with no promise above it.

use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::store::{GateRef, RowRef, Unreadable};
use crate::gate::{Gate, GateState};
use crate::layout::{Refusal, View};
use crate::local::Report;
use crate::register::{self, Cell};
use crate::shard::Fence;
use crate::stamp::Stamp;
use crate::version::Response;

/// The result of one call of [`serve`](super::serve).
pub type Outcome<V, P> = Result<Served<V, P>, Interruption>;

/// A reply, and the changes that must be durable before it is sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served<V, P> {
    /// The reply.
    pub reply: Reply<V, P>,
    /// The changes, if there are any.
    pub transaction: Option<Transaction<V>>,
}

/// The reply to each kind of [`Operation`](super::Operation).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply<V, P> {
    /// The request has passed the checks of its view and its shard map, which are all that it requested.
    Entered,
    /// The register's reply, and the replica's gate.
    Row(register::Reply<V>, Gate),
    /// The response of the versioning protocol, and the replica's gate.
    Key(Response<P>, Gate),
    /// The report for a local read.
    Report {
        /// The report.
        report: Report<V>,
        /// Whether a versioned key has no current row, so that the report is about the row of its null version.
        is_legacy: bool,
    },
    /// The result of a copy.
    Copied(CopyOutcome),
}

/// The result of copying a settled value to a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyOutcome {
    /// The replica already holds the value or a newer one, or the row has moved to another shard.
    AlreadyStored,
    /// The replica has stored the value.
    Stored,
    /// The value must be sent again with its inline body.
    NeedsBody,
    /// The replica has promised this ballot, which is above the value's.
    Promised(Stamp),
}

/// Changes that must be committed atomically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction<V> {
    /// The changed rows.
    pub changes: Changes<V>,
    /// Whether the object key has a [mark](super#marks) afterwards; `None` leaves the mark as it is.
    pub mark: Option<bool>,
    /// Whether the changed row was corrupt, so that its previous value is unknown.
    pub replaces_corrupt_row: bool,
}

/// The rows of a [`Transaction`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Changes<V> {
    /// One row, which the register's rule or a copy has changed. It needs no allocation.
    Row(Change<V>),
    /// The rows that the versioning protocol has changed.
    Key(Vec<Change<V>>),
}

/// The change of one row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change<V> {
    /// The row.
    pub row: RowRef,
    /// Its previous state.
    pub before: Cell<V>,
    /// Its new state.
    pub after: Cell<V>,
}

/// Why the step ended without a reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Interruption {
    /// The replica must store this state, and then repeat the step.
    Adopt(Adoption),
    /// The replica does not serve the request.
    Reject(Rejection),
}

/// State that a request carries, and that is newer than the replica's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Adoption {
    /// The view of the partition.
    View(View),
    /// A gate.
    Gate(GateRef, GateState),
    /// The partition's purge watermark.
    Watermark(Stamp),
    /// The fence of a shard.
    Fence(Box<Fence>),
}

/// Why a replica does not serve a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// The sender's newest layout has the same version as the replica's, but different content.
    OtherLayouts,
    /// Epoch fencing has rejected the request, or the replica has just entered the partition and cannot serve it yet.
    Refused(Refusal),
    /// The sender's shard map is older than this fence.
    Resharded(Box<Fence>),
    /// The request is versioned, but the replica's newer gate shows a bucket without versioning.
    UnversionedGate,
    /// The replica does not [accept copies](crate::shard::accepts_copies) from another shard yet, because it has not
    /// synced the partition.
    NotSynced,
    /// A row of a versioned key holds another kind of value.
    NotAVersion,
    /// The replica abstains, because it cannot load a row that it needs.
    Unreadable(Unreadable),
}

impl<V, P> Served<V, P> {
    pub(super) fn unchanged(reply: Reply<V, P>) -> Self {
        let transaction = None;
        Served { reply, transaction }
    }
}

impl<V> Changes<V> {
    /// The change of each row.
    pub fn as_slice(&self) -> &[Change<V>] {
        match self {
            Changes::Row(change) => core::slice::from_ref(change),
            Changes::Key(changes) => changes,
        }
    }
}

impl Rejection {
    /// The abstention of a replica that needs a corrupt row.
    pub const CORRUPT: Rejection = Rejection::Unreadable(Unreadable::Corrupt);
}

impl From<Unreadable> for Rejection {
    fn from(unreadable: Unreadable) -> Self {
        Rejection::Unreadable(unreadable)
    }
}

impl From<Unreadable> for Interruption {
    fn from(unreadable: Unreadable) -> Self {
        Interruption::Reject(unreadable.into())
    }
}

impl From<Rejection> for Interruption {
    fn from(rejection: Rejection) -> Self {
        Interruption::Reject(rejection)
    }
}

impl From<Adoption> for Interruption {
    fn from(adoption: Adoption) -> Self {
        Interruption::Adopt(adoption)
    }
}
