//! The blocks of a version are kept as long as any version needs them, and no longer.
//!
//! A *legacy* version is an object that was written before versioning was enabled.

use std::collections::BTreeSet;

use trellis_env::simulation::Simulation;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::{ObjectAddress, ObjectStore};

use crate::fixtures::key;
use crate::store::collection::{COLLECTION_TIME, Cluster, block_hashes, bytes};

const ALL_NODES: [usize; 3] = [0, 1, 2];

impl Cluster {
    /// Uploads `content` in two parts.
    async fn put_multipart(&self, name: &str, content: &[u8]) {
        let upload = self.start_upload(name).await;
        let (first, second) = content.split_at(content.len() / 2);
        let parts = [self.upload_part(name, &upload, 1, first).await, self.upload_part(name, &upload, 2, second).await];
        self.complete(name, &upload, &parts).await;
        // A retry must not create another version.
        self.complete(name, &upload, &parts).await;
    }

    async fn restore_by_id(&self, name: &str, version: &VersionId) -> VersionId {
        let key = &key(name);
        let none = WriteCondition::none();
        let restored =
            self.stores[2].restore_version(&self.origin, ObjectAddress::by_id(&self.bucket, key, version), none);
        VersionId::from_metadata(&restored.await.unwrap().metadata).unwrap()
    }
}

#[test]
fn noncurrent_versions_keep_their_blocks_until_they_are_deleted() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let contents = [bytes(1, 2), bytes(2, 2), bytes(3, 70), bytes(4, 2)];
        cluster.put("a", &contents[0]).await.unwrap();
        cluster.configure(Versioning::Enabled, None).await;
        cluster.put("a", &contents[1]).await.unwrap();
        cluster.put("a", &contents[2]).await.unwrap();
        cluster.put_multipart("a", &contents[3]).await;
        cluster.delete("a").await.unwrap();
        let mut ids = cluster.all_ids().await;
        let marker = ids.remove(0);
        assert_eq!(ids.len(), contents.len());

        for (deleted, id) in ids.iter().rev().enumerate() {
            cluster.sleep(COLLECTION_TIME).await;
            let live_blocks: BTreeSet<_> =
                contents[deleted..].iter().flat_map(|content| block_hashes(content)).collect();
            assert_eq!(cluster.stored_blocks(&ALL_NODES), live_blocks, "after {deleted} deletions");
            assert!(cluster.read_by_id("a", id).await.unwrap() == contents[deleted]);
            cluster.delete_by_id("a", id).await.unwrap();
        }
        cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.stored_blocks(&ALL_NODES), BTreeSet::new());

        let delete_bucket = || cluster.stores[0].delete_bucket(&cluster.origin, &cluster.bucket);
        assert_eq!(delete_bucket().await, Err(trellis_s3api::error::StoreError::BucketNotEmpty));
        // The failed bucket deletion must have left the replicas accepting versioned writes again.
        let id = cluster.put_via(1, "b", b"after").await;
        assert!(!id.is_null());
        cluster.delete_by_id("b", &id).await.unwrap();
        cluster.delete_by_id("a", &marker).await.unwrap();
        delete_bucket().await.unwrap();
    });
}

#[test]
fn a_restored_version_keeps_the_blocks_of_its_deleted_source() {
    for (is_legacy, is_multipart) in [(false, false), (false, true), (true, false), (true, true)] {
        Simulation::run(2, |simulation| async move {
            let cluster = Cluster::start(simulation).await;
            let content = bytes(1, if is_multipart { 2 } else { 70 });
            if !is_legacy {
                cluster.configure(Versioning::Enabled, None).await;
            }
            if is_multipart {
                cluster.put_multipart("a", &content).await
            } else {
                cluster.put("a", &content).await.unwrap()
            }
            cluster.configure(Versioning::Enabled, None).await;
            let mut source = cluster.all_ids().await.remove(0);
            for _ in 0..2 {
                cluster.sleep(COLLECTION_TIME).await;
                let restored = cluster.restore_by_id("a", &source).await;
                cluster.delete_by_id("a", &source).await.unwrap();
                source = restored;
            }
            cluster.sleep(COLLECTION_TIME).await;
            assert_eq!(
                cluster.stored_blocks(&ALL_NODES),
                block_hashes(&content),
                "legacy {is_legacy}, parts {is_multipart}"
            );
            assert!(cluster.get("a").await.unwrap() == content);
            cluster.delete_by_id("a", &source).await.unwrap();
            cluster.sleep(COLLECTION_TIME).await;
            assert_eq!(cluster.stored_blocks(&ALL_NODES), BTreeSet::new(), "legacy {is_legacy}, parts {is_multipart}");
        });
    }
}

#[test]
fn a_replaced_null_version_releases_its_blocks() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let contents = [bytes(1, 2), bytes(2, 2), bytes(3, 2)];
        cluster.put("a", &contents[0]).await.unwrap();
        cluster.configure(Versioning::Suspended, None).await;
        cluster.put_multipart("a", &contents[1]).await;
        assert!(cluster.put_via(1, "a", &contents[2]).await.is_null());
        cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.stored_blocks(&ALL_NODES), block_hashes(&contents[2]));
        assert!(cluster.get("a").await.unwrap() == contents[2]);
    });
}
