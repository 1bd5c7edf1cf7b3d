//! The replica's side of [local reads](trellis_spec::local): requests for reports, and the ledger that they rest on.

use trellis_env::seeded::NodeRules;
use trellis_spec::digest::leaves::LeafSet;
use trellis_spec::layout::Partition;
use trellis_spec::local::{Fences, Request, Response};
use trellis_spec::peer::CallReply;
use trellis_spec::replica::Operation;
use trellis_spec::shard::Header;

use super::RowReplica;
use crate::common::keyspace::PartitionEpoch;
use crate::inventory::due::Priority;
use crate::replica::fencing::{ReplicaError, RequestContext};
use crate::replica::step::{Location, StepRequest};

/// An anti-entropy comparison that the ledger knows to be in progress.
pub(crate) struct StartedComparison {
    epoch: PartitionEpoch,
    started_ms: u64,
}

impl RowReplica<'_> {
    pub(in crate::replica) async fn serve_local(
        &self,
        context: RequestContext,
        header: Option<&Header>,
        request: Request,
    ) -> Result<CallReply, ReplicaError> {
        match request {
            Request::Read { key, gate, fetch, max_stale_ms } => {
                let request = StepRequest {
                    context,
                    header,
                    location: Location::Row(&key),
                    gate_key: gate.as_deref(),
                    operation: Operation::Report(fetch),
                };
                let reply = self.replica.serve_step(request).await?;
                // Schedules a comparison early, so that it finishes before the result of the last one is too old for
                // this reader.
                if let CallReply::Local(Response::Report { report, .. }) = &reply
                    && report.staleness_ms.is_none_or(|ms| ms > max_stale_ms / 2)
                {
                    self.replica.repairs.due.add([context.partition], Priority::Routine);
                }
                Ok(reply)
            }
            Request::Confirm { key, ballot } => {
                let confirm = || {
                    let mut rows = self.replica.cells.lock(context.partition);
                    let epoch = PartitionEpoch::of(&self.replica.admit(context)?);
                    rows.state.ledgers.entry(epoch).or_default().confirm(key.clone(), ballot);
                    Ok(CallReply::Local(Response::Confirmed))
                };
                self.replica.serve_read(confirm).await
            }
        }
    }

    /// Records the start of a comparison in the ledger. Returns `None` for a partition of blocks, which has no ledger.
    pub(crate) async fn start_comparison(&self, partition: Partition) -> Option<StartedComparison> {
        self.replica.read(|| self.start_comparison_locked(partition)).await
    }

    fn start_comparison_locked(&self, partition: Partition) -> Option<StartedComparison> {
        let mut rows = (!self.replica.is_block_partition(partition)).then(|| self.replica.cells.lock(partition))?;
        let epoch = self.replica.epoch(partition)?;
        let started_ms = self.ledger_ms();
        let fences = self.replica.shards().fences(epoch).ok()?.into_iter();
        let fences = fences.map(|fence| (fence.shard, fence.version)).collect();
        let ledger = rows.state.ledgers.entry(epoch).or_default();
        ledger.start_comparison(started_ms, fences);
        Some(StartedComparison { epoch, started_ms })
    }

    /// Whether this replica has purged a tombstone of the partition since its comparison started.
    pub(crate) fn has_purged_during_comparison(&self, partition: Partition) -> bool {
        let rows = self.replica.cells.lock(partition);
        let ledger = self.replica.epoch(partition).and_then(|epoch| rows.state.ledgers.get(&epoch));
        ledger.is_some_and(|ledger| ledger.has_purged_during_comparison())
    }

    /// Records a successful comparison in the ledger; see [`Ledger::finish_comparison`].
    pub(crate) fn finish_comparison(&self, started: &StartedComparison, differing: LeafSet, newest: &Fences) {
        let mut rows = self.replica.cells.lock(started.epoch.partition);
        if let Some(ledger) = rows.state.ledgers.get_mut(&started.epoch) {
            ledger.finish_comparison::<NodeRules>(started.started_ms, self.ledger_ms(), differing, newest);
        }
    }

    /// The clock that measures staleness. Writes continue elsewhere while this machine is suspended.
    pub(in crate::replica) fn ledger_ms(&self) -> u64 {
        u64::try_from(self.replica.env.clock.monotonic_with_suspend().as_millis()).unwrap_or(u64::MAX)
    }
}
