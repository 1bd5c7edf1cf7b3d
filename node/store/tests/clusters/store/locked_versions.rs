//! Operator commands that must account for versions and their locks.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use trellis_env::simulation::Simulation;
use trellis_s3api::body::Body;
use trellis_s3api::encryption::{Method, Scheme};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::lock::{Bypass, LockChange, Mode, Retention};
use trellis_s3api::object::{InternalMetadataChange, Timestamp};
use trellis_s3api::store::{ObjectAddress, ObjectStore, PutObject};
use trellis_store::common::support::CoordinatorExt;
use trellis_store::{PublicObjects, SecretError};

use super::collection::Cluster;
use super::lifecycle_versions::enable_object_lock;
use crate::fixtures::key;

const HOLD: LockChange = LockChange::LegalHold(true);

/// A bucket with Object Lock, whose object `a` is encrypted with the key `office`.
async fn start(simulation: Simulation) -> Cluster {
    let cluster = Cluster::start(simulation).await;
    cluster.stores[0].encryption_keys.create("office").await.unwrap();
    enable_object_lock(&cluster.stores[0], &cluster.bucket).await;
    put_encrypted(&cluster, "office").await.unwrap();
    cluster
}

async fn put_encrypted(cluster: &Cluster, encryption_key: &str) -> Result<(), StoreError> {
    let method = Method::Named { id: encryption_key.to_owned(), bucket_key: false, context: None };
    let (metadata, body_key) = cluster.seal(Scheme::Gcm, method).await;
    let put = PutObject { metadata, ..PutObject::default() };
    let name = key("a");
    let body = Body::from_bytes("text").encrypted(Some(&body_key));
    let request = cluster.stores[0].put_object(&cluster.origin, &cluster.bucket, &name, put, body);
    request.await.map(drop)
}

/// Changes the lock of the current version of `a`.
async fn lock(cluster: &Cluster, change: LockChange) -> Result<(), StoreError> {
    let name = key("a");
    let request =
        cluster.stores[0].change_lock(&cluster.origin, ObjectAddress::current(&cluster.bucket, &name), change);
    request.await.map(drop)
}

async fn rejection(cluster: &Cluster) -> String {
    match cluster.stores[1].delete_encryption_key("office").await {
        Err(error @ SecretError::Locked(..)) => error.to_string(),
        other => panic!("the deletion was not rejected: {other:?}"),
    }
}

#[test]
fn the_key_of_a_retained_noncurrent_version_is_kept_until_retention_and_clock_skew_have_passed() {
    for (mode, name) in [(Mode::Governance, "governance"), (Mode::Compliance, "compliance")] {
        Simulation::run(1, |simulation| async move {
            let cluster = start(simulation).await;
            let coordinator = &cluster.stores[1].coordinator;
            let until = Timestamp::from_ms(coordinator.now_ms() + 30_000);
            let retention = LockChange::Retention(Some(Retention { mode, until }), Bypass::None);
            lock(&cluster, retention).await.unwrap();
            cluster.delete("a").await.unwrap();
            let message = rejection(&cluster).await;
            let expected = format!("of object \"a\" in bucket bucket is retained in {name} mode until ");
            assert!(message.contains(&expected), "{message}");

            cluster.sleep(Duration::from_millis(until.ms() + 100 - coordinator.now_ms())).await;
            rejection(&cluster).await;
            cluster.sleep(Duration::from_millis(coordinator.limits.clock_skew_max_ms)).await;
            cluster.stores[1].delete_encryption_key("office").await.unwrap();
        });
    }
}

#[test]
fn a_legal_hold_protects_only_the_key_of_its_version() {
    Simulation::run(2, |simulation| async move {
        let cluster = start(simulation).await;
        lock(&cluster, HOLD).await.unwrap();
        cluster.stores[0].encryption_keys.create("other").await.unwrap();
        put_encrypted(&cluster, "other").await.unwrap();
        cluster.stores[1].delete_encryption_key("other").await.unwrap();
        assert!(rejection(&cluster).await.contains("has a legal hold"));
        put_encrypted(&cluster, "office").await.unwrap();
    });
}

#[test]
fn a_lock_that_races_with_the_deletion_either_keeps_the_key_or_fails() {
    let mut outcomes = Vec::new();
    // The lock is requested after the future of the deletion has been polled `polls` times.
    for polls in 0.. {
        let is_locked = Simulation::run(3, |simulation| async move {
            let cluster = start(simulation).await;
            let mut deletion = pin!(cluster.stores[1].delete_encryption_key("office"));
            let mut remaining_polls = polls;
            poll_fn(|context| {
                assert!(deletion.as_mut().poll(context).is_pending());
                remaining_polls -= 1;
                if remaining_polls < 0 { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
            let is_locked = lock(&cluster, HOLD).await.is_ok();
            let deleted = deletion.await;
            if is_locked {
                assert!(matches!(deleted, Err(SecretError::Locked(..))), "{polls}: {deleted:?}");
                put_encrypted(&cluster, "office").await.unwrap();
            } else {
                deleted.unwrap();
            }
            is_locked
        });
        outcomes.push(is_locked);
        if !is_locked {
            break;
        }
    }
    assert!(outcomes.contains(&true));
}

#[test]
fn a_bucket_that_cannot_be_scanned_fails_the_scan() {
    Simulation::run(4, |simulation| async move {
        let cluster = start(simulation).await;
        cluster.nodes[1..].iter().for_each(|node| node.crash());
        let found = cluster.stores[0].objects.versions.find_locked("office").await;
        assert!(matches!(found, Err(StoreError::Unavailable(_))), "{found:?}");
    });
}

#[test]
fn a_noncurrent_version_keeps_its_bucket_and_its_public_acl_is_found() {
    Simulation::run(5, |simulation| async move {
        let cluster = start(simulation).await;
        let store = &cluster.stores[0];
        let origin = &cluster.origin;
        let bucket = &cluster.bucket;
        assert_eq!(store.buckets.find_public_object(bucket).await, Ok(PublicObjects::None));
        let public = InternalMetadataChange::from([("x-amz-acl".to_owned(), Some("public-read".to_owned()))]);
        store.change_internal_metadata(origin, ObjectAddress::current(bucket, &key("a")), public).await.unwrap();
        cluster.delete("a").await.unwrap();
        let found = store.buckets.find_public_object(bucket).await;
        assert_eq!(found, Ok(PublicObjects::Found("a".to_owned())));
        assert_eq!(store.delete_bucket(origin, bucket).await, Err(StoreError::BucketNotEmpty));
    });
}
