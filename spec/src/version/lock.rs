//! Object Lock: retention periods and legal holds (model-checked as claim V5).
//!
//! A lock is part of its version's row. Changing the lock and deleting the version are therefore two compare-and-swap
//! operations on one register, and whichever is chosen second observes the first.
//!
//! The coordinator evaluates these rules on the promises of a quorum. Replicas do not evaluate them: a replica that
//! missed the lock would accept a tombstone that the others reject, and the row could then be neither read nor settled
//! until the lock expired.
//!
//! The time is the *earliest* clock among those promises, and the coordinator's own clock is not used. A retention
//! period can thus end early only if every clock of a quorum is ahead. A clock that is behind only delays a deletion.
//! Each replica reports its [due date](crate::date) as its clock.
//!
//! A version's *creation stamp* is the [stamp](Stamp) under which it was written.

use serde::{Deserialize, Serialize};

use crate::stamp::Stamp;

/// Determines who can override a retention period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Mode {
    /// A request with [`Bypass::Governance`] can delete the version, or change its retention in any way.
    Governance,
    /// No request can delete the version, and its retention can only be extended.
    Compliance,
}

/// A retention period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Retention {
    /// The mode, which determines whether the period can be bypassed.
    pub mode: Mode,
    /// When the period expires, in milliseconds since the Unix epoch.
    pub until_ms: u64,
}

/// The retention that a bucket applies to new versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DefaultRetention {
    /// The mode, which determines whether the period can be bypassed.
    pub mode: Mode,
    /// The length of the period, in milliseconds.
    pub period_ms: u64,
}

/// The protection of one version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Lock {
    /// The retention period, which may have expired.
    pub retention: Option<Retention>,
    /// A legal hold prevents deletion until it is removed, and cannot be bypassed.
    pub legal_hold: bool,
}

/// The protection that a request overrides. The caller checks the permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Bypass {
    /// The request overrides nothing.
    None,
    /// The request overrides retention in governance mode.
    Governance,
}

/// A requested change to a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LockChange {
    /// Replaces or removes the retention period.
    Retention(Option<Retention>, Bypass),
    /// Places or removes the legal hold.
    LegalHold(bool),
}

impl DefaultRetention {
    /// The retention of a version with this creation stamp. A stamp is never earlier than its issuer's clock, so the
    /// period starts at the later of that clock and the stamps that the coordinator has observed.
    pub fn starting_at(self, stamp: Stamp) -> Retention {
        Retention { mode: self.mode, until_ms: stamp.time.div_ceil(1000).saturating_add(self.period_ms) }
    }
}

impl Lock {
    /// Whether the version can be deleted at `now_ms`.
    pub fn permits_deletion(self, now_ms: u64, bypass: Bypass) -> bool {
        !self.legal_hold && self.binding_retention(now_ms, bypass).is_none()
    }

    /// Returns the lock after `change`, or `None` if the change is forbidden at `now_ms`. A retention period that has
    /// not expired and is not bypassed must keep its mode, and cannot be shortened.
    pub fn changed(self, change: LockChange, now_ms: u64) -> Option<Lock> {
        match change {
            LockChange::LegalHold(legal_hold) => Some(Lock { legal_hold, ..self }),
            LockChange::Retention(retention, bypass) => {
                let extends =
                    |old: Retention| retention.is_some_and(|new| new.mode == old.mode && new.until_ms >= old.until_ms);
                let is_allowed = self.binding_retention(now_ms, bypass).is_none_or(extends);
                is_allowed.then_some(Lock { retention, ..self })
            }
        }
    }

    fn binding_retention(self, now_ms: u64, bypass: Bypass) -> Option<Retention> {
        self.retention.filter(|retention| {
            let is_bypassed = retention.mode == Mode::Governance && bypass == Bypass::Governance;
            now_ms < retention.until_ms && !is_bypassed
        })
    }
}
