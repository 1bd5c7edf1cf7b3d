//! Annotations use space and quota only while their object exists.

use trellis_env::simulation::Simulation;
use trellis_s3api::body::Body;
use trellis_s3api::error::{ExceededQuota, StoreError};
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::Bypass;
use trellis_s3api::settings::quota::Quota;
use trellis_s3api::store::annotations::{AnnotationName, PutAnnotation};
use trellis_s3api::store::{CopyObject, GetObject, ObjectAddress, ObjectStore};

use super::collection::{COLLECTION_TIME, Cluster, block_hashes, bytes};
use crate::fixtures::key;

impl Cluster {
    pub(super) async fn annotate(&self, object_name: &str, name: &str, text: &[u8]) -> Result<(), StoreError> {
        let put = PutAnnotation { name: AnnotationName::parse(name).unwrap(), object: WriteCondition::none() };
        let object_name = key(object_name);
        let text = Body::from_bytes(text.to_vec());
        let put = self.stores[0].put_annotation(
            &self.origin,
            ObjectAddress::current(&self.bucket, &object_name),
            put,
            text,
            Bypass::None,
        );
        put.await.map(drop)
    }

    pub(super) async fn copy_to(&self, from: &str, to: &str) -> Result<(), StoreError> {
        let from = key(from);
        let get = GetObject { is_copy_source: true, ..GetObject::current(&self.bucket, &from) };
        let source = self.stores[1].get_object(get).await.result?;
        let copy = CopyObject::default();
        let to = key(to);
        let request = self.stores[1].copy_object(&self.origin, source, &self.bucket, &to, copy);
        request.await.map(drop)
    }

    /// The bucket's usage in bytes.
    async fn usage_bytes(&self) -> u64 {
        let usage = self.stores[2].buckets.usage(std::slice::from_ref(&self.bucket)).await;
        usage[&self.bucket.id].bytes
    }
}

#[test]
fn space_of_replaced_or_orphaned_annotations_is_reclaimed() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let old = bytes(1, 2);
        let new = bytes(2, 2);
        let copied = bytes(3, 1);
        for name in ["a", "b"] {
            cluster.put(name, b"x").await.unwrap();
        }
        cluster.annotate("a", "replaced", &old).await.unwrap();
        cluster.annotate("a", "replaced", &new).await.unwrap();
        cluster.annotate("a", "small", b"text").await.unwrap();
        cluster.annotate("b", "copied", &copied).await.unwrap();
        cluster.copy_to("b", "copy").await.unwrap();
        cluster.delete("b").await.unwrap();
        cluster.sleep(COLLECTION_TIME).await;
        let live_content = [&new[..], &copied].concat();
        assert_eq!(cluster.stored_blocks(&[0, 1, 2]), block_hashes(&live_content));
        assert_eq!(cluster.usage_bytes().await, 2 + 4 + live_content.len() as u64);
        cluster.put("a", b"y").await.unwrap();
        cluster.delete("copy").await.unwrap();
        cluster.sleep(COLLECTION_TIME).await;
        assert!(cluster.stored_blocks(&[0, 1, 2]).is_empty());
        assert_eq!(cluster.usage_bytes().await, 1);
    });
}

#[test]
fn annotations_count_against_the_quota() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        cluster.put("a", b"x").await.unwrap();
        let quota = Quota { objects: Some(1), bytes: Some(101) };
        cluster.stores[0].buckets.set_quota(&cluster.bucket, &quota).await.unwrap();
        let full = Err(StoreError::QuotaExceeded(ExceededQuota::Bytes(101)));
        assert_eq!(cluster.annotate("a", "text", &[7; 100]).await, Ok(()));
        assert_eq!(cluster.annotate("a", "text", &[8; 100]).await, Ok(()), "a replacement of equal size must fit");
        assert_eq!(cluster.annotate("a", "more", b"x").await, full);
    });
}
