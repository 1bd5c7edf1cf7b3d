//! Object versioning and Object Lock on the [register](crate::register) protocol (model-checked as claims V1 to V7).
//!
//! Nodes run this protocol for every key of a bucket that has ever had versioning. [`attempts`] keeps the blocks of
//! versions (V6), [`page`] lists across keys, and the [gate](crate::gate) orders changes of the versioning state (V7).
//!
//! # Rows
//!
//! All rows of a key are stored on the same replicas, and each is an ordinary register.
//!
//! - Each version has a *version row*. After its creation, the row changes only by consensus: activation, deletion, and
//!   changes of the lock or the payload. The null version has one row, which a PUT replaces while versioning is
//!   suspended.
//! - The *current row* holds a copy of the current version. It orders PUTs, and conditions are evaluated on it.
//!
//! A version's *creation stamp* is the stamp of the attempt that wrote it. It determines the version's position and,
//! except for the null version, its ID. A *legacy* version is a null version from before versioning was enabled. It is
//! the oldest version, and is current as long as the key has no current row, so enabling versioning rewrites nothing.
//!
//! Version rows alone would not be enough, because reading the newest of several registers is not linearizable, and a
//! condition needs one register on which to hold a ballot.
//!
//! # Specification
//!
//! The state of a key is a set of versions. The current version is the one with the highest creation stamp.
//! `docs/design/claims.md` states the claims.
//!
//! An unconditional PUT is a [`Once`](crate::register::Once), so it adds at most one version. **The version of a PUT
//! that has failed can appear later**, in the position of its stamp. That can be below newer versions, but never below
//! one that was acknowledged before the PUT started. V2 covers such a version once it has been returned.
//!
//! # Replicas
//!
//! [`KeyRows::serve`] adds three rules to [`Cell::serve`](crate::register::Cell::serve).
//!
//! 1. **Both rows or neither.** When the current row accepts a version, the replica creates the version's row in the
//!    same transaction, unless that row already holds something newer. If either register rejects a new version,
//!    nothing changes. The row is created under the creation stamp, not under the current row's ballot, so it can never
//!    supersede a deletion or a lock. Under a later ballot, the current row can accept the value alone, so it can
//!    always be settled. A pending null version leaves its row unchanged until a `Write` of the same value activates
//!    it.
//! 2. **Agreement.** Every response about the current row states whether that row [agrees](KeyRows::agrees) with the
//!    replica's version rows. A deletion or a change affects only a version row, but its quorum intersects that of
//!    every later reader. No other operation therefore needs to be atomic across two registers.
//! 3. **Promises for a missing row or for the null version exceed the current row's ballot.** Such a promise rejects
//!    every delayed PUT that is ordered before the current version.
//!
//! # Operations
//!
//! [`Operation`] runs one [`Command`]. The round trips are those without contention, on a consistent key.
//!
//! | Command | Round trips | Steps |
//! |---|---|---|
//! | [`Put`](Command::Put), [`PutNull`](Command::PutNull) | 1, or 2 without a near replica | Reserve a stamp, and write the current row. If no replica has accepted the version, start again under a higher stamp. |
//! | [`PutIf`](Command::PutIf) | 3, or 1 if the condition fails | Collect promises for the current row, which must be identical and report agreement. Propose the version, which creates its row as *pending*. Once the proposal is chosen, make the row live. |
//! | [`PutNullIf`](Command::PutNullIf) | 4, or 2 if the condition fails | Collect promises for the null version's row, propose as `PutIf` does under the same ballot, and then write that row. |
//! | [`Get`](Command::Get) | 1 | Read the current row. If any response reports disagreement, reconcile. |
//! | [`GetVersion`](Command::GetVersion) | 1 | Read the version's row. For the null version, scan the key instead, and fetch an inline body in a second round trip. |
//! | [`DeleteVersion`](Command::DeleteVersion), [`DeleteVersionIf`](Command::DeleteVersionIf), [`ChangeLock`](Command::ChangeLock), [`Amend`](Command::Amend) | 2, or 1 if rejected for a stamped version | Compare-and-swap on the version's row, subject to the [`lock`] rules. |
//! | [`List`](Command::List) | 1 | Scan the window on a quorum, and [`reconcile`] until it is consistent. |
//! | [`Reconcile`](Command::Reconcile) | 1 | The same for the rows down to the newest live version. The window starts with 8 rows, and moves down and grows to 1,000 rows while it holds only tombstones. |
//!
//! The row of a conditional PUT starts as pending because its proposal can lose, and the loser's row must not be
//! mistaken for a version. Reconciliation activates a pending version if the current row has chosen it, and otherwise
//! aborts it. The writer of an aborted version reports an unknown outcome.
//!
//! A retry of a conditional PUT under the same operation ID returns the version of the earlier request, as long as the
//! current row still holds that request's value. Otherwise, its condition is evaluated again.
//!
//! # Guards
//!
//! Each guard is a [`Flaw`](crate::flaw::Flaw), and the model detects its absence.
//!
//! | Flaw | Consequence |
//! |---|---|
//! | `DeletedVersionUnreported` | GET returns a version whose deletion was acknowledged. |
//! | `NewerVersionUnreported` | A listing shows the version of an interrupted PUT, and a later GET returns an older one. |
//! | `NewerPendingUnreported` | A proposal is chosen just after a reconciler's scan. GET misses its version, which is then acknowledged although its condition no longer holds. |
//! | `VersionRowCommittedLater` | A crash keeps the current row and loses an acknowledged version. |
//! | `CurrentRowAcceptedAlone` | A PUT of the null version is acknowledged although a tombstone kept it out of its row. |
//! | `RetryKeepsVersionId` | A writer with a slow clock is ordered before a version that was acknowledged before it started. |
//! | `VersionRowUnderNewBallot` | Settling the current row restores a deleted version. |
//! | `ConditionIgnoresDisagreement` | `If-Match` succeeds on a version whose deletion was acknowledged. |
//! | `ConditionOnMinority` | `If-Match` succeeds on a version that no listing shows. |
//! | `ProposedVersionIsLive` | The loser of two conditional PUTs becomes a version. |
//! | `PendingVersionReturned` | GET returns a version that can still be aborted. |
//! | `PendingVersionNotAborted` | A listing omits a version that is later acknowledged in an older position. |
//! | `ScanIgnoresCurrentRow` | A listing shows a deletion, and a condition on the deleted version then succeeds. |
//! | `NullVersionTakenForLegacy` | A null version is returned without a current row, and a later PUT is ordered before it. |
//! | `LegacyVersionIgnoresPromise` | GET returns a legacy object while an `If-None-Match` that missed it succeeds. |
//! | `NullVersionReadAlone` | GET by ID misses a null version that is later acknowledged, and ordered before a version that was already complete. |
//! | `VersionDeletedWithoutConsensus` | A lock is acknowledged between the deleter's check and its write. |
//! | `PurgedVersionRestored` | A reader restores a deleted version after its tombstone was purged. |
//! | `CurrentRowBelowVersion` | A later PUT is ordered before the current version. |
//! | `MissingRowPromisedBelowCurrent`, `NullRowPromisedBelowCurrent` | A delayed PUT that is ordered before a deletion of the null version survives that deletion. |
//! | `LockUsesLatestClock` | One fast clock ends a retention period early. |
//! | `SettleNeedsVersionRow` | A new owner cannot settle a current row whose version is below its watermark, and never finishes its sync. |
//! | `SettledProposalActivated` | A listing omits a proposal that was settled without its row, and that is later acknowledged in an older position. |
//! | `StaleCopyUnreported` | GET returns a lock or a payload whose change was acknowledged. |
//! | `CopyIgnoresRevision` | GET returns the values that an incomplete change restores, and a later GET returns those that it replaces. |
//! | `NullVersionListedOutsideWindow` | A page lists the null version before newer versions. |
//! | `LongestSnapshotSetsBound` | A listing skips the versions that one replica did not examine. |
//! | `DeletionIgnoresCondition` | A conditional DELETE by ID removes a version that has changed. |
//! | `NullRowNotReserved` | A deletion of the null version and an `If-Match` on it both succeed, and the new version survives. |
//! | `ProposedNullReplacesRow` | A proposal that is not chosen destroys the previous null version. |
//! | `NullActivatedAfterCurrentRowMoved` | A listing omits a null version that is later acknowledged in an older position. |
//! | `ProposedNullNotFenced`, `NullRefusalUnsettled` | A null version on a minority appears after its condition has ceased to hold. |
//! | `OvertakenNullNotFenced` | A listing shows a newer version without the null version of a conditional PUT, which then appears below it. |
//! | `ActivatedNullRepeated` | One conditional PUT takes effect twice. |
//! | `ConsistentMinorityDecides` | A listing shows the state of one replica. |
//!
//! # Limits
//!
//! - Each window is a separate snapshot, so the pages of a listing need not reflect the same instant.
//! - Concurrent writes can make reconciliation repeat. Reads and listings therefore [hold](crate::hold) the key, and
//!   [delegate](Operation::delegating) their repairs, so that these run concurrently.
//! - The caller chooses between `Put` and `PutNull`, and must not issue `PutNull` or `PutNullIf` in a bucket with
//!   Object Lock, because they replace the null version regardless of its lock. The [gate](crate::gate) rejects stale
//!   coordinators.

pub mod annotation;
pub mod attempts;
mod change;
mod command;
pub mod lock;
mod message;
mod operation;
pub mod page;
pub mod pin;
pub mod reconcile;
mod replica;
mod row;
pub mod skip;
mod window;

pub use command::{Command, Condition, Input, Outcome, Step};
pub use message::{Request, Response, Snapshot};
pub use operation::Operation;
pub use replica::{KeyRows, Served};
pub use row::{Body, NewVersion, RowId, State, Version, VersionId};
pub use window::{Listed, Window};

#[cfg(test)]
mod tests;
