//! Deletes all items of the K2V key-value API in a bucket.
//!
//! Each request deletes one page, and the node keeps no state between requests. An item is deleted as a client would
//! delete it, with the causality token of a read, so a value that is written concurrently survives.

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite, KeyRange, Tombstones};
use trellis_store::ClusterStore;

use crate::context::AdminContext;
use crate::error::AdminError;

/// The limits of one request. They are small enough that it ends before the client's timeout, even between distant
/// sites.
const PAGE_ITEMS: usize = 1000;
const PAGE_PARTITION_KEYS: usize = 128;
/// The number of partition keys that are read at a time. Each read can return megabytes.
const CONCURRENT_PARTITION_KEYS: usize = 8;

/// A request to delete the next page of a bucket's K2V items.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteItems {
    /// The ID of the bucket. It prevents a late request from emptying a new bucket with the same name.
    pub id: String,
    /// The cursor of the previous response. Null or omitted in the first request.
    pub cursor: Option<ItemCursor>,
}

/// The position at which the deletion of K2V items continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ItemCursor {
    /// The next partition key.
    partition_key: String,
    /// The next sort key within that partition key. Null for its first item.
    sort_key: Option<String>,
}

/// The progress of deleting K2V items.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeletedItems {
    /// The number of items that this request deleted.
    pub items: u64,
    /// The cursor for the next request. Null after the last page.
    pub cursor: Option<ItemCursor>,
}

#[boxed]
pub(crate) async fn delete(
    context: &AdminContext,
    bucket: &BucketInfo,
    DeleteItems { id, cursor }: DeleteItems,
) -> Result<DeletedItems, AdminError> {
    if id != hex(&bucket.id.0) {
        let name = &bucket.name;
        let message = format!("bucket {name} does not have the ID {id:?}; see `trellis bucket show {name} --json`");
        return Err(AdminError::conflict(message));
    }
    Ok(delete_page(context.store(), bucket, cursor).await?)
}

async fn delete_page(
    store: &ClusterStore,
    bucket: &BucketInfo,
    cursor: Option<ItemCursor>,
) -> Result<DeletedItems, StoreError> {
    let range = KeyRange { start: cursor.as_ref().map(|cursor| cursor.partition_key.clone()), ..KeyRange::default() };
    let index = store.read_index(bucket, &range, PAGE_PARTITION_KEYS).await?;
    let position_in = |partition_key: String| match &cursor {
        Some(cursor) if cursor.partition_key == partition_key => cursor.clone(),
        _ => ItemCursor { partition_key, sort_key: None },
    };
    let mut starts = Vec::new();
    let mut expected_items = 0;
    let mut next_partition_key = index.next;
    for (partition_key, counts) in index.entries {
        if expected_items >= PAGE_ITEMS as u64 {
            next_partition_key = Some(partition_key);
            break;
        }
        expected_items += counts.entries;
        starts.push(position_in(partition_key));
    }
    let deletions = stream::iter(starts).map(|start| delete_in_partition_key(store, bucket, start));
    let pages: Vec<DeletedItems> = deletions.buffered(CONCURRENT_PARTITION_KEYS).try_collect().await?;
    Ok(DeletedItems {
        items: pages.iter().map(|page| page.items).sum(),
        cursor: (pages.into_iter().find_map(|page| page.cursor)).or_else(|| next_partition_key.map(position_in)),
    })
}

/// Deletes one page of the items of a partition key. The result has a cursor if that partition key has more.
async fn delete_in_partition_key(
    store: &ClusterStore,
    bucket: &BucketInfo,
    ItemCursor { partition_key, sort_key }: ItemCursor,
) -> Result<DeletedItems, StoreError> {
    let range = KeyRange { start: sort_key, ..KeyRange::default() };
    let page = store.read_items(bucket, &partition_key, &range, PAGE_ITEMS, Tombstones::Include).await?;
    let mut tombstones = Vec::new();
    for (sort, item) in page.entries {
        if item.is_live() {
            let partition = partition_key.clone();
            tombstones.push(ItemWrite { key: ItemKey { partition, sort }, token: Some(item.token), value: None });
        }
    }
    let items = tombstones.len() as u64;
    store.write_items(bucket, tombstones).await?;
    let cursor = page.next.map(|sort_key| ItemCursor { partition_key, sort_key: Some(sort_key) });
    Ok(DeletedItems { items, cursor })
}
