//! Background work that waits after a [forced layout](trellis_spec::layout::Forced): for the operator, or for the
//! [reconciliation](trellis_spec::recovery) of the buckets with their surviving data.

use std::time::Duration;

use trellis_cluster::{Job, Limits, TombstoneGc, WorkerState};
use trellis_env::simulation::Simulation;
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::Setting;
use trellis_spec::listing::ReplyFilter;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Placement, UploadState};
use trellis_spec::shard::ShardId;
use trellis_store::common::index::BucketIndex;
use trellis_store::common::support::CoordinatorExt;

use super::{Disaster, replicas_of_placement};
use crate::fixtures::key;
use crate::store::collection::{COLLECTION_TIME, Cluster, limits};
use crate::store::lifecycle_versions::change_setting;

const RULES: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>old</Prefix></Filter>\
                     <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";
/// Long enough for a sync, and for three lifecycle days.
const SYNC_TIME: Duration = Duration::from_secs(24);
const DAY_MS: u64 = 8_000;

impl Disaster {
    async fn set(&self, setting: Setting, document: Option<&str>) {
        change_setting(self.store(), &self.cluster.bucket, setting, document.map(str::to_owned)).await;
    }

    fn spawn_lifecycle_workers(&self) {
        for node in self.survivors() {
            let worker = self.cluster.stores[node].clone().with_lifecycle_day(DAY_MS);
            let env = self.cluster.nodes[node].env();
            env.spawner.spawn("lifecycle", Box::pin(worker.run_lifecycle_worker()));
        }
    }

    /// Splits the last shard until the replicas of the new shard are suitable. That shard contains the key `z`.
    async fn split_until(&self, is_suitable: impl Fn(&[usize]) -> bool) -> ShardId {
        for letter in 'b'..'z' {
            let boundary = key(&letter.to_string());
            let map = self.store().sharding.split(&self.cluster.bucket, Some(&boundary)).await;
            let map = self.advance(map.unwrap(), 3).await;
            let shard = map.shards().last().unwrap().id;
            if is_suitable(&self.cluster.replicas_of(shard)) {
                return shard;
            }
        }
        panic!("no shard has such a placement");
    }
}

#[test]
fn a_restored_lifecycle_rule_is_paused_until_it_is_confirmed_or_written_again() {
    for is_written_again in [false, true] {
        Simulation::run(11, move |simulation| async move {
            let mut disaster = Disaster::new(simulation, |shared| shared <= 1).await;
            disaster.set(Setting::Lifecycle, Some(RULES)).await;
            disaster.isolate_stale().await;
            disaster.set(Setting::Lifecycle, None).await;
            disaster.put("old", b"kept").await.unwrap();
            disaster.fail_and_force().await;
            disaster.reconcile().await;
            disaster.set(Setting::Tagging, Some("a=b")).await;
            let store = disaster.store();
            let bucket = &disaster.cluster.bucket;
            let other_rules = store.buckets.confirm_lifecycle(bucket, RULES.replace("old", "new")).await;
            assert_eq!(other_rules, Err(StoreError::PreconditionFailed));
            disaster.spawn_lifecycle_workers();
            disaster.cluster.sleep(SYNC_TIME).await;
            assert_eq!(disaster.get("old").await.unwrap(), b"kept");
            let observer = &disaster.cluster.stores[disaster.stale];
            assert_eq!(observer.buckets.paused_lifecycles(), std::slice::from_ref(&bucket.name));

            if is_written_again {
                disaster.set(Setting::Lifecycle, Some(RULES)).await
            } else {
                store.buckets.confirm_lifecycle(bucket, RULES.to_owned()).await.unwrap()
            }
            disaster.cluster.sleep(SYNC_TIME).await;
            assert_eq!(disaster.get("old").await, Err(StoreError::NoSuchKey));
            assert!(observer.buckets.paused_lifecycles().is_empty());
        });
    }
}

#[test]
fn objects_uploads_and_tombstones_do_not_expire_before_the_reconciliation() {
    Simulation::run(12, |simulation| async move {
        let limits = Limits { upload_idle_s: 80, tombstone_age_s: 40, ..limits() };
        let mut disaster = Disaster::of(Cluster::sharded_with(simulation, limits).await, |shared| shared <= 1).await;
        for name in ["old", "deleted"] {
            disaster.put(name, b"data").await.unwrap();
        }
        disaster.cluster.delete("deleted").await.unwrap();
        disaster.cluster.start_upload("upload").await;
        disaster.fail_and_force().await;
        disaster.set(Setting::Lifecycle, Some(RULES)).await;
        disaster.cluster.sleep(COLLECTION_TIME).await;
        // A node scans for idle uploads soon after it starts, so restart the nodes.
        for node in disaster.survivors() {
            disaster.restart(node);
            let purges = TombstoneGc::new(disaster.cluster.stores[node].coordinator.clone());
            let env = disaster.cluster.nodes[node].env();
            env.spawner.spawn("purges", Box::pin(purges.run(drop)));
        }
        disaster.spawn_lifecycle_workers();
        let coordinator = &disaster.store().coordinator;
        let index = BucketIndex::of(&disaster.cluster.bucket);
        let exist = async || {
            let uploads = index.span(index.uploads_from(b"", None), 10);
            let uploads = coordinator.list_rows(&uploads, ReplyFilter::All).await.unwrap().page;
            let mut uploads = uploads.live().filter_map(|(_, row)| row.upload());
            let deleted = coordinator.read_row(&index.object(&key("deleted")), Fetch::Metadata).await;
            [
                disaster.get("old").await.is_ok(),
                uploads.any(|upload| upload.state == UploadState::Open),
                deleted.unwrap().accepted.is_some(),
            ]
        };
        disaster.cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(exist().await, [true; 3]);
        for worker in [Job::Lifecycle, Job::UploadExpiry, Job::TombstoneGc] {
            let report = coordinator.worker_progress().of(&coordinator.env, worker);
            assert_eq!(report.unwrap().state, WorkerState::Paused, "{worker:?}");
        }

        disaster.reconcile().await;
        disaster.cluster.sleep(COLLECTION_TIME).await;
        assert_eq!(exist().await, [false; 3]);
    });
}

#[test]
fn a_sync_waits_for_the_map_that_lists_its_shard() {
    Simulation::run(13, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared| shared <= 1).await;
        disaster.isolate_stale().await;
        let is_lost = |node: &&usize| disaster.lost.contains(*node);
        let is_suitable =
            |replicas: &[usize]| replicas.iter().filter(is_lost).count() == 1 && !replicas.contains(&disaster.stale);
        let shard = disaster.split_until(is_suitable).await;
        // The two surviving replicas disagree, so a new replica has to run a Paxos round on the row.
        let replicas = disaster.cluster.replicas_of(shard);
        let lagging_replica = replicas.iter().find(|node| !is_lost(node) && **node != disaster.client_node);
        disaster.cluster.nodes[*lagging_replica.unwrap()].crash();
        disaster.put("z", b"unsettled").await.unwrap();
        disaster.fail_and_force().await;
        let is_synced = || {
            let view = disaster.store().coordinator.place(&Placement::Index(shard, 0)).view;
            view.lo == view.hi
        };
        disaster.cluster.sleep(SYNC_TIME).await;
        assert!(!is_synced());

        disaster.reconcile().await;
        disaster.cluster.sleep(SYNC_TIME).await;
        assert!(is_synced());
        assert_eq!(disaster.get("z").await.unwrap(), b"unsettled");
    });
}

#[test]
fn the_check_before_emptying_a_bucket_finds_a_later_shard_without_a_quorum() {
    Simulation::run(14, |simulation| async move {
        let disaster = Disaster::new(simulation, |shared| shared == 3).await;
        let system = replicas_of_placement(&disaster.cluster, Placement::System);
        let others =
            |replicas: &[usize]| Vec::from_iter(replicas.iter().copied().filter(|node| !system.contains(node)));
        disaster.put("a", b"first shard").await.unwrap();
        disaster.put("aa", b"first shard").await.unwrap();
        let shard = disaster.split_until(|replicas| others(replicas).len() >= 2).await;
        let store = &disaster.cluster.stores[disaster.stale];
        let bucket = &disaster.cluster.bucket;
        assert_eq!(store.require_all_shards(bucket).await, Ok(()));
        for node in others(&disaster.cluster.replicas_of(shard)) {
            disaster.cluster.nodes[node].crash();
        }
        assert!(store.sharding.map(bucket).await.is_ok());
        assert!(store.require_all_shards(bucket).await.is_err());
    });
}
