//! Plans the changes to the versioning and Object Lock of a bucket.

use trellis_admin::{BucketVersioning, DefaultRetention, ObjectLock, VersioningStatus};

use super::file::{DeclaredBucket, DeclaredRetention};

/// One request that changes versioning or Object Lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VersioningEdit {
    Status(VersioningStatus),
    /// Also enables versioning.
    EnableLock(ObjectLock),
    Retention(ObjectLock),
}

/// The change that gives a bucket the declared state, or the reason why that is impossible.
pub(super) fn plan(declared: &DeclaredBucket, current: BucketVersioning) -> Result<Option<VersioningEdit>, String> {
    let name = &declared.name;
    if declared.object_lock == Some(false) && current.object_lock.is_some() {
        return Err(format!(
            "Object Lock cannot be disabled in bucket {name}; remove `object_lock = false`, and use `default_retention = {{}}` \
             to stop locking new versions"
        ));
    }
    let retention = declared.default_retention.map(configuration).transpose();
    let retention = retention.map_err(|problem| format!("bucket {name}: {problem}"))?;

    if declared.object_lock == Some(true) || current.object_lock.is_some() {
        if declared.versioning == Some(false) {
            return Err(format!(
                "bucket {name} cannot have `versioning = false`, because Object Lock requires versioning; set it to true"
            ));
        }
        return Ok(match current.object_lock {
            None => Some(VersioningEdit::EnableLock(retention.unwrap_or_default())),
            Some(current_lock) => {
                retention.filter(|declared_lock| *declared_lock != current_lock).map(VersioningEdit::Retention)
            }
        });
    }
    if retention.is_some_and(|lock| lock.default_retention.is_some()) {
        return Err(format!(
            "bucket {name} needs Object Lock for its `default_retention`; add `object_lock = true`, which cannot be undone"
        ));
    }
    let status = match (declared.versioning, current.versioning == Some(VersioningStatus::Enabled)) {
        (Some(true), false) => Some(VersioningStatus::Enabled),
        (Some(false), true) => Some(VersioningStatus::Suspended),
        _ => None,
    };
    Ok(status.map(VersioningEdit::Status))
}

fn configuration(DeclaredRetention { mode, days, years }: DeclaredRetention) -> Result<ObjectLock, String> {
    if mode.is_none() && days.or(years).is_some() {
        return Err("a default retention needs `mode = \"governance\"` or `mode = \"compliance\"`".to_owned());
    }
    let default_retention = mode.map(|mode| DefaultRetention { mode, days, years });
    let lock = ObjectLock { default_retention };
    lock.validate().map_err(|error| error.message)?;
    Ok(lock)
}
