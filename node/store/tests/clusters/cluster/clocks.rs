//! Clock skew of several years deletes nothing early, and makes no key unwritable.
//!
//! A *future ballot* is a Paxos ballot that a node took from a clock that was far ahead. Nodes delete data only at a
//! [date](trellis_spec::date) that they trust.

mod single_node;
mod skew;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::{Limits, TombstoneGc};
use trellis_env::simulation::Simulation;
use trellis_s3api::body::Body;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::Timestamp;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::object::lock::{Bypass, LockChange, Mode, Retention};
use trellis_s3api::object::version::VersionId;
use trellis_s3api::settings::versioning::{DefaultRetention, ObjectLock, Period, Versioning};
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::multipart::{Completion, NamedPart};
use trellis_s3api::store::scan::UploadId;
use trellis_s3api::store::versions::DeleteObject;
use trellis_s3api::store::{CompleteUpload, HeadObject, NewUpload, ObjectAddress, ObjectStore, PartTarget, PutObject};
use trellis_spec::date::Trust;
use trellis_storage::BlockName;
use trellis_store::{ClusterStore, SecretWrapping};

use super::{Cluster, INLINE_MAX_BYTES, SETTLE_TIME};
use crate::fixtures::{head, key, origin};

const YEAR_US: i64 = 365 * 24 * 3_600_000_000;
/// The length of a day for lifecycle rules, which run 24 times per day.
const DAY: Duration = Duration::from_secs(240);
/// Longer than a deadline, the clock skew, a grace period and several rounds of each worker.
const COLLECTION_TIME: Duration = Duration::from_secs(60);
const SMALL: Bytes = Bytes::from_static(b"small");

fn large(seed: u8) -> Bytes {
    Bytes::from(vec![seed; INLINE_MAX_BYTES + 1])
}

/// Nodes with up to three replicas, which run all workers that delete.
async fn start(simulation: &Simulation, nodes: u8) -> Cluster {
    let limits = Limits {
        upload_timeout_max_s: 20,
        upload_timeout_min_s: 10,
        completion_valid_ms: 5_000,
        clock_skew_max_ms: 1_000,
        gc_interval_ms: 2_000,
        gc_grace_ms: 5_000,
        ..Limits::default()
    };
    let cluster = Cluster::start_with_replicas(simulation, nodes, nodes.into(), nodes.min(3), limits).await;
    (0..nodes.into()).for_each(|node| cluster.start_deleting_workers(node));
    simulation.sleep(SETTLE_TIME).await;
    cluster
}

impl Cluster {
    fn start_deleting_workers(&self, node_index: usize) {
        let node = &self.nodes[node_index];
        let store = ClusterStore::new(node.coordinator.clone(), SecretWrapping::new(&[7; 32]), None);
        let store = store.with_lifecycle_day(DAY.as_secs() * 1000);
        let spawner = node.process.env().spawner;
        node.start_collector();
        spawner.spawn("upload-expiry", Box::pin(store.clone().run_upload_expiry()));
        spawner.spawn("lifecycle", Box::pin(store.run_lifecycle_worker()));
    }

    /// Restarts a node with a clock that was moved by `by_us`.
    fn restart_with_clock(&mut self, node: usize, by_us: i64) {
        self.nodes[node].process.crash();
        self.nodes[node].process.jump_clock(by_us);
        self.restart(node, self.nodes[node].durable.rows.clone());
        self.start_deleting_workers(node);
    }

    fn clock_trust(&self, node: usize) -> Trust {
        self.nodes[node].coordinator.replica.dates().trust
    }

    async fn configure(&self, setting: Setting, document: Option<String>) {
        let origin = origin();
        let change = SettingsChange::from([(setting, document)]);
        let request = self.nodes[0].store.change_settings(&origin, &self.bucket, change);
        request.await.unwrap();
    }

    async fn expire_after_days(&self, days: u32) {
        let document = format!(
            "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/>\
             <Expiration><Days>{days}</Days></Expiration></Rule></LifecycleConfiguration>"
        );
        self.configure(Setting::Lifecycle, Some(document)).await;
    }

    /// Writes a version that is locked for an hour, and returns the request that deletes it.
    async fn put_locked(&self, name: &str) -> DeleteObject {
        self.configure(Setting::Versioning, Versioning::Enabled.document()).await;
        self.configure(Setting::ObjectLock, Some(ObjectLock::default().document())).await;
        self.put(0, name, &SMALL).await.unwrap();
        let node = &self.nodes[0];
        let origin = origin();
        let key = key(name);
        let mode = Mode::Compliance;
        let until = Timestamp::from_ms(node.coordinator.creation_us() / 1000 + 3_600_000);
        let change = LockChange::Retention(Some(Retention { mode, until }), Bypass::None);
        node.store.change_lock(&origin, ObjectAddress::current(&self.bucket, &key), change).await.unwrap();
        let version = VersionId::from_metadata(
            &node.store.head_object(HeadObject::current(&self.bucket, &key)).await.result.unwrap().metadata,
        );
        assert!(version.is_some());
        DeleteObject { version, ..DeleteObject::default() }
    }

    async fn delete_through(&self, node: usize, name: &str, request: DeleteObject) -> Result<(), StoreError> {
        let store = &self.nodes[node].store;
        store.delete_object(&origin(), &self.bucket, &key(name), request).await.map(drop)
    }

    async fn initiate_upload(&self, name: &str) -> UploadId {
        let store = &self.nodes[0].store;
        let new_upload = NewUpload::default();
        store.create_upload(&origin(), &self.bucket, &key(name), new_upload).await.unwrap()
    }

    /// Completes an upload with one part.
    async fn finish_upload(&self, name: &str, upload: UploadId, body: &Bytes) {
        let store = &self.nodes[0].store;
        let origin = origin();
        let number = 1;
        let target = PartTarget { key: key(name), upload, number };
        let part = store.put_part(&origin, &self.bucket, &target, Body::from_bytes(body.clone()));
        let etag = part.await.unwrap().etag;
        let checksum = None;
        let completion = Completion { parts: vec![NamedPart { number, etag, checksum }], ..Completion::default() };
        let condition = WriteCondition::none();
        let request = store.complete_upload(
            &origin,
            &self.bucket,
            &target.key,
            CompleteUpload::new(&target.upload, completion, condition),
        );
        request.await.unwrap();
    }

    /// Overwrites a key with every kind of write that has a deadline. The final content is `large(9)`.
    async fn overwrite_in_every_way(&self, name: &str) {
        for node in 0..self.nodes.len() {
            self.put(node, name, &large(node as u8)).await.unwrap();
        }
        let exists = WriteCondition { if_match: Some(EtagSet::Any), ..WriteCondition::none() };
        self.put_if(0, name, &large(7), exists).await.unwrap();
        self.finish_upload(name, self.initiate_upload(name).await, &large(8)).await;
        assert_eq!(self.get(0, name).await, Ok(large(8)));

        self.put(0, "source", &large(9)).await.unwrap();
        self.copy_through(0, "source", name).await;
        assert_eq!(self.get(0, name).await, Ok(large(9)));
    }

    fn stored_blocks(&self) -> BTreeSet<BlockName> {
        self.nodes.iter().flat_map(|node| node.durable.blocks.names()).collect()
    }

    /// Overwrites a key while all clocks are years ahead. This leaves a row with a future ballot, as earlier releases
    /// did.
    async fn leave_future_ballot(&mut self, simulation: &Simulation, name: &str) {
        for by_us in [5 * YEAR_US, -5 * YEAR_US] {
            (0..self.nodes.len()).for_each(|node| self.restart_with_clock(node, by_us));
            simulation.sleep(SETTLE_TIME).await;
            if by_us > 0 {
                self.put(0, name, &large(100)).await.unwrap();
                simulation.sleep(SETTLE_TIME).await;
            }
        }
    }
}

#[test]
fn clock_ahead_with_an_offline_node_deletes_nothing_and_issues_no_future_ballot() {
    Simulation::run(1, |simulation| async move {
        let mut cluster = start(&simulation, 3).await;
        cluster.expire_after_days(365).await;
        cluster.put(0, "record", &SMALL).await.unwrap();
        let upload = cluster.initiate_upload("upload").await;
        cluster.nodes[1].process.crash();
        cluster.restart_with_clock(2, 5 * YEAR_US);
        simulation.sleep(SETTLE_TIME).await;
        for seed in [1, 2] {
            cluster.put(0, "state", &large(seed)).await.unwrap();
        }
        simulation.sleep(COLLECTION_TIME).await;
        assert_eq!([0, 2].map(|node_index| cluster.clock_trust(node_index)), [Trust::Retained, Trust::Disputed]);
        assert!(cluster.put(2, "state", &large(3)).await.is_err());
        assert_eq!(cluster.get(2, "record").await, Ok(SMALL));

        for node in [&cluster.nodes[0], &cluster.nodes[2]] {
            assert!(node.coordinator.replica.greatest_us() <= cluster.nodes[0].coordinator.latest_us());
        }
        cluster.restart_with_clock(1, 0);
        cluster.nodes[2].process.jump_clock(-5 * YEAR_US);
        simulation.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.get(1, "record").await, Ok(SMALL));
        cluster.finish_upload("upload", upload, &SMALL).await;
        assert_eq!(cluster.stored_blocks(), BTreeSet::from([BlockName::of(&large(2))]));
    });
}

#[test]
fn clock_behind_with_an_offline_node_backdates_no_object() {
    Simulation::run(2, |simulation| async move {
        let mut cluster = start(&simulation, 3).await;
        cluster.nodes[1].process.crash();
        cluster.restart_with_clock(2, -3 * YEAR_US);
        let skewed = StoreError::Unavailable("this node's clock is skewed".to_owned());
        assert_eq!(cluster.put(2, "object", &SMALL).await, Err(skewed));
        assert_eq!(cluster.get(2, "object").await, Err(StoreError::NoSuchKey));
    });
}

#[test]
fn two_skewed_clocks_of_five_expire_no_lock() {
    Simulation::run(3, |simulation| async move {
        let cluster = start(&simulation, 5).await;
        let request = cluster.put_locked("locked").await;
        for (first, second) in (0..5).flat_map(|first| (0..first).map(move |second| (first, second))) {
            let jump =
                |by_us| [first, second].map(|node_index: usize| cluster.nodes[node_index].process.jump_clock(by_us));
            jump(YEAR_US);
            simulation.sleep(SETTLE_TIME).await;
            for node_index in 0..5 {
                assert!(cluster.delete_through(node_index, "locked", request.clone()).await.is_err());
            }
            jump(-YEAR_US);
            simulation.sleep(SETTLE_TIME).await;
        }
        cluster.nodes.iter().for_each(|node| node.process.jump_clock(YEAR_US));
        simulation.sleep(SETTLE_TIME).await;
        cluster.delete_through(0, "locked", request).await.unwrap();
    });
}

#[test]
fn key_with_a_future_ballot_is_writable_and_its_garbage_is_collected() {
    for nodes in [1, 3] {
        Simulation::run(4, |simulation| async move {
            let mut cluster = start(&simulation, nodes).await;
            cluster.leave_future_ballot(&simulation, "blocked").await;
            cluster.overwrite_in_every_way("blocked").await;
            simulation.sleep(3 * COLLECTION_TIME).await;
            assert_eq!(cluster.stored_blocks(), BTreeSet::from([BlockName::of(&large(9))]));
            cluster.delete(0, "blocked").await.unwrap();
            cluster.put(0, "blocked", &large(10)).await.unwrap();
        });
    }
}

#[test]
fn versioned_key_with_a_future_ballot_is_writable() {
    for is_versioned_first in [true, false] {
        Simulation::run(5, |simulation| async move {
            let mut cluster = start(&simulation, 3).await;
            if is_versioned_first {
                cluster.configure(Setting::Versioning, Versioning::Enabled.document()).await;
            }
            cluster.leave_future_ballot(&simulation, "blocked").await;
            cluster.configure(Setting::Versioning, Versioning::Enabled.document()).await;
            cluster.overwrite_in_every_way("blocked").await;
            let current = head(&cluster.nodes[0].store, &cluster.bucket, "blocked").await;
            let request = DeleteObject {
                version: VersionId::from_metadata(&current.unwrap().metadata),
                ..DeleteObject::default()
            };
            cluster.delete_through(1, "blocked", request).await.unwrap();
            assert_eq!(cluster.get(2, "blocked").await, Ok(large(8)));
        });
    }
}

#[test]
fn default_retention_does_not_start_at_a_ballot_from_the_future() {
    Simulation::run(12, |simulation| async move {
        let mut cluster = start(&simulation, 1).await;
        let mode = Mode::Compliance;
        let period = Period::Days(1);
        let default_retention = Some(DefaultRetention { mode, period });
        let lock = ObjectLock { default_retention }.document();
        cluster.configure(Setting::Versioning, Versioning::Enabled.document()).await;
        cluster.configure(Setting::ObjectLock, Some(lock)).await;
        cluster.restart_with_clock(0, 5 * YEAR_US);
        cluster.put(0, "object", &SMALL).await.unwrap();
        cluster.restart_with_clock(0, -5 * YEAR_US);
        cluster.put(0, "object", &SMALL).await.unwrap();
        let current = head(&cluster.nodes[0].store, &cluster.bucket, "object").await;
        let request =
            DeleteObject { version: VersionId::from_metadata(&current.unwrap().metadata), ..DeleteObject::default() };
        let early = cluster.delete_through(0, "object", request.clone()).await;
        assert_eq!(early, Err(StoreError::ObjectLocked));

        cluster.restart_with_clock(0, YEAR_US / 100);
        assert!(cluster.nodes[0].coordinator.replica.confirm_date().await.unwrap());
        cluster.delete_through(0, "object", request).await.unwrap();
    });
}

#[test]
fn node_without_a_replica_writes_a_key_with_a_future_ballot_on_retry() {
    Simulation::run(6, |simulation| async move {
        let mut cluster = start(&simulation, 5).await;
        cluster.leave_future_ballot(&simulation, "blocked").await;
        for node in 0..5 {
            let _ = cluster.put(node, "blocked", &large(1)).await;
            cluster.put(node, "blocked", &large(2)).await.unwrap();
        }
    });
}

#[test]
fn key_under_a_future_purge_watermark_is_writable() {
    Simulation::run(7, |simulation| async move {
        let mut cluster = start(&simulation, 3).await;
        (0..3).for_each(|node_index| cluster.restart_with_clock(node_index, YEAR_US));
        cluster.delete(0, "purged").await.unwrap();
        simulation.sleep(SETTLE_TIME).await;
        cluster.nodes.iter().for_each(|node| node.process.jump_clock(YEAR_US));
        simulation.sleep(SETTLE_TIME).await;
        let purged = TombstoneGc::new(cluster.nodes[0].coordinator.clone()).round().await;
        assert_eq!(purged.tombstones, 1);
        (0..3).for_each(|node_index| cluster.restart_with_clock(node_index, -2 * YEAR_US));
        cluster.overwrite_in_every_way("new").await;
    });
}

#[test]
fn bucket_with_a_future_ballot_can_be_deleted() {
    Simulation::run(8, |simulation| async move {
        let mut cluster = start(&simulation, 3).await;
        (0..3).for_each(|node| cluster.restart_with_clock(node, YEAR_US));
        cluster.expire_after_days(1).await;
        (0..3).for_each(|node| cluster.restart_with_clock(node, -YEAR_US));
        cluster.nodes[0].store.delete_bucket(&origin(), &cluster.bucket).await.unwrap();
    });
}

#[test]
fn a_write_that_waits_for_a_confirmed_clock_is_not_dated_by_a_wrong_peer() {
    Simulation::run(1, |simulation| async move {
        let mut cluster = start(&simulation, 3).await;
        cluster.nodes[2].process.crash();
        cluster.restart_with_clock(1, 40 * YEAR_US);
        cluster.restart_with_clock(0, 0);
        simulation.sleep(Duration::from_millis(300)).await;
        assert!(!cluster.clock_trust(0).allows_writes());

        let store = cluster.nodes[0].store.clone();
        let bucket = cluster.bucket.clone();
        let origin = origin();
        let key = key("a");
        let put = store.put_object(&origin, &bucket, &key, PutObject::default(), Body::from_bytes(SMALL));
        let confirm = async {
            simulation.sleep(Duration::from_millis(300)).await;
            cluster.restart_with_clock(2, 0);
        };
        let modified = tokio::join!(put, confirm).0.unwrap().info.modified;
        assert!(modified.ms() <= cluster.nodes[0].process.env().clock.wall_us() / 1000);
    });
}
