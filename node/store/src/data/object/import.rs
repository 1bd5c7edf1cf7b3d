//! Imported objects, which keep the modification time that they had in another store.
//!
//! Only the displayed time changes. The version's stamp, which determines its order and the start of a default retention,
//! is the time of the write as usual.

use trellis_cluster::{KeyCommand, KeyOutcome};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::object::import::LAST_MODIFIED;
use trellis_spec::register::Fetch;
use trellis_spec::row::Object;
use trellis_spec::version::Window;

use super::attributes::Headers;
use crate::data::versions::{Versions, unexpected};

/// The header of an imported object's row that holds the time of its write, in milliseconds since the Unix epoch.
pub(super) const IMPORTED_MS: &str = "x-trellis-imported-ms";
/// The number of version rows that the search for a key's newest object reads in one request.
const WINDOW_ROWS: u32 = 64;

/// When an object was written to this cluster. This is later than its modification time if it was imported.
pub(crate) fn written_ms(object: &Object) -> u64 {
    let imported_ms = object.headers.get(IMPORTED_MS).and_then(|text| text.parse().ok());
    object.modified_ms.max(imported_ms.unwrap_or(0))
}

/// Passes the time that a multipart upload requested on to its object, for [`apply`].
pub(crate) fn inherit(upload: &Headers, object: &mut Object) {
    if let Some(time) = upload.get(LAST_MODIFIED) {
        object.headers.insert(LAST_MODIFIED.to_owned(), time.clone());
    }
}

/// Gives a new object the modification time that its headers request, if they request one.
pub(crate) async fn apply(
    versions: &Versions,
    bucket: &BucketInfo,
    key: &ObjectKey,
    object: &mut Object,
) -> Result<(), StoreError> {
    let Some(requested_ms) = object.headers.remove(LAST_MODIFIED).and_then(|text| text.parse::<u64>().ok()) else {
        return Ok(());
    };
    let now_ms = object.modified_ms;
    // The protection of annotations relies on no version being older than its object (`versions_of_object`). The error
    // is temporary, so a client whose clock is slightly ahead succeeds with a retry.
    if requested_ms > now_ms {
        let message = "the requested modification time is in the future; check the clocks of both stores";
        return Err(StoreError::Unavailable(message.to_owned()));
    }
    // Clients sort versions by time, so a version must not appear older than the one that it replaces.
    object.modified_ms = match newest_object_ms(versions, bucket, key).await? {
        Some(previous_ms) if previous_ms > requested_ms => previous_ms.saturating_add(1).min(now_ms),
        Some(_) | None => requested_ms,
    };
    object.headers.insert(IMPORTED_MS.to_owned(), now_ms.to_string());
    Ok(())
}

/// The modification time of the newest version that is not a delete marker; `None` in a bucket without versioning.
#[boxed]
async fn newest_object_ms<'a>(
    versions: &'a Versions,
    bucket: &'a BucketInfo,
    key: &'a ObjectKey,
) -> Result<Option<u64>, StoreError> {
    if versions.buckets.versioning(bucket).await?.is_none() {
        return Ok(None);
    }
    let Some(current) = versions.find(bucket, key, None, Fetch::Metadata).await? else {
        return Ok(None);
    };
    if let Some(object) = current.body.object() {
        return Ok(Some(object.modified_ms));
    }
    let mut window = Window::newest(WINDOW_ROWS);
    loop {
        let KeyOutcome::Listed(listing) = versions.run(bucket, key, KeyCommand::List(window)).await? else {
            return Err(unexpected());
        };
        let newest = listing.versions.iter().find_map(|version| version.body.object());
        match (newest, listing.bound) {
            (None, Some(bound)) => window = Window::at_or_below(bound, WINDOW_ROWS),
            (newest, _) => return Ok(newest.map(|object| object.modified_ms)),
        }
    }
}
