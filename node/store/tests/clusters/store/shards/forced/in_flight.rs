//! Operations that start before a forced layout and continue after it.
//!
//! A [forced layout](trellis_spec::layout::Forced) is one that an operator imposes after a partition has lost its
//! quorum; it can lose or roll back rows.

use std::time::Duration;

use trellis_env::simulation::Simulation;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::ObjectStore;
use trellis_s3api::store::items::ItemStore;

use super::{Disaster, item_writes};
use crate::fixtures::key;

impl Disaster {
    /// Loses the nodes, and restarts the others, so that only `client_node` keeps its caches. No layout is forced yet.
    async fn lose_nodes(&mut self) {
        self.cluster.sleep(Duration::from_secs(1)).await;
        self.lost.iter().for_each(|node| self.cluster.nodes[*node].crash());
        for node in self.survivors() {
            if node != self.client_node {
                self.cluster.nodes[node].crash();
                self.restart(node);
            }
        }
    }

    /// Forces the layout while `operation` waits for the lost nodes.
    async fn force_during<T>(&self, operation: impl Future<Output = T>) -> T {
        let mut operation = Box::pin(operation);
        tokio::select! {
            biased;
            _ = &mut operation => panic!("the operation did not wait for the lost nodes"),
            () = self.cluster.sleep(Duration::from_millis(100)) => {}
        }
        tokio::join!(operation, self.force()).0
    }
}

#[test]
fn a_write_that_spans_a_force_does_not_reach_a_shard_that_has_lost_its_fence() {
    Simulation::run(21, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared| shared == 3).await;
        disaster.restart(disaster.client_node);
        disaster.put("z", b"before").await.unwrap();
        disaster.isolate_stale().await;
        // Another node splits the bucket, so the writer keeps the map with one shard.
        let mover = &disaster.cluster.stores[disaster.lost[0]];
        let bucket = &disaster.cluster.bucket;
        let mut map = mover.sharding.split(bucket, Some(&key("m"))).await.unwrap();
        while let Some(moving) = map.current_move() {
            map = mover.sharding.advance(&map, moving).await.unwrap();
        }
        disaster.lose_nodes().await;
        assert!(disaster.force_during(disaster.put("zz", b"during")).await.is_err());

        disaster.reconcile().await;
        assert_eq!(disaster.get("z").await.unwrap(), b"before");
        disaster.put("zz", b"after").await.unwrap();
        assert_eq!(disaster.get("zz").await.unwrap(), b"after");
    });
}

#[test]
fn a_deletion_that_spans_a_force_keeps_a_bucket_whose_row_hides_its_items() {
    Simulation::run(22, |simulation| async move {
        let mut disaster = Disaster::new(simulation, |shared| shared <= 1).await;
        disaster.restart(disaster.client_node);
        disaster.isolate_stale().await;
        let origin = disaster.cluster.origin.clone();
        let bucket = disaster.cluster.bucket.clone();
        let writer = &disaster.cluster.stores[disaster.lost[0]];
        writer.write_items(&bucket, item_writes()).await.unwrap();
        disaster.lose_nodes().await;
        let deletion = disaster.store().delete_bucket(&origin, &bucket);
        assert!(disaster.force_during(deletion).await.is_err());

        disaster.reconcile().await;
        let repeated = disaster.store().delete_bucket(&origin, &bucket).await;
        assert_eq!(repeated, Err(StoreError::BucketNotEmpty));
    });
}

#[test]
fn a_stage_of_a_move_that_spans_a_force_is_repeated() {
    for stages in [0, 1] {
        Simulation::run(23, move |simulation| async move {
            let mut disaster = Disaster::new(simulation, |shared| shared == 3).await;
            disaster.restart(disaster.client_node);
            for name in ["a", "z"] {
                disaster.put(name, b"before").await.unwrap();
            }
            let map = disaster.advance(disaster.split().await, stages).await;
            disaster.lose_nodes().await;
            let store = disaster.store();
            let bucket = &disaster.cluster.bucket;
            let stage = store.sharding.advance(&map, map.current_move().unwrap());
            assert!(disaster.force_during(stage).await.is_err());
            assert_eq!(store.sharding.map(bucket).await.unwrap(), map);

            disaster.reconcile().await;
            let map = store.sharding.map(bucket).await.unwrap();
            assert_eq!(disaster.advance(map, 3).await.current_move(), None);
            let expected = ["a", "z"].map(|name| (name.to_owned(), 6));
            assert_eq!(disaster.cluster.list_keys_and_sizes(disaster.client_node, "", 2).await, expected);
        });
    }
}
