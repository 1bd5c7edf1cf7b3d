//! Object Lock: the retention and the legal hold of one version.
//!
//! A write carries the requested lock in its metadata. The store applies the bucket's default retention if
//! the write has no retention, and returns the lock in the metadata of reads. A copy never inherits the lock of its
//! source.
//!
//! The lock is part of [`Metadata::internal`], the internal metadata that the server stores with an object.

use serde::{Deserialize, Serialize};

use super::{Metadata, Timestamp};
use crate::error::StoreError;

/// The header with the retention mode, and its name in [`Metadata::internal`].
pub const MODE: &str = "x-amz-object-lock-mode";
/// The header with the end of the retention. In [`Metadata::internal`], its value is in milliseconds since the Unix
/// epoch.
pub const RETAIN_UNTIL: &str = "x-amz-object-lock-retain-until-date";
/// The header with the status of the legal hold, and its name in [`Metadata::internal`].
pub const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";

/// Who can override a retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Mode {
    /// A caller with `s3:BypassGovernanceRetention`.
    Governance,
    /// No caller.
    Compliance,
}

/// Protects a version from deletion until a date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Retention {
    /// Who can override the retention.
    pub mode: Mode,
    /// The first moment at which the version is no longer protected.
    pub until: Timestamp,
}

/// The protection of one version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Lock {
    /// The retention, which may have expired.
    pub retention: Option<Retention>,
    /// Whether a legal hold is in place. It has no end date and cannot be bypassed.
    pub legal_hold: bool,
}

/// The retention that a request overrides. The S3 server has checked the permission.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Bypass {
    /// No retention.
    #[default]
    None,
    /// Retention in [`Mode::Governance`].
    Governance,
}

/// A change to the lock of an existing version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LockChange {
    /// Replaces or removes the retention.
    Retention(Option<Retention>, Bypass),
    /// Places or removes the legal hold.
    LegalHold(bool),
}

impl Mode {
    /// The name in S3 requests and responses.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Governance => "GOVERNANCE",
            Mode::Compliance => "COMPLIANCE",
        }
    }

    /// The inverse of [`name`](Self::name).
    pub fn parse(name: &str) -> Option<Mode> {
        [Mode::Governance, Mode::Compliance].into_iter().find(|mode| mode.name() == name)
    }
}

impl Lock {
    /// The lock in an object's metadata.
    pub fn from_metadata(metadata: &Metadata) -> Lock {
        let value = |name: &str| metadata.internal.get(name).map(String::as_str);
        let mode = value(MODE).and_then(Mode::parse);
        let until = value(RETAIN_UNTIL).and_then(|ms| ms.parse().ok().map(Timestamp::from_ms));
        Lock {
            retention: mode.zip(until).map(|(mode, until)| Retention { mode, until }),
            legal_hold: value(LEGAL_HOLD) == Some("ON"),
        }
    }

    /// Removes the lock from an object's metadata and returns it.
    pub fn take_from(metadata: &mut Metadata) -> Lock {
        let lock = Lock::from_metadata(metadata);
        Lock::default().write_to(metadata);
        lock
    }

    /// Replaces the lock in an object's metadata.
    pub fn write_to(&self, metadata: &mut Metadata) {
        let values = [
            (MODE, self.retention.map(|retention| retention.mode.name().to_owned())),
            (RETAIN_UNTIL, self.retention.map(|retention| retention.until.ms().to_string())),
            (LEGAL_HOLD, self.legal_hold.then(|| "ON".to_owned())),
        ];
        for (name, value) in values {
            match value {
                Some(value) => metadata.internal.insert(name.to_owned(), value),
                None => metadata.internal.remove(name),
            };
        }
    }

    /// Whether there is neither a retention nor a legal hold.
    pub fn is_none(&self) -> bool {
        *self == Lock::default()
    }

    /// Fails with [`StoreError::ObjectLocked`] if the version must not be deleted at the time `now`.
    pub fn check_delete(&self, now: Timestamp, bypass: Bypass) -> Result<(), StoreError> {
        if self.legal_hold || self.effective_retention(now, bypass).is_some() {
            Err(StoreError::ObjectLocked)
        } else {
            Ok(())
        }
    }

    /// The lock after a change at the time `now`. A retention that is in force and not bypassed can only be extended in
    /// the same mode; anything else fails with [`StoreError::ObjectLocked`].
    pub fn changed(self, change: LockChange, now: Timestamp) -> Result<Lock, StoreError> {
        match change {
            LockChange::LegalHold(legal_hold) => Ok(Lock { legal_hold, ..self }),
            LockChange::Retention(retention, bypass) => {
                let extends =
                    |old: Retention| retention.is_some_and(|new| new.mode == old.mode && new.until >= old.until);
                if self.effective_retention(now, bypass).is_none_or(extends) {
                    Ok(Lock { retention, ..self })
                } else {
                    Err(StoreError::ObjectLocked)
                }
            }
        }
    }

    fn effective_retention(&self, now: Timestamp, bypass: Bypass) -> Option<Retention> {
        let is_bypassed = |mode| mode == Mode::Governance && bypass == Bypass::Governance;
        self.retention.filter(|retention| now < retention.until && !is_bypassed(retention.mode))
    }
}
