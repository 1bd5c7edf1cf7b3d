//! Removes a bucket without Object Lock, together with its objects, versions and delete markers.
//!
//! Each request deletes one page, and the last request deletes the bucket, and thereby its multipart uploads. The node
//! keeps no state between requests.
//!
//! A bucket cannot be deleted while it has items of the K2V key-value API, or while the cluster reconciles its buckets
//! with the data that survived a forced layout (`docs/design/forced-layouts.md`). Each request checks for both before
//! it changes anything. The first request also checks that every shard (key range) of the bucket has a quorum.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use trellis_env::{CollectTree, boxed};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{ObjectKey, hex};
use trellis_s3api::settings::consistency::Consistency;
use trellis_s3api::settings::quota::Quota;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::settings::{Setting, Settings, SettingsChange};
use trellis_s3api::store::items::{ItemStore, KeyRange};
use trellis_s3api::store::versions::{DeleteObject, VersionBound, VersionScan};
use trellis_s3api::store::{ObjectStore, Origin};
use trellis_store::ClusterStore;

use crate::api::arguments::Verbatim;
use crate::context::AdminContext;
use crate::error::AdminError;

/// The number of versions that one request lists.
const PAGE_OBJECTS: usize = 256;
/// The number of keys that are deleted concurrently. The versions of one key are not, because their deletions would conflict.
const CONCURRENT_DELETES: usize = 32;
/// The time after which a request starts no further deletion of a key's versions. It must end before the timeout of its
/// client, even between distant sites.
const PAGE_TIME: Duration = Duration::from_secs(15);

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
    /// The number of objects, versions and delete markers that this request deleted.
    pub objects: u64,
    /// The cursor for the next request. Null once the bucket is deleted.
    pub cursor: Option<String>,
}

/// The position of a purge. Clients get it as opaque text.
#[derive(Clone, Serialize, Deserialize)]
struct Cursor {
    pass: Pass,
    key: Bound<String>,
    /// The version of the key after which the listing continues.
    version: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Pass {
    /// Noncurrent versions are deleted first. Otherwise each would become current for a while, or until an interrupted
    /// purge continues, and a public bucket would serve content that its owner had deleted.
    Noncurrent,
    All,
}

impl Cursor {
    fn start(pass: Pass) -> Cursor {
        Cursor { pass, key: Bound::Unbounded, version: None }
    }

    fn at(pass: Pass, bound: VersionBound) -> Cursor {
        match bound {
            VersionBound::Key(key) => Cursor { pass, key, version: None },
            VersionBound::After(key, id) => Cursor { pass, key: Bound::Included(key), version: Some(id.to_string()) },
        }
    }

    fn bound(&self) -> VersionBound {
        match (self.key.clone(), self.version.as_deref().and_then(VersionId::parse)) {
            (Bound::Included(key), Some(id)) => VersionBound::After(key, id),
            (key, _) => VersionBound::Key(key),
        }
    }
}

/// Fails unless a bucket may be purged under the name `requested`.
pub fn check_purge(requested: &str, own_name: &str, has_object_lock: bool) -> Result<(), AdminError> {
    if requested != own_name {
        return Err(AdminError::conflict(format!(
            "{requested} is an alias of bucket {own_name}, and a purge requires the bucket's own name; to remove only the \
             alias, run `trellis bucket alias {own_name} {requested} --remove`"
        )));
    }
    if has_object_lock {
        return Err(AdminError::conflict(format!(
            "bucket {own_name} has Object Lock, so it cannot be purged; delete its versions with an S3 client once their \
             locks allow it, then run `trellis bucket delete {own_name}`"
        )));
    }
    Ok(())
}

#[boxed]
pub(crate) async fn purge(
    context: &AdminContext,
    Verbatim(name): Verbatim<'_>,
    PurgeRequest { id, cursor }: PurgeRequest,
) -> Result<PurgePage, AdminError> {
    let store = context.store();
    let bucket = &super::find(context, name).await?;
    if id != hex(&bucket.id.0) {
        let message = format!("bucket {name} does not have the ID {id:?}; see `trellis bucket show {name} --json`");
        return Err(AdminError::conflict(message));
    }
    let cursor: Option<Cursor> = (cursor.as_deref().map(serde_json::from_str).transpose())
        .map_err(|_| AdminError::invalid("the cursor is not that of a previous response; start again without one"))?;
    let settings = store.buckets.settings_uncached(bucket).await?;
    // The owner can enable Object Lock at any time, so every page checks it. Within a page, the deletions do not bypass a lock.
    check_purge(name, bucket.name.as_str(), settings.object_lock().is_some())?;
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
    let first_pass = if settings.versioning() == Versioning::Unversioned { Pass::All } else { Pass::Noncurrent };
    let page = delete_page(context, &origin, bucket, cursor.unwrap_or(Cursor::start(first_pass))).await;
    let state = "the bucket is partly purged, and its quota now rejects new objects";
    page.map_err(|error| with_bucket_state(error, state))
}

/// Prefixes the error with the state in which it leaves the bucket.
fn with_bucket_state(error: AdminError, state: &str) -> AdminError {
    AdminError { message: format!("{state}: {}", error.message), ..error }
}

/// Deletes the versions that follow `cursor`, and the bucket after the last of them.
async fn delete_page(
    context: &AdminContext,
    origin: &Origin,
    bucket: &BucketInfo,
    cursor: Cursor,
) -> Result<PurgePage, AdminError> {
    let store = context.store();
    let deadline = context.uptime() + PAGE_TIME;
    let page = store.scan_versions(bucket, VersionScan::new(String::new(), cursor.bound(), PAGE_OBJECTS)).await?;
    let mut keys: BTreeMap<ObjectKey, Vec<VersionId>> = BTreeMap::new();
    for entry in page.entries.into_iter().filter(|entry| cursor.pass == Pass::All || !entry.is_latest) {
        keys.entry(entry.key).or_default().push(entry.version);
    }
    let listed: usize = keys.values().map(Vec::len).sum();
    let delete_versions = |(key, versions): (ObjectKey, Vec<VersionId>)| async move {
        let mut deleted = 0;
        for version in versions.into_iter().rev() {
            let request = DeleteObject { version: Some(version), ..DeleteObject::default() };
            store.delete_object(origin, bucket, &key, request).await?;
            deleted += 1;
            if context.uptime() >= deadline {
                break;
            }
        }
        Ok::<usize, StoreError>(deleted)
    };
    let deletes = stream::iter(keys).map(delete_versions).buffer_unordered(CONCURRENT_DELETES);
    let deleted: usize = deletes.try_collect::<Vec<_>>().await?.into_iter().sum();
    let next = match (page.resume, cursor.pass) {
        _ if deleted < listed => Some(cursor),
        (Some(bound), pass) => Some(Cursor::at(pass, bound)),
        (None, Pass::Noncurrent) => Some(Cursor::start(Pass::All)),
        (None, Pass::All) => None,
    };
    if next.is_none() {
        // The quota rejects neither delete markers nor writes that were already in progress.
        let deletion = store.delete_bucket(origin, bucket).await;
        if deletion == Err(StoreError::BucketNotEmpty) {
            return Err(AdminError::conflict("a client has written to it meanwhile; disable the client's access key"));
        }
        deletion?;
    }
    let cursor = next.map(|next| serde_json::to_string(&next).expect("a cursor has only text"));
    Ok(PurgePage { objects: deleted as u64, cursor })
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
