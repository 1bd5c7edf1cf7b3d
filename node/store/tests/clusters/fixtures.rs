//! Fixtures that the tests in `cluster` and `store` share.

use futures_util::TryStreamExt;
use trellis_cluster::SINCE_IDENTITY;
use trellis_s3api::bucket::{AccessKey, BucketInfo};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{ObjectInfo, ObjectKey};
use trellis_s3api::store::{GetObject, HeadObject, ObjectStore, Origin, Reader};
use trellis_spec::layout::Member;
use trellis_storage::{MemoryDisk, RowsConfig};
use trellis_store::ClusterStore;

/// A storage node in its own zone, whose keys are derived from `number`.
pub(crate) fn member(number: u8) -> Member {
    Member::storage([number; 32], [number; 16], format!("zone-{number}"), 1 << 40)
}

/// A disk for thousands of rows, for which the short log segments of [`MemoryDisk::new`] are too slow.
pub(crate) fn large_disk() -> MemoryDisk {
    MemoryDisk::with_config(RowsConfig {
        min_free_bytes: 1 << 20,
        reserve_bytes: 768 << 10,
        segment_bytes: 256 << 10,
        ..RowsConfig::default()
    })
}

/// An empty disk in the newest format that a node has without an erasure code or a witness.
pub(crate) fn disk_without_shares() -> MemoryDisk {
    let disk = MemoryDisk::new();
    disk.set_format(SINCE_IDENTITY);
    disk
}

/// The caller of all requests, without an ID that would identify retries.
pub(crate) fn origin() -> Origin {
    Origin::new(AccessKey("caller".to_owned()))
}

pub(crate) fn key(name: &str) -> ObjectKey {
    ObjectKey::parse(name).unwrap()
}

pub(crate) async fn open(store: &ClusterStore, bucket: &BucketInfo, name: &str) -> Result<Reader, StoreError> {
    store.get_object(GetObject::current(bucket, &key(name))).await.result
}

pub(crate) async fn head(store: &ClusterStore, bucket: &BucketInfo, name: &str) -> Result<ObjectInfo, StoreError> {
    store.head_object(HeadObject::current(bucket, &key(name))).await.result
}

/// Reads the entire body of an object.
pub(crate) async fn get(store: &ClusterStore, bucket: &BucketInfo, name: &str) -> Result<Vec<u8>, StoreError> {
    let reader = open(store, bucket, name).await?;
    let size = reader.info().size;
    let chunks: Vec<_> = reader.read(0..size).try_collect().await?;
    Ok(chunks.concat())
}
