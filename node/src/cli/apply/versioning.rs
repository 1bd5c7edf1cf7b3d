//! Plans the changes to the versioning and Object Lock of a bucket.

use trellis_admin::{BucketVersioning, DefaultRetention, ObjectLock, VersioningStatus};

use super::file::{WantedBucket, WantedRetention};

/// One request that changes versioning or Object Lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VersioningEdit {
    Status(VersioningStatus),
    /// Also enables versioning.
    EnableLock(ObjectLock),
    Retention(ObjectLock),
}

/// The change that gives a bucket the wanted state, or the reason why that is impossible.
pub(super) fn plan(wanted: &WantedBucket, now: BucketVersioning) -> Result<Option<VersioningEdit>, String> {
    let name = &wanted.name;
    if wanted.object_lock == Some(false) && now.object_lock.is_some() {
        return Err(format!(
            "Object Lock cannot be disabled in bucket {name}; remove `object_lock = false`, and use `default_retention = {{}}` \
             to stop locking new versions"
        ));
    }
    let retention = wanted.default_retention.map(configuration).transpose();
    let retention = retention.map_err(|problem| format!("bucket {name}: {problem}"))?;

    if wanted.object_lock == Some(true) || now.object_lock.is_some() {
        if wanted.versioning == Some(false) {
            return Err(format!(
                "bucket {name} cannot have `versioning = false`, because Object Lock requires versioning; set it to true"
            ));
        }
        return Ok(match now.object_lock {
            None => Some(VersioningEdit::EnableLock(retention.unwrap_or_default())),
            Some(present) => retention.filter(|new| *new != present).map(VersioningEdit::Retention),
        });
    }
    if retention.is_some_and(|lock| lock.default_retention.is_some()) {
        return Err(format!(
            "bucket {name} needs Object Lock for its `default_retention`; add `object_lock = true`, which cannot be undone"
        ));
    }
    let status = match (wanted.versioning, now.versioning == Some(VersioningStatus::Enabled)) {
        (Some(true), false) => Some(VersioningStatus::Enabled),
        (Some(false), true) => Some(VersioningStatus::Suspended),
        _ => None,
    };
    Ok(status.map(VersioningEdit::Status))
}

fn configuration(WantedRetention { mode, days, years }: WantedRetention) -> Result<ObjectLock, String> {
    if mode.is_none() && days.or(years).is_some() {
        return Err("a default retention needs `mode = \"governance\"` or `mode = \"compliance\"`".to_owned());
    }
    let default_retention = mode.map(|mode| DefaultRetention { mode, days, years });
    let lock = ObjectLock { default_retention };
    lock.validate().map_err(|error| error.message)?;
    Ok(lock)
}
