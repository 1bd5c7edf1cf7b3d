//! The report of objects whose blocks no node has any more.

use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{LostObject, LostObjects};
use trellis_s3api::body::Body;
use trellis_s3api::object::Metadata;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::store::annotations::AnnotationDirective;
use trellis_s3api::store::multipart::{Completion, NamedPart};
use trellis_s3api::store::scan::UploadId;
use trellis_s3api::store::versions::{DeleteObject, ObjectVersion, VersionBound, VersionScan};
use trellis_s3api::store::{CopyObject, NewUpload, ObjectStore, PartTarget};
use trellis_storage::BlockName;

use super::repairs::REPAIR_ROUND;
use super::{Cluster, INLINE_MAX_BYTES, Simulation, key, origin};

/// Long enough for all nodes to finish a requested repair.
const SETTLE_TIME: Duration = Duration::from_secs(10);

fn body(filled_with: u8) -> Bytes {
    Bytes::from(vec![filled_with; INLINE_MAX_BYTES + 1])
}

impl Cluster {
    async fn copy(&self, from: &str, to: &str) {
        let store = &self.nodes[0].store;
        let source = store.get_object(&self.bucket, &key(from)).await.unwrap();
        let copy = CopyObject {
            metadata: Metadata::default(),
            condition: WriteCondition::none(),
            checksum: None,
            key: None,
            annotations: AnnotationDirective::Copy,
        };
        let (origin, to) = (origin(), key(to));
        let request = store.copy_object(&origin, source, &self.bucket, &to, copy);
        request.await.unwrap();
    }

    /// Initiates a multipart upload, and uploads one part.
    async fn upload(&self, name: &str, number: u16, part: Bytes) -> (UploadId, NamedPart) {
        let (store, origin, new) = (&self.nodes[0].store, origin(), NewUpload::default());
        let upload = store
            .create_upload(&origin, &self.bucket, &key(name), new)
            .await
            .unwrap();
        let target = PartTarget {
            key: key(name),
            upload: upload.clone(),
            number,
        };
        let put = store.put_part(&origin, &self.bucket, &target, Body::from_bytes(part));
        let completed_part = NamedPart {
            number,
            etag: put.await.unwrap().etag,
            checksum: None,
        };
        (upload, completed_part)
    }

    fn lose_everywhere(&self, filled_with: &[u8]) {
        for node in &self.nodes {
            for filled_with in filled_with {
                assert!(node.durable.blocks.lose(BlockName::of(&body(*filled_with))));
            }
            node.coordinator.compare_now();
        }
    }
}

#[test]
fn report_identifies_objects_copies_and_uploads_with_lost_blocks() {
    Simulation::run(42, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let unusual_key = "ö/\u{1b}[31m red";
        cluster.put(0, unusual_key, &body(1)).await.unwrap();
        cluster.copy(unusual_key, "twin").await;
        let (film, part) = cluster.upload("film", 3, body(2)).await;
        let completion = Completion {
            parts: vec![part],
            ..Completion::default()
        };
        let (store, origin, name) = (&cluster.nodes[0].store, origin(), key("film"));
        let condition = WriteCondition::none();
        let request = store.complete_upload(&origin, &cluster.bucket, &name, &film, completion, condition);
        request.await.unwrap();
        let (draft, _) = cluster.upload("draft", 7, body(3)).await;
        cluster.put(0, "good", &body(4)).await.unwrap();
        simulation.sleep(REPAIR_ROUND).await;
        assert_eq!(
            cluster.nodes[0].coordinator.lost_objects(9).await,
            LostObjects::default()
        );

        cluster.lose_everywhere(&[1, 2, 3]);
        simulation.sleep(SETTLE_TIME).await;
        let lost = |name: &str, upload: Option<&UploadId>, parts: &[u16]| LostObject {
            bucket: Some("bucket".to_owned()),
            key: name.to_owned(),
            upload_id: upload.map(|upload| upload.0.clone()),
            parts: parts.to_vec(),
        };
        let expected = [
            lost("draft", Some(&draft), &[7]),
            lost("film", None, &[3]),
            lost("twin", None, &[]),
            lost(unusual_key, None, &[]),
        ];
        for node in &cluster.nodes {
            let report = node.coordinator.lost_objects(9).await;
            assert_eq!((&report.objects[..], report.more), (&expected[..], 0));
            let first_only = node.coordinator.lost_objects(1).await;
            assert_eq!((first_only.objects.len(), first_only.more), (1, 3));
        }
        assert_eq!(
            expected[0].describe(60),
            r#"incomplete multipart upload of object "draft" in bucket "bucket""#
        );

        // Deleted and overwritten objects are no longer reported.
        cluster.delete(0, "twin").await.unwrap();
        cluster
            .put(0, unusual_key, &Bytes::from_static(b"again"))
            .await
            .unwrap();
        let report = cluster.nodes[1].coordinator.lost_objects(9).await;
        assert_eq!(report.objects, expected[..2]);
    });
}

#[test]
fn versions_with_lost_blocks_are_reported_until_no_version_shares_the_blocks() {
    Simulation::run(43, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        let (store, origin, bucket) = (&cluster.nodes[0].store, origin(), &cluster.bucket);
        cluster.put(0, "legacy", &body(1)).await.unwrap();
        cluster.enable_object_lock().await;
        let delete = async |name: &str, version| {
            let request = DeleteObject {
                version: Some(version),
                ..DeleteObject::default()
            };
            store.delete(&origin, bucket, &key(name), request).await.unwrap();
        };
        let null = ObjectVersion {
            key: &key("legacy"),
            version: &VersionId::null(),
        };
        let call = store.restore_version(&origin, bucket, null, WriteCondition::none());
        call.await.unwrap();
        delete("legacy", VersionId::null()).await;
        for filled_with in [2, 2, 4] {
            cluster.put(0, "noncurrent", &body(filled_with)).await.unwrap();
        }
        let (film, part) = cluster.upload("film", 3, body(3)).await;
        let completion = Completion {
            parts: vec![part],
            ..Completion::default()
        };
        let (name, condition) = (key("film"), WriteCondition::none());
        let call = store.complete_upload(&origin, bucket, &name, &film, completion, condition);
        call.await.unwrap();
        simulation.sleep(REPAIR_ROUND).await;

        cluster.lose_everywhere(&[1, 2, 3]);
        simulation.sleep(SETTLE_TIME).await;
        let lost = async || {
            let lost = cluster.nodes[1].coordinator.lost_objects(9).await.objects;
            lost.into_iter().map(|object| object.key).collect::<Vec<_>>()
        };
        assert_eq!(lost().await, ["film", "legacy", "noncurrent"]);
        let scan = VersionScan {
            prefix: String::new(),
            from: VersionBound::Key(Bound::Unbounded),
            limit: 10,
        };
        for entry in store.scan_versions(bucket, scan).await.unwrap().entries {
            delete(entry.key.as_str(), entry.version).await;
        }
        assert!(lost().await.is_empty());
    });
}
