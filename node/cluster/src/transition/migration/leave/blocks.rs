//! Removes the blocks of a partition that this node has left.

use futures_util::{StreamExt, stream};
use trellis_env::boxed;
use trellis_spec::block::DropOutcome;
use trellis_spec::layout::Partition;
use trellis_spec::row::BlockReference;

use super::is_droppable;
use crate::blocks::references::MarkedBlock;
use crate::coordinator::routing::place::{Place, Spread};
use crate::handover::{Disposal, Handover};
use crate::transition::migration::{Interrupted, Migrator};

const PAGE_REFERENCES: usize = 64;
const CONCURRENT_BLOCKS: usize = 4;

impl Migrator {
    /// Drops all references but those whose blocks the owners need.
    #[boxed]
    pub(super) async fn leave_blocks<'a>(
        &'a self,
        handover: &'a Handover<'a>,
        partition: Partition,
    ) -> Result<(), Interrupted> {
        let replica = &self.coordinator.replica;
        let place = &self.coordinator.place_of(partition, Spread::Majorities);
        let snapshot = self.coordinator.layouts().now();
        if snapshot.peer.knowledge.view(partition) != place.view || !is_droppable(&snapshot, partition) {
            return Err(Interrupted::ViewChanged);
        }
        self.record_cleared(&snapshot, partition, None);
        let mut after = None;
        loop {
            let references = replica.block_store().references();
            let page = replica.read(|| references.page_after(partition, after, PAGE_REFERENCES));
            let (page, next, _) = page.await?;
            let blocks = page.chunk_by(|first, second| first.block == second.block);
            let removals: Vec<_> = blocks.map(|block| self.leave_block(handover, place, block)).collect();
            let mut removals = stream::iter(removals).buffer_unordered(CONCURRENT_BLOCKS);
            let mut dropped = 0;
            while let Some(count) = removals.next().await {
                dropped += count?;
            }
            if self.coordinator.changed_place(place).is_some() {
                return Err(Interrupted::ViewChanged);
            }
            // The remaining pages would wait for the same owners.
            if next.is_none() || dropped == 0 && handover.is_waiting() {
                return Ok(());
            }
            after = next;
        }
    }

    /// Drops those references to one block that are not needed, and returns their number.
    #[boxed]
    async fn leave_block<'a>(
        &'a self,
        handover: &'a Handover<'a>,
        place: &'a Place,
        references: &'a [BlockReference],
    ) -> Result<usize, Interrupted> {
        let (replica, partition) = (&self.coordinator.replica, place.partition);
        let (store, block) = (replica.block_store(), references[0].block);
        let permit = replica.disk_permit().await;
        let stored = match store.state(block).await {
            Ok(state) => state.pieces,
            // An unavailable disk can have any piece.
            Err(_) => {
                let peer = &self.coordinator.layouts().now().peer;
                peer.knowledge.possible_pieces(peer.me, partition)
            }
        };
        drop(permit);
        let disposals = handover.check_block(place, references, stored).await;
        assert_eq!(disposals.len(), references.len(), "every reference has a decision");
        let (layouts, view) = (self.coordinator.layouts().clone(), place.view);
        // The evidence is valid only under its view. Under a later one, its owners may have relied on this node in turn.
        let may_leave = move || {
            let snapshot = layouts.now();
            snapshot.peer.knowledge.view(partition) == view && is_droppable(&snapshot, partition)
        };
        let mut dropped = 0;
        for (reference, disposal) in references.iter().zip(&disposals) {
            if *disposal == Disposal::Kept {
                continue;
            }
            let now_us = replica.grace_start_us().ok_or(Interrupted::Unreached)?;
            let outcome = store
                .release(partition, reference.clone(), now_us, may_leave.clone())
                .await?;
            dropped += usize::from(outcome != DropOutcome::Kept);
            // Downloads in progress continue from the owners, so the block needs no grace period, during which the
            // evidence would go stale. After a crash, the mark makes the garbage collector delete it.
            if let DropOutcome::Replaced(mark) = outcome
                && disposals.contains(&Disposal::HandedOver)
                && !self.coordinator.partitions_awaiting_references().contains(&partition)
            {
                // The deletion checks the mark under the block's lock, so a reference that has arrived since keeps the data.
                let _permit = replica.disk_permit().await;
                store.delete(MarkedBlock { partition, block, mark }, now_us, 0).await?;
            }
        }
        Ok(dropped)
    }
}
