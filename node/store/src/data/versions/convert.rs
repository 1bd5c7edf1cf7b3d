//! Conversions between the version IDs and locks of S3 and those of the protocol.
//!
//! In the protocol, the ID of a version is the [stamp](trellis_spec::stamp) under which it was created: a unique
//! timestamp.

use trellis_s3api::error::StoreError;
use trellis_s3api::object::lock::{self as s3, LEGAL_HOLD, MODE, RETAIN_UNTIL};
use trellis_s3api::object::version::VersionId as S3VersionId;
use trellis_s3api::object::{Metadata, Timestamp};
use trellis_spec::row::Object;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::lock::{Bypass, Lock, LockChange, Mode, Retention};
use trellis_spec::version::{Body, Version, VersionId, Window};

use crate::buckets::versioning::stored_mode;
use crate::data::object::attributes::Headers;

/// The ID that clients see: `null`, or the creation stamp as 32 hexadecimal digits.
pub fn client_id(id: VersionId) -> S3VersionId {
    let text = id.stamp().map(|stamp| format!("{:016x}{:016x}", stamp.time, stamp.by.0));
    text.and_then(|text| S3VersionId::parse(&text)).unwrap_or_else(S3VersionId::null)
}

/// The inverse of [`client_id`].
pub fn stored_id(id: &S3VersionId) -> Result<VersionId, StoreError> {
    if id.is_null() {
        return Ok(VersionId::Null);
    }
    let number = u128::from_str_radix(id.as_str(), 16).ok().filter(|number| *number != 0);
    let stored = number.map(|number| VersionId::Stamped(Stamp::new((number >> 64) as u64, number as u64)));
    stored.filter(|stored| client_id(*stored) == *id).ok_or(StoreError::InvalidVersionId)
}

/// The version ID marker with which a listing resumes at the version `id` itself, rather than after it. It is the ID of
/// the next higher stamp.
pub(crate) fn marker_before(id: &S3VersionId) -> Option<S3VersionId> {
    let stamp = stored_id(id).ok()?.stamp()?;
    Some(client_id(VersionId::Stamped(Window::at_or_below(stamp, 1).below?)))
}

/// When a version was written. A delete marker has no time other than its stamp.
pub(crate) fn modified<P>(version: &Version<P>, modified_ms: impl FnOnce(&P) -> u64) -> Timestamp {
    Timestamp::from_ms(version.body.object().map_or(version.stamp.time / 1000, modified_ms))
}

/// The error for a request that addresses this delete marker.
pub(crate) fn delete_marker(marker: &Version<Object>) -> StoreError {
    StoreError::DeleteMarker { version: client_id(marker.id), modified: modified(marker, |object| object.modified_ms) }
}

pub(crate) fn is_delete_marker<P>(version: &Version<P>) -> bool {
    matches!(version.body, Body::DeleteMarker)
}

/// Adds a version's ID and lock to its metadata.
pub(crate) fn describe_version(metadata: &mut Metadata, id: VersionId, lock: Lock) {
    client_id(id).write_to(metadata);
    let retention = lock.retention.map(|Retention { mode, until_ms }| s3::Retention {
        mode: match mode {
            Mode::Governance => s3::Mode::Governance,
            Mode::Compliance => s3::Mode::Compliance,
        },
        until: Timestamp::from_ms(until_ms),
    });
    let legal_hold = lock.legal_hold;
    s3::Lock { retention, legal_hold }.write_to(metadata);
}

/// Removes the lock that a write requested from the headers of its object.
pub(crate) fn take_lock(headers: &mut Headers) -> Lock {
    let names = [MODE, RETAIN_UNTIL, LEGAL_HOLD].into_iter();
    let lock = s3::Lock::from_metadata(&Metadata {
        internal: names.filter_map(|name| headers.remove_entry(name)).collect(),
        ..Metadata::default()
    });
    Lock { retention: lock.retention.map(stored_retention), legal_hold: lock.legal_hold }
}

pub(crate) fn stored_bypass(bypass: s3::Bypass) -> Bypass {
    match bypass {
        s3::Bypass::None => Bypass::None,
        s3::Bypass::Governance => Bypass::Governance,
    }
}

pub(crate) fn stored_change(change: s3::LockChange) -> LockChange {
    match change {
        s3::LockChange::Retention(retention, bypass) => {
            LockChange::Retention(retention.map(stored_retention), stored_bypass(bypass))
        }
        s3::LockChange::LegalHold(is_held) => LockChange::LegalHold(is_held),
    }
}

fn stored_retention(retention: s3::Retention) -> Retention {
    Retention { mode: stored_mode(retention.mode), until_ms: retention.until.ms() }
}
