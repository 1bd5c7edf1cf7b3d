//! The operator follows the next steps of the status and of `trellis repair lost`, including those that destroy data.
//! None of them may destroy anything that all disks together could still supply.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trellis_node::folder::NodeName;
use trellis_node::storage::{BlockName, Blocks, MemoryBlocks};
use trellis_node::testing::health::{Diagnosis, LossReport, NextStep, handover_of, import_block, report_losses};
use trellis_node::testing::shares::fragment;

use super::operator::Operator;
use super::workload::Workload;
use super::{CLEANUP_TIME, disks};

/// More objects than a run has.
const LISTED_MAX: usize = 1_000;

impl Operator<'_> {
    /// Follows the steps for nodes. An unreachable node has failed permanently, as far as the operator can tell.
    pub(super) async fn follow_node_advice(&self) {
        let mut failed = Vec::new();
        for (step, node) in self.next_steps().await {
            if step == NextStep::Adopt {
                return self.adopt().await;
            }
            if matches!(step, NextStep::StartOrReplaceNode | NextStep::ReplaceNode) {
                failed.extend(node);
            }
        }
        if !failed.is_empty() {
            self.world.counters.count("advice: a node was replaced");
            self.replace(&failed).await;
        }
    }

    /// Follows the steps for disks and lost data, and erases the removed nodes that the status reports as empty.
    pub(super) async fn follow_data_advice(&self, workload: &Workload<'_>) {
        let world = self.world;
        let steps = self.next_steps().await;
        let is_advised = |wanted| steps.iter().any(|(step, _)| *step == wanted);
        // The status does not ask the operator to wait with this until the other steps are done.
        self.erase_empty_nodes().await;
        for (_, node) in steps.iter().filter(|(step, _)| *step == NextStep::MountDisk) {
            disks::mount(world, node.expect("a disk has a node"));
        }
        if is_advised(NextStep::RestoreHolders) {
            world.counters.count("advice: unreadable objects were reported");
        }
        if !is_advised(NextStep::RestoreHolders) && !is_advised(NextStep::ReviewLosses) {
            return;
        }
        self.import_blocks().await;
        self.request_repairs();
        world.sim.sleep(CLEANUP_TIME).await;
        let Some(report) = self.losses().await else { return };
        for object in report.blocks.objects.iter().filter(|object| object.upload_id.is_none()) {
            let key = &object.key;
            if world.cluster.removals().is_recoverable(key) {
                let failure = format!("the operator is advised to delete {key:?}, which the disks can still supply");
                return world.journal.fail(failure);
            }
            world.counters.count("advice: a lost object was deleted");
            workload.delete(key).await;
        }
    }

    /// The steps in the status, each with the index of the node that it applies to.
    async fn next_steps(&self) -> Vec<(NextStep, Option<usize>)> {
        let cluster = &self.world.cluster;
        let status = cluster.status(self.console().0).await;
        let step = |Diagnosis { problem, step, .. }| {
            let name = problem.node.and_then(|id| id.parse::<NodeName>().ok());
            (self.world.journal).log_fault(format!("the status reports: {}", problem.summary));
            Some((step?, name.and_then(|name| cluster.index_of(name.id()))))
        };
        let diagnoses = status.into_iter().flat_map(|status| status.diagnoses);
        diagnoses.filter_map(step).collect()
    }

    async fn losses(&self) -> Option<LossReport> {
        let (node, coordinator) = self.world.cluster.coordinator(self.console().0)?;
        let report = node.run(async move { report_losses(&coordinator, LISTED_MAX).await });
        report.await.ok()
    }

    async fn erase_empty_nodes(&self) -> Option<()> {
        let cluster = &self.world.cluster;
        let (console, knowledge) = self.console();
        for index in (0..cluster.len()).filter(|index| cluster.is_up(*index)) {
            let id = cluster.id(index);
            let was_member = knowledge.newest_first().any(|layout| layout.member(id).is_some());
            if !was_member || knowledge.newest()?.member(id).is_some() || index == console {
                continue;
            }
            let (node, coordinator) = cluster.coordinator(console)?;
            let report = node.run(async move { handover_of(&coordinator, id).await }).await;
            if report.ok()?.is_some_and(|report| report.is_complete()) {
                (self.world.journal).log_fault(format!("the operator erases node {index}"));
                self.world.counters.count("advice: a removed node was erased");
                cluster.node(index).crash();
                cluster.removals().erase(id, &cluster.block_disk(index));
            }
        }
        Some(())
    }

    /// Runs `trellis repair import-blocks` with the disks of all failed and removed nodes.
    async fn import_blocks(&self) -> Option<()> {
        let cluster = &self.world.cluster;
        let members = BTreeSet::from_iter(self.members().into_iter().map(|node| cluster.id(node)));
        let disks = cluster.removals().block_disks_except(&members);
        let (node, coordinator) = cluster.coordinator(self.console().0)?;
        let import = async move {
            let mut blocks: BTreeMap<Vec<u8>, (BlockName, Vec<Bytes>)> = BTreeMap::new();
            for disk in disks {
                let store = MemoryBlocks::open(&disk, coordinator.env.clone(), Default::default());
                for file in disk.names() {
                    let block = blocks.entry(fragment::common_prefix(&file).to_vec());
                    let (_, files) = block.or_insert((file, Vec::new()));
                    files.extend(store.get(file).await.ok().flatten());
                }
            }
            for (name, files) in blocks.into_values() {
                _ = import_block(&coordinator, name, files).await;
            }
        };
        self.world.journal.log_fault("the operator imports blocks".to_owned());
        node.run(import).await.ok()?;
        for (_, coordinator) in self.members().into_iter().filter_map(|node| cluster.coordinator(node)) {
            coordinator.recovery.request();
        }
        Some(())
    }
}
