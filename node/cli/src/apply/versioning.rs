//! Plans the changes to the versioning and Object Lock of a bucket.

use trellis_admin::{BucketVersioning, DefaultRetention, NewVersioning, ObjectLock, VersioningStatus, routes};

use super::edit::Edit;
use crate::bucket::versioning::retention as format_retention;
use crate::declared::{DeclaredBucket, DeclaredRetention};

/// The change that gives a bucket the declared state, or the reason why that is impossible.
pub(super) fn plan(declared: &DeclaredBucket, current: BucketVersioning) -> Result<Option<Edit>, String> {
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
        let lock = retention.or(current.object_lock).unwrap_or_default();
        let line = match current.object_lock {
            // The request also enables versioning.
            None => format!("+ bucket {name}: Object Lock and versioning (permanent), {}", format_retention(lock)),
            Some(current_lock) if current_lock == lock => return Ok(None),
            Some(_) => format!("~ bucket {name}: {}", format_retention(lock)),
        };
        return Ok(Some(Edit::in_bucket(name, line, routes::SetObjectLock { bucket: name }, &lock)));
    }
    if retention.is_some_and(|lock| lock.default_retention.is_some()) {
        return Err(format!(
            "bucket {name} needs Object Lock for its `default_retention`; add `object_lock = true`, which cannot be undone"
        ));
    }
    let versioning = match (declared.versioning, current.versioning == Some(VersioningStatus::Enabled)) {
        (Some(true), false) => VersioningStatus::Enabled,
        (Some(false), true) => VersioningStatus::Suspended,
        _ => return Ok(None),
    };
    let line = format!("~ bucket {name}: versioning {versioning}");
    Ok(Some(Edit::in_bucket(name, line, routes::SetVersioning { bucket: name }, &NewVersioning { versioning })))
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
