//! Reads, listings and tag changes of keys that are overwritten continuously or have many deleted versions, with the
//! nodes at distant sites.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::{join, join_all};
use futures_util::{StreamExt, stream};
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_link::PeerId;
use trellis_link::simulated::Faults;
use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::InternalMetadataChange;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::store::listing::{Entry, Query, list_objects};
use trellis_s3api::store::versions::{DeleteObject, list_versions};
use trellis_s3api::store::{ObjectAddress, ObjectStore, PutObject};
use trellis_s3api::tags::HEADER as TAGS;
use trellis_spec::register::{Accepted, Cell as Register, Content, Fetch};
use trellis_spec::stamp::Stamp;
use trellis_spec::version;
use trellis_storage::SpaceClass;
use trellis_store::common::index::BucketIndex;

use super::collection::Cluster;
use crate::fixtures::{get, key};

const ROUND_TRIP: Duration = Duration::from_millis(100);
const MODES: [Versioning; 3] = [Versioning::Unversioned, Versioning::Enabled, Versioning::Suspended];

fn everything() -> Query {
    Query::first_page("", 1000)
}

impl Cluster {
    async fn with_versioning(simulation: Simulation, versioning: Versioning) -> Self {
        let cluster = Cluster::start_with(simulation, Limits::default()).await;
        if versioning != Versioning::Unversioned {
            cluster.configure(Versioning::Enabled, None).await;
            cluster.configure(versioning, None).await;
        }
        cluster
    }

    fn move_apart(&self, round_trip: Duration) {
        self.network.set_faults(Faults { delay_min: round_trip / 2, ..Faults::none() });
    }

    /// Runs a request that must succeed within `limit` times [`ROUND_TRIP`].
    async fn within<T>(&self, limit: u32, name: &str, request: impl Future<Output = Result<T, StoreError>>) -> T {
        let start = self.simulation.now();
        let result = request.await.unwrap_or_else(|error| panic!("{name}: {error:?}"));
        let elapsed = self.simulation.now() - start;
        assert!(elapsed < limit * ROUND_TRIP, "{name} took {elapsed:?}");
        result
    }

    async fn key_names(&self, node: usize) -> Result<Vec<String>, StoreError> {
        let listing = list_objects(&self.stores[node], &self.bucket, everything()).await?;
        Ok(listing.entries.iter().map(|entry| entry.name().to_owned()).collect())
    }

    async fn version_ids(&self, node: usize) -> Result<Vec<VersionId>, StoreError> {
        let listing = list_versions(&self.stores[node], &self.bucket, everything()).await?;
        let versions = listing.entries.iter().filter_map(Entry::item);
        Ok(versions.map(|entry| entry.version.clone()).collect())
    }

    /// Overwrites `hot` through a node until `is_done`. Returns the numbers of successful and of failed writes.
    async fn keep_writing(&self, node: usize, condition: WriteCondition, is_done: &Cell<bool>) -> (u32, u32) {
        let mut successes = 0;
        let mut failures = 0;
        let key = key("hot");
        while !is_done.get() {
            let put = PutObject { condition: condition.clone(), ..PutObject::default() };
            let body = Body::from_bytes(format!("{node} {successes} {failures}").into_bytes());
            match self.stores[node]
                .put_object(&self.origin, &self.bucket, &key, put, body)
                .await
                .map(|written| written.info)
            {
                Ok(_) => successes += 1,
                Err(_) => failures += 1,
            }
        }
        (successes, failures)
    }

    /// Reads, lists and tags `hot` through a node.
    async fn use_hot_key(&self, node: usize) {
        let store = &self.stores[node];
        self.within(20, "GET", get(store, &self.bucket, "hot")).await;
        assert_eq!(self.within(20, "ListObjects", self.key_names(node)).await, ["hot"]);
        self.within(20, "ListObjectVersions", self.version_ids(node)).await;
        let change = InternalMetadataChange::from([(TAGS.to_owned(), Some(format!("node={node}")))]);
        let key = key("hot");
        let request = store.change_internal_metadata(&self.origin, ObjectAddress::current(&self.bucket, &key), change);
        self.within(40, "PutObjectTagging", request).await;
    }

    async fn delete_through(&self, node: usize, version: &VersionId) {
        let delete = DeleteObject { version: Some(version.clone()), ..DeleteObject::default() };
        let key = key("key");
        let request = self.stores[node].delete_object(&self.origin, &self.bucket, &key, delete);
        request.await.unwrap();
    }

    /// Stores the tombstones of `count` versions of a key that are newer than its existing ones, on every node.
    async fn add_deleted_versions(&self, name: &str, count: u64) {
        let key = BucketIndex::of(&self.bucket).versioned(&key(name));
        let first_us = self.stores[0].coordinator.stamp(Stamp::ZERO).time;
        for store in &self.stores {
            let replica = &store.coordinator.replica;
            let place = store.coordinator.place(&key.placement());
            let epoch = replica.epoch(place.partition).unwrap();
            for ballot in (1..=count).map(|number| Stamp::new(first_us, number)) {
                let accepted = Some(Accepted::anonymous(ballot, Content::Tombstone));
                let row = key.version(version::VersionId::Stamped(ballot)).key;
                let promised = ballot;
                replica.cells.ready().await.unwrap();
                let tombstone = Register { promised, accepted };
                let mut writer = replica.cells.lock(place.partition);
                let stored = writer.replace(epoch, &row, &Register::default(), tombstone, SpaceClass::New);
                stored.unwrap();
            }
        }
        self.simulation.sleep(Duration::from_secs(1)).await;
    }
}

#[test]
fn reads_listings_and_tag_changes_finish_beside_steady_writers() {
    let if_present = WriteCondition { if_match: Some(EtagSet::Any), ..WriteCondition::none() };
    for (seed, versioning) in (0..6).zip(MODES.into_iter().cycle()) {
        let condition = if seed < 3 { WriteCondition::none() } else { if_present.clone() };
        Simulation::run(seed, |simulation| async move {
            let cluster = &Cluster::with_versioning(simulation, versioning).await;
            cluster.put("hot", b"first").await.unwrap();
            cluster.move_apart(ROUND_TRIP);
            let is_done = &Cell::new(false);
            let writers = join_all([0, 1].map(|node| cluster.keep_writing(node, condition.clone(), is_done)));
            let reader = async {
                for round in 0..12 {
                    cluster.use_hot_key(round % 3).await;
                }
                is_done.set(true);
            };
            let (writes, ()) = join(writers, reader).await;
            // One conditional writer can lose every race against the other.
            let are_unharmed = writes.iter().all(|(successes, failures)| *successes > 0 && *failures == 0);
            let has_progress = writes.iter().any(|(successes, _)| *successes > 0);
            assert!(are_unharmed || (seed >= 3 && has_progress), "seed {seed}: {writes:?}");
        });
    }
}

#[test]
fn many_readers_starve_neither_each_other_nor_the_writers() {
    for (seed, versioning) in (0..).zip(MODES) {
        Simulation::run(seed, |simulation| async move {
            let cluster = &Cluster::with_versioning(simulation, versioning).await;
            cluster.put("hot", b"first").await.unwrap();
            cluster.move_apart(ROUND_TRIP);
            let is_done = &Cell::new(false);
            let writers = join_all([0, 1].map(|node| cluster.keep_writing(node, WriteCondition::none(), is_done)));
            let read = async |number: u32| {
                let node = number as usize % 3;
                cluster.simulation.sleep(number * ROUND_TRIP / 7).await;
                for _ in 0..10 {
                    let read = get(&cluster.stores[node], &cluster.bucket, "hot");
                    cluster.within(30, "GET", read).await;
                    cluster.within(30, "listing", cluster.version_ids(node)).await;
                }
            };
            let readers = async {
                join_all((0..18).map(read)).await;
                is_done.set(true);
            };
            for (successes, failures) in join(writers, readers).await.0 {
                assert!(successes >= 3 && failures == 0, "seed {seed}: {successes}, {failures}");
            }
        });
    }
}

#[test]
fn tag_changes_at_all_sites_take_turns_with_conditional_writes_of_a_null_version() {
    Simulation::run(1, |simulation| async move {
        let cluster = &Cluster::with_versioning(simulation, Versioning::Suspended).await;
        cluster.put("hot", b"first").await.unwrap();
        cluster.move_apart(ROUND_TRIP);
        let origin = &cluster.origin;
        let bucket = &cluster.bucket;
        let key = &key("hot");
        let clients = (0..6).map(|client| async move {
            let store = &cluster.stores[client % 3];
            for number in 0..20 {
                if client < 3 {
                    let change = InternalMetadataChange::from([(TAGS.to_owned(), Some(format!("{client}={number}")))]);
                    store.change_internal_metadata(origin, ObjectAddress::current(bucket, key), change).await.unwrap();
                } else {
                    let mut put = PutObject::default();
                    put.condition.if_match = Some(EtagSet::Any);
                    // Writers may fail because of each other.
                    _ = store.put_object(origin, bucket, key, put, Body::from_bytes(vec![number])).await;
                }
            }
        });
        join_all(clients).await;
    });
}

#[test]
fn write_outlasts_the_hold_of_a_failed_reader() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_versioning(simulation, Versioning::Unversioned).await;
        let coordinator = &cluster.stores[1].coordinator;
        let row = BucketIndex::of(&cluster.bucket).object(&key("hot"));
        let hold = trellis_cluster::Hold::new(coordinator);
        hold.place();
        coordinator.read_row_holding(&row, Fetch::Metadata, &hold).await.unwrap();
        cluster.within(1, "another key", cluster.put("other", b"new")).await;
        let start = cluster.simulation.now();
        cluster.within(30, "the held key", cluster.put("hot", b"new")).await;
        assert!(cluster.simulation.now() - start > 20 * ROUND_TRIP);
    });
}

#[test]
fn versions_are_listed_through_every_node_after_concurrent_writes() {
    Simulation::run(1, |simulation| async move {
        let cluster = &Cluster::with_versioning(simulation, Versioning::Enabled).await;
        cluster.move_apart(ROUND_TRIP);
        let origin = &cluster.origin;
        let bucket = &cluster.bucket;
        let key = &key("hot");
        let puts = stream::iter(0..300).map(|number: usize| {
            let body = Body::from_bytes(number.to_string().into_bytes());
            cluster.stores[number % 3].put_object(origin, bucket, key, PutObject::default(), body)
        });
        let results: Vec<_> = puts.buffer_unordered(6).collect().await;
        for node in 0..3 {
            let ids = cluster.within(20, "listing", cluster.version_ids(node)).await;
            let mut acknowledged = results.iter().flatten().map(|written| &written.info);
            assert!(acknowledged.all(|info| ids.contains(&VersionId::from_metadata(&info.metadata).unwrap())));
        }
    });
}

#[test]
fn round_trips_do_not_depend_on_the_number_of_deleted_versions() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_versioning(simulation, Versioning::Enabled).await;
        let oldest = cluster.put_via(0, "key", b"good").await;
        cluster.add_deleted_versions("key", 10_000).await;
        let newest = cluster.put_via(0, "key", b"bad").await;
        let other = cluster.put_via(0, "other", b"good").await;
        cluster.move_apart(ROUND_TRIP);
        cluster.delete_by_id("key", &newest).await.unwrap();
        cluster.nodes[0].crash();
        assert_eq!(cluster.within(14, "GET", cluster.get("key")).await, b"good");
        assert_eq!(cluster.within(5, "keys", cluster.key_names(2)).await, ["key", "other"]);
        assert_eq!(cluster.within(6, "versions", cluster.version_ids(2)).await, [oldest, other]);
    });
}

#[test]
fn listing_skips_deleted_versions_of_many_keys_but_not_a_null_version_among_them() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_versioning(simulation, Versioning::Suspended).await;
        cluster.add_deleted_versions("a", 1_500).await;
        cluster.put("a", b"null").await.unwrap();
        cluster.add_deleted_versions("a", 2_500).await;
        for number in 0..20 {
            cluster.add_deleted_versions(&format!("b{number}"), 300).await;
        }
        cluster.put("c", b"null").await.unwrap();
        cluster.move_apart(ROUND_TRIP);
        let ids = cluster.within(12, "versions", cluster.version_ids(1)).await;
        assert_eq!(ids, [VersionId::null(), VersionId::null()]);
    });
}

#[test]
fn deleted_versions_are_skipped_although_every_replica_has_missed_a_deletion() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_versioning(simulation, Versioning::Enabled).await;
        let peers: Vec<PeerId> = cluster.members.iter().map(|member| PeerId(member.key)).collect();
        let oldest = cluster.put_via(0, "key", b"good").await;
        let mut ids = Vec::new();
        for _ in 0..3 {
            ids.push(cluster.put_via(0, "key", b"bad").await);
            cluster.add_deleted_versions("key", 2_000).await;
        }
        let newest = cluster.put_via(0, "key", b"bad").await;
        for (offline, id) in ids.into_iter().enumerate() {
            let node = (offline + 1) % 3;
            cluster.network.cut(peers[node], peers[offline]);
            cluster.delete_through(node, &id).await;
            // After this time, the deletion is no longer resent to the replica that missed it.
            cluster.simulation.sleep(Duration::from_secs(10)).await;
            cluster.network.heal();
        }
        cluster.move_apart(ROUND_TRIP);
        cluster.delete_through(0, &newest).await;
        assert_eq!(cluster.within(45, "GET", cluster.get("key")).await, b"good");
        assert_eq!(cluster.within(45, "versions", cluster.version_ids(2)).await[0], oldest);
    });
}

#[test]
fn conditional_put_succeeds_through_a_replica_that_missed_the_current_version() {
    for versioning in MODES {
        Simulation::run(1, |simulation| async move {
            let cluster = Cluster::with_versioning(simulation, versioning).await;
            let peer = |node: usize| PeerId(cluster.members[node].key);
            cluster.put("key", b"first").await.unwrap();
            cluster.network.cut(peer(0), peer(2));
            cluster.put("key", b"missed").await.unwrap();
            // After this time, the write is no longer resent to the replica that missed it.
            cluster.simulation.sleep(Duration::from_secs(10)).await;
            cluster.network.heal();
            cluster.move_apart(ROUND_TRIP);
            let put = PutObject {
                condition: WriteCondition { if_match: Some(EtagSet::Any), ..WriteCondition::none() },
                ..PutObject::default()
            };
            let key = key("key");
            let body = Body::from_bytes(b"last".to_vec());
            let request = cluster.stores[2].put_object(&cluster.origin, &cluster.bucket, &key, put, body);
            cluster.within(20, &format!("PUT, {versioning:?}"), request).await;
            assert_eq!(cluster.get("key").await.unwrap(), b"last");
        });
    }
}
