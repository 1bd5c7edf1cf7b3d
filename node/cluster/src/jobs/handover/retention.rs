//! Maintains the [retention](trellis_spec::block::retains_blocks) of blocks after a forced layout: records the partitions
//! that this node has emptied, counts the retained bytes, and frees them at an operator's request.

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::block::cleared_by_handover;
use trellis_spec::layout::{Layout, Partition};
use trellis_spec::peer::Peer;
use trellis_spec::row::BlockName;

use super::{Handover, wake};
use crate::common::keyspace::CellsError;
use crate::coordinator::Coordinator;
use crate::inventory::handover::RetainedCount;
use crate::layouts::LayoutSnapshot;
use crate::permit::partitions_awaiting_references;
use crate::replica::Replica;

const PAGE_BLOCKS: usize = 256;
/// The number of referenced blocks of a partition that are measured. The others are assumed to have their average size.
const SAMPLE_BLOCKS: usize = 32;

/// The size of the block files that this node keeps only because of a forced layout; `None` if there are none.
pub fn retained_bytes(replica: &Replica) -> Option<u64> {
    let counts = replica.repairs().handover.retained.lock().clone();
    let retained = counts.iter().filter(|(partition, _)| replica.block_store().retains(**partition));
    let bytes: u64 = retained.map(|(_, count)| count.bytes).sum();
    (bytes > 0).then_some(bytes)
}

/// The partitions in which this node deletes no block, whether or not they have an unused one yet.
pub fn retained_partitions(replica: &Replica) -> Vec<Partition> {
    retained_in(replica, &replica.layouts().now())
}

fn retained_in(replica: &Replica, snapshot: &LayoutSnapshot) -> Vec<Partition> {
    let knowledge = &snapshot.peer.knowledge;
    // This runs for every status, and most clusters have never been forced.
    if knowledge.newest_first().all(|layout| layout.forced.is_none()) {
        return Vec::new();
    }
    let cleared = replica.block_store().cleared();
    let partitions = knowledge.newest().into_iter().flat_map(Layout::block_partitions);
    partitions.filter(|partition| cleared.retains(&snapshot.peer, *partition)).collect()
}

/// Durably ends the retention of blocks in all partitions of this node, and returns their size. They are then deleted
/// like any others: if a quorum does not use them, or after their handover.
#[boxed]
pub async fn free_retained(coordinator: &Coordinator) -> Result<u64, CellsError> {
    let replica = &coordinator.replica;
    let cleared = replica.block_store().cleared();
    let bytes = retained_bytes(replica).unwrap_or(0);
    let snapshot = coordinator.layouts().now();
    // An unfinished handover in another partition must stay protected against a later force.
    let retained = retained_in(replica, &snapshot);
    if !retained.is_empty() {
        replica.cells().ready().await?;
        let position = cleared.raise(&retained, snapshot.newest())?;
        replica.cells().durable(position).await?;
        // The handover turns the records into marks, and resumes that after a restart.
        wake(replica);
    }
    Ok(bytes)
}

impl Handover {
    /// Brings the records of all partitions of blocks up to date. An error in one does not affect the others.
    #[boxed]
    pub(super) async fn update_retention(&self) -> Result<(), CellsError> {
        let snapshot = self.coordinator.layouts().now();
        let Some(newest) = snapshot.newest_layout() else {
            return Ok(());
        };
        let mut result = self.coordinator.replica.block_store().mark_stranded().await;
        for partition in newest.block_partitions() {
            result = result.and(self.update_partition(partition).await);
        }
        result
    }

    async fn update_partition(&self, partition: Partition) -> Result<(), CellsError> {
        if self.coordinator.replica.block_store().retains(partition) {
            self.retain_marked(partition).await?;
            self.count_retained(partition).await?;
        } else {
            self.end_retention(partition).await?;
        }
        self.clear_if_empty(partition).await
    }

    /// Records a partition as cleared if this node has left it, and has no block there.
    pub(super) async fn clear_if_empty(&self, partition: Partition) -> Result<(), CellsError> {
        let replica = &self.coordinator.replica;
        let store = replica.block_store();
        let snapshot = replica.layouts().now();
        let Peer { me, knowledge } = &snapshot.peer;
        let holds = |layout: &Layout| layout.holds(*me, partition);
        let has_uncleared_tenure = knowledge.since(store.cleared().get(partition)).any(holds);
        if !has_uncleared_tenure || knowledge.newest().is_some_and(holds) {
            return Ok(());
        }
        // A force can leave files without any record, which only the usage scan finds.
        if store.retains(partition) && partitions_awaiting_references(&*self.coordinator).contains(&partition) {
            return Ok(());
        }
        let records = self.block_records(partition).await?;
        if let Some(version) = cleared_by_handover::<NodeRules>(knowledge, *me, partition, records) {
            replica.cells().ready().await?;
            store.cleared().raise(&[partition], version)?;
        }
        Ok(())
    }

    /// Replaces the marks from before the force, or from a rollback, with records.
    async fn retain_marked(&self, partition: Partition) -> Result<(), CellsError> {
        let replica = &self.coordinator.replica;
        let store = replica.block_store();
        let mut after = None;
        loop {
            let page = replica.read(|| store.references().marked_after(partition, after, PAGE_BLOCKS));
            let page = page.await?;
            for (block, _) in &page {
                let _disk = replica.disk_permit().await;
                store.retain_marked(partition, *block).await?;
            }
            let Some((last, _)) = page.last() else { return Ok(()) };
            after = Some(*last);
        }
    }

    /// Replaces the records of a partition that an operator has cleared with marks.
    async fn end_retention(&self, partition: Partition) -> Result<(), CellsError> {
        let replica = &self.coordinator.replica;
        let store = replica.block_store();
        self.state().retained.lock().remove(&partition);
        let mut after = None;
        while store.references().may_have_retained() {
            let page = replica.read(|| store.references().retained_after(partition, after, PAGE_BLOCKS));
            let page = page.await?;
            for (block, _) in &page {
                store.end_retention(partition, *block).await?;
            }
            let Some((last, _)) = page.last() else { break };
            after = Some(*last);
            self.coordinator.throttle_steps(1).await;
        }
        Ok(())
    }

    /// Counts the bytes of a retained partition, unless the last count is current.
    async fn count_retained(&self, partition: Partition) -> Result<(), CellsError> {
        let replica = &self.coordinator.replica;
        let counts = &self.state().retained;
        let snapshot = replica.layouts().now();
        let layout = Some(snapshot.newest());
        let has_changed = replica.block_store().references().take_retention_change(partition);
        // If this count fails, the next round repeats it.
        let counted_under = counts.lock().entry(partition).or_default().layout.take();
        if !has_changed && counted_under == layout {
            counts.lock().entry(partition).or_default().layout = layout;
            return Ok(());
        }
        let mut bytes = self.recorded_bytes(partition).await?;
        // An owner would keep its referenced blocks anyway.
        let is_owner = (snapshot.newest_layout()).is_some_and(|newest| newest.holds(snapshot.peer.me, partition));
        if !is_owner {
            bytes += self.referenced_bytes(partition).await?;
        }
        counts.lock().insert(partition, RetainedCount { bytes, layout });
        Ok(())
    }

    async fn recorded_bytes(&self, partition: Partition) -> Result<u64, CellsError> {
        let replica = &self.coordinator.replica;
        let store = replica.block_store();
        let mut bytes = 0;
        let mut after = None;
        loop {
            let _disk = replica.disk_permit().await;
            let page = replica.read(|| store.references().retained_after(partition, after, PAGE_BLOCKS));
            let page = page.await?;
            for (block, record) in &page {
                bytes += match record.bytes {
                    // Its disk may have been unavailable.
                    0 => store.file_bytes(*block).await,
                    recorded => recorded,
                };
            }
            let Some((last, _)) = page.last() else { return Ok(bytes) };
            after = Some(*last);
        }
    }

    /// Estimates the size of the referenced blocks. They are ordered by hash, so the first ones are a random sample.
    async fn referenced_bytes(&self, partition: Partition) -> Result<u64, CellsError> {
        let replica = &self.coordinator.replica;
        let store = replica.block_store();
        let mut sample: Vec<u64> = Vec::new();
        let mut count: u64 = 0;
        let mut last_block: Option<BlockName> = None;
        let mut after = None;
        loop {
            let _disk = replica.disk_permit().await;
            let page = store.reference_positions(partition, after, None, PAGE_BLOCKS).await?;
            for (block, _) in &page {
                // The references to one block are adjacent.
                if last_block.replace(*block) == Some(*block) {
                    continue;
                }
                count += 1;
                if sample.len() < SAMPLE_BLOCKS {
                    sample.push(store.file_bytes(*block).await);
                }
            }
            after = page.last().copied();
            if after.is_none() {
                let sample_bytes: u64 = sample.iter().sum();
                return Ok(sample_bytes.saturating_mul(count) / sample.len().max(1) as u64);
            }
        }
    }
}
