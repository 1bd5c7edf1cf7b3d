//! Layout changes with corrupt block references and full disks.
//!
//! A *reference* is the record, stored with a block, that an object version uses the block.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Limits;
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::BLOCK_REFERENCES;
use trellis_s3api::error::StoreError;
use trellis_spec::row::Placement;
use trellis_storage::BlockName;

use super::{Cluster, INLINE_MAX_BYTES};

const SECOND: Duration = Duration::from_secs(1);

fn block(byte: u8) -> Bytes {
    vec![byte; INLINE_MAX_BYTES + 1].into()
}

/// Three owners with one block, and a spare node.
async fn start(simulation: &Simulation) -> Cluster {
    let cluster = Cluster::start(simulation, 4, 3).await;
    cluster.put(0, "object", &block(1)).await.unwrap();
    simulation.sleep(SECOND).await;
    cluster
}

async fn fill_row_stores(simulation: &Simulation, cluster: &Cluster, nodes: usize) {
    (cluster.nodes[..nodes].iter()).for_each(|node| node.durable.rows.set_full(true));
    // A store notices the free space after its next commit.
    cluster.delete(0, "absent").await.unwrap();
    simulation.sleep(SECOND).await;
}

async fn assert_third_node_is_replaced(simulation: &Simulation, cluster: &Cluster) {
    cluster.nodes[2].process.crash();
    cluster.elect_owners(0, &[1, 2, 4]).await;
    cluster.await_transition(simulation, 0).await;
    simulation.sleep(60 * SECOND).await;
    assert!([0, 1, 3].into_iter().all(|node| cluster.is_synced(node)));
    assert!(cluster.nodes[3].durable.blocks.has(BlockName::of(&block(1))));
}

#[test]
fn a_reference_that_is_corrupt_on_every_source_does_not_stall_a_transition() {
    Simulation::run(1, |simulation| async move {
        let cluster = start(&simulation).await;
        (0..3).for_each(|node| assert_eq!(cluster.corrupt_on_node(node, |key| key[0] == BLOCK_REFERENCES), 1));
        assert_third_node_is_replaced(&simulation, &cluster).await;
    });
}

#[test]
fn a_full_source_repairs_its_corrupt_reference() {
    Simulation::run(2, |simulation| async move {
        let cluster = start(&simulation).await;
        // The store notices the full disk after the commit that corrupts the reference.
        cluster.nodes[0].durable.rows.set_full(true);
        assert_eq!(cluster.corrupt_on_node(0, |key| key[0] == BLOCK_REFERENCES), 1);
        assert_third_node_is_replaced(&simulation, &cluster).await;
    });
}

#[test]
fn references_of_rejected_uploads_neither_use_the_reserve_nor_stall_a_transition() {
    Simulation::run(3, |simulation| async move {
        let cluster = start(&simulation).await;
        (cluster.nodes[..3].iter()).for_each(|node| node.durable.blocks.set_full(true));
        fill_row_stores(&simulation, &cluster, 1).await;
        assert_eq!(cluster.put(0, "rejected", &block(2)).await, Err(StoreError::StorageFull));
        simulation.sleep(SECOND).await;
        let references = [0, 1].map(|node| {
            let rows = &cluster.nodes[node].coordinator.replica.cells().rows;
            let keys = rows.keys(&[BLOCK_REFERENCES], &[BLOCK_REFERENCES + 1], usize::MAX);
            keys.unwrap().value.len()
        });
        assert_eq!(references, [1, 2]);
        fill_row_stores(&simulation, &cluster, 3).await;
        assert_third_node_is_replaced(&simulation, &cluster).await;
    });
}

#[test]
fn two_full_replicas_that_each_miss_a_block_are_unblocked_by_a_deletion_or_a_replacement() {
    for is_replaced in [false, true] {
        Simulation::run(4, move |simulation| async move {
            let limits = Limits { upload_timeout_min_s: 30, gc_interval_ms: 10_000, ..Limits::default() };
            let cluster = Cluster::start_with_limits(&simulation, 5, 3, limits).await;
            let partition =
                |byte| cluster.nodes[0].coordinator.partition_of(&Placement::Block(BlockName::of(&block(byte))));
            let neighbour = (2..=u8::MAX).find(|byte| partition(*byte) == partition(1)).unwrap();
            let blocks = [block(1), block(neighbour)];
            cluster.put(0, "deleted", &blocks[0]).await.unwrap();
            cluster.put(0, "kept", &blocks[1]).await.unwrap();
            simulation.sleep(SECOND).await;
            for (node, block) in cluster.nodes[1..].iter().zip(&blocks) {
                assert!(node.durable.blocks.lose(BlockName::of(block)));
                node.durable.blocks.set_capacity(block.len() as u64 * 3 / 2);
                node.coordinator.replica.repairs().scrub_now();
            }
            simulation.sleep(30 * SECOND).await;
            cluster.elect_owners(0, &[2, 3, 4]).await;
            simulation.sleep(30 * SECOND).await;
            assert!(!cluster.is_synced(1) && !cluster.is_synced(2));

            if is_replaced {
                cluster.elect_owners(0, &[2, 4, 5]).await;
            } else {
                cluster.delete(0, "deleted").await.unwrap();
                for node in &cluster.nodes {
                    node.start_collector();
                }
                simulation.sleep(300 * SECOND).await;
            }
            cluster.await_transition(&simulation, 0).await;
            for node in [1, 3, if is_replaced { 4 } else { 2 }] {
                assert!(cluster.nodes[node].durable.blocks.has(BlockName::of(&blocks[1])), "node {node}");
            }
        });
    }
}
