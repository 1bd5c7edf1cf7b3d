//! Removes the blocks of a partition that this node has left.

use futures_util::{StreamExt, stream};
use trellis_env::boxed;
use trellis_spec::block::{DropOutcome, MarkedBlock};
use trellis_spec::layout::Partition;
use trellis_spec::row::BlockReference;

use super::Handover;
use super::block_evidence::Disposal;
use super::pass::Pass;
use crate::common::amount::Amount;
use crate::common::job::Job;
use crate::coordinator::routing::place::{Place, Spread};
use crate::jobs::interrupted::Interrupted;
use crate::permit::{Removal, is_left};

const PAGE_REFERENCES: usize = 64;
const CONCURRENT_BLOCKS: usize = 4;

impl Handover {
    /// Drops all references but those whose blocks the owners need.
    #[boxed]
    pub(super) async fn leave_blocks<'a>(
        &'a self,
        pass: &'a Pass<'a>,
        partition: Partition,
    ) -> Result<(), Interrupted> {
        let replica = &self.coordinator.replica;
        let place = &self.coordinator.place_of(partition, Spread::Majorities);
        let snapshot = self.coordinator.layouts().now();
        if !is_left(&snapshot, replica.block_store().cleared(), Removal::HandedOverReference(partition, place.view)) {
            return Err(Interrupted::ViewChanged);
        }
        self.record_cleared(&snapshot, partition, None);
        let mut after = None;
        loop {
            let references = replica.block_store().references();
            let page = replica.read(|| references.page_after(partition, after, PAGE_REFERENCES));
            let (page, next, _) = page.await?;
            let blocks = page.chunk_by(|first, second| first.block == second.block);
            let removals: Vec<_> = blocks.map(|block| self.leave_block(pass, place, block)).collect();
            let mut removals = stream::iter(removals).buffer_unordered(CONCURRENT_BLOCKS);
            let mut dropped = 0;
            while let Some(count) = removals.next().await {
                dropped += count?;
            }
            if self.coordinator.changed_place(place).is_some() {
                return Err(Interrupted::ViewChanged);
            }
            // The remaining pages would wait for the same owners.
            if next.is_none() || dropped == 0 && pass.is_waiting() {
                return Ok(());
            }
            after = next;
        }
    }

    /// Drops those references to one block that are not needed, and returns their number.
    #[boxed]
    async fn leave_block<'a>(
        &'a self,
        pass: &'a Pass<'a>,
        place: &'a Place,
        references: &'a [BlockReference],
    ) -> Result<usize, Interrupted> {
        let replica = &self.coordinator.replica;
        let partition = place.partition;
        let store = replica.block_store();
        let block = references[0].block;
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
        let disposals = pass.check_block(place, references, stored).await;
        assert_eq!(disposals.len(), references.len(), "every reference has a decision");
        let mut dropped = 0;
        for (reference, disposal) in references.iter().zip(&disposals) {
            if *disposal == Disposal::Kept {
                continue;
            }
            let now_us = replica.grace_start_us().ok_or(Interrupted::NoQuorum)?;
            let permit = self.permit(Removal::HandedOverReference(partition, place.view))?;
            let outcome = store.release(permit, reference.clone(), now_us).await?;
            dropped += usize::from(outcome != DropOutcome::Kept);
            // Downloads in progress continue from the owners, so the block needs no grace period, during which the
            // evidence would go stale. After a crash, the mark makes the garbage collector decide about it.
            if let DropOutcome::Replaced(mark) = outcome
                && disposals.contains(&Disposal::HandedOver)
                && let Ok(permit) = self.permit(Removal::HandedOverFiles(partition, place.view))
            {
                // The deletion checks the mark under the block's lock, so a reference that has arrived since keeps the data.
                let _disk = replica.disk_permit().await;
                store.delete_handed_over(&permit, MarkedBlock { partition, block, mark }, place.view).await?;
                self.coordinator.progress(Job::Handover).add(Amount::block(0));
            }
        }
        Ok(dropped)
    }
}
