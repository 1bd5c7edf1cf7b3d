//! The scan of the deletion marks, which deletes the blocks whose grace period has ended.

use std::pin::pin;

use futures_util::{StreamExt, stream};

use super::{CONCURRENCY, Collector, STEP_ROWS};
use crate::blocks::block_store::{BlockStoreError, DeleteOutcome};
use crate::blocks::references::MarkedBlock;
use crate::common::job::Job;
use crate::permit::{Removal, may_run};

impl Collector {
    pub(super) async fn walk_marks(&mut self) -> Result<(), BlockStoreError> {
        let grace_us = self.grace_us();
        // The grace period of a mark with a future date counts from when the mark was first found.
        let (started, first_found_at) = (
            self.coordinator.env.clock.monotonic(),
            self.future_marks_found_at.take(),
        );
        let are_future_due = first_found_at.is_some_and(|found_at| started.saturating_sub(found_at) >= self.grace());
        let mut from = None;
        while may_run(&*self.coordinator, Job::Collector) {
            let page = self.block_store().references().walk_marks(from, STEP_ROWS)?;
            if !page.found.is_empty() {
                self.idle_at = None;
            }
            let due_us = |marked: &MarkedBlock| marked.mark.since_us.saturating_add(grace_us);
            let is_future = |marked: &MarkedBlock| self.coordinator.is_far_ahead(marked.mark.since_us);
            if !are_future_due && page.found.iter().any(is_future) {
                self.future_marks_found_at = first_found_at.or(Some(started));
            }
            let now_us = self.collection_us(grace_us);
            let mut due = Vec::new();
            for marks in page.found.chunk_by(|first, second| first.partition == second.partition) {
                let permit = self
                    .coordinator
                    .permit(Job::Collector, Removal::Files(marks[0].partition));
                for marked in marks {
                    match permit.filter(|_| due_us(marked) <= now_us || are_future_due && is_future(marked)) {
                        Some(permit) => due.push((permit, *marked)),
                        None => self.reclaimable.add_marked(due_us(marked), marked.block),
                    }
                }
            }
            let (count, block_store) = (due.len() as u64, self.block_store());
            let (this, block_store) = (&*self, &block_store);
            let deletions = stream::iter(due).map(|(permit, marked)| {
                let now_us = now_us.max(due_us(&marked));
                async move {
                    let _disk = this.disk_permit().await;
                    block_store.delete(&permit, marked, now_us, grace_us).await
                }
            });
            let mut deletions = pin!(deletions.buffer_unordered(CONCURRENCY));
            while let Some(deleted) = deletions.next().await {
                self.state.lock().collected.blocks += u64::from(deleted? == DeleteOutcome::Done);
            }
            match page.next {
                Some(next) => from = Some(next),
                None => return Ok(()),
            }
            self.throttle_removals(1 + count).await;
        }
        // The remaining marks have not been read.
        self.idle_at = None;
        Ok(())
    }
}
