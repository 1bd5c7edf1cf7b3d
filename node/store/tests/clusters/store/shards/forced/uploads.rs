//! Multipart uploads whose completion was interrupted before a [forced layout](trellis_spec::layout::Forced), or whose
//! row it has lost.

use trellis_cluster::Target;
use trellis_env::simulation::Simulation;
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::scan::UploadId;
use trellis_s3api::store::versions::DeleteObject;
use trellis_spec::register::{Content, OpId};
use trellis_spec::row::{BlockName, Upload, UploadState, VersionId};
use trellis_store::common::ids::parse_upload_id;
use trellis_store::common::index::BucketIndex;
use trellis_store::common::support::CoordinatorExt;

use super::{Disaster, block};
use crate::fixtures::key;
use crate::store::collection::COLLECTION_TIME;

impl Disaster {
    /// Leaves an upload as a completion does that fails after it has written the object. The upload's row is marked as
    /// versioned, as by a retry after versioning was enabled.
    async fn interrupt_completion(&self) -> UploadId {
        let cluster = &self.cluster;
        let store = self.store();
        let upload = cluster.start_upload("a").await;
        let part = cluster.upload_part("a", &upload, 1, &block("a")).await;
        cluster.complete("a", &upload, &[part]).await;
        let name = key("a");
        let id = parse_upload_id(&upload).unwrap();
        let mut stored = store.uploads.stored_upload(&cluster.bucket, &name, id).await.unwrap();
        let UploadState::Completed(completion) = stored.row.state.clone() else {
            panic!("the upload is not completed");
        };
        stored.row.headers.insert(Upload::VERSIONED.to_owned(), String::new());
        let op = store.coordinator.fresh_op();
        let state = UploadState::Completing(completion);
        assert_eq!(store.uploads.change_state(&stored, op, state).await, Ok(Some(op)));
        upload
    }

    async fn assert_abort_keeps_the_object(&mut self, upload: &UploadId) {
        self.fail_and_force().await;
        self.reconcile().await;
        self.cluster.sleep(COLLECTION_TIME).await;
        let cluster = &self.cluster;
        let store = self.store();
        let name = key("a");
        let aborted = store.abort_upload(&cluster.origin, &cluster.bucket, &name, upload);
        assert_eq!(aborted.await, Err(StoreError::NoSuchUpload));
        let id = parse_upload_id(upload).unwrap();
        let stored = store.uploads.stored_upload(&cluster.bucket, &name, id).await.unwrap();
        assert!(matches!(stored.row.state, UploadState::Completed(_)));
        cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(self.get("a").await, Ok(block("a")));
    }
}

#[test]
fn an_abort_finds_the_object_that_was_written_before_versioning() {
    Simulation::run(1, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared_replicas| shared_replicas <= 1).await;
        let upload = disaster.interrupt_completion().await;
        disaster.cluster.configure(Versioning::Enabled, None).await;
        disaster.assert_abort_keeps_the_object(&upload).await;
    });
}

#[test]
fn an_abort_finds_the_version_whose_attempt_log_is_lost() {
    Simulation::run(2, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared_replicas| shared_replicas <= 1).await;
        disaster.cluster.configure(Versioning::Enabled, None).await;
        let upload = disaster.interrupt_completion().await;
        let rows = BucketIndex::of(&disaster.cluster.bucket).versioned(&key("a"));
        let log = Target::of(rows.attempt_log(VersionId(parse_upload_id(&upload).unwrap().0)));
        let coordinator = &disaster.store().coordinator;
        let loss = coordinator.write_row(&log, coordinator.fresh_op(), Content::Tombstone, u64::MAX);
        loss.await.unwrap();
        disaster.assert_abort_keeps_the_object(&upload).await;
    });
}

#[test]
fn parts_of_an_upload_without_a_row_stay_as_long_as_its_object() {
    for is_versioned in [false, true] {
        Simulation::run(3, move |simulation| async move {
            let mut disaster = Disaster::new(simulation, |shared_replicas| shared_replicas <= 1).await;
            if is_versioned {
                disaster.cluster.configure(Versioning::Enabled, None).await;
            }
            let name = key("a");
            let upload = disaster.cluster.start_upload("a").await;
            let part = disaster.cluster.upload_part("a", &upload, 1, &block("a")).await;
            disaster.cluster.complete("a", &upload, &[part]).await;
            // A tombstone without an operation stands for an absent row.
            let id = parse_upload_id(&upload).unwrap();
            let row = BucketIndex::of(&disaster.cluster.bucket).upload(&name, id);
            let coordinator = disaster.store().coordinator.clone();
            let loss = coordinator.write_row(&row, OpId::default(), Content::Tombstone, u64::MAX);
            loss.await.unwrap();
            disaster.fail_and_force().await;
            disaster.reconcile().await;
            disaster.cluster.sleep(2 * COLLECTION_TIME).await;
            assert_eq!(disaster.get("a").await, Ok(block("a")));

            // With versioning, the version remains below a delete marker.
            let origin = &disaster.cluster.origin;
            let bucket = &disaster.cluster.bucket;
            let deletion = (disaster.store()).delete_object(origin, bucket, &name, DeleteObject::default());
            deletion.await.unwrap();
            disaster.cluster.sleep(2 * COLLECTION_TIME).await;
            let is_kept = disaster.surviving_blocks().contains(&BlockName::of(&block("a")));
            assert_eq!(is_kept, is_versioned);
        });
    }
}
