//! A node deletes a marked block only after a quorum has listed no reference to it that may be live.

use std::time::Duration;

use bytes::Bytes;
use trellis_cluster::Limits;
use trellis_cluster::inventory::reclaimable::WaitReason;
use trellis_env::tags::table::BLOCK_REFERENCES;
use trellis_spec::row::BlockReference;
use trellis_storage::BlockName;

use super::{Cluster, INLINE_MAX_BYTES, RARE_REPAIRS_MS, Simulation};

const GRACE: Duration = Duration::from_secs(60);
/// Longer than the upload timeout and several rounds of the collector, but shorter than the grace period.
const MARKING_TIME: Duration = Duration::from_secs(45);

fn body() -> Bytes {
    vec![1; INLINE_MAX_BYTES + 1].into()
}

impl Cluster {
    /// Three nodes with the object `original`, without routine repairs and without collectors.
    async fn with_original(simulation: &Simulation) -> Self {
        let limits = Limits {
            upload_timeout_max_s: 20,
            upload_timeout_min_s: 10,
            clock_skew_max_ms: 1_000,
            gc_interval_ms: 2_000,
            gc_grace_ms: GRACE.as_secs() * 1000,
            repair_interval_ms: RARE_REPAIRS_MS,
            ..Limits::default()
        };
        let cluster = Cluster::start_with_limits(simulation, 3, 3, limits).await;
        cluster.put(0, "original", &body()).await.unwrap();
        simulation.sleep(Duration::from_secs(30)).await;
        cluster
    }

    /// Renames the object. Node 2 then has only the reference of the original, like a node that is catching up.
    async fn rename_unnoticed(&self, simulation: &Simulation) {
        let known = self.references_on(2);
        self.copy_through(0, "original", "renamed").await;
        simulation.sleep(Duration::from_secs(5)).await;
        let references = self.nodes[2].coordinator.replica.block_store().references();
        for (partition, reference) in references.walk(None, 10).unwrap().found {
            if !known.contains(&reference) {
                references.remove(partition, &reference, None).unwrap();
            }
        }
        self.delete(0, "original").await.unwrap();
    }

    fn references_on(&self, node: usize) -> Vec<BlockReference> {
        let references = self.nodes[node].coordinator.replica.block_store().references();
        let found = references.walk(None, 10).unwrap().found;
        found.into_iter().map(|(_, reference)| reference).collect()
    }

    fn has_original_block(&self, node: usize) -> bool {
        self.nodes[node].durable.blocks.has(BlockName::of(&body()))
    }
}

#[test]
fn owner_that_has_missed_a_rename_keeps_the_last_intact_copy() {
    Simulation::run(1, |simulation| async move {
        let cluster = Cluster::with_original(&simulation).await;
        cluster.rename_unnoticed(&simulation).await;
        for node in &cluster.nodes[..2] {
            assert!(node.durable.blocks.corrupt(BlockName::of(&body())));
        }
        cluster.nodes.iter().for_each(|node| node.start_collector());
        simulation.sleep(MARKING_TIME).await;
        assert_eq!(cluster.references_on(2), []);

        simulation.sleep(2 * GRACE).await;
        assert_eq!(cluster.references_on(2), cluster.references_on(0));
        assert_eq!(cluster.get(1, "renamed").await, Ok(body()));
    });
}

#[test]
fn corrupt_reference_is_no_vote_for_a_deletion() {
    Simulation::run(2, |simulation| async move {
        let cluster = Cluster::with_original(&simulation).await;
        cluster.rename_unnoticed(&simulation).await;
        cluster.nodes.iter().for_each(|node| node.start_collector());
        simulation.sleep(MARKING_TIME).await;
        cluster.nodes[0].process.crash();
        assert_eq!(cluster.corrupt_on_node(1, |key| key[0] == BLOCK_REFERENCES), 1);
        // A repair could fetch the block again, so it must be present at all times.
        for _ in 0..3 * GRACE.as_secs() {
            simulation.sleep(Duration::from_secs(1)).await;
            assert!(cluster.has_original_block(2));
        }
    });
}

#[test]
fn space_returns_with_one_of_three_nodes_down() {
    Simulation::run(3, |simulation| async move {
        let cluster = Cluster::with_original(&simulation).await;
        cluster.nodes[2].process.crash();
        cluster.delete(0, "original").await.unwrap();
        cluster.nodes[..2].iter().for_each(|node| node.start_collector());
        simulation.sleep(MARKING_TIME + GRACE).await;
        assert!(!cluster.has_original_block(0) && !cluster.has_original_block(1));
    });
}

#[test]
fn stale_references_of_the_other_owners_do_not_keep_a_block() {
    Simulation::run(4, |simulation| async move {
        let cluster = Cluster::with_original(&simulation).await;
        cluster.delete(0, "original").await.unwrap();
        cluster.nodes[0].start_collector();
        simulation.sleep(MARKING_TIME + GRACE).await;
        assert!(!cluster.has_original_block(0));
        assert_eq!([1, 2].map(|node| cluster.references_on(node).len()), [1, 1]);
    });
}

#[test]
fn marked_block_waits_for_a_quorum() {
    Simulation::run(5, |simulation| async move {
        let cluster = Cluster::with_original(&simulation).await;
        cluster.delete(0, "original").await.unwrap();
        cluster.nodes[0].start_collector();
        simulation.sleep(MARKING_TIME).await;
        assert_eq!(cluster.references_on(0), []);
        // Without its disk, an owner fails the inspection.
        cluster.nodes[1..].iter().for_each(|node| node.durable.blocks.set_offline(true));
        simulation.sleep(2 * GRACE).await;
        assert!(cluster.has_original_block(0));
        let reclaimable = &cluster.nodes[0].coordinator.replica.repairs().reclaimable;
        assert!(reclaimable.waiting_for(WaitReason::Quorum) >= body().len() as u64);

        cluster.nodes[1].durable.blocks.set_offline(false);
        simulation.sleep(MARKING_TIME).await;
        assert!(!cluster.has_original_block(0));
    });
}
