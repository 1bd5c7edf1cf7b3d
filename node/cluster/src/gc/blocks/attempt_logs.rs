//! Removes the [attempt logs](trellis_spec::version::attempts) of deleted versions, which releases their blocks.
//!
//! An object's log lists every version row in which a write has tried to store it.

use futures_util::{StreamExt, stream};
use trellis_env::seeded::NodeRules;
use trellis_spec::layout::Partition;
use trellis_spec::register::{Accepted, Cell};
use trellis_spec::row::{Address, Row, RowKey, VersionedKey};
use trellis_spec::version::attempts::AttemptLog;

use super::{CONCURRENCY, Collector, deleted_with_bucket, has_passed};
use crate::blocks::block_store::BlockStoreError;
use crate::coordinator::versions::attempt_log::LogVerdict;
use crate::coordinator::{Contention, Coordinator};

impl Collector {
    /// Examines the attempt logs among these local rows that may no longer have a live version.
    pub(super) async fn collect_attempt_logs(
        &mut self,
        partition: Partition,
        rows: Vec<(RowKey, Cell<Row>)>,
    ) -> Result<(), BlockStoreError> {
        if self.quiet.is_quiet() {
            return Ok(());
        }
        let mut candidates = Vec::new();
        for (row, cell) in rows {
            let row = self.coordinator.logical_key(partition, &row);
            let (Some(key), Some(local_log)) = (VersionedKey::of_attempt_log(&row, 0), cell.accepted) else {
                continue;
            };
            let Some(log) = local_log.content.live().and_then(Row::attempt_log) else {
                continue;
            };
            let address = key.attempt_log(log.object);
            if self.may_be_unused(&address, log, local_log.ballot.time)? {
                candidates.push((address, local_log));
            }
        }
        let (count, coordinator) = (candidates.len() as u64, &*self.coordinator);
        let removals =
            stream::iter(candidates).map(|(address, local_log)| remove_if_unused(coordinator, address, local_log));
        let removals = removals.buffer_unordered(CONCURRENCY);
        let outcomes: Vec<Option<bool>> = removals.collect().await;
        if outcomes.iter().any(Option::is_some) {
            self.quiet.require_full_round();
        }
        let removed = outcomes.iter().filter(|outcome| **outcome == Some(true)).count() as u64;
        self.collected.rows += removed;
        self.throttle_removals(removed).await;
        self.throttle_live_checks(count - removed).await;
        Ok(())
    }

    /// Whether the log's writer has finished, and no local row stores its object. A local row can be stale, so this
    /// also returns true for a random sample of the logs that appear to be in use.
    fn may_be_unused(&mut self, address: &Address, log: &AttemptLog, written_us: u64) -> Result<bool, BlockStoreError> {
        let deadline_us = self.coordinator.limits.request_deadline_ms.saturating_mul(1000);
        let inquiries = log.inquiries::<NodeRules>(address);
        // The stamps of an attempt and of the log can be far in the future, and then do not indicate an age.
        let is_finished = |until: u64| {
            let mut times = [until, written_us].into_iter();
            let started_us = times.find(|time| !self.coordinator.is_far_ahead(*time));
            started_us.is_none_or(|time| has_passed(&self.coordinator, time.saturating_add(deadline_us)))
        };
        if !inquiries.iter().all(|inquiry| is_finished(inquiry.until)) {
            self.quiet.require_full_round();
            return Ok(false);
        }
        for inquiry in inquiries.into_iter().rev() {
            if self.is_referenced_locally(&(inquiry.row.clone(), log.object))? {
                return Ok(self.is_sampled(&inquiry.row));
            }
        }
        Ok(true)
    }
}

/// Removes a log if none of its attempts stores the object or ever can. Returns whether it was removed, or `None` if it
/// is in use. `local_log` is this node's copy of the log. If it is stale, the removal's guard fails.
async fn remove_if_unused(coordinator: &Coordinator, address: Address, local_log: Accepted<Row>) -> Option<bool> {
    let log = local_log.content.live().and_then(Row::attempt_log)?;
    let proofs = match coordinator.examine_attempts(&address, log, Contention::Yielding).await {
        LogVerdict::Stored(_) => return None,
        LogVerdict::Dead(proofs) => proofs,
        // The attempts in a deleted bucket may stay undecided forever, so the bucket's deletion serves as the proof
        // instead.
        LogVerdict::Undecided => {
            let mut proofs = Vec::new();
            for inquiry in log.inquiries::<NodeRules>(&address) {
                match deleted_with_bucket(coordinator, &inquiry.row, log.object).await {
                    Some(proof) => proofs.push(proof),
                    None => return Some(false),
                }
            }
            proofs
        }
    };
    Some(coordinator.remove_attempt_log(&address, &local_log, &proofs).await)
}
