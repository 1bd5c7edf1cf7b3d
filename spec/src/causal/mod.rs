//! The replication of K2V items, which are sets of concurrent values (model-checked as claims K1 to K6).
//!
//! A write names the values that its client has seen, replaces exactly those, and leaves all others in place. Replicas
//! merge writes, so the order and repetition of messages do not matter, and there are no ballots. Quorums, epoch
//! fencing and gates are those of the [register](crate::register).
//!
//! - Each write has a unique [`Dot`]. A [`Token`] lists the dots of the values that a read returned.
//! - A replica keeps one [`VersionVector`] per partition, with exactly the dots that have arrived. A dot that is in the
//!   vector but has no row was replaced. Items therefore carry no history, and a purged item leaves no row behind.
//!
//! This is the node-wide clock of Gonçalves, Almeida, Baquero and Fonte (*Concise Server-Wide Causality Management for
//! Eventually Consistent Data Stores*, DAIS 2015), combined with quorum reads and layouts.
//!
//! # Rows
//!
//! | Row | Key | Content |
//! |---|---|---|
//! | Item row | The item's key | [`Item`]: the metadata of each value, and the *early* dots, which were replaced before they arrived |
//! | Value row | The item's key and the dot, in a separate table | The bytes, or nothing for a tombstone |
//! | Vector | The partition | [`Replica::vector`] and [`Replica::generation`] |
//!
//! All rows of a [`Batch`] change atomically.
//!
//! The shared vector would make a lost item row look like a deletion, which reads and syncs would then spread. The
//! value rows prevent that: a dot with a value row but no entry is [lost](ItemRows::lost), and counts as never
//! received. Their keys are enough for this, so the rule also holds if their content is unreadable.
//!
//! # Operations
//!
//! | Operation | Round trips | Steps |
//! |---|---|---|
//! | [`Command::Write`] | 1 | Send the value to all replicas, and wait for a quorum. |
//! | | 2 | If all replicas reject it, write its [cancellation](Value::cancellation), so that it leaves no gap in the vector. |
//! | | 4 | If the item is full of equal values, read it, and write again with a [token that covers them](Token::with_equal_values). |
//! | [`Command::Read`] | 1 | Return the values if a quorum has the same dots. |
//! | | 2 or more | Otherwise *offer* all values that are not known to be replaced, until a quorum has the same dots or all offered values. A replica that declines a value has replaced it, and reports what it has instead. |
//! | [`Command::Poll`] | 1, then 1 or more | Register the token with a quorum. Offer what a replica reports, and continue as a read. |
//! | [`Command::Purge`] | 2 | Read the item, then offer its tombstones as both written and gone. An offline replica blocks nothing. |
//! | [`Scan`], [`RangeWatch`] | 1 per page | See [`range`]. |
//! | [`index::IndexScan`], [`index::EmptinessCheck`] | 1 | See [`index`]. |
//! | [`Replica::start_sync`] | 1, then 1 per page | See [`sync`]. |
//!
//! A batch of client writes or reads is one operation per item. Deleting a range is a read of the range, followed by a
//! tombstone with each item's token.
//!
//! # Guards
//!
//! Each guard is a [`Flaw`](crate::flaw::Flaw), and the model detects its absence. The guards of quorums, views and
//! page bounds are shared with the register, and are not repeated here.
//!
//! | Flaw | Consequence |
//! |---|---|
//! | `DotReused` | A write is acknowledged as a duplicate of another one. |
//! | `DotAppliedTwice`, `VectorPurgedWithItem` | A delayed write restores a replaced value. |
//! | `EarlyDotNotRecorded` | A value arrives after the successor of its successor, and appears as its sibling. |
//! | `OfferOmitsReplacedDots` | A replica accepts the new value and keeps the old one. |
//! | `ReplacementNotOffered` | A read omits a value that only one replica has replaced, and the next read returns it again. |
//! | `ReplacingValueIgnored` | An item that always had a value is read as empty. |
//! | `UninformedOfferEndsRead` | A poll returns one replica's report, without an acknowledged value. |
//! | `PollBelowQuorum` | A write is acknowledged by replicas that are not watching. |
//! | `PollIgnoresPurgedValue` | A poll misses a deletion that was purged before it was reported. |
//! | `MarkerOfAnyReplica`, `MarkerOfAnyPage` | A marker covers a value that was not returned. |
//! | `ChangeLogAssumedComplete`, `DroppedChangesNotInBase` | A range poll misses a write that is older than the replica's log of changes. |
//! | `TokenCoversEarlierDots`, `UnequalValueReplaced` | A write replaces a value that its client never saw. |
//! | `CancelledWithoutAllRejections` | A value that one replica has accepted, and that a read can return, disappears. |
//! | `PurgedWithoutQuorum` | The only replica with a tombstone purges it. The item is read as empty, and then with its value again. |
//! | `LostValueTakenForReplaced`, `LostValueNotReported` | A read or a sync spreads the loss of one row to other replicas. |
//! | `IntactValueNotAwaited`, `LostValueLeftOut` | A layout transition abandons the last intact copy of a value, or makes a corrupt value look absent. See [`rescue`]. |
//! | `VectorCommittedAlone`, `BatchNotDurable` | A crash loses an acknowledged value. |
//! | `SourceVectorAppliesEarly` | Values that were not copied yet look replaced. |
//! | `SourceVectorAppliesLate`, `SourceVectorNotMerged` | A delayed write restores a replaced value on a new owner. |
//! | `EarlyDotsNotExported`, `EarlyDotDroppedOnArrival`, `SyncIgnoresGeneration` | A new owner copies a value from one source, and does not learn from the other that it was replaced. |
//!
//! # Limits
//!
//! - A lost item row is never spread, but its replica does not abstain. Until it is repaired, a read whose other
//!   replicas are behind can miss a value, or return one that only the lost early dots excluded. Losing an item row
//!   together with the keys of its value rows looks like a deletion.
//! - A range poll cannot report a purged deletion, so markers [expire](MarkerLifetime). A failed deletion can still be
//!   missed if it reaches a quorum only when its tombstone is already old.
//! - A poll cannot distinguish a token of another item from one whose values were purged, and returns immediately.
//! - Vectors only grow: by one run for each process that writes to the partition, and one for each write
//!   that reached no replica and was not cancelled. Early dots that were forged never arrive, and so are never pruned.
//! - A request that a client repeats has a new dot, so it can restore a value that was replaced in the meantime.

mod change_log;
pub mod index;
mod item;
mod lifetime;
mod limits;
mod merge;
mod message;
mod observed;
mod operation;
pub mod range;
mod replica;
pub mod rescue;
mod round;
pub mod sync;
mod token;
mod vector;

pub use change_log::ChangeLog;
pub use item::{Counts, Entry, Item, ItemChange, ItemRows, Siblings, Value, ValueRow};
pub use lifetime::MarkerLifetime;
pub use limits::{
    ContentDigests, DUPLICATE_BYTES_MAX, ITEM_BYTES_MAX, ITEM_DOTS_MAX, ITEM_VALUES_MAX, is_rejected_by_all,
    needs_digests,
};
pub use message::{Offer, Rejection, Request, Response};
pub use operation::{Command, Operation, Outcome};
pub use range::{RangeWatch, Scan};
pub use replica::{Batch, Replica};
pub use round::{Input, Step};
pub use token::{DatedMarker, DecodeError, MARKER_CHARS_MAX, Marker, TOKEN_CHARS_MAX, Token};
pub use vector::{Dot, DotIssuer, Run, VersionVector};

#[cfg(test)]
mod tests;
