//! Concurrent writers, nodes with a stale bucket cache, failed nodes and skewed clocks.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::time::Duration;

use futures_util::future::{join, join_all};
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::Timestamp;
use trellis_s3api::object::condition::WriteCondition;
use trellis_s3api::object::lock::{Bypass, LockChange, Mode, Retention};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::settings::versioning::{ObjectLock, Versioning};
use trellis_s3api::store::annotations::{AnnotationName, PutAnnotation};
use trellis_s3api::store::scan::Scan;
use trellis_s3api::store::{ObjectAddress, ObjectStore};
use trellis_store::common::support::CoordinatorExt;

use crate::fixtures::{get, key};
use crate::store::collection::{Cluster, bytes};

impl Cluster {
    async fn current_keys(&self, node: usize) -> Vec<String> {
        let prefix = String::new();
        let from = Bound::Unbounded;
        let page = self.stores[node].scan(&self.bucket, Scan { prefix, from, limit: 100, until: None }).await;
        page.unwrap().entries.iter().map(|entry| entry.key.to_string()).collect()
    }
}

#[test]
fn concurrent_puts_of_one_key_create_exactly_their_versions() {
    for seed in 0..4 {
        Simulation::run(seed, |simulation| async move {
            let cluster = &Cluster::start(simulation).await;
            cluster.configure(Versioning::Enabled, None).await;
            let put = async |number: u8| {
                let content = if number < 3 { bytes(number, 1) } else { vec![number] };
                cluster.put_via(usize::from(number % 3), "a", &content).await
            };
            let acknowledged: BTreeSet<VersionId> = join_all((0..9).map(put)).await.into_iter().collect();
            assert_eq!(acknowledged.len(), 9);
            assert_eq!(BTreeSet::from_iter(cluster.all_ids().await), acknowledged, "seed {seed}");
        });
    }
}

#[test]
fn a_large_put_is_not_starved_by_a_stream_of_small_ones() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        cluster.configure(Versioning::Enabled, None).await;
        let content = bytes(1, 2);
        let is_done = Cell::new(false);
        let large = async {
            let id = cluster.put_via(1, "a", &content).await;
            is_done.set(true);
            id
        };
        let small = async {
            while !is_done.get() {
                cluster.put_via(0, "a", b"small").await;
            }
        };
        let (id, ()) = join(large, small).await;
        assert!(cluster.read_by_id("a", &id).await.unwrap() == content);
    });
}

#[test]
fn a_node_that_missed_the_enabling_of_versioning_reads_and_writes_versions() {
    for operation in 0..4 {
        Simulation::run(1, |simulation| async move {
            let cluster = Cluster::start_with(simulation, Limits::default()).await;
            cluster.put("a", b"legacy").await.unwrap();
            // This node keeps the bucket in its cache, because no S3 request refreshes it.
            assert_eq!(get(&cluster.stores[2], &cluster.bucket, "a").await.unwrap(), b"legacy");
            cluster.configure(Versioning::Enabled, None).await;
            cluster.put_via(0, "a", b"new").await;
            cluster.put_via(0, "b", b"new").await;
            let stale = &cluster.stores[2];
            assert!(stale.buckets.versioning(&cluster.bucket).await.unwrap().is_none());
            match operation {
                0 => assert_eq!(get(stale, &cluster.bucket, "a").await.unwrap(), b"new"),
                1 => assert_eq!(cluster.current_keys(2).await, ["a", "b"]),
                2 => assert!(!cluster.put_via(2, "a", b"newer").await.is_null()),
                _ => {
                    let key = key("a");
                    let deleted = stale.delete_object(&cluster.origin, &cluster.bucket, &key, Default::default());
                    assert!(deleted.await.unwrap().is_delete_marker);
                }
            }
            assert_eq!(cluster.read_by_id("a", &VersionId::null()).await.unwrap(), b"legacy");
        });
    }
}

#[test]
fn reads_and_listings_follow_a_deletion_whose_coordinator_crashed() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        cluster.configure(Versioning::Enabled, None).await;
        cluster.put_via(0, "a", b"older").await;
        let newest = [cluster.put_via(0, "a", b"newest").await, cluster.put_via(0, "b", b"only").await];
        let deletions = join(cluster.delete_by_id("a", &newest[0]), cluster.delete_by_id("b", &newest[1]));
        assert_eq!(deletions.await, (Ok(()), Ok(())));
        cluster.nodes[0].crash();
        assert_eq!(cluster.current_keys(2).await, ["a"]);
        assert_eq!(cluster.get("a").await.unwrap(), b"older");
    });
}

#[test]
fn a_coordinator_whose_clock_is_ahead_cannot_delete_a_retained_version() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start_with(simulation, Limits::default()).await;
        cluster.configure(Versioning::Enabled, Some(ObjectLock::default())).await;
        let id = cluster.put_via(1, "a", b"content").await;
        let until = Timestamp::from_ms(cluster.stores[1].coordinator.now_ms() + 8_000);
        let mode = Mode::Compliance;
        let key = key("a");
        let change = LockChange::Retention(Some(Retention { mode, until }), Bypass::None);
        let request =
            cluster.stores[1].change_lock(&cluster.origin, ObjectAddress::by_id(&cluster.bucket, &key, &id), change);
        request.await.unwrap();

        assert_eq!(cluster.delete_by_id("a", &id).await, Err(StoreError::ObjectLocked));

        // The coordinator cannot tell whether its clock is ahead or the replicas are behind, so it retries.
        cluster.nodes[0].jump_clock(9_000_000);
        let early = cluster.delete_by_id("a", &id).await;
        assert!(matches!(&early, Err(StoreError::Unavailable(why)) if why.contains("retention period")));
        assert!(cluster.stores[1].coordinator.now_ms() < until.ms());
        assert_eq!(cluster.delete_by_id("a", &id).await, Ok(()));
        assert!(cluster.stores[1].coordinator.now_ms() >= until.ms());
    });
}

#[test]
fn neither_a_race_nor_a_fast_clock_destroys_an_annotation_of_a_retained_version() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start_with(simulation, Limits::default()).await;
        cluster.configure(Versioning::Enabled, Some(ObjectLock::default())).await;
        cluster.put_via(1, "a", b"content").await;
        let origin = &cluster.origin;
        let bucket = &cluster.bucket;
        let key = &key("a");
        let until = Timestamp::from_ms(cluster.stores[1].coordinator.now_ms() + 8_000);
        let mode = Mode::Compliance;
        let change = LockChange::Retention(Some(Retention { mode, until }), Bypass::None);
        cluster.stores[1].change_lock(origin, ObjectAddress::current(bucket, key), change).await.unwrap();

        let name = AnnotationName::parse("note").unwrap();
        let puts = cluster.stores.iter().map(|store| {
            let name = name.clone();
            let object = WriteCondition::none();
            store.put_annotation(
                origin,
                ObjectAddress::current(bucket, key),
                PutAnnotation { name, object },
                Body::from_bytes("text"),
                Bypass::None,
            )
        });
        let results = join_all(puts).await;
        assert_eq!(results.iter().flatten().count(), 1, "{results:?}");

        let delete = || {
            cluster.stores[0].delete_annotation(
                origin,
                ObjectAddress::current(bucket, key),
                &name,
                WriteCondition::none(),
                Bypass::None,
            )
        };
        cluster.nodes[0].jump_clock(9_000_000);
        assert_eq!(delete().await, Err(StoreError::ObjectLocked));
        cluster.sleep(Duration::from_secs(10)).await;
        assert_eq!(delete().await, Ok(()));
    });
}

#[test]
fn only_the_first_lock_of_a_null_version_needs_every_replica() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        for name in ["locked", "unlocked"] {
            cluster.put(name, b"legacy").await.unwrap();
        }
        cluster.configure(Versioning::Enabled, Some(ObjectLock::default())).await;
        let hold = async |name| {
            let key = key(name);
            let change = LockChange::LegalHold(true);
            let request =
                cluster.stores[0].change_lock(&cluster.origin, ObjectAddress::current(&cluster.bucket, &key), change);
            request.await.map(drop)
        };
        assert_eq!(hold("locked").await, Ok(()));
        cluster.nodes[2].crash();
        assert!(matches!(hold("unlocked").await, Err(StoreError::Unavailable(_))));
        assert_eq!(hold("locked").await, Ok(()));
        assert_eq!(cluster.delete_by_id("locked", &VersionId::null()).await, Err(StoreError::ObjectLocked));
    });
}

#[test]
fn a_retried_change_of_versioning_waits_until_caches_have_expired() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start_with(simulation, Limits::default()).await;
        let coordinator = &cluster.stores[0].coordinator;
        let other = &cluster.stores[2];
        other.bucket(&cluster.bucket.name).await.unwrap();
        let timeout = Duration::from_millis(coordinator.limits.metadata_cache_ttl_ms / 4);
        let first = cluster.configure(Versioning::Enabled, None);
        assert!(coordinator.env.timeout(timeout, first).await.is_err());

        cluster.configure(Versioning::Enabled, None).await;
        other.bucket(&cluster.bucket.name).await.unwrap();
        assert!(other.buckets.versioning(&cluster.bucket).await.unwrap().is_some());
    });
}

#[test]
fn a_delete_marker_is_listed_between_its_neighbours_although_another_clock_is_ahead() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::start(simulation).await;
        cluster.configure(Versioning::Enabled, None).await;
        cluster.put_via(0, "a", b"first").await;
        // A ballot from a clock that is ahead raises the ballots of later writes.
        cluster.nodes[1].jump_clock(400_000);
        cluster.put_via(1, "b", b"other").await;
        cluster.sleep(Duration::from_millis(10)).await;
        cluster.delete("a").await.unwrap();
        cluster.sleep(Duration::from_millis(10)).await;
        cluster.put_via(0, "a", b"second").await;
        let listing = cluster.all_versions(1000).await;
        let is_ordered = listing[..3].is_sorted_by(|newer, older| newer.modified > older.modified);
        assert!(is_ordered, "{listing:?}");
    });
}
