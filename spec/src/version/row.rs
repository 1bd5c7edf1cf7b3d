//! The rows of a [versioned key](super), and the value that they hold.

use serde::{Deserialize, Serialize};

use super::lock::{DefaultRetention, Lock};
use crate::block::RefersToBlocks;
use crate::flaw::{Flaw, Rules};
use crate::register::{Accepted, Content, OpId, Value};
use crate::stamp::Stamp;

/// Identifies a version of a key, and the row that stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum VersionId {
    /// The null version, which was written before versioning was enabled or while it was suspended.
    Null,
    /// The version that was written under this stamp while versioning was enabled.
    Stamped(Stamp),
}

/// Identifies one register of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RowId {
    /// The current row, which holds a copy of the current version.
    Current,
    /// The row of one version.
    Version(VersionId),
}

/// The content of a version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Body<P> {
    /// An object. The protocol never inspects the payload.
    Object(P),
    /// A delete marker.
    DeleteMarker,
}

/// Whether a version is visible to clients.
///
/// In the current row, this field determines the state in which a replica creates a missing version row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum State {
    /// The version was proposed for the current row, and the proposal may not have been chosen.
    Pending,
    /// The version exists.
    Live,
}

/// A version of a key. Version rows and the current row hold values of this type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version<P> {
    /// The ID that clients use.
    pub id: VersionId,
    /// The *creation stamp*, which orders the versions of a key. It is zero for a [legacy](Self::legacy) version.
    pub stamp: Stamp,
    /// Whether the version is visible.
    pub state: State,
    /// The object or delete marker.
    pub body: Body<P>,
    /// Retention and legal hold.
    pub lock: Lock,
    /// The number of changes to the lock or the payload. It must be stored with the version, because it distinguishes a
    /// change that restores earlier values from a replica that has missed all changes. Its highest bit is the version's
    /// [pin](super::pin), a flag that orders its deletion with the lifecycle expiry of older versions.
    pub revision: u32,
}

/// A version that a client wants to write, and that has no stamp yet.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NewVersion<P> {
    /// The object or delete marker.
    pub body: Body<P>,
    /// The lock that the request specifies.
    pub lock: Lock,
    /// The bucket's default retention, which applies if `lock` has no retention.
    pub default_retention: Option<DefaultRetention>,
}

impl VersionId {
    /// The stamp of a version other than the null version.
    pub fn stamp(self) -> Option<Stamp> {
        match self {
            VersionId::Null => None,
            VersionId::Stamped(stamp) => Some(stamp),
        }
    }
}

impl<P> Body<P> {
    /// Returns the payload, unless this is a delete marker.
    pub fn object(&self) -> Option<&P> {
        match self {
            Body::Object(payload) => Some(payload),
            Body::DeleteMarker => None,
        }
    }
}

impl<P: Value> NewVersion<P> {
    /// A version without a lock.
    pub fn unlocked(body: Body<P>) -> Self {
        NewVersion { body, lock: Lock::default(), default_retention: None }
    }

    /// Builds the version that an attempt writes under `stamp`. Delete markers are never locked.
    pub(super) fn to_version(&self, id: VersionId, stamp: Stamp, state: State) -> Version<P> {
        let default = self.default_retention.map(|default| default.starting_at(stamp));
        let lock = match self.body {
            Body::Object(_) => Lock { retention: self.lock.retention.or(default), ..self.lock },
            Body::DeleteMarker => Lock::default(),
        };
        Version { id, stamp, state, body: self.body.clone(), lock, revision: 0 }
    }
}

impl<P: Value> Version<P> {
    /// The null version of an object that was written before versioning was enabled. It is older than all other
    /// versions.
    pub fn legacy(payload: P) -> Self {
        NewVersion::unlocked(Body::Object(payload)).to_version(VersionId::Null, Stamp::ZERO, State::Live)
    }

    /// Whether the version was written before versioning was enabled.
    pub fn is_legacy(&self) -> bool {
        self.stamp == Stamp::ZERO
    }

    /// Whether the version is visible to clients.
    pub fn is_live(&self) -> bool {
        self.state == State::Live
    }

    /// Whether both values describe the same version, regardless of state and revision. Legacy versions share a stamp,
    /// so their payloads are compared.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.stamp == other.stamp && (!self.is_legacy() || self.head().body == other.head().body)
    }

    /// Whether this copy in the current row is up to date with the value in the version's row.
    pub(super) fn is_copy_of<R: Rules>(&self, stored: &Self) -> bool {
        let is_same_revision = self.revision == stored.revision || R::has_flaw(Flaw::CopyIgnoresRevision);
        let is_same_body = || self.body == stored.body || self.head().body == stored.head().body;
        let is_fresh = is_same_revision && self.lock == stored.lock && is_same_body();
        self.is_same(stored) && (is_fresh || R::has_flaw(Flaw::StaleCopyUnreported))
    }

    /// Whether this value of the current row is a null version that may not be in its row yet.
    pub(super) fn is_proposed_null(&self) -> bool {
        self.id == VersionId::Null && !self.is_live()
    }

    /// The next revision of the version.
    pub(super) fn revised(&self, body: Body<P>, lock: Lock) -> Self {
        Version { body, lock, revision: self.revision.wrapping_add(1), ..*self }
    }

    pub(super) fn with_state(self, state: State) -> Self {
        Version { state, ..self }
    }

    /// The value with which the version's row is created. Its ballot is the creation stamp if the version is live, and
    /// the preceding stamp if it is pending, so the live value supersedes the pending one and every update supersedes
    /// both.
    pub(super) fn initial_row(&self) -> Accepted<Self> {
        Accepted {
            ballot: match self.state {
                State::Live => self.stamp,
                State::Pending => predecessor(self.stamp),
            },
            op: op_id(self.stamp),
            base: None,
            content: Content::Value(self.clone()),
        }
    }
}

impl<P: Value> Value for Version<P> {
    fn head(&self) -> Self {
        Version {
            body: match &self.body {
                Body::Object(payload) => Body::Object(payload.head()),
                Body::DeleteMarker => Body::DeleteMarker,
            },
            ..*self
        }
    }

    fn is_whole(&self) -> bool {
        self.body.object().is_none_or(Value::is_whole)
    }

    fn is_versioned(&self) -> bool {
        !self.is_legacy()
    }

    fn is_marker(&self) -> bool {
        self.body.object().is_none()
    }
}

impl<P: RefersToBlocks> RefersToBlocks for Version<P> {
    fn names(&self, version: crate::row::VersionId) -> bool {
        self.body.object().is_some_and(|object| object.names(version))
    }
}

/// Returns the version that a row holds, whether it is pending or live.
pub(super) fn version_in<P: Value>(row: Option<&Accepted<Version<P>>>) -> Option<&Version<P>> {
    row?.content.live()
}

/// Returns the ballot of a row, or zero if the row is missing.
pub(super) fn ballot_of<V>(row: Option<&Accepted<V>>) -> Stamp {
    row.map_or(Stamp::ZERO, |row| row.ballot)
}

/// Derives an operation ID from a stamp. The ID is unique because no stamp is issued twice.
pub(super) fn op_id(stamp: Stamp) -> OpId {
    OpId(as_number(stamp).to_be_bytes())
}

pub(super) fn predecessor(stamp: Stamp) -> Stamp {
    from_number(as_number(stamp).saturating_sub(1))
}

pub(super) fn successor(stamp: Stamp) -> Stamp {
    from_number(as_number(stamp).saturating_add(1))
}

fn from_number(number: u128) -> Stamp {
    Stamp::new((number >> 64) as u64, number as u64)
}

fn as_number(stamp: Stamp) -> u128 {
    u128::from(stamp.time) << 64 | u128::from(stamp.by.0)
}
