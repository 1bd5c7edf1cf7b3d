//! Deletion of an encryption key while objects are being written with it (model-checked as claim `key-deletion`).
//!
//! A write that takes effect after its key was erased would replace a readable object with an unreadable one. A writer
//! can pause for any length of time, and so can its messages, so waiting does not prevent this. Instead, each side
//! records its own action before it checks for that of the other side:
//!
//! - A writer durably records an *intent*, which names the row and the last stamp under which it will propose. It then
//!   reads the key linearizably, and proposes only if the key is active.
//! - A deletion marks the key as being deleted, and then lists the intents. It fences each one by
//!   [settling](crate::register::Settle) the row above that last stamp ([`Inquiry`](crate::block::Inquiry)). Only then
//!   does it erase the key.
//!
//! Either the writer sees the mark, or the deletion sees the intent. A fenced write has either taken effect already or
//! never will.
//!
//! A version under Object Lock must stay readable, and placing a lock is a write like any other. No lock can therefore
//! appear after the fence, and the deletion scans for locked versions at that point. If it finds one, it removes the
//! mark instead of erasing the key. It also scans before it marks the key, so that a deletion that is bound to fail
//! rejects no writes.

use crate::flaw::{Flaw, Rules};
use crate::version::lock::{Bypass, Lock};

/// The state of an encryption key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum KeyState {
    /// New objects may use it.
    Active,
    /// A deletion has marked it. Existing objects are still readable.
    Marked,
    /// It no longer exists.
    Erased,
}

/// The admission of one write that uses a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Admission {
    has_intent: bool,
    key: Option<KeyState>,
}

/// The next step of a writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdmissionStep {
    /// Write the intent to a majority.
    RecordIntent,
    /// Read the key linearizably, bypassing any cache.
    ReadKey,
    /// Propose the row, under no stamp later than the one in the intent.
    Propose,
    /// Fail the write without proposing.
    Reject,
}

impl Admission {
    /// The next step.
    pub fn step<R: Rules>(self) -> AdmissionStep {
        match (self.has_intent, self.key) {
            (false, None) if R::has_flaw(Flaw::KeyReadBeforeIntent) => AdmissionStep::ReadKey,
            (false, _) => AdmissionStep::RecordIntent,
            (true, None) => AdmissionStep::ReadKey,
            (true, Some(KeyState::Active)) => AdmissionStep::Propose,
            (true, Some(KeyState::Marked)) if R::has_flaw(Flaw::MarkedKeyAdmitsWrites) => AdmissionStep::Propose,
            (true, Some(KeyState::Marked | KeyState::Erased)) => AdmissionStep::Reject,
        }
    }

    /// Records that a majority holds the intent.
    pub fn on_recorded(&mut self) {
        self.has_intent = true;
    }

    /// Records the state in which the key was read.
    pub fn on_key(&mut self, key: KeyState) {
        self.key = Some(key);
    }
}

/// The outcome of a write, as far as its writer can determine it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteEnd {
    /// It was never proposed, or a majority has decided it.
    Decided,
    /// A proposal may still take effect.
    Unknown,
}

/// Whether a writer may overwrite the intent of an earlier write with that of the next one.
pub fn may_reuse_intent<R: Rules>(outcome: WriteEnd) -> bool {
    outcome == WriteEnd::Decided || R::has_flaw(Flaw::UndecidedIntentReused)
}

/// Whether a version with this lock prevents the deletion of its key. `now_ms` is the clock of the deleting node, which
/// may be ahead by `skew_ms`. Retention in governance mode is not bypassed.
pub fn protects_key(lock: Lock, now_ms: u64, skew_ms: u64) -> bool {
    !lock.permits_deletion(now_ms.saturating_sub(skew_ms), Bypass::None)
}

/// The deletion of one key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Deletion {
    is_marked: bool,
    is_listed: bool,
    is_fenced: bool,
    /// The number of scans that found no lock.
    scans: u8,
    has_found_lock: bool,
}

/// The next step of a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletionStep {
    /// Scan every bucket with Object Lock, on a quorum, for a version of this key whose lock [protects
    /// it](protects_key).
    ScanLocks,
    /// Mark the key, by compare-and-swap.
    Mark,
    /// List the intents that name the key.
    ListIntents,
    /// Settle the row of every listed intent above the intent's last stamp.
    Fence,
    /// Erase the key, by compare-and-swap on the marked value.
    Erase,
    /// Remove the mark, if there is one, by compare-and-swap, and fail. A concurrent deletion then fails to erase the
    /// key.
    Abandon,
}

impl Deletion {
    /// The next step.
    pub fn step<R: Rules>(self) -> DeletionStep {
        if self.has_found_lock {
            DeletionStep::Abandon
        } else if self.scans == 0 {
            DeletionStep::ScanLocks
        } else if !self.is_listed && (self.is_marked || R::has_flaw(Flaw::IntentsListedBeforeMark)) {
            DeletionStep::ListIntents
        } else if !self.is_marked {
            DeletionStep::Mark
        } else if self.scans == 1 && R::has_flaw(Flaw::LocksScannedBeforeFence) {
            DeletionStep::ScanLocks
        } else if !self.is_fenced && !R::has_flaw(Flaw::KeyErasedWithoutFence) {
            DeletionStep::Fence
        } else if self.scans == 1 {
            DeletionStep::ScanLocks
        } else {
            DeletionStep::Erase
        }
    }

    /// Records that a scan has found a locked version.
    pub fn on_lock_found(&mut self) {
        self.has_found_lock = true;
    }

    /// Records that `step` has succeeded. A scan succeeds if it finds no locked version.
    pub fn on_done(&mut self, step: DeletionStep) {
        match step {
            DeletionStep::Mark => self.is_marked = true,
            DeletionStep::ListIntents => self.is_listed = true,
            DeletionStep::Fence => self.is_fenced = true,
            DeletionStep::ScanLocks => self.scans = self.scans.saturating_add(1),
            DeletionStep::Erase | DeletionStep::Abandon => {}
        }
    }
}
