//! Deletes the files of marked blocks: on a quorum's evidence that they are unused, or after their handover.

use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::block::{MarkedBlock, ReferenceState, Unused, removable};
use trellis_spec::layout::View;
use trellis_spec::share::collected;
use trellis_spec::trace::{DeleteStep, Record};
use trellis_storage::BlocksError;

use super::{BlockStore, BlockStoreError, Inner};
use crate::common::keyspace::CellsError;
use crate::common::reader::read;
use crate::permit::{Permit, Removal};

/// The result of an attempt to delete a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeleteOutcome {
    /// The data and the deletion mark were removed.
    Done,
    /// The data stays: its mark or the view has changed, its grace period has not ended, or its disk is unavailable.
    Kept,
}

const PAGE_BLOCKS: usize = 256;
/// The delay between two pages, which lets other tasks run.
const PAGE_DELAY: Duration = Duration::from_millis(1);

impl BlockStore {
    /// Deletes a block's data if its grace period has ended, and the evidence still holds.
    pub(crate) async fn delete_unused(
        &self,
        permit: &Permit,
        unused: Unused,
        now_us: u64,
        grace_us: u64,
    ) -> Result<DeleteOutcome, BlockStoreError> {
        permit.assert_for(Removal::UnusedBlock(unused));
        let inner = self.inner.clone();
        let holds = move |state, view| unused.holds::<NodeRules>(state, view);
        let deletion = async move { inner.delete(unused.marked(), holds, now_us, grace_us).await };
        self.run_to_completion("delete a block", deletion).await
    }

    /// Deletes the data of a block that the owners under `verified` have intact, without a grace period.
    pub(crate) async fn delete_handed_over(
        &self,
        permit: &Permit,
        marked: MarkedBlock,
        verified: View,
    ) -> Result<DeleteOutcome, BlockStoreError> {
        permit.assert_for(Removal::HandedOverFiles(marked.partition, verified));
        let inner = self.inner.clone();
        let holds = move |state, view| state == ReferenceState::Marked(marked.mark) && view == verified;
        let deletion = async move { inner.delete(marked, holds, marked.mark.since_us, 0).await };
        self.run_to_completion("delete a block", deletion).await
    }

    /// Marks the stranded blocks again if all disks accept removals. Their deletion then needs new evidence, because
    /// they may have become the last copies since.
    #[boxed]
    pub(crate) async fn mark_stranded(&self) -> Result<(), CellsError> {
        let inner = &*self.inner;
        let mut from = None;
        while inner.blocks.accepts_removals() {
            let page = read(&*inner.rows, || inner.references.walk_stranded(from.clone(), PAGE_BLOCKS)).await?;
            for MarkedBlock { partition, block, mark } in page.found {
                inner.rows.ready().await?;
                let _lock = inner.lock(block).await;
                let state = read(&*inner.rows, || inner.references.state_of(partition, block)).await?;
                // The node may have received another reference meanwhile.
                let mark = (state.value == ReferenceState::Unknown).then_some(mark);
                inner.references.unstrand(partition, block, mark)?;
            }
            from = page.next;
            if from.is_none() {
                break;
            }
            self.env.clock.sleep(PAGE_DELAY).await;
        }
        Ok(())
    }
}

impl Inner {
    /// Deletes a block's data if the caller's evidence `holds` for the block's state and the partition's view.
    async fn delete(
        &self,
        marked: MarkedBlock,
        holds: impl Fn(ReferenceState, View) -> bool,
        now_us: u64,
        grace_us: u64,
    ) -> Result<DeleteOutcome, BlockStoreError> {
        let MarkedBlock { partition, block, .. } = marked;
        // The lock keeps new references out until the files are gone. An upload then finds no data, and sends it.
        let _lock = self.lock(block).await;
        let state = self.references.state_of(partition, block)?;
        // A crash must not restore a reference that has no data.
        self.durable(state.written_at).await?;
        let snapshot = self.layouts.now();
        if !holds(state.value, snapshot.peer.knowledge.view(partition)) {
            return Ok(DeleteOutcome::Kept);
        }
        let is_removable = removable(state.value, now_us, grace_us);
        self.record(&block, || {
            Record::Deleted(DeleteStep { partition, block, held: state.value, now_us, grace_us, may_go: is_removable })
        });
        if !is_removable {
            return Ok(DeleteOutcome::Kept);
        }
        let assignment = self.assignment(block);
        assert_eq!(assignment.partition, partition, "the evidence is from the owners of the block's partition");
        assert!(matches!(state.value, ReferenceState::Marked(_)), "only a block without references is deleted");
        // The permit was issued under the same view, and only a new layout starts a retention.
        assert!(!self.cleared.retains(&snapshot.peer, partition), "no block of a retained partition is deleted");
        let is_owner = (snapshot.newest_layout()).is_some_and(|newest| newest.holds(snapshot.peer.me, partition));
        drop(snapshot);
        match self.remove_pieces(block, collected::<NodeRules>(assignment.possible)).await {
            // An unavailable disk may also hold the data, and a read-only one keeps it, so a record must stay.
            Err(BlocksError::Offline { .. } | BlocksError::Closed { .. }) => {
                if !is_owner {
                    self.references.strand(marked)?;
                }
                return Ok(DeleteOutcome::Kept);
            }
            removed => removed?,
        }
        // The mark is removed last, so that a crash leaves no file that the collector cannot find.
        self.references.unmark(partition, block)?;
        Ok(DeleteOutcome::Done)
    }
}
