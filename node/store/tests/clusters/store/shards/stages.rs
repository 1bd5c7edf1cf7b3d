//! Clients get the same results in every [stage](trellis_spec::shard::Stage) of a split and of a merge of
//! [shards](trellis_spec::shard). In the *joint* stage, both shards serve the range that moves.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_link::simulated::Faults;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::settings::quota::Quota;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::listing::{Query, list_uploads};
use trellis_s3api::store::scan::Scan;
use trellis_s3api::store::{ObjectStore, PutObject};
use trellis_spec::shard::{ShardMap, Stage};
use trellis_store::ShardError;

use super::NODES;
use crate::fixtures::{get, key};
use crate::store::collection::{COLLECTION_TIME, Cluster, block_hashes, bytes, limits};
use crate::store::incomplete_uploads::default_upload_limits;

fn if_absent() -> PutObject {
    let condition = WriteCondition { if_none_match: Some(EtagSet::Any), ..WriteCondition::none() };
    PutObject { condition, ..PutObject::default() }
}

#[test]
fn objects_listings_and_usage_are_correct_in_every_stage() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::sharded(simulation).await;
        let mut expected = BTreeMap::from([("m".to_owned(), vec![1]), ("m\0".to_owned(), vec![2])]);
        for (side, number) in ["a", "z"].into_iter().flat_map(|side| (0..10).map(move |number| (side, number))) {
            expected.insert(format!("{side}/old{number}"), vec![number; 10]);
        }
        for (name, content) in &expected {
            cluster.put(name, content).await.unwrap();
        }
        let mut round = 0;
        let visit = async |map: &ShardMap| {
            let node = usize::from(round) % (NODES - 1);
            for side in ["a", "z"] {
                let new = format!("{side}/new{round}");
                let old = format!("{side}/old{round}");
                let content = vec![round; 20];
                assert_eq!(cluster.put_with(node, &new, &content, if_absent()).await, Ok(()));
                let conflict = cluster.put_with(2, &format!("{side}/old9"), b"lost", if_absent()).await;
                assert_eq!(conflict, Err(StoreError::PreconditionFailed));
                cluster.delete(&old).await.unwrap();
                assert_eq!(cluster.get(&old).await, Err(StoreError::NoSuchKey));
                cluster.put(&format!("{side}/old8"), &content).await.unwrap();
                expected.remove(&old);
                expected.extend([(new, content.clone()), (format!("{side}/old8"), content)]);
            }
            for (name, content) in &expected {
                assert_eq!(get(&cluster.stores[3], &cluster.bucket, name).await.as_ref(), Ok(content), "{name}");
            }
            for (prefix, limit) in [("", 1000), ("", 3), ("m", 1), ("z/", 5), ("a/", 1000)] {
                let objects = expected.iter().filter(|(name, _)| name.starts_with(prefix));
                let objects: Vec<_> = objects.map(|(name, content)| (name.clone(), content.len() as u64)).collect();
                assert_eq!(cluster.list_keys_and_sizes(4, prefix, limit).await, objects, "{:?}", map.current_move());
            }
            // Replicas do not report the end of a move, so a node learns of it only when it next reads the bucket's
            // row.
            cluster.stores[4].sharding.map(&cluster.bucket).await.unwrap();
            let usage = cluster.stores[4].buckets.usage(std::slice::from_ref(&cluster.bucket)).await;
            let usage = usage[&cluster.bucket.id];
            let has_overlap = map.current_move().is_some_and(|moving| moving.overlap.is_some());
            assert_eq!(usage.is_exact, !has_overlap);
            assert!(usage.objects.abs_diff(expected.len() as u64) <= u64::from(has_overlap), "{usage:?}");
            round += 1;
        };
        cluster.in_every_stage("m", visit).await;
        assert_eq!(round, 8);
    });
}

#[test]
fn the_source_removes_the_range_that_has_moved_and_usage_follows_it() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::sharded(simulation).await;
        for number in 0..20 {
            cluster.put(&format!("{number:02}"), b"content").await.unwrap();
        }
        let split = cluster.stores[NODES - 1].sharding.split(&cluster.bucket, None).await;
        let map = cluster.finish(split.unwrap()).await;
        cluster.sleep(Duration::from_secs(5)).await;
        // This node has never read the map.
        let usage = cluster.stores[1].buckets.usage(std::slice::from_ref(&cluster.bucket)).await[&cluster.bucket.id];
        assert_eq!((usage.objects, usage.is_exact), (20, true));
        assert_eq!(map.shards()[1].start, b"1");
        for shard in map.shards() {
            for node in cluster.replicas_of(shard.id) {
                assert_eq!(cluster.stored_objects(node)[&shard.id], 10);
            }
        }
    });
}

#[test]
fn versions_keep_their_order_and_blocks_in_every_stage() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::sharded(simulation).await;
        cluster.put("z-legacy", b"legacy").await.unwrap();
        cluster.configure(Versioning::Enabled, None).await;
        let mut live_versions = Vec::new();
        let mut seed = 0;
        let visit = async |_: &ShardMap| {
            for name in ["z", "a"] {
                let content = bytes(seed, 1);
                let deleted = bytes(seed + 100, 1);
                live_versions
                    .insert(0, (name, cluster.put_via(usize::from(seed) % NODES, name, &content).await, content));
                let id = cluster.put_via(2, name, &deleted).await;
                cluster.delete_by_id(name, &id).await.unwrap();
                assert!(cluster.get(name).await.unwrap() == live_versions[0].2);
                seed += 1;
            }
            live_versions.sort_by_key(|(name, ..)| *name);
            let expected: Vec<_> = live_versions.iter().map(|(name, id, _)| (*name, id)).collect();
            for limit in [3, 1000] {
                let listing = cluster.all_versions(limit).await;
                let listing: Vec<_> = listing.iter().map(|version| (version.key.as_str(), &version.version)).collect();
                assert_eq!((&listing[..expected.len()], listing.len()), (&expected[..], expected.len() + 1));
            }
            let current: Vec<_> =
                cluster.list_keys_and_sizes(3, "", 1000).await.into_iter().map(|(name, _)| name).collect();
            assert_eq!(current, ["a", "z", "z-legacy"]);
        };
        cluster.in_every_stage("m", visit).await;
        cluster.sleep(COLLECTION_TIME).await;
        for (name, id, content) in &live_versions {
            assert!(cluster.read_by_id(name, id).await.unwrap() == *content);
        }
        let live = live_versions.iter().flat_map(|(.., content)| block_hashes(content)).collect();
        assert_eq!(cluster.stored_blocks(&[0, 1, 2, 3, 4, 5]), live);
    });
}

#[test]
fn uploads_continue_and_only_garbage_is_collected_across_moves() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::sharded(simulation).await;
        let untouched = bytes(99, 2);
        let mut seed = 0;
        cluster.put("z-untouched", &untouched).await.unwrap();
        cluster.start_upload("a").await;
        let mut upload = cluster.start_upload("z").await;
        let visit = async |_: &ShardMap| {
            let query = Query::first_page("", 10);
            let open = list_uploads(&cluster.stores[2], &cluster.bucket, query).await.unwrap();
            assert_eq!(open.entries.len(), 2);
            seed += 1;
            let part = cluster.upload_part("z", &upload, 1, &bytes(seed, 1)).await;
            cluster.complete("z", &upload, &[part]).await;
            upload = cluster.start_upload("z").await;
            cluster.sleep(COLLECTION_TIME / 2).await;
            assert!(cluster.get("z").await.unwrap() == bytes(seed, 1));
        };
        cluster.in_every_stage("m", visit).await;
        cluster.sleep(COLLECTION_TIME).await;
        assert!(cluster.get("z-untouched").await.unwrap() == untouched);
        let live = block_hashes(&untouched).into_iter().chain(block_hashes(&bytes(seed, 1))).collect();
        assert_eq!(cluster.stored_blocks(&[0, 1, 2, 3, 4, 5]), live);
    });
}

#[test]
fn a_bucket_is_deleted_only_if_every_shard_is_empty_in_any_stage() {
    for stages in 0..4 {
        Simulation::run(5, |simulation| async move {
            let cluster = Cluster::sharded(simulation).await;
            cluster.put("z", b"content").await.unwrap();
            let mut map = cluster.split("m").await;
            for _ in 0..stages {
                map = cluster.advance(&map).await.unwrap();
            }
            let delete = || cluster.stores[2].delete_bucket(&cluster.origin, &cluster.bucket);
            assert_eq!(delete().await, Err(StoreError::BucketNotEmpty));
            cluster.put("z", b"the gates are open again").await.unwrap();
            cluster.delete("z").await.unwrap();
            assert_eq!(delete().await, Ok(()));
            for (node, name) in [(0, "z"), (3, "z"), (4, "a")] {
                let put = cluster.put_with(node, name, b"late", PutObject::default()).await;
                assert_eq!(put, Err(StoreError::NoSuchBucket), "after {stages} stages");
            }
            if let Some(moving) = map.current_move() {
                assert!(cluster.stores[NODES - 1].sharding.advance(&map, moving).await.is_err());
            }
        });
    }
}

#[test]
fn lifecycle_rules_and_quotas_apply_to_all_shards() {
    Simulation::run(6, |simulation| async move {
        let limits = Limits { shard_interval_ms: 3_600_000, ..default_upload_limits() };
        let cluster = Cluster::sharded_with(simulation, limits).await;
        cluster.put("a", b"1").await.unwrap();
        cluster.put("y", b"2").await.unwrap();
        cluster.finish(cluster.split("m").await).await;
        let objects = Some(3);
        let bytes = None;
        let set = cluster.stores[0].buckets.set_quota(&cluster.bucket, &Quota { objects, bytes }).await;
        assert_eq!((set, cluster.put("z", b"3").await), (Ok(()), Ok(())));
        assert!(matches!(cluster.put("b", b"4").await, Err(StoreError::QuotaExceeded(_))));
        let rule = "<Rule><Status>Enabled</Status><Filter/><Expiration><Days>1</Days></Expiration></Rule>";
        cluster.set_rules(Some(rule)).await;
        cluster.sleep(Duration::from_secs(50 * 3600)).await;
        assert_eq!(cluster.list_keys_and_sizes(1, "", 10).await, []);
    });
}

#[test]
fn a_listing_takes_one_round_trip_for_each_shard_and_a_joint_write_takes_two() {
    const ROUND_TRIP: Duration = Duration::from_millis(500);
    Simulation::run(7, |simulation| async move {
        let cluster = Cluster::sharded_with(simulation, limits()).await;
        for name in ["a/1", "a/2", "x/1", "z/1"] {
            cluster.put(name, b"content").await.unwrap();
        }
        cluster.finish(cluster.split("m").await).await;
        let joint = cluster.advance(&cluster.split("y").await).await.unwrap();
        assert_eq!(joint.current_move().unwrap().stage, Stage::Joint);
        cluster.network.set_faults(Faults { delay_min: ROUND_TRIP / 2, jitter_max: Duration::ZERO, ..Faults::none() });
        let store = &cluster.stores[NODES - 1];
        let now = || cluster.simulation.now();
        let round_trips = |since: Duration| (now() - since).as_millis() / ROUND_TRIP.as_millis();
        store.bucket(&cluster.bucket.name).await.unwrap();
        for (prefix, objects, expected) in [("a/", 2, 1), ("x/", 1, 1), ("z/", 1, 1), ("", 4, 3)] {
            let prefix = prefix.to_owned();
            let from = Bound::Unbounded;
            let started = now();
            let page = store.scan(&cluster.bucket, Scan { prefix, from, limit: 10, until: None }).await;
            assert_eq!((page.unwrap().entries.len(), round_trips(started)), (objects, expected));
        }
        let started = now();
        let put = cluster.put_with(NODES - 1, "z/2", b"content", PutObject::default()).await;
        // No single replica completes the quorums of both shards, so the write reserves its stamp at majorities first.
        assert_eq!((put, round_trips(started)), (Ok(()), 2));
    });
}

#[test]
fn a_move_to_full_disks_is_abandoned_and_loses_nothing() {
    Simulation::run(8, |simulation| async move {
        let cluster = Cluster::sharded(simulation).await;
        for number in 0..20 {
            cluster.put(&format!("z{number:02}"), b"content").await.unwrap();
        }
        let copying = cluster.split("m").await;
        let destination = copying.current_move().unwrap().destination;
        cluster.rows.iter().for_each(|disk| disk.set_full(true));
        let abandoned = cluster.advance(&copying).await.unwrap();
        assert_eq!(abandoned.current_move().unwrap().stage, Stage::Abandoned);
        assert_eq!(cluster.finish(abandoned).await.shards().len(), 1);
        cluster.sleep(Duration::from_secs(5)).await;
        assert!((0..NODES).all(|node| !cluster.stored_objects(node).contains_key(&destination)));
        assert_eq!(cluster.list_keys_and_sizes(0, "", 1000).await.len(), 20);
    });
}

#[test]
fn impossible_requests_to_split_or_merge_name_their_cause() {
    Simulation::run(9, |simulation| async move {
        let three_nodes = Cluster::start(simulation).await;
        let split = three_nodes.stores[0].sharding.split(&three_nodes.bucket, Some(&key("m"))).await;
        assert_eq!(split, Err(ShardError::FullyReplicated));
    });
    Simulation::run(9, |simulation| async move {
        let cluster = Cluster::sharded(simulation).await;
        let store = &cluster.stores[0];
        let bucket = &cluster.bucket;
        assert_eq!(store.sharding.split(bucket, None).await, Err(ShardError::TooFewKeys));
        let copying = cluster.split("m").await;
        assert_eq!(store.sharding.split(bucket, Some(&key("x"))).await, Err(ShardError::Moving));
        cluster.finish(copying).await;
        let exists = ShardError::BoundaryExists("m".to_owned());
        assert_eq!(store.sharding.split(bucket, Some(&key("m"))).await, Err(exists));
        let missing = ShardError::NoSuchBoundary("x".to_owned());
        assert_eq!(store.sharding.merge(bucket, &key("x")).await, Err(missing));
    });
}
