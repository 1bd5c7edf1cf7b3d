//! The cost of a new layout for nodes that keep their partitions.
//!
//! Such a node compares a hash tree of each partition with its sources, and *pulls* only the rows of the *leaves* that
//! differ.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::recheck_blocks;
use trellis_link::PeerId;
use trellis_spec::stamp::Stamp;
use trellis_storage::BlockName;

use crate::cluster::repairs::REPAIR_ROUND;
use crate::cluster::{Cluster, INLINE_MAX_BYTES, Simulation};

/// The number of objects of each kind.
const OBJECTS: usize = 40;

#[test]
fn remaining_owner_pulls_only_the_leaves_that_differ() {
    Simulation::run(41, |simulation| async move {
        let cluster = Cluster::start(&simulation, 3, 3).await;
        let large = |number: usize| Bytes::from(vec![number as u8; INLINE_MAX_BYTES + 1 + number]);
        for number in 0..OBJECTS {
            let small = Bytes::from(format!("body {number}"));
            cluster.put(number % 3, &format!("small {number}"), &small).await.unwrap();
            cluster.put(0, &format!("large {number}"), &large(number)).await.unwrap();
            cluster.put(1, &format!("gone {number}"), &small).await.unwrap();
            cluster.delete(2, &format!("gone {number}")).await.unwrap();
        }
        simulation.sleep(REPAIR_ROUND).await;
        let before = cluster.pulled_totals();
        cluster.elect_owners(0, &[1, 2, 3]).await;
        cluster.await_transition(&simulation, 0).await;
        assert_eq!(cluster.pulled_totals(), before, "nothing is pulled while all replicas are equal");

        let stored_rows = cluster.object_rows(1);
        let lost = &stored_rows[OBJECTS / 2];
        let cells = cluster.nodes[1].coordinator.replica.cells();
        let mut rows = cells.lock(lost.epoch.partition);
        rows.purge(lost.epoch, &[&lost.key], Stamp::ZERO).unwrap();
        drop(rows);
        assert!(cluster.nodes[2].durable.blocks.lose(BlockName::of(&large(7))));
        recheck_blocks(&cluster.nodes[2].coordinator.replica);
        cluster.elect_owners(1, &[1, 2, 3]).await;
        cluster.await_transition(&simulation, 1).await;
        simulation.sleep(Duration::from_secs(1)).await;
        assert_eq!(cluster.object_rows(1).len(), stored_rows.len());
        assert!(cluster.nodes[2].durable.blocks.lose(BlockName::of(&large(7))), "the block was restored");
        let (rows, references) = cluster.pulled_totals();
        let pulled = (rows - before.0, references - before.1);
        assert!((1..20).contains(&pulled.0) && (1..20).contains(&pulled.1), "{pulled:?}");
    });
}

#[test]
fn slow_source_does_not_delay_the_sync_of_an_incomplete_replica() {
    // Less than the request deadline, because a node that misses every deadline counts as absent and is not waited for
    // anyway.
    const LAG: Duration = Duration::from_secs(4);
    Simulation::run(42, |simulation| async move {
        let cluster = Cluster::start(&simulation, 3, 3).await;
        for number in 0..OBJECTS {
            let body = Bytes::from(format!("body {number}"));
            cluster.put(0, &format!("object {number}"), &body).await.unwrap();
        }
        simulation.sleep(REPAIR_ROUND).await;
        let lost = &cluster.object_rows(1)[OBJECTS / 2];
        let cells = cluster.nodes[1].coordinator.replica.cells();
        let purge_result = cells.lock(lost.epoch.partition).purge(lost.epoch, &[&lost.key], Stamp::ZERO);
        purge_result.unwrap();
        let [second, third] = [1, 2].map(|node: usize| PeerId(cluster.nodes[node].member.key));
        cluster.world.network.lag(third, second, LAG);
        cluster.elect_owners(1, &[1, 2, 3]).await;
        let started = simulation.now();
        while !cluster.is_synced(1) {
            assert!(simulation.now() - started < LAG, "the sync waits for the slow source");
            simulation.sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(cluster.object_rows(1).len(), OBJECTS);
    });
}
