//! Clients learn that the metadata disks of replicas are read-only, whichever node they use and whatever they write.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use trellis_cluster::{ClusterError, Reason, Target};
use trellis_s3api::bucket::BucketName;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::condition::{EtagSet, WriteCondition};
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite};
use trellis_spec::register::{Content, OpId};
use trellis_spec::row::{Address, BucketId};
use trellis_storage::{Change, StorageFault};

use super::{Cluster, INLINE_MAX_BYTES, Simulation};
use crate::fixtures::origin;

const SMALL: Bytes = Bytes::from_static(b"small");
const SECOND: Duration = Duration::from_secs(1);
/// The node that stores nothing in a cluster of four nodes of which three store data.
const GATEWAY: usize = 3;

impl Cluster {
    /// Makes the metadata disks of the first `count` nodes read-only, and has their stores notice it.
    async fn remount_read_only(&self, simulation: &Simulation, count: usize) {
        simulation.sleep(SECOND).await;
        for node in &self.nodes[..count] {
            node.durable.rows.set_read_only(true);
            let probe = vec![(Bytes::from_static(b"probe"), Change::Remove)];
            node.coordinator.replica.cells().rows.apply(probe).unwrap();
        }
        simulation.sleep(SECOND).await;
    }

    async fn insert_any_item(&self, node: usize) -> Result<(), StoreError> {
        let partition = "partition".to_owned();
        let sort = "sort".to_owned();
        let write = ItemWrite { key: ItemKey { partition, sort }, token: None, value: Some(SMALL) };
        self.nodes[node].store.write_items(&self.bucket, vec![write]).await
    }
}

fn if_absent() -> WriteCondition {
    WriteCondition { if_none_match: Some(EtagSet::Any), ..WriteCondition::none() }
}

#[track_caller]
fn assert_names_cause<T>(result: Result<T, impl Display>) {
    let error = result.err().expect("the write fails").to_string();
    assert!(error.contains("mounted read-only"), "{error}");
}

#[test]
fn every_write_through_every_node_names_the_cause_until_the_disks_are_writable() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        let large = Bytes::from(vec![7; INLINE_MAX_BYTES + 1]);
        let name = BucketName::parse("new").unwrap();
        cluster.put(0, "old", &SMALL).await.unwrap();
        cluster.insert_any_item(0).await.unwrap();
        cluster.remount_read_only(&simulation, 3).await;
        for node_index in [0, GATEWAY] {
            let store = &cluster.nodes[node_index].store;
            assert_names_cause(cluster.put(node_index, "new", &SMALL).await);
            assert_names_cause(cluster.put(node_index, "new", &large).await);
            assert_names_cause(cluster.put_if(node_index, "new", &SMALL, if_absent()).await);
            assert_names_cause(cluster.delete(node_index, "old").await);
            assert_names_cause(cluster.insert_any_item(node_index).await);
            assert_names_cause(store.create_bucket(&origin(), &name, None).await);
            assert_names_cause(store.create_key("key", false).await);
            assert_eq!(cluster.get(node_index, "old").await, Ok(SMALL));
        }
        cluster.nodes.iter().for_each(|node| node.durable.rows.set_read_only(false));
        simulation.sleep(SECOND).await;
        let writes = join_all([cluster.put(0, "new", &large), cluster.put(GATEWAY, "old", &large)]).await;
        assert_eq!(writes, [Ok(()), Ok(())]);
    });
}

#[test]
fn write_of_a_version_names_the_cause() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.enable_versioning().await;
        cluster.put(GATEWAY, "key", &SMALL).await.unwrap();
        cluster.remount_read_only(&simulation, 3).await;
        assert_names_cause(cluster.put(GATEWAY, "key", &SMALL).await);
        assert_names_cause(cluster.delete(GATEWAY, "key").await);
    });
}

#[test]
fn write_names_the_cause_and_stores_nothing_if_a_majority_is_read_only() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::start(&simulation, 4, 3).await;
        cluster.remount_read_only(&simulation, 2).await;
        for node_index in [2, GATEWAY] {
            assert_names_cause(cluster.put(node_index, "key", &SMALL).await);
        }
        assert!(cluster.object_rows(2).is_empty(), "a write without a quorum is not stored");
    });
}

#[test]
fn read_only_replica_is_not_reported_as_full() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.remount_read_only(&simulation, 1).await;
        cluster.put(1, "key", &SMALL).await.unwrap();
        simulation.sleep(SECOND).await;
        let deficits = cluster.redundancy(1).await.lacks;
        assert!(!deficits.is_empty() && deficits.iter().all(|deficit| deficit.why != Reason::DiskFull), "{deficits:?}");
    });
}

#[test]
fn write_reports_the_fault_of_read_only_disks() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::three_nodes(&simulation).await;
        cluster.remount_read_only(&simulation, 3).await;
        let target = Target::of(Address::object(BucketId(cluster.bucket.id.0), 1, b"key"));
        let coordinator = &cluster.nodes[0].coordinator;
        let op = OpId([1; 16]);
        let result = coordinator.write_row(&target, op, Content::Tombstone, u64::MAX).await;
        assert_eq!(result, Err(ClusterError::Unwritable(StorageFault::ReadOnly)));
    });
}
