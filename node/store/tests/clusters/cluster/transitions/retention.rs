//! After a forced layout, a node retains the blocks of the partitions whose handover it had not finished, and no others.

use std::sync::atomic::Ordering;

use trellis_admin::{ProblemCode, simulated_status};
use trellis_cluster::{ElectionResult, elect, force, free_retained, retained_bytes, retained_partitions};
use trellis_env::tags::table::{BLOCK_MARKS, BLOCK_REFERENCES, CLEARED_PARTITIONS, RETAINED_BLOCKS};
use trellis_s3api::bucket::BucketName;
use trellis_s3api::store::ObjectStore;
use trellis_spec::block::Mark;
use trellis_spec::flaw::Sound;
use trellis_spec::layout::Layout;
use trellis_storage::BlockName;

use super::handover::{MINUTE, OWNERS, large};
use super::shared_blocks::COLLECTION_TIME;
use super::{Cluster, Simulation};
use crate::fixtures::origin;

impl Cluster {
    /// Node 0 has left every partition with the block of `original`, and node 4 has forced a layout without the owners.
    async fn with_interrupted_handover(simulation: &Simulation, before_force: impl FnOnce(&Cluster)) -> Self {
        let cluster = Cluster::with_collectors(simulation, 5).await;
        // Node 0 keeps its data, because one of the new owners never finishes its sync.
        cluster.nodes[3].process.crash();
        cluster.elect_owners(1, &[2, 3, 4]).await;
        cluster.await_transition(simulation, 1).await;
        OWNERS.iter().for_each(|node| cluster.nodes[*node].process.crash());
        simulation.sleep(MINUTE).await;
        before_force(&cluster);
        cluster.force_without_owners(simulation).await;
        cluster
    }

    async fn force_without_owners(&self, simulation: &Simulation) {
        let forced = self.forced_layout(4, 1, &OWNERS, &[5]);
        let result = force(&self.nodes[4].coordinator, &forced).await;
        assert_eq!(result.unwrap(), ElectionResult::Won);
        simulation.sleep(COLLECTION_TIME).await;
        assert!(self.nodes[0].coordinator.recovery.now().allows_deletion::<Sound>());
    }

    /// Makes node 0 an owner again, and then writes and deletes an object.
    async fn return_and_delete_later_object(&mut self, simulation: &Simulation) {
        let returned = Layout { forced: None, ..self.forced_layout(4, 2, &OWNERS, &[1, 5]) };
        let result = elect(&self.nodes[4].coordinator, returned).await;
        assert_eq!(result.unwrap(), ElectionResult::Won);
        self.await_transition(simulation, 4).await;
        let name = BucketName::parse("later").unwrap();
        self.bucket = self.nodes[4].store.create_bucket(&origin(), &name, None).await.unwrap();
        self.put(4, "later", &large(2)).await.unwrap();
        assert!(self.blocks_on(0).contains(&BlockName::of(&large(2))));
        self.delete(4, "later").await.unwrap();
        simulation.sleep(COLLECTION_TIME).await;
    }

    /// The numbers of references, marks and retained blocks on node 0.
    fn block_records(&self) -> [usize; 3] {
        let rows = &self.nodes[0].coordinator.replica.cells().rows;
        let count = |table: u8| rows.keys(&[table], &[table + 1], usize::MAX).unwrap().value.len();
        [BLOCK_REFERENCES, BLOCK_MARKS, RETAINED_BLOCKS].map(count)
    }

    /// The retained bytes of node 0, in units of one object.
    fn retained_objects(&self) -> Option<u64> {
        let bytes = retained_bytes(&self.nodes[0].coordinator.replica)?;
        Some(bytes / large(0).len() as u64)
    }

    async fn assert_freed_by_command(&mut self, simulation: &Simulation) {
        let counted = retained_bytes(&self.nodes[0].coordinator.replica);
        assert_eq!(free_retained(&self.nodes[0].coordinator).await.ok(), counted);
        assert_eq!(self.retained_objects(), None);
        assert_eq!(retained_partitions(&self.nodes[0].coordinator.replica), []);
        self.restart(0, self.nodes[0].durable.rows.clone());
        simulation.sleep(COLLECTION_TIME).await;
        assert_eq!(self.blocks_on(0), []);
        assert_eq!(self.block_records(), [0, 0, 0]);
        assert_eq!(self.retained_objects(), None);
    }
}

#[test]
fn node_that_had_finished_its_handover_frees_space_after_a_force() {
    Simulation::run(1, |simulation| async move {
        let mut cluster = Cluster::with_collectors(&simulation, 5).await;
        cluster.elect_owners(1, &[2, 3, 4]).await;
        cluster.await_transition(&simulation, 1).await;
        simulation.sleep(MINUTE).await;
        cluster.assert_handed_over().await;
        OWNERS.iter().for_each(|node| cluster.nodes[*node].process.crash());
        simulation.sleep(MINUTE).await;
        cluster.force_without_owners(&simulation).await;
        cluster.return_and_delete_later_object(&simulation).await;
        assert_eq!(cluster.blocks_on(0), []);
        assert_eq!(cluster.retained_objects(), None);
    });
}

#[test]
fn retained_block_outlasts_its_lost_row_even_if_the_node_owns_the_partition_again() {
    Simulation::run(4, |simulation| async move {
        let mut cluster = Cluster::with_interrupted_handover(&simulation, |_| {}).await;
        let retained = BlockName::of(&large(1));
        assert_eq!(cluster.blocks_on(0), [retained]);
        // A retained block has a record instead of a mark.
        assert_eq!(cluster.block_records(), [0, 0, 1]);
        assert_eq!(cluster.retained_objects(), Some(1));

        cluster.return_and_delete_later_object(&simulation).await;
        assert!(cluster.blocks_on(0).contains(&retained));
        assert_eq!(cluster.retained_objects(), Some(cluster.blocks_on(0).len() as u64));
        // The owners agree on their references, so the repair has nothing to pull.
        let pulled = || cluster.nodes[0].pulled.references.load(Ordering::Relaxed);
        let pulled_before = pulled();
        simulation.sleep(COLLECTION_TIME).await;
        assert_eq!(pulled(), pulled_before);
        cluster.assert_freed_by_command(&simulation).await;
    });
}

#[test]
fn status_names_the_retaining_partitions_before_any_block_is_unused() {
    Simulation::run(7, |simulation| async move {
        let cluster = Cluster::with_collectors(&simulation, 5).await;
        // Node 0 leaves, and becomes an owner again without having finished its handover.
        cluster.nodes[3].process.crash();
        for owners in [[2, 3, 4], [1, 2, 3]] {
            cluster.elect_owners(1, &owners).await;
            cluster.await_transition(&simulation, 1).await;
        }
        simulation.sleep(MINUTE).await;
        OWNERS.iter().for_each(|node| cluster.nodes[*node].process.crash());
        simulation.sleep(MINUTE).await;
        let forced = cluster.forced_layout(4, 1, &OWNERS, &[1]);
        let observer = &cluster.nodes[4].coordinator;
        assert_eq!(force(observer, &forced).await.unwrap(), ElectionResult::Won);
        simulation.sleep(COLLECTION_TIME).await;
        let warning = async || {
            let mut problems = simulated_status(observer, &[]).await.unwrap().assessment.problems;
            problems.retain(|problem| problem.code == ProblemCode::BlocksRetained);
            assert_eq!(problems.len(), 1, "{problems:?}");
            problems.remove(0).summary
        };
        assert_eq!(cluster.retained_objects(), None);
        // Only the partition of the block was not empty, and so was not handed over.
        let early = warning().await;
        assert!(early.contains("will retain the blocks of deleted objects in partition 6,"), "{early}");

        cluster.delete(0, "original").await.unwrap();
        simulation.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.retained_objects(), Some(1));
        let late = warning().await;
        assert!(late.contains("of blocks in partition 6,"), "{late}");
    });
}

#[test]
fn block_with_only_a_mark_or_no_record_at_the_force_is_retained_and_counted() {
    for is_marked in [true, false] {
        Simulation::run(5, move |simulation| async move {
            let drop_reference = |cluster: &Cluster| {
                let references = cluster.nodes[0].coordinator.replica.block_store().references();
                let (partition, reference) = references.walk(None, 1).unwrap().found.remove(0);
                let mark = is_marked.then_some(Mark { since_us: 0 });
                references.remove(partition, &reference, mark).unwrap();
            };
            let mut cluster = Cluster::with_interrupted_handover(&simulation, drop_reference).await;
            assert_eq!(cluster.blocks_on(0), [BlockName::of(&large(1))], "{is_marked}");
            assert_eq!(cluster.block_records(), [0, 0, 1]);
            assert_eq!(cluster.retained_objects(), Some(1));
            cluster.assert_freed_by_command(&simulation).await;
        });
    }
}

#[test]
fn corrupt_records_of_a_retention_are_replaced_and_keep_the_block() {
    Simulation::run(6, |simulation| async move {
        let mut cluster = Cluster::with_interrupted_handover(&simulation, |_| {}).await;
        let corrupted = cluster.corrupt_on_node(0, |key| matches!(key[0], RETAINED_BLOCKS | CLEARED_PARTITIONS));
        assert!(corrupted > 1);
        simulation.sleep(MINUTE).await;
        cluster.restart(0, cluster.nodes[0].durable.rows.clone());
        simulation.sleep(COLLECTION_TIME).await;
        assert_eq!(cluster.blocks_on(0), [BlockName::of(&large(1))]);
        assert_eq!(cluster.retained_objects(), Some(1));
        cluster.assert_freed_by_command(&simulation).await;
    });
}
