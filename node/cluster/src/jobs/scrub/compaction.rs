//! The compaction that ends a scrub, and erases deleted objects from the files of the row store.

use std::convert::Infallible;
use std::time::Duration;

use trellis_env::boxed;
use trellis_storage::{Compaction, RowsError};

use super::log::{ResumePoint, ScrubLog};
use super::{RETRY_DELAY, Scrub, Speed};
use crate::inventory::workers::Estimate;
use crate::jobs::runner::Runner;
use crate::replica::Replica;
use crate::replica::digest::BETWEEN_STEPS;

/// The time for which a step waits for its commit. The next step then checks whether commits are stalled.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// A compaction that has not finished.
pub(super) struct DueCompaction {
    /// The record with which it is stored.
    log: ScrubLog,
    last_segment: u64,
    /// Why the last attempt has failed.
    error: Option<RowsError>,
}

impl DueCompaction {
    /// Stores the record of a finished pass, together with the compaction that follows it, if one is needed.
    pub(super) fn after_pass(log: ScrubLog, speed: Speed, replica: &Replica) -> Option<Self> {
        let is_due = speed == Speed::Full || replica.cells().rows.is_compaction_due();
        let last_segment = is_due.then_some(Compaction::ENTIRE_LOG);
        log.store(&ResumePoint::default(), last_segment, replica);
        last_segment.map(|last_segment| DueCompaction { log, last_segment, error: None })
    }

    /// The compaction that a restart has interrupted.
    pub(super) fn load(replica: &Replica) -> Option<Self> {
        let (log, last_segment) = ScrubLog::load_compaction(replica)?;
        Some(DueCompaction { log, last_segment, error: None })
    }

    /// Why the scrub is listed as paused.
    pub(super) fn describe_obstacle(&self) -> Option<String> {
        let cause = match self.error.as_ref()? {
            RowsError::Full { .. } => "the disk of the data directory is nearly full or rejects writes".to_owned(),
            RowsError::Corrupt => "compaction would discard a corrupt row, which must first be repaired".to_owned(),
            error @ (RowsError::Closed(_) | RowsError::TooLarge { .. } | RowsError::NotCached) => error.to_string(),
        };
        Some(format!("deleted data remains in this node's files, because {cause}"))
    }
}

impl Scrub {
    /// Finishes a compaction that was interrupted or has failed, and then waits forever.
    pub(super) async fn resume_compaction(&self, mut due: Option<DueCompaction>) -> Infallible {
        let mut has_retried = false;
        while let Some(compaction) = due {
            if let Some(error) = &compaction.error {
                // The check for space wakes no disk, but an attempt on a corrupt segment would. It therefore waits for the
                // repair of the listed rows. If it fails again although none is listed, it waits for the next pass.
                let is_corrupt = matches!(error, RowsError::Corrupt);
                let has_corrupt_rows = || self.repairs().corrupt.get().count > 0;
                let mut runner = Runner::new(&self.coordinator);
                if is_corrupt && has_retried && !has_corrupt_rows() {
                    break;
                }
                has_retried = is_corrupt;
                runner.after(RETRY_DELAY).await;
                while is_corrupt && has_corrupt_rows() {
                    runner.after(RETRY_DELAY).await;
                }
            }
            self.progress().begin(0);
            due = self.compact(compaction, Speed::Throttled, 0).await;
            self.progress().end(due.as_ref().and_then(DueCompaction::describe_obstacle));
        }
        std::future::pending().await
    }

    /// Runs the compaction, and returns it if it stays due. `read_bytes` is what the current run has already read.
    #[boxed]
    pub(super) async fn compact(&self, mut due: DueCompaction, speed: Speed, read_bytes: u64) -> Option<DueCompaction> {
        let Err(error) = self.run_compaction(&mut due, speed, read_bytes).await else {
            due.log.store(&ResumePoint::default(), None, &self.coordinator.replica);
            tracing::info!("compaction finished");
            return None;
        };
        if due.error.is_none() && !error.is_stopping() {
            tracing::warn!(%error, "compaction is postponed; deleted data remains in this node's files");
        }
        due.error = Some(error);
        Some(due)
    }

    async fn run_compaction(
        &self,
        due: &mut DueCompaction,
        speed: Speed,
        mut read_bytes: u64,
    ) -> Result<(), RowsError> {
        let replica = &self.coordinator.replica;
        let env = &self.coordinator.env;
        let blocks = self.progress().report().steps_done;
        let mut compaction = Compaction::through(due.last_segment);
        if due.error.is_none() {
            tracing::info!("compaction started");
        }
        loop {
            let permit = self.permit(speed).await;
            let started = env.clock.monotonic();
            let step = env.timeout(COMMIT_TIMEOUT, replica.cells().rows.compact(&mut compaction)).await;
            drop(permit);
            let Some(bytes) = step.unwrap_or(Ok(Some(0)))? else {
                return Ok(());
            };
            if compaction.last_segment != due.last_segment {
                due.last_segment = compaction.last_segment;
                due.log.store(&ResumePoint::default(), Some(due.last_segment), replica);
            }
            read_bytes += bytes;
            let estimate = Estimate { done_bytes: read_bytes, remaining_bytes: compaction.remaining_bytes };
            self.progress().set(blocks, blocks, estimate);
            self.throttle(speed, bytes, started).await;
            replica.sleep(BETWEEN_STEPS).await;
        }
    }
}
