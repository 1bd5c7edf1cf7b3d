//! Removes a content-addressed bucket that does not allow deletion, together with its objects.
//!
//! In a content-addressed bucket, every key ends in the hash of its object. If deletion is not allowed, no client can
//! empty the bucket, so this is the only way to free its space. Each request deletes one page of objects, and the last
//! request deletes the bucket. The node keeps no state between requests.
//!
//! A bucket cannot be deleted while it has items of the K2V key-value API, or while the cluster reconciles its buckets
//! with the data that survived a forced layout (`docs/design/forced-layouts.md`). Each request checks for both before
//! it changes anything. The first request also checks that every shard (key range) of the bucket has a quorum.

use std::ops::Bound;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use trellis_env::{CollectTree, boxed};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{ObjectKey, hex};
use trellis_s3api::settings::consistency::Consistency;
use trellis_s3api::settings::quota::Quota;
use trellis_s3api::settings::{Setting, Settings, SettingsChange};
use trellis_s3api::store::items::{ItemStore, KeyRange};
use trellis_s3api::store::scan::Scan;
use trellis_s3api::store::versions::DeleteObject;
use trellis_s3api::store::{ObjectStore, Origin};
use trellis_store::ClusterStore;

use crate::context::AdminContext;
use crate::error::AdminError;

/// The number of objects that one request deletes. It is small enough that the request ends before the client's
/// timeout, even between distant sites.
const PAGE_OBJECTS: usize = 256;
const CONCURRENT_DELETES: usize = 32;

/// A request to delete the next page of a bucket's objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PurgeRequest {
    /// The ID of the bucket. It prevents a late request from purging a new bucket with the same name.
    pub id: String,
    /// The cursor of the previous response. Null or omitted in the first request.
    pub cursor: Option<String>,
}

/// The progress of a purge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PurgePage {
    /// The number of objects that this request deleted.
    pub objects: u64,
    /// The cursor for the next request. Null once the bucket is deleted.
    pub cursor: Option<String>,
}

#[boxed]
pub(crate) async fn purge(
    context: &AdminContext,
    bucket: &BucketInfo,
    PurgeRequest { id, cursor }: PurgeRequest,
) -> Result<PurgePage, AdminError> {
    let store = context.store();
    let name = &bucket.name;
    if id != hex(&bucket.id.0) {
        let message = format!("bucket {name} does not have the ID {id:?}; see `trellis bucket show {name} --json`");
        return Err(AdminError::conflict(message));
    }
    let settings = store.buckets.settings_uncached(bucket).await?;
    if !settings.forbids_deletion() {
        return Err(AdminError::conflict(not_purgeable_message(name.as_str())));
    }
    let origin = Origin::new(bucket.owner.clone());
    store.require_reconciled().await?;
    require_no_items(store, bucket).await?;
    if cursor.is_none() {
        let availability = store.require_all_shards(bucket).await;
        availability.map_err(|error| {
            with_bucket_state(error.into(), "a shard of the bucket is unavailable, so nothing was deleted")
        })?;
    }
    stop_writes(store, &origin, bucket, &settings).await?;
    let page = delete_page(store, &origin, bucket, cursor).await;
    let state = "the bucket is partly purged, and its quota now rejects new objects";
    page.map_err(|error| with_bucket_state(error.into(), state))
}

/// Prefixes the error with the state in which it leaves the bucket.
fn with_bucket_state(error: AdminError, state: &str) -> AdminError {
    AdminError { message: format!("{state}: {}", error.message), ..error }
}

/// Deletes the objects that follow `cursor`, and the bucket after the last of them.
async fn delete_page(
    store: &ClusterStore,
    origin: &Origin,
    bucket: &BucketInfo,
    cursor: Option<String>,
) -> Result<PurgePage, StoreError> {
    let scan = Scan {
        prefix: String::new(),
        from: cursor.map_or(Bound::Unbounded, Bound::Excluded),
        limit: PAGE_OBJECTS,
        until: None,
    };
    let page = store.scan(bucket, scan).await?;
    let keys: Vec<ObjectKey> = page.entries.into_iter().map(|entry| entry.key).collect();
    let objects = keys.len() as u64;
    let delete =
        |key| async move { store.delete_object(origin, bucket, &key, DeleteObject::default()).await.map(drop) };
    let deletes = stream::iter(keys).map(delete).buffer_unordered(CONCURRENT_DELETES);
    deletes.try_collect::<()>().await?;
    let cursor = page.resume;
    if cursor.is_none() {
        store.delete_bucket(origin, bucket).await?;
    }
    Ok(PurgePage { objects, cursor })
}

/// Disables local reads, sets a quota of zero objects, and waits until every node applies these settings. If a K2V item
/// was written in the meantime, restores the previous settings and fails.
async fn stop_writes(
    store: &ClusterStore,
    origin: &Origin,
    bucket: &BucketInfo,
    settings: &Settings,
) -> Result<(), AdminError> {
    // Local reads, which one replica serves without a quorum, assume that objects never disappear. New objects or K2V
    // items would keep the bucket from becoming empty.
    let mut change = Consistency::default().change(settings);
    let no_objects = Quota { objects: Some(0), bytes: None };
    change.extend(no_objects.change());
    let current_value = |setting: &Setting| (*setting, settings.get(*setting).map(str::to_owned));
    let undo: SettingsChange = change.keys().map(current_value).collect_tree();
    if change == undo {
        return Ok(());
    }
    store.change_settings(origin, bucket, change).await?;
    store.wait_for_cached_settings().await;
    let result = require_no_items(store, bucket).await;
    if result.is_err() {
        store.change_settings(origin, bucket, undo).await?;
    }
    result
}

async fn require_no_items(store: &ClusterStore, bucket: &BucketInfo) -> Result<(), AdminError> {
    let mut range = KeyRange::default();
    loop {
        let page = store.read_index(bucket, &range, PAGE_OBJECTS).await?;
        if let Some((partition, _)) = page.entries.first() {
            let message = format!(
                "bucket {0} has K2V items, for example under the partition key {partition:?}, and cannot be deleted with \
                 them; run `trellis bucket delete-items {0}` first",
                bucket.name
            );
            return Err(AdminError::conflict(message));
        }
        range.start = page.next;
        if range.start.is_none() {
            return Ok(());
        }
    }
}

/// The error for a bucket whose objects clients can delete.
pub fn not_purgeable_message(bucket: &str) -> String {
    format!(
        "only a content-addressed bucket that does not allow deletion can be purged; empty {bucket} with an S3 client, \
         then run `trellis bucket delete {bucket}`"
    )
}
