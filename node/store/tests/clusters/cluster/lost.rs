//! Whose blocks are lost, when no node has them any more.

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

use super::repairs::A_ROUND;
use super::{INLINE_MAX_BYTES, Simulation, Sites, key, origin};

/// Long enough for all to compare what they were asked to.
const A_WHILE: Duration = Duration::from_secs(10);

fn body(filled_with: u8) -> Bytes {
    Bytes::from(vec![filled_with; INLINE_MAX_BYTES + 1])
}

impl Sites {
    async fn copy(&self, from: &str, to: &str) {
        let store = &self.sites[0].store;
        let source = store.get_object(&self.bucket, &key(from)).await.unwrap();
        let copy = CopyObject {
            metadata: Metadata::default(),
            condition: WriteCondition::none(),
            checksum: None,
            key: None,
            annotations: AnnotationDirective::Copy,
        };
        let (origin, to) = (origin(), key(to));
        let copied = store.copy_object(&origin, source, &self.bucket, &to, copy);
        copied.await.unwrap();
    }

    /// Begins an upload, and sends one part.
    async fn upload(&self, name: &str, number: u16, part: Bytes) -> (UploadId, NamedPart) {
        let (store, origin, new) = (&self.sites[0].store, origin(), NewUpload::default());
        let upload = store
            .create_upload(&origin, &self.bucket, &key(name), new)
            .await
            .unwrap();
        let target = PartTarget {
            key: key(name),
            upload: upload.clone(),
            number,
        };
        let stored = store.put_part(&origin, &self.bucket, &target, Body::from_bytes(part));
        let named = NamedPart {
            number,
            etag: stored.await.unwrap().etag,
            checksum: None,
        };
        (upload, named)
    }

    fn lose_everywhere(&self, filled_with: &[u8]) {
        for site in &self.sites {
            for filled_with in filled_with {
                assert!(site.left.blocks.lose(BlockName::of(&body(*filled_with))));
            }
            site.coordinator.compare_now();
        }
    }
}

#[test]
fn objects_copies_and_uploads_of_lost_blocks_are_told_as_what_they_are() {
    Simulation::run(42, |simulation| async move {
        let sites = Sites::three(&simulation).await;
        let odd = "ö/\u{1b}[31m red";
        sites.put(0, odd, &body(1)).await.unwrap();
        sites.copy(odd, "twin").await;
        let (film, part) = sites.upload("film", 3, body(2)).await;
        let completion = Completion {
            parts: vec![part],
            ..Completion::default()
        };
        let (store, origin, name) = (&sites.sites[0].store, origin(), key("film"));
        let condition = WriteCondition::none();
        let completed = store.complete_upload(&origin, &sites.bucket, &name, &film, completion, condition);
        completed.await.unwrap();
        let (draft, _) = sites.upload("draft", 7, body(3)).await;
        sites.put(0, "well", &body(4)).await.unwrap();
        simulation.sleep(A_ROUND).await;
        assert_eq!(sites.sites[0].coordinator.lost_objects(9).await, LostObjects::default());

        sites.lose_everywhere(&[1, 2, 3]);
        simulation.sleep(A_WHILE).await;
        let lost = |name: &str, upload: Option<&UploadId>, parts: &[u16]| LostObject {
            bucket: Some("bucket".to_owned()),
            key: name.to_owned(),
            upload_id: upload.map(|upload| upload.0.clone()),
            parts: parts.to_vec(),
        };
        let all = [
            lost("draft", Some(&draft), &[7]),
            lost("film", None, &[3]),
            lost("twin", None, &[]),
            lost(odd, None, &[]),
        ];
        for site in &sites.sites {
            let told = site.coordinator.lost_objects(9).await;
            assert_eq!((&told.objects[..], told.more), (&all[..], 0));
            let some = site.coordinator.lost_objects(1).await;
            assert_eq!((some.objects.len(), some.more), (1, 3));
        }
        assert_eq!(
            all[0].words(60),
            r#"incomplete multipart upload of object "draft" in bucket "bucket""#
        );

        // What is deleted, or written again, is not told any more.
        sites.delete(0, "twin").await.unwrap();
        sites.put(0, odd, &Bytes::from_static(b"again")).await.unwrap();
        let told = sites.sites[1].coordinator.lost_objects(9).await;
        assert_eq!(told.objects, all[..2]);
    });
}

#[test]
fn versions_with_lost_blocks_are_reported_until_no_version_shares_the_blocks() {
    Simulation::run(43, |simulation| async move {
        let sites = Sites::three(&simulation).await;
        let (store, origin, bucket) = (&sites.sites[0].store, origin(), &sites.bucket);
        sites.put(0, "legacy", &body(1)).await.unwrap();
        sites.enable_object_lock().await;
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
        let restored = store.restore_version(&origin, bucket, null, WriteCondition::none());
        restored.await.unwrap();
        delete("legacy", VersionId::null()).await;
        for filled_with in [2, 2, 4] {
            sites.put(0, "noncurrent", &body(filled_with)).await.unwrap();
        }
        let (film, part) = sites.upload("film", 3, body(3)).await;
        let completion = Completion {
            parts: vec![part],
            ..Completion::default()
        };
        let (name, condition) = (key("film"), WriteCondition::none());
        let completed = store.complete_upload(&origin, bucket, &name, &film, completion, condition);
        completed.await.unwrap();
        simulation.sleep(A_ROUND).await;

        sites.lose_everywhere(&[1, 2, 3]);
        simulation.sleep(A_WHILE).await;
        let lost = async || {
            let lost = sites.sites[1].coordinator.lost_objects(9).await.objects;
            lost.into_iter().map(|object| object.key).collect::<Vec<_>>()
        };
        assert_eq!(lost().await, ["film", "legacy", "noncurrent"]);
        let scan = VersionScan {
            prefix: String::new(),
            from: VersionBound::Key(Bound::Unbounded),
            limit: 10,
        };
        for listed in store.scan_versions(bucket, scan).await.unwrap().entries {
            delete(listed.key.as_str(), listed.version).await;
        }
        assert!(lost().await.is_empty());
    });
}
