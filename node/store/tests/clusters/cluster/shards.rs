//! Maintenance of a bucket with shards: repairs, purges, corrupt fences and layout changes.
//!
//! A *move* transfers a range of keys from one [shard](trellis_spec::shard) to another.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Limits;
use trellis_cluster::common::keyspace::{PartitionEpoch, physical};
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::HEADS;
use trellis_s3api::error::StoreError;
use trellis_spec::register::Cell;
use trellis_spec::row::{Placement, Row, RowKey};
use trellis_spec::shard::{Fence, KeySpan, ShardId, ShardMap, object_key_of, row_range};
use trellis_storage::{CORRUPT_VALUE, Change};

use super::corrupt_versions::is_in;
use super::{Cluster, key};

const BODY: Bytes = Bytes::from_static(b"content");
const MINUTE: Duration = Duration::from_secs(60);

impl Cluster {
    /// Four nodes with the objects `a`, `y` and `z`, which purge tombstones after a minute.
    async fn four_nodes_with_objects(simulation: &Simulation) -> Self {
        let limits = Limits { tombstone_age_s: 60, ..Limits::default() };
        let cluster = Cluster::start_with_replicas(simulation, 4, 4, 3, limits).await;
        (0..4).for_each(|node| cluster.start_sharding(node));
        for name in ["a", "y", "z"] {
            cluster.put(0, name, &BODY).await.unwrap();
        }
        cluster
    }

    pub(super) fn start_sharding(&self, node_index: usize) {
        let node = &self.nodes[node_index];
        let worker = node.store.clone().balance_shards();
        node.process.env().spawner.spawn("sharding", Box::pin(worker));
    }

    /// Splits the bucket at `m` through a node, and waits until the move has finished.
    async fn split(&self, simulation: &Simulation, node: usize) -> ShardMap {
        let store = &self.nodes[node].store;
        store.sharding.split(&self.bucket, Some(&key("m"))).await.unwrap();
        self.await_split(simulation, node).await
    }

    pub(super) async fn await_split(&self, simulation: &Simulation, node: usize) -> ShardMap {
        for _ in 0..300 {
            let map = self.nodes[node].store.sharding.map(&self.bucket).await.unwrap();
            if map.current_move().is_none() {
                assert_eq!(map.shards().len(), 2);
                return map;
            }
            simulation.sleep(Duration::from_secs(1)).await;
        }
        panic!("the move does not finish");
    }

    /// The nodes that store a shard in their newest layout, with the location of its rows.
    fn shard_replicas(&self, shard: ShardId) -> Vec<(usize, PartitionEpoch)> {
        let replica = |(node_index, node): (usize, &super::Node)| {
            let partition = node.coordinator.partition_of(&Placement::Index(shard, 0));
            let is_replica = node.coordinator.replica.partitions_of_rows().contains(&partition);
            Some((node_index, node.coordinator.replica.epoch(partition).filter(|_| is_replica)?))
        };
        self.nodes.iter().enumerate().filter_map(replica).collect()
    }

    /// Asserts that all three replicas of a shard have rows or tombstones for exactly these keys.
    fn assert_shard_has(&self, shard: ShardId, names: &[&str]) {
        let from = RowKey::new();
        let to = None;
        let (from, to) = row_range(b'o', shard, &KeySpan { from, to });
        let replicas = self.shard_replicas(shard);
        assert_eq!(replicas.len(), 3);
        for (node, epoch) in replicas {
            let cells = self.nodes[node].coordinator.replica.cells();
            let rows = cells.scan(epoch, &from, Some(&to), 100, usize::MAX).unwrap().value.cells;
            let name = |(row, _): &(RowKey, Cell<Row>)| String::from_utf8(object_key_of(row)).unwrap();
            assert_eq!(rows.iter().map(name).collect::<Vec<_>>(), names, "node {node}");
        }
    }
}

#[test]
fn a_replica_that_missed_a_move_is_repaired_and_drops_the_departed_rows() {
    for absent in 1..4 {
        Simulation::run(1, |simulation| async move {
            let mut cluster = Cluster::four_nodes_with_objects(&simulation).await;
            simulation.sleep(Duration::from_secs(1)).await;
            cluster.nodes[absent].process.crash();
            let map = cluster.split(&simulation, 0).await;
            cluster.put(0, "x", &BODY).await.unwrap();
            cluster.restart(absent, cluster.nodes[absent].durable.rows.clone());
            cluster.start_sharding(absent);
            simulation.sleep(MINUTE).await;
            cluster.assert_shard_has(map.shards()[0].id, &["a"]);
            cluster.assert_shard_has(map.shards()[1].id, &["x", "y", "z"]);
        });
    }
}

#[test]
fn a_replica_that_missed_a_merge_drops_a_corrupt_departed_row() {
    Simulation::run(1, |simulation| async move {
        let mut cluster = Cluster::four_nodes_with_objects(&simulation).await;
        let source = cluster.split(&simulation, 0).await.shards()[0].id;
        simulation.sleep(MINUTE).await;
        let (absent, _) = cluster.shard_replicas(source)[0];
        let other = (absent + 1) % 4;
        cluster.nodes[absent].process.crash();
        let store = &cluster.nodes[other].store;
        store.sharding.merge(&cluster.bucket, &key("m")).await.unwrap();
        simulation.sleep(5 * MINUTE).await;
        assert_eq!(store.sharding.map(&cluster.bucket).await.unwrap().shards().len(), 1);
        cluster.restart(absent, cluster.nodes[absent].durable.rows.clone());
        let is_head_of_a = |row: &[u8]| is_in(row, HEADS, b'o') && row.ends_with(&[&source.0[..], b"a"].concat());
        assert_eq!(cluster.corrupt_on_node(absent, is_head_of_a), 1);
        cluster.start_sharding(absent);
        simulation.sleep(2 * MINUTE).await;
        assert_eq!(cluster.corrupt_rows(absent), [""; 0]);
        cluster.assert_shard_has(source, &[]);
        assert_eq!(cluster.get(absent, "a").await, Ok(BODY));
    });
}

#[test]
fn a_move_of_inline_bodies_finishes_on_slow_links() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::four_nodes_with_objects(&simulation).await;
        let bytes = cluster.put_inline_objects("n", 64).await as u64;
        simulation.sleep(Duration::from_secs(2)).await;
        cluster.slow_down_uplinks();
        let peers = || cluster.nodes.iter().map(|node| trellis_link::PeerId(node.member.key));
        let sent_by = |from| peers().map(|to| cluster.world.network.sent_bytes(from, to)).sum::<u64>();
        let before: u64 = peers().map(sent_by).sum();
        cluster.split(&simulation, 0).await;
        // One copy of the rows reaches the node that drives the move, and one reaches each replica of the destination.
        let sent = peers().map(sent_by).sum::<u64>() - before;
        assert!(sent < 9 * bytes / 2, "{sent} for {bytes}");
        assert_eq!(cluster.get(1, "n63").await.unwrap()[0], 63);
    });
}

#[test]
fn tombstones_are_purged_in_every_shard_after_a_move() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::four_nodes_with_objects(&simulation).await;
        cluster.delete(0, "y").await.unwrap();
        let map = cluster.split(&simulation, 1).await;
        cluster.delete(2, "a").await.unwrap();
        simulation.sleep(3 * MINUTE).await;
        cluster.assert_shard_has(map.shards()[0].id, &[]);
        cluster.assert_shard_has(map.shards()[1].id, &["z"]);
        assert_eq!(cluster.get(3, "y").await, Err(StoreError::NoSuchKey));
    });
}

#[test]
fn a_corrupt_fence_is_restored_from_the_map() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::four_nodes_with_objects(&simulation).await;
        let map = cluster.split(&simulation, 0).await;
        let shard = map.shards()[1].id;
        let (node, epoch) = cluster.shard_replicas(shard)[0];
        let replica = &cluster.nodes[node].coordinator.replica;
        let row = physical(HEADS, epoch, &Fence::key(shard));
        let marker = Change::Put(Bytes::from_static(CORRUPT_VALUE));
        replica.cells().rows.apply(vec![(row, marker)]).unwrap();
        assert!(replica.shards().fence(epoch, shard).is_err());
        assert_eq!(cluster.get(node, "z").await, Ok(BODY));
        simulation.sleep(MINUTE).await;
        assert_eq!(replica.shards().fence(epoch, shard).unwrap(), Some(map.fence(shard)));
    });
}

#[test]
fn the_gate_and_the_fence_of_a_shard_are_restored_without_a_cached_map() {
    for (nodes, replicas) in [(2, 1), (4, 3)] {
        Simulation::run(5, |simulation| async move {
            let mut cluster =
                Cluster::start_with_replicas(&simulation, nodes, nodes.into(), replicas, Limits::default()).await;
            (0..usize::from(nodes)).for_each(|node| cluster.start_sharding(node));
            cluster.enable_versioning().await;
            cluster.put(0, "z", &BODY).await.unwrap();
            let shard = cluster.split(&simulation, 0).await.shards()[1].id;
            simulation.sleep(MINUTE).await;
            let (node, _) = cluster.shard_replicas(shard)[0];
            cluster.restart(node, cluster.nodes[node].durable.rows.clone());
            let is_derived = |row: &[u8]| is_in(row, HEADS, b'f') || is_in(row, HEADS, b'g');
            assert_eq!(cluster.corrupt_on_node(node, |row| is_derived(row) && row.ends_with(&shard.0)), 2);
            simulation.sleep(MINUTE).await;
            assert_eq!(cluster.corrupt_rows(node), [""; 0]);
            assert_eq!(cluster.get(node, "z").await, Ok(BODY));
        });
    }
}

#[test]
fn a_move_and_a_layout_change_finish_together() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::four_nodes_with_objects(&simulation).await;
        let store = &cluster.nodes[0].store;
        store.sharding.split(&cluster.bucket, Some(&key("m"))).await.unwrap();
        cluster.elect_owners(0, &[2, 3, 4]).await;
        cluster.put(1, "x", &BODY).await.unwrap();
        cluster.await_transition(&simulation, 0).await;
        let map = cluster.await_split(&simulation, 1).await;
        simulation.sleep(MINUTE).await;
        cluster.assert_shard_has(map.shards()[0].id, &["a"]);
        cluster.assert_shard_has(map.shards()[1].id, &["x", "y", "z"]);
    });
}
