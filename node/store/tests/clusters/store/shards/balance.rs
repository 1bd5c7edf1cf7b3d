//! The worker spreads a bucket without an operator, and finishes the moves of failed nodes.
//!
//! A *move* transfers a range of keys between [shards](trellis_spec::shard). The *planner* is the node that chooses the
//! moves of a bucket.

use std::time::Duration;

use trellis_cluster::Limits;
use trellis_cluster::shards::ShardClient;
use trellis_env::simulation::Simulation;
use trellis_s3api::store::PutObject;
use trellis_spec::shard::ShardMap;

use super::NODES;
use crate::fixtures::key;
use crate::store::collection::{Cluster, limits};

const INTERVAL: Duration = Duration::from_secs(1);

impl Cluster {
    async fn with_balancing(simulation: Simulation) -> Self {
        let limits = Limits {
            shard_interval_ms: 1_000,
            shard_min_imbalance_bytes: 8 << 10,
            gc_interval_ms: 3_600_000,
            gc_steps_per_s: 10_000,
            ..limits()
        };
        let cluster = Cluster::with_node_count(simulation, limits, NODES).await;
        // A node knows the sizes in a partition only after it has read it. In a real node, the first repair does that.
        let map = cluster.map().await;
        ShardClient::new(&cluster.stores[0].coordinator, &map).sizes().await.unwrap();
        for (node, store) in cluster.nodes.iter().zip(&cluster.stores) {
            node.env().spawner.spawn("sharding", Box::pin(store.clone().balance_shards()));
        }
        cluster
    }

    async fn map(&self) -> ShardMap {
        let up = self.nodes.iter().position(|node| node.is_up()).unwrap();
        self.stores[up].sharding.map(&self.bucket).await.unwrap()
    }
}

#[test]
fn random_and_ascending_keys_end_evenly_spread_without_a_failed_request() {
    const OBJECTS: u64 = 600;
    for multiplier in [0x9e37_79b9_7f4a_7c15_u64, 1] {
        Simulation::run(1, |simulation| async move {
            let cluster = Cluster::with_balancing(simulation).await;
            for number in 0..OBJECTS {
                let name = format!("{:016x}", number.wrapping_mul(multiplier));
                let put = cluster.put_with(number as usize % NODES, &name, &[7; 500], PutObject::default());
                assert_eq!(put.await, Ok(()));
                cluster.sleep(INTERVAL / 50).await;
            }
            cluster.sleep(INTERVAL * 60).await;
            let map = cluster.map().await;
            for (node, member) in cluster.members.iter().enumerate() {
                let layout = &cluster.layout;
                let partitions = layout.row_partitions().filter(|partition| layout.holds(member.id, *partition));
                let share = OBJECTS as usize * partitions.count() / layout.assignment.len();
                let stored: usize = cluster.stored_objects(node).values().sum();
                assert!(stored.abs_diff(share) * 100 <= share * 15, "{stored} of {share}: {map:?}");
            }
            assert_eq!(cluster.list_keys_and_sizes(0, "", 1000).await.len() as u64, OBJECTS);
            cluster.sleep(INTERVAL * 30).await;
            assert_eq!(cluster.map().await, map, "a balanced bucket keeps moving");
        });
    }
}

#[test]
fn another_replica_finishes_the_move_of_a_failed_planner() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::with_balancing(simulation).await;
        for name in ["a", "y", "z"] {
            cluster.put(name, b"content").await.unwrap();
        }
        let replicas = cluster.replicas_of(cluster.map().await.bucket());
        let planner = *replicas.iter().min_by_key(|node| cluster.members[**node].id).unwrap();
        cluster.nodes[planner].crash();
        let other = (planner + 1) % NODES;
        let boundary = key("m");
        cluster.stores[other].sharding.split(&cluster.bucket, Some(&boundary)).await.unwrap();
        cluster.sleep(INTERVAL * 60).await;
        let map = cluster.map().await;
        assert_eq!((map.shards().len(), map.current_move()), (2, None));
        assert_eq!(cluster.list_keys_and_sizes(other, "", 10).await.len(), 3);
    });
}

#[test]
fn small_shards_are_merged_when_they_are_no_longer_new() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::with_balancing(simulation).await;
        for name in ["a", "z"] {
            cluster.put(name, b"content").await.unwrap();
        }
        cluster.split("m").await;
        for (intervals, shards) in [(170, 2), (30, 1)] {
            cluster.sleep(INTERVAL * intervals).await;
            let map = cluster.map().await;
            assert_eq!((map.shards().len(), map.current_move()), (shards, None));
        }
        assert_eq!(cluster.list_keys_and_sizes(0, "", 10).await.len(), 2);
    });
}
