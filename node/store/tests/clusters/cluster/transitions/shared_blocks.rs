//! A dead version does not make a former owner delete a block, because a copy or a lost row may still use it.
//!
//! Node 0 is offline while node 3 replaces it. All nodes run their garbage collectors.

use std::sync::atomic::Ordering;
use std::time::Duration;

use trellis_cluster::{ElectionResult, Limits, elect, force};
use trellis_env::tags::table::BLOCK_REFERENCES;
use trellis_s3api::bucket::BucketName;
use trellis_s3api::store::ObjectStore;
use trellis_spec::flaw::Sound;
use trellis_spec::layout::Layout;
use trellis_storage::BlockName;

use super::handover::{MINUTE, OWNERS, large};
use super::{Cluster, Simulation};
use crate::fixtures::origin;

/// Longer than the upload timeout, the grace period and several rounds of the collector and the handover together.
const COLLECTION_TIME: Duration = Duration::from_secs(300);

impl Cluster {
    /// The first three nodes own the object `original`.
    async fn with_collectors(simulation: &Simulation, nodes: u8) -> Self {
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

    fn blocks_on(&self, node: usize) -> Vec<BlockName> {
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
fn block_of_a_deleted_object_is_removed_once_all_owners_have_replied() {
    Simulation::run(3, |simulation| async move {
        let mut cluster = Cluster::with_collectors(&simulation, 4).await;
        cluster.replace_offline_node(&simulation).await;
        cluster.delete(1, "original").await.unwrap();
        simulation.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.blocks_on(1), []);
        cluster.nodes[3].process.crash();
        cluster.start_former_owner(&simulation).await;
        assert_eq!(cluster.blocks_on(0).len(), 1);
        assert_eq!(cluster.handover().await.silent, [cluster.nodes[3].member.id].into());

        cluster.restart(3, cluster.nodes[3].durable.rows.clone());
        simulation.sleep(2 * MINUTE).await;
        cluster.assert_handed_over().await;
    });
}

#[test]
fn retained_block_outlasts_its_lost_row_even_if_the_node_owns_the_partition_again() {
    const LOST: [usize; 3] = OWNERS;
    Simulation::run(4, |simulation| async move {
        let mut cluster = Cluster::with_collectors(&simulation, 5).await;
        let retained = [BlockName::of(&large(1))];
        // Node 0 keeps its data, because one of the new owners never finishes its sync.
        cluster.nodes[3].process.crash();
        cluster.elect_owners(1, &[2, 3, 4]).await;
        cluster.await_transition(&simulation, 1).await;
        LOST.iter().for_each(|node| cluster.nodes[*node].process.crash());
        simulation.sleep(MINUTE).await;
        let forced = cluster.forced_layout(4, 1, &LOST, &[5]);
        assert_eq!(
            force(&cluster.nodes[4].coordinator, &forced).await.unwrap(),
            ElectionResult::Won
        );
        simulation.sleep(COLLECTION_TIME).await;
        assert!(cluster.nodes[0].coordinator.recovery.now().allows_deletion::<Sound>());
        assert_eq!(cluster.blocks_on(0), retained);

        let returned = Layout {
            forced: None,
            ..cluster.forced_layout(4, 2, &LOST, &[1, 5])
        };
        assert_eq!(
            elect(&cluster.nodes[4].coordinator, returned).await.unwrap(),
            ElectionResult::Won
        );
        cluster.await_transition(&simulation, 4).await;
        let name = BucketName::parse("later").unwrap();
        cluster.bucket = cluster.nodes[4]
            .store
            .create_bucket(&origin(), &name, None)
            .await
            .unwrap();
        cluster.put(4, "later", &large(2)).await.unwrap();
        assert_eq!(cluster.blocks_on(0).len(), 2);
        cluster.delete(4, "later").await.unwrap();
        simulation.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.blocks_on(0), retained);

        // The digests differ permanently, but the repair does not pull the retained reference in every round.
        let pulled = || cluster.nodes[0].pulled.references.load(Ordering::Relaxed);
        let pulled_before = pulled();
        simulation.sleep(COLLECTION_TIME).await;
        assert_eq!(pulled(), pulled_before);
    });
}
