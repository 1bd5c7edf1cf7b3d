//! Version IDs that are reserved for slow copies and completions.

use std::time::Duration;

use trellis_env::simulation::Simulation;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::object::lock::{Lock, Mode};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::settings::versioning::{DefaultRetention, ObjectLock, Period, Versioning};
use trellis_s3api::store::reservation::Reservation;
use trellis_s3api::store::{CopyObject, ObjectStore};

use crate::fixtures::{head, key, open};
use crate::store::collection::{Cluster, bytes};

/// The time between a reservation and its write.
const DELAY: Duration = Duration::from_secs(15);

impl Cluster {
    /// Reserves an ID, and returns some time later.
    async fn reserve(&self, name: &str) -> (Reservation, VersionId) {
        let id = self.stores[0].reserve_version(&self.bucket, &key(name)).await.unwrap();
        let reservation = Reservation::default();
        assert!(reservation.assign(id.clone()));
        self.sleep(DELAY).await;
        (reservation, id)
    }

    async fn copy_source_to(&self, name: &str, condition: WriteCondition) -> Result<Option<VersionId>, StoreError> {
        let store = &self.stores[0];
        let key_of_copy = key(name);
        let copy = CopyObject { condition, ..CopyObject::default() };
        let source = open(store, &self.bucket, "source").await?;
        let write = store.copy_object(&self.origin, source, &self.bucket, &key_of_copy, copy);
        Ok(VersionId::from_metadata(&write.await?.info.metadata))
    }

    async fn ids_of(&self, name: &str) -> Vec<VersionId> {
        let versions = self.all_versions(1000).await.into_iter();
        let of_key = versions.filter(|version| version.key.as_str() == name);
        of_key.map(|version| version.version).collect()
    }
}

#[test]
fn copies_and_completions_use_their_reserved_id() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let default_retention = Some(DefaultRetention { mode: Mode::Governance, period: Period::Days(1) });
        let lock = Some(ObjectLock { default_retention });
        cluster.configure(Versioning::Enabled, lock).await;
        let content = bytes(1, 2);
        cluster.put_via(0, "source", &content).await;
        let if_absent = WriteCondition { if_none_match: Some(EtagSet::Any), ..WriteCondition::default() };
        let mut written = Vec::new();
        for (name, condition) in [("copy", WriteCondition::default()), ("conditional", if_absent)] {
            let (reservation, id) = cluster.reserve(name).await;
            let result = reservation.scope(cluster.copy_source_to(name, condition)).await;
            assert_eq!(result, Ok(Some(id.clone())), "{name}");
            assert!(!reservation.assign(id.clone()), "the write has started");
            written.push((name, id));
        }
        let upload = cluster.start_upload("parts").await;
        let parts = [cluster.upload_part("parts", &upload, 1, &content).await];
        let id = cluster.stores[0].reserve_version(&cluster.bucket, &key("parts")).await.unwrap();
        let reservation = Reservation::default();
        assert!(reservation.assign(id.clone()));
        reservation.scope(Box::pin(cluster.complete("parts", &upload, &parts))).await;
        written.push(("parts", id));

        for (name, id) in written {
            assert_eq!(cluster.read_by_id(name, &id).await.unwrap(), content, "{name}");
            assert_eq!(cluster.ids_of(name).await, [id], "{name}");
        }
        let copy = head(&cluster.stores[1], &cluster.bucket, "copy").await.unwrap();
        let retention = Lock::from_metadata(&copy.metadata).retention.unwrap();
        assert!(retention.until.ms() >= copy.modified.ms() + 86_400_000, "the retention starts at the write");
    });
}

#[test]
fn copy_adds_no_version_if_its_reserved_id_is_outdated() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        cluster.configure(Versioning::Enabled, None).await;
        cluster.put_via(0, "source", &bytes(1, 2)).await;
        let copy = || cluster.copy_source_to("copy", WriteCondition::default());

        let (reservation, _) = cluster.reserve("copy").await;
        let newer = [cluster.put_via(1, "copy", b"newer").await];
        assert!(reservation.scope(copy()).await.is_err());
        assert_eq!(cluster.ids_of("copy").await, newer);
        let for_busy_key = cluster.stores[0].reserve_version(&cluster.bucket, &key("copy")).await;
        assert_eq!(for_busy_key, None);

        cluster.sleep(DELAY).await;
        let (reservation, _) = cluster.reserve("copy").await;
        cluster.configure(Versioning::Suspended, None).await;
        assert_eq!(reservation.scope(copy()).await, Err(StoreError::OutcomeUnknown));
        assert_eq!(cluster.ids_of("copy").await, newer);
    });
}
