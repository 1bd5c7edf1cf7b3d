//! The scan of the deletion marks, which deletes the blocks whose grace period has ended if a quorum does not use them.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::block::MarkedBlock;
use trellis_spec::digest::leaves::LeafSet;
use trellis_spec::flaw::{Flaw, Rules};
use trellis_spec::layout::Partition;
use trellis_spec::row::BlockReference;
use trellis_storage::SpaceClass;

use super::evidence::{Evidence, EvidencePass};
use super::{CONCURRENCY, Collector, STEP_ROWS};
use crate::blocks::block_store::{BlockStoreError, DeleteOutcome};
use crate::common::job::Job;
use crate::coordinator::routing::place::{Place, Spread};
use crate::inventory::reclaimable::WaitReason;
use crate::permit::{Removal, may_run, partitions_awaiting_references};

/// The number of partitions whose digests are compared concurrently.
const CONCURRENT_COMPARISONS: usize = 4;

/// The owners of a partition under one view, and the leaves in which a comparison has found no agreement.
type Owners = (Place, Option<LeafSet>);

impl Collector {
    #[boxed]
    pub(super) async fn walk_marks(&mut self) -> Result<(), BlockStoreError> {
        let grace_us = self.grace_us();
        // The grace period of a mark with a future date counts from when the mark was first found.
        let started = self.coordinator.env.clock.monotonic();
        let first_found_at = self.future_marks_found_at.take();
        let are_future_due = first_found_at.is_some_and(|found_at| started.saturating_sub(found_at) >= self.grace());
        let store = self.block_store();
        let pass = EvidencePass::default();
        let mut from = None;
        while may_run(&*self.coordinator, Job::Collector) {
            let page = store.references().walk_marks(from, STEP_ROWS)?;
            if !page.found.is_empty() {
                self.idle_at = None;
            }
            let now_us = self.collection_us(grace_us);
            let suspended = partitions_awaiting_references(&*self.coordinator);
            let mut due = Vec::new();
            for marked in page.found {
                let due_us = marked.mark.since_us.saturating_add(grace_us);
                let is_future = self.coordinator.is_far_ahead(marked.mark.since_us);
                if is_future && !are_future_due {
                    self.future_marks_found_at = first_found_at.or(Some(started));
                }
                let is_due = due_us <= now_us || are_future_due && is_future;
                if store.retains(marked.partition) {
                    // The handover replaces the mark with a record.
                    self.state.lock().has_handover_work = true;
                } else if is_due && !suspended.contains(&marked.partition) {
                    due.push(marked);
                } else {
                    self.reclaimable.add_marked(WaitReason::Grace, due_us, marked.block);
                }
            }
            for marked in self.delete_if_unused(&pass, &due, now_us, grace_us).await? {
                self.reclaimable.add_marked(WaitReason::Quorum, now_us, marked.block);
            }
            match page.next {
                Some(next) => from = Some(next),
                None => return Ok(()),
            }
            self.throttle_removals(1 + due.len() as u64).await;
        }
        // The remaining marks have not been read.
        self.idle_at = None;
        Ok(())
    }

    /// Decides about blocks whose grace period has ended. Returns those for which the evidence is inconclusive.
    #[boxed]
    async fn delete_if_unused<'a>(
        &'a self,
        pass: &'a EvidencePass,
        due: &'a [MarkedBlock],
        now_us: u64,
        grace_us: u64,
    ) -> Result<Vec<MarkedBlock>, BlockStoreError> {
        let by_partition = due.chunk_by(|first, second| first.partition == second.partition);
        let comparisons: Vec<_> = by_partition.map(|marks| self.owners(pass, marks[0].partition)).collect();
        let comparisons = stream::iter(comparisons).buffer_unordered(CONCURRENT_COMPARISONS);
        let owners: BTreeMap<Partition, Owners> = comparisons.collect().await;
        let decide = |marked: &MarkedBlock| self.decide(pass, &owners[&marked.partition], *marked, now_us, grace_us);
        let decisions: Vec<_> = due.iter().map(decide).collect();
        let mut decisions = stream::iter(decisions).buffer_unordered(CONCURRENCY);
        let mut inconclusive = Vec::new();
        while let Some(waiting) = decisions.next().await {
            inconclusive.extend(waiting?);
        }
        Ok(inconclusive)
    }

    async fn owners(&self, pass: &EvidencePass, partition: Partition) -> (Partition, Owners) {
        let place = self.coordinator.place_of(partition, Spread::Majorities);
        let doubtful = self.compare_references(pass, &place).await;
        (partition, (place, doubtful))
    }

    /// Deletes a block, or stores a reference that it is missing. Returns the block if the evidence is inconclusive.
    async fn decide(
        &self,
        pass: &EvidencePass,
        (place, doubtful): &Owners,
        marked: MarkedBlock,
        now_us: u64,
        grace_us: u64,
    ) -> Result<Option<MarkedBlock>, BlockStoreError> {
        let unused = match self.evidence(pass, place, doubtful.as_ref(), marked).await {
            Evidence::Unused(unused) => unused,
            Evidence::Used(reference) => {
                self.adopt(marked.partition, reference).await;
                return Ok(None);
            }
            Evidence::Inconclusive => return Ok(Some(marked)),
        };
        let _disk = self.disk_permit().await;
        let Some(permit) = self.coordinator.permit(Job::Collector, Removal::UnusedBlock(unused)) else {
            return Ok(Some(marked));
        };
        // A mark with a future date has waited on the monotonic clock.
        let now_us = now_us.max(marked.mark.since_us.saturating_add(grace_us));
        let outcome = self.block_store().delete_unused(&permit, unused, now_us, grace_us).await?;
        match outcome {
            DeleteOutcome::Done => self.state.lock().collected.blocks += 1,
            // The block may be stranded now, which completes its handover.
            DeleteOutcome::Kept => self.state.lock().has_handover_work = true,
        }
        Ok(None)
    }

    /// Stores a live reference, which removes the mark. After a failure, the mark stays, and the next pass retries.
    #[boxed]
    async fn adopt(&self, partition: Partition, reference: BlockReference) {
        if NodeRules::has_flaw(Flaw::LiveReferenceNotAdopted) {
            return;
        }
        let _disk = self.disk_permit().await;
        let store = self.block_store();
        // The reference frees no space, so it must leave the reserve of a full disk to the deletions.
        match store.store_within(partition, reference, None, SpaceClass::Migration).await {
            Ok(_) => self.state.lock().has_handover_work = true,
            Err(error) => tracing::debug!(%error, "cannot store the reference of a marked block that is in use"),
        }
    }
}
