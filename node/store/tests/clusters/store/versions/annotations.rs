//! Changes of annotations that race with a lock.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::{join, join_all};
use trellis_cluster::KeyCommand;
use trellis_env::simulation::Simulation;
use trellis_link::PeerId;
use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::{Bypass, LockChange};
use trellis_s3api::settings::versioning::{ObjectLock, Versioning};
use trellis_s3api::store::annotations::{AnnotationName, AnnotationScan, PutAnnotation};
use trellis_s3api::store::{ObjectAddress, ObjectStore};
use trellis_spec::register::Fetch;
use trellis_spec::version::NewVersion;
use trellis_spec::version::lock::Lock;

use crate::fixtures::key;
use crate::store::collection::Cluster;

const OLD: &str = "old";
const NEW: &str = "changed";

fn name() -> AnnotationName {
    AnnotationName::parse("note").unwrap()
}

impl Cluster {
    /// Puts the annotation of an object, or deletes it.
    async fn set_note(&self, node: usize, object_name: &str, text: Option<&'static str>) -> Result<(), StoreError> {
        let store = &self.stores[node];
        let key = key(object_name);
        let name = name();
        let object = WriteCondition::none();
        let Some(text) = text else {
            return (store.delete_annotation(
                &self.origin,
                ObjectAddress::current(&self.bucket, &key),
                &name,
                object,
                Bypass::None,
            ))
            .await;
        };
        let put = PutAnnotation { name, object };
        let text = Body::from_bytes(text);
        let request =
            store.put_annotation(&self.origin, ObjectAddress::current(&self.bucket, &key), put, text, Bypass::None);
        request.await.map(drop)
    }

    /// Whether a GET, or else a listing, finds the old annotation.
    async fn has_old_note(&self, object_name: &str, uses_listing: bool) -> bool {
        let store = &self.stores[1];
        let key = key(object_name);
        if uses_listing {
            let page =
                store.list_annotations(ObjectAddress::current(&self.bucket, &key), AnnotationScan::first(10)).await;
            let size = page.unwrap().entries.first().map(|entry| entry.info.size);
            return size == Some(OLD.len() as u64);
        }
        let reader = match store.get_annotation(ObjectAddress::current(&self.bucket, &key), &name()).await {
            Err(StoreError::NoSuchAnnotation) => return false,
            found => found.unwrap(),
        };
        let size = reader.info().size;
        reader.read(0..size).try_collect::<Vec<_>>().await.unwrap().concat() == OLD.as_bytes()
    }
}

#[test]
fn an_annotation_that_was_read_under_a_lock_survives_a_change_in_flight() {
    for (text, uses_listing) in [(Some(NEW), false), (None, true)] {
        Simulation::run(1, |simulation| async move {
            let cluster = &Cluster::start(simulation).await;
            let lock = Some(ObjectLock::default());
            cluster.configure(Versioning::Enabled, lock).await;
            // Each round trip of the writer is long enough for the lock and the read.
            let peer = |node: usize| PeerId(cluster.members[node].key);
            for to in [1, 2] {
                cluster.network.lag(peer(0), peer(to), Duration::from_millis(200));
            }
            let mut outcomes = BTreeSet::new();
            for delay_ms in (0..1_500).step_by(75) {
                let object = &format!("{delay_ms}");
                cluster.put_via(1, object, b"content").await;
                cluster.set_note(1, object, Some(OLD)).await.unwrap();
                let lock_and_read = async {
                    cluster.sleep(Duration::from_millis(delay_ms)).await;
                    let key = key(object);
                    let hold = LockChange::LegalHold(true);
                    let request = cluster.stores[1].change_lock(
                        &cluster.origin,
                        ObjectAddress::current(&cluster.bucket, &key),
                        hold,
                    );
                    request.await.unwrap();
                    cluster.has_old_note(object, uses_listing).await
                };
                let (change_result, was_read) = join(cluster.set_note(0, object, text), lock_and_read).await;
                cluster.sleep(Duration::from_secs(1)).await;
                assert_eq!(cluster.has_old_note(object, uses_listing).await, was_read, "{delay_ms}");
                assert_eq!(change_result.is_err(), was_read, "{delay_ms}: {change_result:?}");
                outcomes.insert(was_read);
            }
            assert_eq!(outcomes.len(), 2);
        });
    }
}

#[test]
fn an_annotation_of_a_locked_version_cannot_be_changed_through_an_extra_version() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        let lock = Some(ObjectLock::default());
        cluster.configure(Versioning::Enabled, lock).await;
        cluster.put("a", b"content").await.unwrap();
        cluster.set_note(0, "a", Some(OLD)).await.unwrap();
        let store = &cluster.stores[0];
        let key = key("a");
        let hold = LockChange::LegalHold(true);
        let request = store.change_lock(&cluster.origin, ObjectAddress::current(&cluster.bucket, &key), hold);
        request.await.unwrap();
        // Another attempt of the same PUT stores the same object, and becomes the current version.
        let versions = &store.objects.versions;
        let locked = versions.find(&cluster.bucket, &key, None, Fetch::Full).await;
        let attempt = KeyCommand::Put(NewVersion {
            body: locked.unwrap().unwrap().body,
            lock: Lock::default(),
            default_retention: None,
        });
        versions.run(&cluster.bucket, &key, attempt).await.unwrap();

        for text in [Some(NEW), None] {
            assert_eq!(cluster.set_note(0, "a", text).await, Err(StoreError::ObjectLocked));
        }
        assert!(cluster.has_old_note("a", false).await);
    });
}

#[test]
fn concurrent_changes_of_an_unlocked_annotation_all_succeed() {
    for seed in 0..4 {
        Simulation::run(seed, |simulation| async move {
            let cluster = Cluster::start(simulation).await;
            cluster.put("a", b"content").await.unwrap();
            let changes = (0..48).map(|number| cluster.set_note(number % 3, "a", (number % 4 != 0).then_some(NEW)));
            assert_eq!(join_all(changes).await, vec![Ok(()); 48]);
        });
    }
}
