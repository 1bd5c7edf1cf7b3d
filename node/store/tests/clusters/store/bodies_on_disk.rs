//! Reading bodies from real block files, including through the page cache.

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
use trellis_s3api::store::{CopyObject, GetObject, ObjectStore, PutObject};

use super::collection_on_disk::{NodeRun, start_node_with};
use crate::fixtures::origin;

const BLOCK_BYTES: usize = 300_000;

/// All files below a directory that have the size of a full block.
fn full_blocks(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let files = entries.flat_map(|path| if path.is_dir() { full_blocks(&path) } else { vec![path] });
    files.filter(|path| fs::metadata(path).unwrap().len() == BLOCK_BYTES as u64).collect()
}

async fn read(
    node: &NodeRun,
    bucket: &BucketInfo,
    key: &ObjectKey,
    range: Range<usize>,
) -> Result<Vec<u8>, StoreError> {
    let reader = node.store.get_object(GetObject::current(bucket, key)).await.result?;
    let chunks = reader.read(range.start as u64..range.end as u64);
    let chunks: Vec<_> = chunks.try_collect().await?;
    assert!(chunks.iter().all(|chunk| !chunk.is_empty()));
    Ok(chunks.concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn ranges_are_read_correctly_and_a_corrupt_block_is_not_served() {
    let dir = TempDir::new().unwrap();
    let node = start_node_with(dir.path(), &Arc::default(), BLOCK_BYTES);
    let origin = origin();
    let name = BucketName::parse("bucket").unwrap();
    let bucket = node.store.create_bucket(&origin, &name, None).await.unwrap();
    let key = ObjectKey::parse("large").unwrap();
    let body: Vec<u8> = (0_u32..250_000).flat_map(u32::to_le_bytes).collect();
    let put = node.store.put_object(&origin, &bucket, &key, PutObject::default(), Body::from_bytes(body.clone()));
    put.await.unwrap();
    let entire_body = 0..body.len();
    for range in [entire_body.clone(), 0..1, 131_071..131_073, 299_999..600_001, 999_999..1_000_000] {
        assert!(read(&node, &bucket, &key, range.clone()).await.unwrap() == body[range]);
    }
    let blocks = full_blocks(&dir.path().join("blocks"));
    assert_eq!(blocks.len(), 3);
    let mut corrupt = fs::read(&blocks[0]).unwrap();
    corrupt[200_000] ^= 1;
    fs::write(&blocks[0], corrupt).unwrap();
    assert!(read(&node, &bucket, &key, entire_body).await.is_err(), "the only replica is corrupt");
    assert!(!blocks[0].exists(), "the corrupt block must be quarantined");
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_does_not_share_a_damaged_block() {
    let damages: [fn(&mut Vec<u8>); 4] = [
        |content| content[BLOCK_BYTES - 1] ^= 1,
        |content| content.truncate(BLOCK_BYTES - 1),
        |content| content.truncate(2 << 16),
        Vec::clear,
    ];
    for (number, damage) in damages.into_iter().enumerate() {
        let dir = TempDir::new().unwrap();
        let node = start_node_with(dir.path(), &Arc::default(), BLOCK_BYTES);
        let origin = origin();
        let name = BucketName::parse("bucket").unwrap();
        let bucket = node.store.create_bucket(&origin, &name, None).await.unwrap();
        let [source, target] = ["source", "copy"].map(|name| ObjectKey::parse(name).unwrap());
        let body = Body::from_bytes(Vec::from_iter((0_u32..75_000).flat_map(u32::to_le_bytes)));
        let put = node.store.put_object(&origin, &bucket, &source, PutObject::default(), body);
        put.await.unwrap();
        let copy = async || {
            let reader = node.store.get_object(GetObject::current(&bucket, &source)).await.result?;
            node.store.copy_object(&origin, reader, &bucket, &target, CopyObject::default()).await
        };
        copy().await.unwrap();

        let [block] = &full_blocks(&dir.path().join("blocks"))[..] else {
            panic!("the copy must share the only block");
        };
        let mut content = fs::read(block).unwrap();
        damage(&mut content);
        fs::write(block, content).unwrap();
        assert!(copy().await.is_err(), "damage {number}");
        assert!(!block.exists(), "damage {number}: the block must be quarantined");
    }
}
