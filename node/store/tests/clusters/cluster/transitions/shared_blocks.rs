//! A dead version does not make a former owner delete a block, because a copy or a lost row may still use it.
//!
//! Node 0 is offline while node 3 replaces it. All nodes run their garbage collectors.

use std::time::Duration;

use trellis_cluster::{HandoverReport, Limits};
use trellis_env::tags::table::BLOCK_REFERENCES;
use trellis_storage::BlockName;

use super::handover::{MINUTE, OWNERS, large};
use super::{Cluster, Simulation};

/// Longer than the upload timeout, the grace period and several rounds of the collector and the handover together.
pub(super) const COLLECTION_TIME: Duration = Duration::from_secs(300);

impl Cluster {
    /// The first three nodes own the object `original`.
    pub(super) async fn with_collectors(simulation: &Simulation, nodes: u8) -> Self {
        let limits = Limits {
            upload_timeout_max_s: 30,
            upload_timeout_min_s: 10,
            clock_skew_max_ms: 1_000,
            gc_interval_ms: 5_000,
            gc_grace_ms: 5_000,
            ..Limits::default()
        };
        let mut cluster = Cluster::start_with_limits(simulation, nodes, 3, limits).await;
        cluster.world.starts_all_workers = true;
        for node in 0..cluster.nodes.len() {
            cluster.restart(node, cluster.nodes[node].durable.rows.clone());
        }
        simulation.sleep(Duration::from_secs(10)).await;
        cluster.put(0, "original", &large(1)).await.unwrap();
        cluster
    }

    async fn with_renamed_object(simulation: &Simulation) -> Self {
        let cluster = Cluster::with_collectors(simulation, 4).await;
        cluster.replace_offline_node(simulation).await;
        cluster.copy_through(1, "original", "renamed").await;
        cluster.delete(1, "original").await.unwrap();
        simulation.sleep(COLLECTION_TIME).await;
        cluster
    }

    pub(super) fn blocks_on(&self, node: usize) -> Vec<BlockName> {
        self.nodes[node].durable.blocks.names()
    }
}

#[test]
fn block_of_a_renamed_object_is_restored_from_the_former_owner() {
    Simulation::run(1, |simulation| async move {
        let mut cluster = Cluster::with_renamed_object(&simulation).await;
        for owner in OWNERS {
            assert!(cluster.nodes[owner].durable.blocks.corrupt(BlockName::of(&large(1))));
        }
        cluster.start_former_owner(&simulation).await;
        cluster.assert_handed_over().await;
        assert_eq!(cluster.get(1, "renamed").await, Ok(large(1)));
    });
}

#[test]
fn block_of_a_renamed_object_is_kept_while_the_owners_cannot_store_it() {
    for are_references_corrupt in [false, true] {
        Simulation::run(2, move |simulation| async move {
            let mut cluster = Cluster::with_renamed_object(&simulation).await;
            let name = BlockName::of(&large(1));
            let disks = OWNERS.map(|owner| cluster.nodes[owner].durable.blocks.clone());
            for (owner, disk) in OWNERS.into_iter().zip(&disks) {
                assert!(disk.lose(name));
                disk.set_full(true);
                if are_references_corrupt {
                    assert_eq!(cluster.corrupt_on_node(owner, |key| key[0] == BLOCK_REFERENCES), 1);
                }
            }
            cluster.start_former_owner(&simulation).await;
            simulation.sleep(COLLECTION_TIME).await;
            assert_eq!(cluster.blocks_on(0), [name]);
            if !are_references_corrupt {
                let example = cluster.handover().await.example;
                assert_eq!(example.unwrap(), r#"a block of object "renamed" in bucket "bucket""#);
            }

            disks.iter().for_each(|disk| disk.set_full(false));
            simulation.sleep(2 * COLLECTION_TIME).await;
            assert_eq!(cluster.get(1, "renamed").await, Ok(large(1)));
            cluster.assert_handed_over().await;
        });
    }
}

#[test]
fn node_with_a_failed_disk_completes_its_handover_and_empties_the_disk_when_it_returns() {
    Simulation::run(5, |simulation| async move {
        let mut cluster = Cluster::with_collectors(&simulation, 4).await;
        cluster.put(0, "deleted", &large(2)).await.unwrap();
        cluster.replace_offline_node(&simulation).await;
        cluster.delete(1, "deleted").await.unwrap();
        cluster.nodes[0].durable.blocks.set_offline(true);
        cluster.start_former_owner(&simulation).await;
        for _ in 0..COLLECTION_TIME.as_secs() {
            assert_eq!(cluster.handover().await, HandoverReport::default());
            simulation.sleep(Duration::from_secs(1)).await;
        }

        cluster.nodes[0].durable.blocks.set_offline(false);
        assert_eq!(cluster.blocks_on(0).len(), 2);
        simulation.sleep(COLLECTION_TIME).await;
        cluster.assert_handed_over().await;
    });
}

#[test]
fn block_of_a_deleted_object_is_removed_once_a_majority_of_the_owners_has_replied() {
    Simulation::run(3, |simulation| async move {
        let mut cluster = Cluster::with_collectors(&simulation, 4).await;
        cluster.replace_offline_node(&simulation).await;
        cluster.delete(1, "original").await.unwrap();
        simulation.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.blocks_on(1), []);
        cluster.nodes[2..].iter().for_each(|node| node.process.crash());
        cluster.start_former_owner(&simulation).await;
        assert_eq!(cluster.blocks_on(0).len(), 1);
        assert!(!cluster.handover().await.is_complete());

        cluster.restart(2, cluster.nodes[2].durable.rows.clone());
        simulation.sleep(2 * MINUTE).await;
        assert_eq!(cluster.blocks_on(0), []);
        cluster.restart(3, cluster.nodes[3].durable.rows.clone());
        simulation.sleep(2 * MINUTE).await;
        cluster.assert_handed_over().await;
    });
}
