//! Forced layouts that lose the closed [gates](trellis_spec::gate) of a bucket, while its row still records the deletion.
//!
//! The first three nodes store all partitions, and only the first of them survives. The fourth is a gateway.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Limits;
use trellis_link::PeerId;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::items::{ItemKey, ItemStore, ItemWrite};
use trellis_spec::gate::Gate;
use trellis_spec::register::{Accepted, Cell, Fetch};
use trellis_spec::row::{Address, BucketId, BucketState, Row};

use crate::cluster::{Cluster, Simulation, origin};

static BODY: Bytes = Bytes::from_static(b"body");
const SURVIVOR: usize = 0;
const GATEWAY: usize = 3;
const SECOND: Duration = Duration::from_secs(1);

async fn start(simulation: &Simulation) -> Cluster {
    let limits = Limits { request_deadline_ms: 60_000, ..Limits::default() };
    let cluster = Cluster::start_with_limits(simulation, 4, 3, limits).await;
    simulation.sleep(SECOND).await;
    cluster
}

fn bucket_id(cluster: &Cluster) -> BucketId {
    BucketId(cluster.bucket.id.0)
}

fn cell(cluster: &Cluster, node: usize, address: &Address) -> Cell<Row> {
    let coordinator = &cluster.nodes[node].coordinator;
    let epoch = coordinator.replica.epoch(coordinator.partition_of(&address.placement));
    let stored = coordinator.replica.cells().load(epoch.unwrap(), &address.key, Fetch::Full);
    stored.unwrap().value
}

fn surviving_gate(cluster: &Cluster, address: &Address) -> Option<Gate> {
    cell(cluster, SURVIVOR, address).accepted?.content.live()?.gate().copied()
}

fn isolate_survivor(cluster: &Cluster) {
    let peer = |node: usize| PeerId(cluster.nodes[node].member.key);
    for other in 1..=GATEWAY {
        cluster.world.network.cut(peer(SURVIVOR), peer(other));
        cluster.world.network.cut(peer(other), peer(SURVIVOR));
    }
}

/// Loses two replicas. Of all that the survivor has missed, it receives only this value of the bucket's row.
async fn lose_majority(cluster: &Cluster, bucket_row: &Accepted<Row>) {
    cluster.nodes[1..GATEWAY].iter().for_each(|node| node.process.crash());
    let survivor = &cluster.nodes[SURVIVOR].coordinator;
    let address = Address::bucket(bucket_id(cluster));
    let rows = survivor.replica.rows();
    let context = survivor.place(&address.placement).sync_context();
    rows.copy(context, &address.key, bucket_row).await.unwrap();
    assert_eq!(surviving_gate(cluster, &Address::gate(bucket_id(cluster), 0)), None);
    cluster.world.network.heal();
}

fn force(cluster: &Cluster) {
    let forced = [cluster.forced_layout(SURVIVOR, 1, &[1, 2], &[1])];
    for node in [SURVIVOR, GATEWAY] {
        let layouts = cluster.nodes[node].coordinator.layouts();
        layouts.learn(&forced, |_| None).unwrap();
    }
}

async fn await_reconciliation(cluster: &Cluster) {
    for node in [SURVIVOR, GATEWAY] {
        cluster.nodes[node].coordinator.await_reconciliation().await.unwrap();
    }
}

async fn write_item(cluster: &Cluster, value: Option<Bytes>) -> Result<(), StoreError> {
    let key = ItemKey { partition: "partition".to_owned(), sort: "item".to_owned() };
    let write = ItemWrite { key, token: None, value };
    cluster.nodes[GATEWAY].store.write_items(&cluster.bucket, vec![write]).await
}

#[test]
fn no_write_is_acknowledged_in_a_deleted_bucket_that_has_lost_its_gates() {
    Simulation::run(1, |simulation| async move {
        let cluster = start(&simulation).await;
        let id = bucket_id(&cluster);
        // The gateway caches the bucket, which is empty but has gates for items.
        write_item(&cluster, None).await.unwrap();
        cluster.delete(GATEWAY, "object").await.unwrap();
        simulation.sleep(SECOND).await;
        isolate_survivor(&cluster);
        let store = &cluster.nodes[1].store;
        store.delete_bucket(&origin(), &cluster.bucket).await.unwrap();
        let bucket_row = cell(&cluster, 1, &Address::bucket(id)).accepted.unwrap();
        lose_majority(&cluster, &bucket_row).await;

        let (write_in_flight, later_writes) = tokio::join!(write_item(&cluster, Some(BODY.clone())), async {
            simulation.sleep(SECOND / 10).await;
            force(&cluster);
            tokio::join!(cluster.put(GATEWAY, "object", &BODY), write_item(&cluster, Some(BODY.clone())))
        });
        assert!(write_in_flight.is_err());
        assert!(later_writes.0.is_err() && later_writes.1.is_err(), "{later_writes:?}");

        await_reconciliation(&cluster).await;
        for gate in [Address::gate(id, 0), Address::item_gate(id, 0)] {
            assert_eq!(surviving_gate(&cluster, &gate), Some(Gate::Closed));
        }
        assert_eq!(cluster.put(SURVIVOR, "object", &BODY).await, Err(StoreError::NoSuchBucket));
        assert_eq!(write_item(&cluster, Some(BODY.clone())).await, Err(StoreError::NoSuchBucket));
    });
}

#[test]
fn force_during_the_decision_of_a_deletion_keeps_the_bucket() {
    Simulation::run(2, |simulation| async move {
        let cluster = start(&simulation).await;
        let origin = origin();
        let store = &cluster.nodes[GATEWAY].store;
        isolate_survivor(&cluster);
        let force_during_decision = async {
            // The compare-and-swap that records the decision starts with a promise.
            let claim = loop {
                let stored = cell(&cluster, 1, &Address::bucket(bucket_id(&cluster)));
                let bucket = stored.accepted.as_ref().and_then(|row| row.content.live()?.bucket());
                if bucket.is_some_and(|bucket| bucket.state != BucketState::Active) && stored.has_open_promise() {
                    break stored.accepted.unwrap();
                }
                assert!(simulation.now() < 60 * SECOND, "the deletion reaches no decision");
                simulation.sleep(Duration::from_micros(50)).await;
            };
            lose_majority(&cluster, &claim).await;
            force(&cluster);
        };
        let (outcome, ()) = tokio::join!(store.delete_bucket(&origin, &cluster.bucket), force_during_decision);
        assert_eq!(outcome, Err(StoreError::OutcomeUnknown));

        await_reconciliation(&cluster).await;
        let stored = cell(&cluster, SURVIVOR, &Address::bucket(bucket_id(&cluster)));
        let bucket = stored.accepted.as_ref().and_then(|row| row.content.live()?.bucket());
        assert_eq!(bucket.map(|bucket| &bucket.state), Some(&BucketState::Active));
        cluster.put(SURVIVOR, "object", &BODY).await.unwrap();
        let repeated = store.delete_bucket(&origin, &cluster.bucket).await;
        assert_eq!(repeated, Err(StoreError::BucketNotEmpty));
    });
}
