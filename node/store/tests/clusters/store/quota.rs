//! A bucket never exceeds its quota, regardless of the number of concurrent writes through one node.

use bytes::Bytes;
use futures_util::future::join_all;
use trellis_env::simulation::Simulation;
use trellis_link::simulated::{Faults, SimulatedNetwork};
use trellis_s3api::body::Body;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::error::{ExceededQuota, StoreError};
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::settings::quota::Quota;
use trellis_s3api::store::multipart::{Completion, NamedPart, PartInfo};
use trellis_s3api::store::versions::DeleteObject;
use trellis_s3api::store::{CompleteUpload, NewUpload, ObjectStore, PartTarget, PutObject};
use trellis_store::ClusterStore;

use super::three_nodes;
use crate::fixtures::{key, origin};

async fn put(store: &ClusterStore, bucket: &BucketInfo, name: &str, bytes: usize) -> Result<(), StoreError> {
    let body = Body::from_bytes(Bytes::from(vec![7; bytes]));
    let origin = origin();
    let key = key(name);
    let put = store.put_object(&origin, bucket, &key, PutObject::default(), body);
    put.await.map(drop)
}

async fn bucket_with(store: &ClusterStore, quota: Quota) -> BucketInfo {
    let name = BucketName::parse("bucket").unwrap();
    let bucket = store.create_bucket(&origin(), &name, None).await.unwrap();
    store.buckets.set_quota(&bucket, &quota).await.unwrap();
    bucket
}

fn bytes_quota(bytes: u64) -> Quota {
    Quota { objects: None, bytes: Some(bytes) }
}

async fn create_upload(store: &ClusterStore, bucket: &BucketInfo, name: &str) -> PartTarget {
    let origin = origin();
    let key = key(name);
    let upload = store.create_upload(&origin, bucket, &key, NewUpload::default()).await;
    let upload = upload.unwrap();
    let number = 1;
    PartTarget { key, upload, number }
}

async fn put_part(store: &ClusterStore, bucket: &BucketInfo, upload: &PartTarget, number: u16, bytes: usize) -> bool {
    let target = PartTarget { number, ..upload.clone() };
    let body = Body::from_bytes(Bytes::from(vec![7; bytes]));
    let stored = store.put_part(&origin(), bucket, &target, body).await;
    assert!(matches!(stored, Ok(_) | Err(StoreError::QuotaExceeded(_))), "{stored:?}");
    stored.is_ok()
}

#[test]
fn parts_of_all_uploads_count_until_their_upload_is_aborted() {
    const PART: usize = 100_000;
    for seed in 0..3 {
        Simulation::run(seed, |simulation| async move {
            let stores = three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()));
            let store = &stores[0];
            let bucket = bucket_with(store, bytes_quota(5 * PART as u64)).await;
            put(store, &bucket, "object", PART).await.unwrap();
            let first = create_upload(store, &bucket, "one").await;
            let second = create_upload(store, &bucket, "other").await;
            assert!(put_part(store, &bucket, &first, 1, PART).await);
            let results = join_all((1..=8).map(|number| put_part(store, &bucket, &second, number, PART))).await;
            assert_eq!(results.iter().filter(|stored| **stored).count(), 3, "{results:?}");

            for store in &stores {
                assert!(!put_part(store, &bucket, &first, 2, 1).await);
                assert!(put(store, &bucket, "more", 1).await.is_err());
            }
            assert!(put_part(store, &bucket, &first, 1, PART).await, "a retried part counts once");
            store.abort_upload(&origin(), &bucket, &second.key, &second.upload).await.unwrap();
            assert!(put_part(store, &bucket, &first, 2, 3 * PART).await);
            assert!(!put_part(store, &bucket, &first, 3, 1).await);
        });
    }
}

#[test]
fn upload_may_use_the_space_of_the_object_that_it_replaces() {
    Simulation::run(1, |simulation| async move {
        let store = &three_nodes(&simulation, &SimulatedNetwork::new(&simulation, Faults::none()))[0];
        let bucket = bucket_with(store, bytes_quota(1_000)).await;
        put(store, &bucket, "object", 1_000).await.unwrap();
        let upload = create_upload(store, &bucket, "object").await;
        assert!(put_part(store, &bucket, &upload, 1, 600).await);
        assert!(put_part(store, &bucket, &upload, 2, 400).await);
        assert!(!put_part(store, &bucket, &upload, 3, 1).await);
    });
}

#[test]
fn concurrent_writes_fill_a_bucket_without_exceeding_its_quota() {
    const WRITES: usize = 30;
    for seed in 0..6 {
        Simulation::run(seed, |simulation| async move {
            let network = SimulatedNetwork::new(&simulation, Faults::none());
            let store = three_nodes(&simulation, &network).remove(0);
            let quota = Quota { objects: Some(20), bytes: Some(1_000) };
            let bucket = bucket_with(&store, quota).await;
            let names: Vec<String> = (0..WRITES).map(|number| format!("object {number}")).collect();
            let results = join_all(names.iter().map(|name| put(&store, &bucket, name, 100))).await;
            assert_eq!(results.iter().filter(|put| put.is_ok()).count(), 10, "{results:?}");
            let full = Err(StoreError::QuotaExceeded(ExceededQuota::Bytes(1_000)));
            assert!(results.iter().all(|put| put.is_ok() || *put == full), "{results:?}");

            let existing_key = &names[results.iter().position(Result::is_ok).unwrap()];
            assert_eq!(put(&store, &bucket, existing_key, 100).await, Ok(()), "a replacement of equal size must fit");
            assert_eq!(put(&store, &bucket, existing_key, 101).await, full);
            store.delete_object(&origin(), &bucket, &key(existing_key), DeleteObject::default()).await.unwrap();
            assert_eq!(put(&store, &bucket, "instead", 100).await, Ok(()));
            store.buckets.set_quota(&bucket, &Quota::default()).await.unwrap();
            assert_eq!(put(&store, &bucket, "more", 100).await, Ok(()));
        });
    }
}

#[test]
fn multipart_upload_is_checked_against_the_quota_on_completion() {
    const PART: usize = 5 << 20;
    Simulation::run(1, |simulation| async move {
        let network = SimulatedNetwork::new(&simulation, Faults::none());
        let store = three_nodes(&simulation, &network).remove(0);
        let bucket = bucket_with(&store, Quota::default()).await;
        let origin = origin();
        let name = key("parts");
        let upload = store.create_upload(&origin, &bucket, &name, NewUpload::default());
        let upload = upload.await.unwrap();
        let mut parts: Vec<PartInfo> = Vec::new();
        for number in [1, 2] {
            let target = PartTarget { key: key("parts"), upload: upload.clone(), number };
            let body = Body::from_bytes(Bytes::from(vec![7; PART]));
            parts.push(store.put_part(&origin, &bucket, &target, body).await.unwrap());
        }
        store.buckets.set_quota(&bucket, &bytes_quota(PART as u64 + 1)).await.unwrap();
        let complete = |parts: &[PartInfo]| {
            let to_named_part =
                |part: &PartInfo| NamedPart { number: part.number, etag: part.etag.clone(), checksum: None };
            let completion = Completion { parts: parts.iter().map(to_named_part).collect(), ..Completion::default() };
            let store = &store;
            let bucket = &bucket;
            let upload = &upload;
            let origin = &origin;
            let name = &name;
            async move {
                let condition = WriteCondition::none();
                let request =
                    store.complete_upload(origin, bucket, name, CompleteUpload::new(upload, completion, condition));
                request.await.map(|written| written.info.size)
            }
        };
        let full = StoreError::QuotaExceeded(ExceededQuota::Bytes(PART as u64 + 1));
        assert_eq!(complete(&parts).await, Err(full.clone()));
        // The upload is still open, and can be completed with fewer parts.
        assert_eq!(complete(&parts[..1]).await, Ok(PART as u64));
        assert_eq!(put(&store, &bucket, "large", PART).await, Err(full));
    });
}
