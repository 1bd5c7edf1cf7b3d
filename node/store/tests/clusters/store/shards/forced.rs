//! Forced layouts that roll back the rows of buckets, or lose fences, references and attempt logs.
//!
//! A [forced layout](trellis_spec::layout::Forced) is one that an operator imposes after a partition has lost its
//! quorum; it can lose or roll back rows. Afterwards, nodes [reconcile](trellis_spec::recovery) the row of each bucket
//! with its surviving data. An [attempt log](trellis_spec::version::attempts) is the row that keeps the blocks of a
//! version from being collected.

mod clocks;
mod deleted_versions;
mod in_flight;
mod losses;
mod lost_bodies;
mod pauses;
mod uploads;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use trellis_admin::plan::draft_forced;
use trellis_cluster::{Migration, RecoveryStage, Target};
use trellis_cluster::{gossip_layouts, remove_departed_rows};
use trellis_env::simulation::Simulation;
use trellis_s3api::bucket::BucketName;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::lock::LockChange;
use trellis_s3api::settings::versioning::{ObjectLock, Versioning};
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite, KeyRange};
use trellis_s3api::store::{ObjectAddress, ObjectStore, PutObject};
use trellis_spec::flaw::Sound;
use trellis_spec::layout::{Epoch, Forced};
use trellis_spec::register::{Content, Fetch};
use trellis_spec::row::{BlockName, Placement};
use trellis_spec::shard::ShardMap;
use trellis_spec::version::VersionId;
use trellis_store::ClusterStore;
use trellis_store::common::ids::bucket_id;
use trellis_store::common::index::BucketIndex;
use trellis_store::common::support::CoordinatorExt;

use super::NODES;
use crate::fixtures::{get, key};
use crate::store::collection::{COLLECTION_TIME, Cluster};
use crate::store::versions::settings;

/// A body of one block that no other name has.
fn block(name: &str) -> Vec<u8> {
    format!("{name:4096}").into_bytes()
}

/// A cluster in which some nodes fail permanently.
struct Disaster {
    cluster: Cluster,
    /// The replica of the system partition that survives.
    stale: usize,
    lost: Vec<usize>,
    /// The survivor that serves the client. It is never offline.
    client_node: usize,
}

impl Disaster {
    /// Two replicas of the system partition will be lost. The bucket is chosen so that `shared_replicas` accepts the
    /// number of replicas that its first shard has in common with that partition.
    async fn new(simulation: Simulation, shared_replicas: impl Fn(usize) -> bool) -> Self {
        Disaster::of(Cluster::sharded(simulation).await, shared_replicas).await
    }

    async fn of(mut cluster: Cluster, shared_replicas: impl Fn(usize) -> bool) -> Self {
        cluster.finish(cluster.split("m").await).await;
        let system = replicas_of_placement(&cluster, Placement::System);
        for number in 0.. {
            let name = BucketName::parse(&format!("bucket-{number}")).unwrap();
            let created = cluster.stores[0].create_bucket(&cluster.origin, &name, None).await;
            cluster.bucket = created.unwrap();
            let replicas = cluster.replicas_of(bucket_id(&cluster.bucket));
            if shared_replicas(replicas.iter().filter(|node| system.contains(node)).count()) {
                break;
            }
            assert!(number < 200, "no bucket has such a placement");
        }
        let index = cluster.replicas_of(bucket_id(&cluster.bucket));
        let stale = system.iter().copied().max_by_key(|node| index.contains(node)).unwrap();
        Disaster {
            lost: system.iter().copied().filter(|node| *node != stale).collect(),
            client_node: (0..NODES).find(|node| !system.contains(node)).unwrap(),
            stale,
            cluster,
        }
    }

    fn store(&self) -> &ClusterStore {
        &self.cluster.stores[self.client_node]
    }

    fn survivors(&self) -> Vec<usize> {
        (0..NODES).filter(|node| !self.lost.contains(node)).collect()
    }

    async fn put(&self, name: &str, body: &[u8]) -> Result<(), StoreError> {
        self.cluster.put_with(self.client_node, name, body, PutObject::default()).await
    }

    async fn get(&self, name: &str) -> Result<Vec<u8>, StoreError> {
        get(self.store(), &self.cluster.bucket, name).await
    }

    async fn split(&self) -> ShardMap {
        let split = self.store().sharding.split(&self.cluster.bucket, Some(&key("m"))).await;
        split.unwrap()
    }

    /// Advances the map's move of a key range between shards by at most `stages` stages.
    async fn advance(&self, mut map: ShardMap, stages: usize) -> ShardMap {
        for _ in 0..stages {
            let Some(moving) = map.current_move() else { break };
            map = self.store().sharding.advance(&map, moving).await.unwrap();
        }
        map
    }

    /// From now on, the surviving replica of the system partition misses all changes.
    async fn isolate_stale(&self) {
        self.cluster.sleep(Duration::from_secs(1)).await;
        self.cluster.nodes[self.stale].crash();
    }

    /// Loses the nodes, restarts the others, and forces a layout. No node reconciles yet.
    async fn fail_and_force(&mut self) {
        self.cluster.sleep(Duration::from_secs(1)).await;
        self.cluster.nodes.iter().for_each(|node| node.crash());
        self.cluster.sleep(Duration::from_secs(10)).await;
        self.survivors().into_iter().for_each(|node| self.restart(node));
        self.force().await;
    }

    async fn force(&self) {
        let coordinator = &self.store().coordinator;
        let knowledge = coordinator.layouts().knowledge();
        let lost = self.lost.iter().map(|node| self.cluster.members[*node].id);
        let forced = Forced::assess(&knowledge, Epoch(1), lost.collect());
        let draft = draft_forced(&knowledge, self.cluster.layout.requirements(), &BTreeSet::new(), forced);
        trellis_cluster::force(coordinator, &draft.unwrap().next).await.unwrap();
    }

    fn restart(&mut self, node: usize) {
        self.cluster.restart(node);
        let env = self.cluster.nodes[node].env();
        let store = &self.cluster.stores[node];
        let coordinator = store.coordinator.clone();
        let migration = Migration::new(coordinator.clone(), Arc::new(store.clone()));
        env.spawner.spawn("migration", Box::pin(migration.run()));
        env.spawner.spawn("gossip", Box::pin(gossip_layouts(coordinator.clone())));
        let removal = async move { remove_departed_rows(&coordinator).await };
        env.spawner.spawn("removal", Box::pin(removal));
    }

    /// Starts the reconciliation on all survivors, and returns when it and the transition have finished.
    async fn reconcile(&self) {
        for node in self.survivors() {
            let env = self.cluster.nodes[node].env();
            let store = self.cluster.stores[node].clone();
            env.spawner.spawn("reconciliation", Box::pin(store.reconcile_buckets()));
        }
        let report = |node: usize| self.cluster.stores[node].coordinator.replica.repairs().recovery.report();
        for _ in 0..120 {
            self.cluster.sleep(Duration::from_secs(1)).await;
            let is_done = |node: usize| {
                self.cluster.stores[node].coordinator.recovery.now().allows_deletion::<Sound>()
                    && report(node).is_none()
            };
            if self.survivors().into_iter().all(is_done) {
                return;
            }
        }
        panic!("not reconciled: {:?}", Vec::from_iter(self.survivors().into_iter().map(report)));
    }

    fn surviving_blocks(&self) -> BTreeSet<BlockName> {
        self.cluster.stored_blocks(&self.survivors())
    }
}

/// The nodes that store the partition of a placement.
fn replicas_of_placement(cluster: &Cluster, placement: Placement) -> Vec<usize> {
    let partition = placement.partition(&cluster.layout);
    let nodes = 0..NODES;
    nodes.filter(|node| cluster.layout.holds(cluster.members[*node].id, partition)).collect()
}

/// Writes of one item in each of 20 partitions.
fn item_writes() -> Vec<ItemWrite> {
    let write = |number| ItemWrite {
        key: ItemKey { partition: format!("p{number}"), sort: "a".to_owned() },
        token: None,
        value: Some(Bytes::from_static(b"x")),
    };
    (0..20).map(write).collect()
}

#[test]
fn a_rolled_back_map_is_rebuilt_in_every_stage_of_a_split_and_of_a_merge() {
    for (is_merge, stages) in [false, true].into_iter().flat_map(|merge| (0..4).map(move |stages| (merge, stages))) {
        Simulation::run(3, move |simulation| async move {
            let mut disaster = Disaster::new(simulation, |shared_replicas| shared_replicas <= 1).await;
            for name in ["a", "y"] {
                disaster.put(name, b"before").await.unwrap();
            }
            disaster.isolate_stale().await;
            let mut map = disaster.split().await;
            let replicas = disaster.cluster.replicas_of(map.current_move().unwrap().destination);
            let survives = |node: &usize| *node != disaster.stale && !disaster.lost.contains(node);
            assert!(replicas.iter().any(survives), "this seed loses the new shard");
            if is_merge {
                disaster.advance(map, 3).await;
                let sharding = &disaster.store().sharding;
                map = sharding.merge(&disaster.cluster.bucket, &key("m")).await.unwrap();
            }
            disaster.advance(map, stages).await;
            for name in ["b", "z"] {
                disaster.put(name, b"during").await.unwrap();
            }
            disaster.fail_and_force().await;
            disaster.reconcile().await;

            disaster.put("zz", b"after!").await.unwrap();
            let expected = ["a", "b", "y", "z", "zz"].map(|name| (name.to_owned(), 6));
            assert_eq!(disaster.cluster.list_keys_and_sizes(disaster.stale, "", 2).await, expected);
            let map = disaster.store().sharding.map(&disaster.cluster.bucket).await.unwrap();
            assert_eq!(disaster.advance(map, 3).await.current_move(), None);
            assert_eq!(disaster.cluster.list_keys_and_sizes(disaster.client_node, "", 2).await, expected);
        });
    }
}

#[test]
fn the_destination_of_a_move_keeps_its_rows_if_the_source_is_lost_with_the_map() {
    for is_merge in [false, true] {
        Simulation::run(11, move |simulation| async move {
            let mut disaster = Disaster::new(simulation, |shared_replicas| shared_replicas == 3).await;
            disaster.isolate_stale().await;
            let names = ["a", "b", "y", "z"];
            for name in names {
                disaster.put(name, b"before").await.unwrap();
            }
            let mut map = disaster.split().await;
            if is_merge {
                disaster.advance(map, 3).await;
                let sharding = &disaster.store().sharding;
                map = sharding.merge(&disaster.cluster.bucket, &key("m")).await.unwrap();
            }
            let moving = disaster.advance(map, 1).await.current_move().cloned().unwrap();
            let replicas = disaster.cluster.replicas_of(moving.destination);
            assert!(replicas.iter().any(|node| !disaster.lost.contains(node) && *node != disaster.stale));
            disaster.fail_and_force().await;
            disaster.reconcile().await;

            let surviving = &names[if is_merge { 0 } else { 2 }..];
            let expected = Vec::from_iter(surviving.iter().map(|name| ((*name).to_owned(), 6)));
            assert_eq!(disaster.cluster.list_keys_and_sizes(disaster.client_node, "", 2).await, expected);
            for name in surviving {
                assert_eq!(disaster.get(name).await.unwrap(), b"before");
            }
        });
    }
}

#[test]
fn a_rolled_back_row_regains_versioning_and_object_lock() {
    Simulation::run(3, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared_replicas| shared_replicas <= 1).await;
        disaster.isolate_stale().await;
        let origin = disaster.cluster.origin.clone();
        let bucket = disaster.cluster.bucket.clone();
        let change = settings(Versioning::Enabled, Some(ObjectLock::default()));
        let request = disaster.store().change_settings(&origin, &bucket, change);
        request.await.unwrap();
        disaster.put("a", b"locked").await.unwrap();
        let name = key("a");
        let hold = LockChange::LegalHold(true);
        let object = ObjectAddress::current(&bucket, &name);
        disaster.store().change_lock(&origin, object, hold).await.unwrap();
        disaster.fail_and_force().await;
        let settings = disaster.store().buckets.settings_uncached(&bucket).await.unwrap();
        assert_eq!(Vec::from_iter(settings.names()), ["public-access-block"]);

        disaster.reconcile().await;
        assert_eq!(disaster.get("a").await.unwrap(), b"locked");
        let settings = disaster.store().buckets.settings_uncached(&bucket).await.unwrap();
        assert_eq!(settings.versioning(), Versioning::Enabled);
        assert_eq!(settings.object_lock(), Some(ObjectLock::default()));
    });
}

#[test]
fn a_rolled_back_suspension_does_not_replace_a_locked_null_version() {
    Simulation::run(10, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared_replicas| shared_replicas <= 1).await;
        let origin = disaster.cluster.origin.clone();
        let bucket = disaster.cluster.bucket.clone();
        // The first lock of a null version needs all of its replicas.
        let index = disaster.cluster.replicas_of(bucket_id(&bucket));
        if index.contains(&disaster.stale) {
            std::mem::swap(&mut disaster.stale, &mut disaster.lost[0]);
        }
        disaster.put("a", b"locked").await.unwrap();
        disaster.isolate_stale().await;
        let change = settings(Versioning::Enabled, Some(ObjectLock::default()));
        let request = disaster.store().change_settings(&origin, &bucket, change);
        request.await.unwrap();
        let name = key("a");
        let hold = LockChange::LegalHold(true);
        let object = ObjectAddress::current(&bucket, &name);
        disaster.store().change_lock(&origin, object, hold).await.unwrap();
        disaster.fail_and_force().await;

        // Neither an unversioned write nor a suspended one may replace the version.
        assert!(disaster.put("a", b"unversioned").await.is_err());
        let change = settings(Versioning::Suspended, None);
        let request = disaster.store().change_settings(&origin, &bucket, change);
        request.await.unwrap();
        disaster.put("a", b"suspended").await.unwrap();
        disaster.reconcile().await;
        let null = disaster.store().objects.versions.find(&bucket, &name, Some(VersionId::Null), Fetch::Metadata).await;
        assert!(null.unwrap().unwrap().lock.legal_hold);
        assert_eq!(disaster.get("a").await.unwrap(), b"suspended");
    });
}

#[test]
fn a_bucket_whose_row_hides_its_items_cannot_be_deleted() {
    Simulation::run(4, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |_| true).await;
        disaster.isolate_stale().await;
        let origin = disaster.cluster.origin.clone();
        let bucket = disaster.cluster.bucket.clone();
        disaster.store().write_items(&bucket, item_writes()).await.unwrap();
        disaster.fail_and_force().await;
        let early = disaster.store().delete_bucket(&origin, &bucket).await;
        assert!(matches!(early, Err(StoreError::Unavailable(_))), "{early:?}");

        disaster.reconcile().await;
        let store = &disaster.cluster.stores[disaster.stale];
        let index = store.read_index(&bucket, &KeyRange::default(), 100).await;
        assert!(!index.unwrap().entries.is_empty());
        assert_eq!(store.delete_bucket(&origin, &bucket).await, Err(StoreError::BucketNotEmpty));
    });
}

#[test]
fn a_bucket_whose_deletion_was_rolled_back_accepts_writes() {
    Simulation::run(5, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared_replicas| shared_replicas <= 1).await;
        disaster.isolate_stale().await;
        let Cluster { origin, bucket, .. } = &disaster.cluster;
        disaster.store().delete_bucket(origin, bucket).await.unwrap();
        disaster.fail_and_force().await;
        disaster.reconcile().await;
        disaster.put("a", b"again").await.unwrap();
    });
}

#[test]
fn writes_of_an_earlier_version_under_a_rolled_back_map_are_kept() {
    Simulation::run(6, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared_replicas| shared_replicas == 3).await;
        disaster.put("a", b"first").await.unwrap();
        disaster.isolate_stale().await;
        disaster.advance(disaster.split().await, 3).await;
        disaster.put("y", b"moved").await.unwrap();
        disaster.fail_and_force().await;
        disaster.cluster.sleep(COLLECTION_TIME).await;
        let early = disaster.put("z", b"early").await;
        assert!(matches!(early, Err(StoreError::Unavailable(_))), "{early:?}");
        // Write as an earlier release would, without waiting for the reconciliation. Neither the bucket's row nor its
        // first shard shows the split.
        let coordinator = &disaster.store().coordinator;
        let index = BucketIndex::of(&disaster.cluster.bucket);
        let row = coordinator.read_row(&index.object(&key("a")), Fetch::Full).await;
        let target = index.object(&key("z"));
        let content = row.unwrap().accepted.unwrap().content;
        coordinator.write_row(&target, coordinator.fresh_op(), content, u64::MAX).await.unwrap();

        disaster.reconcile().await;
        for (name, body) in [("a", b"first"), ("y", b"moved"), ("z", b"first")] {
            assert_eq!(disaster.get(name).await.unwrap(), body);
        }
    });
}

#[test]
fn a_version_keeps_its_blocks_if_its_attempt_log_is_lost() {
    Simulation::run(7, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared_replicas| shared_replicas <= 1).await;
        disaster.cluster.configure(Versioning::Enabled, None).await;
        disaster.put("a", &block("a")).await.unwrap();
        let coordinator = &disaster.store().coordinator;
        let name = key("a");
        let rows = BucketIndex::of(&disaster.cluster.bucket).versioned(&name);
        let current =
            disaster.store().objects.versions.find(&disaster.cluster.bucket, &name, None, Fetch::Metadata).await;
        let log = Target::of(rows.attempt_log(current.unwrap().unwrap().body.object().unwrap().version));
        coordinator.write_row(&log, coordinator.fresh_op(), Content::Tombstone, u64::MAX).await.unwrap();
        disaster.fail_and_force().await;
        disaster.reconcile().await;
        disaster.cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(disaster.get("a").await, Ok(block("a")));
    });
}

#[test]
fn a_split_bucket_keeps_its_blocks_if_its_row_is_lost() {
    Simulation::run(8, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared_replicas| shared_replicas == 3).await;
        disaster.lost.push(disaster.stale);
        disaster.put("a", &[0; 900]).await.unwrap();
        disaster.advance(disaster.split().await, 3).await;
        for name in ["w", "x", "y", "z"] {
            disaster.put(name, &block(name)).await.unwrap();
        }
        disaster.fail_and_force().await;
        let surviving = disaster.surviving_blocks();
        assert!(!surviving.is_empty());
        disaster.reconcile().await;
        disaster.cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(disaster.surviving_blocks(), surviving);
    });
}

#[test]
fn the_status_shows_why_a_reconciliation_does_not_finish() {
    Simulation::run(9, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |_| true).await;
        assert!(!disaster.store().coordinator.recovery.request());
        disaster.fail_and_force().await;
        disaster.reconcile().await;
        let others = disaster.survivors().into_iter().filter(|node| *node != disaster.client_node);
        others.for_each(|node| disaster.cluster.nodes[node].crash());
        let coordinator = &disaster.store().coordinator;
        assert!(coordinator.recovery.request());
        disaster.cluster.sleep(COLLECTION_TIME).await;
        let report = coordinator.replica.repairs().recovery.report().unwrap();
        assert!(report.stage == RecoveryStage::Survey && !coordinator.recovery.now().allows_deletion::<Sound>());
        assert!(report.to_string().contains("too few replicas of partition"), "{report}");
    });
}
