//! The annotations of a locked version can be added, but not replaced or deleted (model-checked as claim
//! `annotation-locks`).
//!
//! An annotation and the lock are in different rows, so no single compare-and-swap covers both. Two rules order them,
//! as in multiversion timestamp ordering (Reed 1978):
//!
//! - A writer reads the annotation, *then* the lock, and replaces only the value that it read.
//! - A writer that has passed this check can still be in flight when a lock is placed. It is ordered before the lock,
//!   unless another request has observed the old value under the lock. Such a request therefore *seals* the value
//!   before it responds: it stores the same value under a new operation ID, which makes the writer's compare-and-swap
//!   fail.
//!
//! The operation ID of an annotation is labelled with the [revision](super::Version::revision) of the version that its
//! writer had read. Whoever replaces that value reads the same revision or a later one, so each revision needs at most
//! one seal.
//!
//! A change is never applied twice. If its compare-and-swap has an unknown outcome, the writer settles the row, and
//! continues according to its [`Fate`].

use super::lock::{Bypass, Lock};
use crate::flaw::{Flaw, Rules};
use crate::register::{Accepted, Content, OpId};
use crate::row::{Condition, Guard, Row};
use crate::stamp::Stamp;

/// The first bytes of a labelled operation ID. The next four are the revision, and the rest are random.
const LABEL: [u8; 4] = *b"lock";

/// The state of a version that protects its annotations. The default is that of an object without versioning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Protection {
    /// The version's lock.
    pub lock: Lock,
    /// The version's revision.
    pub revision: u32,
}

/// The decision on a request to replace or delete an annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The request can write, under its [`guard`].
    Allow,
    /// The request must seal the annotation, and then start again.
    Seal,
    /// The lock forbids the request.
    Deny,
}

/// What has become of a change whose compare-and-swap had an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The row has the content of the change.
    Applied,
    /// The change has never taken effect, so it can be tried again.
    Void,
    /// Another client has changed the annotation during the request. The change took effect before that or not at all,
    /// and readers cannot distinguish the latter from an effect immediately before. It therefore succeeds, if the
    /// version [was unlocked](Protection::was_unlocked).
    Superseded,
    /// The row does not show which of these is the case.
    Unknown,
}

impl Fate {
    /// Evaluates the value that the row has after it was `settled`, when the change to `content` can no longer take
    /// effect. `before` is the value that the change was to replace, and `started` is below all ballots of the change.
    pub fn of<R: Rules>(
        content: &Content<Row>,
        before: Option<&Accepted<Row>>,
        started: Stamp,
        settled: &Accepted<Row>,
    ) -> Fate {
        let text_id = |content: &Content<Row>| Some(content.live()?.annotation()?.text.version);
        let settled_text = text_id(&settled.content);
        if settled_text == text_id(content) {
            return Fate::Applied;
        }
        // The base bounds the ballots of all values that this one has replaced.
        if settled.base.unwrap_or(settled.ballot) < started || R::has_flaw(Flaw::UnknownAnnotationChangeRepeated) {
            return Fate::Void;
        }
        // A seal keeps the text, and the settling of an absent row writes a tombstone without an operation ID.
        let is_other_text = settled_text != before.and_then(|row| text_id(&row.content));
        let is_other_op = settled.op != OpId::default() && before.is_none_or(|row| row.op != settled.op);
        let is_other_deletion = settled_text.is_none() && is_other_op;
        if is_other_text || is_other_deletion || R::has_flaw(Flaw::UnchangedAnnotationSupersedes) {
            Fate::Superseded
        } else {
            Fate::Unknown
        }
    }
}

impl Protection {
    /// Whether any client could have replaced an annotation from `earliest_ms` on, until this state was read
    /// again as `later`. Under a lock, only one of two changes can have succeeded.
    pub fn was_unlocked<R: Rules>(self, later: Protection, earliest_ms: u64) -> bool {
        let is_unlocked = self == later && self.lock.permits_deletion(earliest_ms, Bypass::None);
        is_unlocked || R::has_flaw(Flaw::SupersededChangeIgnoresLock)
    }

    /// The operation ID for a value that is written or sealed after this state was read.
    pub fn label(self, random: OpId) -> OpId {
        let mut op = random;
        if self.revision > 0 {
            op.0[..4].copy_from_slice(&LABEL);
            op.0[4..8].copy_from_slice(&self.revision.to_be_bytes());
        }
        op
    }

    /// Whether a reader must seal the value that `op` wrote before returning it.
    pub fn needs_seal<R: Rules>(self, op: OpId) -> bool {
        self.postdates(op) && !R::has_flaw(Flaw::AnnotationReadUnsealed)
    }

    /// Decides whether the value that `op` wrote can be replaced or deleted. The time is that of the coordinator, whose
    /// clock can be ahead by `skew_ms` before the replicas reject its writes.
    pub fn check_replacement<R: Rules>(self, op: OpId, now_ms: u64, skew_ms: u64, bypass: Bypass) -> Verdict {
        let earliest_ms =
            if R::has_flaw(Flaw::AnnotationLockTrustsClock) { now_ms } else { now_ms.saturating_sub(skew_ms) };
        if self.lock.permits_deletion(earliest_ms, bypass) {
            Verdict::Allow
        } else if self.postdates(op) && !R::has_flaw(Flaw::AnnotationDenialUnsealed) {
            // A denial reveals that the annotation exists, so the value must be sealed first.
            Verdict::Seal
        } else {
            Verdict::Deny
        }
    }

    /// Whether a writer can have read the value of `op` and then missed this lock.
    fn postdates(self, op: OpId) -> bool {
        let [a, b, c, d, e, f, g, h, ..] = op.0;
        let labelled = if [a, b, c, d] == LABEL { u32::from_be_bytes([e, f, g, h]) } else { 0 };
        self.lock != Lock::default() && labelled < self.revision
    }
}

/// Whether a writer that has found an annotation must read the version again before it checks the lock.
pub fn rereads_lock<R: Rules>() -> bool {
    !R::has_flaw(Flaw::LockReadBeforeAnnotation)
}

/// The guard of a write to an annotation. `read_op` is the operation ID of the live value that the writer read, if
/// there was one.
pub fn guard<R: Rules>(read_op: Option<OpId>) -> Guard {
    match read_op {
        _ if R::has_flaw(Flaw::AnnotationWriteUnguarded) => Guard::Object(Condition::default()),
        Some(op) => Guard::WrittenBy(op),
        None => Guard::Absent,
    }
}
