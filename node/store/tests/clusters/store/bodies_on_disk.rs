//! Bodies in real files, which are read from the page cache where they are in it.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::TryStreamExt;
use tempfile::TempDir;
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::store::{ObjectReader, ObjectStore, PutObject};

use super::collection_on_disk::{Life, begin_with};
use crate::fixtures::origin;

const BLOCK_BYTES: usize = 300_000;

/// Every file below a folder that is as long as a block.
fn whole_blocks(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let found = entries.flat_map(|path| match path.is_dir() {
        true => whole_blocks(&path),
        false => vec![path],
    });
    found
        .filter(|path| fs::metadata(path).unwrap().len() == BLOCK_BYTES as u64)
        .collect()
}

async fn read(life: &Life, bucket: &BucketInfo, key: &ObjectKey, range: Range<usize>) -> Result<Vec<u8>, StoreError> {
    let reader = life.store.get_object(bucket, key).await?;
    let pieces = reader.read(range.start as u64..range.end as u64);
    let pieces: Vec<_> = pieces.try_collect().await?;
    assert!(pieces.iter().all(|piece| !piece.is_empty()));
    Ok(pieces.concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_range_is_right_and_damage_is_not_served() {
    let folder = TempDir::new().unwrap();
    let life = begin_with(folder.path(), &Arc::default(), BLOCK_BYTES);
    let origin = origin();
    let name = BucketName::parse("bucket").unwrap();
    let bucket = life.store.create_bucket(&origin, &name).await.unwrap();
    let key = ObjectKey::parse("large").unwrap();
    let body: Vec<u8> = (0_u32..250_000).flat_map(u32::to_le_bytes).collect();
    let put = life.store.put_object(
        &origin,
        &bucket,
        &key,
        PutObject::default(),
        Body::from_bytes(body.clone()),
    );
    put.await.unwrap();
    let all = 0..body.len();
    for range in [
        all.clone(),
        0..1,
        131_071..131_073,
        299_999..600_001,
        999_999..1_000_000,
    ] {
        assert!(read(&life, &bucket, &key, range.clone()).await.unwrap() == body[range]);
    }
    let blocks = whole_blocks(&folder.path().join("blocks"));
    assert_eq!(blocks.len(), 3);
    let mut rotten = fs::read(&blocks[0]).unwrap();
    rotten[200_000] ^= 1;
    fs::write(&blocks[0], rotten).unwrap();
    assert!(read(&life, &bucket, &key, all).await.is_err(), "no other node has it");
    assert!(!blocks[0].exists(), "it is put aside");
}
