//! The attempt log, which owns the blocks of a versioned write (model-checked as claim V6).
//!
//! A block reference names one row as its owner before the block is stored. A version's row cannot be that owner: its
//! address depends on the creation stamp, which is drawn after the upload and changes with every retry, and any
//! rejected attempt can still become a version. The owner is therefore a separate register, the *attempt log*, which
//! lists every attempt that may store the object. The block collector treats it like any other owner
//! ([`Inquiry`](crate::block::Inquiry), the check whether a row can ever refer to the object again). The object is
//! alive while the log is live, and *dead*, so that its blocks can be collected, once the log is absent under a ballot
//! later than the references' deadline.
//!
//! - **Recording.** An attempt is sent only after it is in the log ([`Recording`]). The first attempt of a new object
//!   creates the log with an unconditional write, and every other attempt is appended by compare-and-swap. Both use
//!   stamps no later than the deadline. The first attempt can be recorded while the blocks are being stored, but is
//!   sent only afterwards.
//! - **Collection.** The collector runs an inquiry on the row of every attempt, with the attempt's stamp as the
//!   deadline. If all are dead, it replaces the log with a tombstone, provided that the log has not changed
//!   ([`AttemptLog::removal`]).
//! - **Sharing.** A restored version reuses the blocks of its source by appending to the source's log. The deadline of
//!   those references has passed, so the append could recreate a log that was already collected. The writer therefore
//!   verifies, after each append, that the source version is still live.
//! - **Legacy objects.** The blocks of an object from before versioning are owned by the null version's row, and its
//!   log is created when it is first shared. After an inquiry has found such an object dead in that row, the collector
//!   reads the log ([`must_read_log`]), and the object is alive if the log is.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::row::VersionId;
use crate::block::Dead;
use crate::flaw::{Flaw, Rules};
use crate::register::{Accepted, Content};
use crate::row::{self, Address, Gate, Guard, Row, Swap};
use crate::stamp::Stamp;

/// The attempts that may store one object in a version row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AttemptLog {
    /// The object, as block references identify it.
    pub object: row::VersionId,
    /// The attempts, oldest first.
    pub attempts: Vec<Attempt>,
}

/// One attempt to write a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Attempt {
    /// The row that the attempt writes.
    pub id: VersionId,
    /// The creation stamp.
    pub stamp: Stamp,
}

/// The inquiry that determines whether an attempt has stored the object, or still can.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttemptInquiry {
    /// The version row.
    pub row: Address,
    /// The deadline, in microseconds.
    pub until: u64,
}

impl AttemptLog {
    /// The compare-and-swap that appends `new` to the log as it was read, or creates the log.
    pub fn appending(read: Option<&Accepted<Row>>, object: row::VersionId, new: &[Attempt]) -> Swap {
        let (guard, mut attempts) = match read.and_then(|read| Some((read.op, read.content.live()?.attempt_log()?))) {
            Some((op, log)) => (Guard::WrittenBy(op), log.attempts.clone()),
            None => (Guard::Absent, Vec::new()),
        };
        attempts.extend_from_slice(new);
        let content = Content::Value(Row::AttemptLog(AttemptLog { object, attempts }));
        Swap { guard, content }
    }

    /// The inquiries that must all find the object dead before the log at `address` is removed.
    pub fn inquiries<R: Rules>(&self, address: &Address) -> Vec<AttemptInquiry> {
        let skipped =
            if R::has_flaw(Flaw::OnlyLastAttemptExamined) { self.attempts.len().saturating_sub(1) } else { 0 };
        let inquiry = |attempt: &Attempt| {
            let row = address.versioned_key()?.version(attempt.id);
            let until = attempt.stamp.time;
            Some(AttemptInquiry { row, until })
        };
        self.attempts.iter().skip(skipped).filter_map(inquiry).collect()
    }

    /// The compare-and-swap that removes the log that was `read` at `address`, if `proofs` cover all its attempts.
    pub fn removal<R: Rules>(read: &Accepted<Row>, address: &Address, proofs: &[Dead]) -> Option<Swap> {
        let log = read.content.live()?.attempt_log()?;
        let is_proved = |inquiry: &AttemptInquiry| {
            let mut subjects = proofs.iter().map(Dead::subject);
            subjects.any(|dead| dead.owner == inquiry.row && dead.version == log.object && dead.until >= inquiry.until)
        };
        let guard = if R::has_flaw(Flaw::ChangedLogRemoved) {
            Guard::Object(row::Condition::default())
        } else {
            Guard::WrittenBy(read.op)
        };
        let content = Content::Tombstone;
        let all_dead = log.inquiries::<R>(address).iter().all(is_proved);
        all_dead.then_some(Swap { guard, content })
    }
}

/// Whether an object that is dead in the null version's row must also be looked up in its log. `gate` combines the
/// gates that the replicas reported during the inquiry.
///
/// A writer that shares the object has verified its source on a quorum with versioned gates. Any later proof of the
/// source's death includes a reply from one of those replicas, so buckets without versioning never need the extra read.
pub fn must_read_log<R: Rules>(gate: Gate) -> bool {
    gate.is_versioned() && !R::has_flaw(Flaw::SharedLegacyObjectCollected)
}

/// The origin of the blocks that a version stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Ownership {
    /// The writer stored them, and their deadline limits its stamps for the log.
    Own,
    /// They belong to an existing version of the same key.
    Shared,
}

/// The next step before an attempt is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordingStep {
    /// Add the attempt to the log on a quorum.
    Append,
    /// Read the source version linearizably.
    VerifySource,
    /// Send the attempt.
    Send,
    /// Abandon the write, because the source has been deleted.
    Reject,
}

/// The preparation of one attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Recording {
    ownership: Ownership,
    is_appended: bool,
    is_source_live: Option<bool>,
}

impl Recording {
    /// Starts the preparation.
    pub fn new(ownership: Ownership) -> Self {
        Recording { ownership, is_appended: false, is_source_live: None }
    }

    /// The next step.
    pub fn step<R: Rules>(&self) -> RecordingStep {
        if !self.is_appended && !R::has_flaw(Flaw::AttemptSentUnlogged) {
            return RecordingStep::Append;
        }
        if self.ownership == Ownership::Own || R::has_flaw(Flaw::SharedSourceUnverified) {
            return RecordingStep::Send;
        }
        match self.is_source_live {
            None => RecordingStep::VerifySource,
            Some(true) => RecordingStep::Send,
            Some(false) => RecordingStep::Reject,
        }
    }

    /// Reports that the attempt is in the log.
    pub fn on_appended(&mut self) {
        self.is_appended = true;
    }

    /// Reports whether the source version is live and still stores the object.
    pub fn on_source(&mut self, is_live: bool) {
        self.is_source_live = Some(is_live);
    }
}
