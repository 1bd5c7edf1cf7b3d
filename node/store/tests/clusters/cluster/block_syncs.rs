//! Layout changes with corrupt block references and full disks.
//!
//! A *reference* is the record, stored with a block, that an object version uses the block.

use std::time::Duration;

use bytes::Bytes;
use trellis_env::simulation::Simulation;
use trellis_env::tags::table::BLOCK_REFERENCES;
use trellis_s3api::error::StoreError;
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
        assert_eq!(
            cluster.put(0, "rejected", &block(2)).await,
            Err(StoreError::StorageFull)
        );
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
