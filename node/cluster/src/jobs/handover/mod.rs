//! Removes the data of partitions that this node has left, including data from before it re-entered a partition.
//!
//! The announcements of the owners only start a [handover](trellis_spec::handover). Each row and each block is removed
//! on their evidence, and the rest is checked again later. The handover of a partition of blocks lasts until the garbage
//! collector has deleted its marked blocks, because a copy of an object may still need one of them.

mod block_evidence;
mod blocks;
mod departed;
mod pass;
pub(crate) mod report;
mod retention;
mod row_evidence;
mod rows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use trellis_env::{CollectTree, boxed};
use trellis_spec::block::BlockRecords;
use trellis_spec::layout::{LayoutVersion, Partition, retains_permanently};
use trellis_spec::peer::Peer;
use trellis_spec::quorum::NodeId;
use trellis_spec::trace::{ClearedStep, Record};

use super::interrupted::Interrupted;
use super::runner::Runner;
use crate::common::job::Job;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Spread;
use crate::inventory::handover::{HandoverReport, HandoverState};
use crate::inventory::retries::{Attempt, Cause, RetrySchedule};
use crate::layouts::LayoutSnapshot;
use crate::permit::{Permit, Removal, is_left, may_run};
use crate::replica::Replica;
pub use departed::remove_departed_rows;
use pass::Pass;
pub use report::{HandoverReply, handover_of, query_handover};
pub use retention::{free_retained, retained_bytes, retained_partitions};

/// Starts a round of the handover, because the references, marks or retained blocks of this node have changed.
pub(crate) fn wake(replica: &Replica) {
    // No node has left a partition under the first layout.
    if replica.layouts().now().newest() > LayoutVersion(1) {
        replica.repairs().handover.wakeup.notify_one();
    }
}

/// The job that removes the data of partitions that this node has left.
pub(super) struct Handover {
    coordinator: Arc<Coordinator>,
    /// The epochs whose last check has kept data.
    rechecks: RetrySchedule<HandoverReport, PartitionEpoch>,
}

impl Handover {
    pub(super) fn new(coordinator: Arc<Coordinator>) -> Self {
        let rechecks = RetrySchedule::default();
        Handover { coordinator, rechecks }
    }

    fn state(&self) -> &HandoverState {
        &self.coordinator.replica.repairs().handover
    }

    /// Leaves partitions whenever the knowledge of layouts changes or a recheck is due. Never returns.
    pub(super) async fn run(&self) {
        let coordinator = &*self.coordinator;
        let mut runner = Runner::new(coordinator).woken_by(coordinator.layouts().changes());
        let retry_delay = Duration::from_millis(coordinator.limits.sync_retry_delay_ms);
        // Runs continue while idle, to remove data that arrived after its partition was deleted.
        let idle_delay = Duration::from_millis(coordinator.limits.repair_interval_ms);
        loop {
            let delay = if self.try_to_leave().await { idle_delay } else { retry_delay };
            let remaining = |waited: Duration| match self.rechecks.is_empty() {
                true => delay.saturating_sub(waited),
                false
                    if waited >= delay || waited >= retry_delay && self.rechecks.is_any_due(&coordinator.attempt()) =>
                {
                    Duration::ZERO
                }
                false => retry_delay,
            };
            tokio::select! {
                biased;
                () = runner.when(remaining) => {}
                () = self.state().wakeup.notified() => {}
            }
        }
    }

    /// Like [`Self::leave`], and returns whether it succeeded.
    async fn try_to_leave(&self) -> bool {
        let replica = &self.coordinator.replica;
        let result = match replica.peer_trust() {
            // A restored directory may have the last copy of a partition that the node has left since the backup.
            Some(trust) if !trust.is_accepted().await => Err(Interrupted::NoQuorum),
            Some(_) | None => self.leave().await,
        };
        self.state().set_offline(match result {
            Err(Interrupted::NoQuorum) => self.offline_members(),
            Ok(()) | Err(_) => BTreeSet::new(),
        });
        if let Err(error) = &result
            && !matches!(error, Interrupted::NoQuorum | Interrupted::ViewChanged)
        {
            tracing::warn!(%error, "cannot yet remove the data of partitions that this node has left");
            self.coordinator.progress(Job::Handover).failed(error);
        }
        result.is_ok()
    }

    fn offline_members(&self) -> BTreeSet<NodeId> {
        let snapshot = self.coordinator.layouts().now();
        let members = snapshot.members().map(|member| member.id);
        members.filter(|node| !self.coordinator.is_connected(*node)).collect_tree()
    }

    /// Removes the rows and blocks that this node no longer needs to keep.
    #[boxed]
    pub(super) async fn leave(&self) -> Result<(), Interrupted> {
        let retention = self.update_retention().await;
        self.leave_epochs().await?;
        Ok(retention?)
    }

    async fn leave_epochs(&self) -> Result<(), Interrupted> {
        let coordinator = &*self.coordinator;
        let snapshot = coordinator.layouts().now();
        let mut reports = BTreeMap::new();
        let mut due = Vec::new();
        for (epoch, records) in self.former_epochs(&snapshot).await? {
            let mut report = HandoverReport::default();
            let may_leave = self.may_leave(&snapshot, epoch);
            if may_leave && records.is_some_and(|records| !records.has_references) {
                // The garbage collector starts another round when it has decided about the marks.
                report = self.report_on_marks(epoch.partition);
            } else if may_leave {
                report = self.rechecks.last_failure(epoch).unwrap_or_else(HandoverReport::checking);
                due.push(epoch);
            } else if self.is_retained(&snapshot, epoch.partition) {
                report.is_retained = true;
            } else {
                report.awaits_sync = true;
            }
            reports.insert(epoch, report);
        }
        self.state().set_all(snapshot.newest(), reports);
        self.rechecks.retain(&due);
        let attempt = coordinator.attempt();
        due.retain(|epoch| self.rechecks.check(*epoch, &attempt).is_ok());
        if due.is_empty() {
            if self.rechecks.is_empty() {
                coordinator.progress(Job::Handover).set_paused(None);
            }
            return Ok(());
        }
        // After a start, the first check waits until the peers have confirmed the clock.
        if coordinator.check_clock().await.is_err() || !may_run(coordinator, Job::Handover) {
            return Err(Interrupted::NoQuorum);
        }
        let progress = coordinator.progress(Job::Handover);
        progress.begin(due.len() as u64);
        let result = self.hand_over(due).await;

        let is_complete = self.rechecks.is_empty() && result.is_ok();
        progress.end((!is_complete).then(|| "some data is still kept; `trellis status` shows why".to_owned()));
        result
    }

    async fn hand_over(&self, epochs: Vec<PartitionEpoch>) -> Result<(), Interrupted> {
        let coordinator = &*self.coordinator;
        let mut result = Ok(());
        for epoch in epochs {
            let pass = Pass::new(coordinator);
            let attempt = coordinator.attempt();
            let outcome = if coordinator.replica.is_block_partition(epoch.partition) {
                self.leave_blocks(&pass, epoch.partition).await
            } else {
                self.leave_rows(&pass, epoch).await
            };
            let mut report = pass.report();
            match outcome {
                Ok(()) => {}
                Err(error @ (Interrupted::ViewChanged | Interrupted::NoQuorum)) => return Err(error),
                // The other partitions may not be affected.
                Err(error) => {
                    report.error = Some(error.to_string());
                    result = Err(error);
                }
            }
            self.record_check(epoch, attempt, &report);
            if report.is_complete() && coordinator.replica.is_block_partition(epoch.partition) {
                // A force that follows the report must find the partition cleared.
                self.clear_if_empty(epoch.partition).await?;
                report.is_checking = !self.block_records(epoch.partition).await?.is_empty();
            }
            self.state().set(epoch, report);
            coordinator.progress(Job::Handover).step();
        }
        result
    }

    /// Schedules another check if this one has kept data, and logs a new loss.
    fn record_check(&self, epoch: PartitionEpoch, attempt: Attempt, report: &HandoverReport) {
        let kept = report.needed + report.unidentified;
        let previous = self.rechecks.last_failure(epoch);
        if !report.is_complete() && kept > 0 && previous.is_none_or(|previous| previous.example != report.example) {
            tracing::warn!(
                partition = epoch.partition.0,
                kept,
                example = report.example,
                "keeping data that the partition's owners do not have intact; do not erase this node"
            );
        }
        let failure = (!report.is_complete()).then(|| (Cause::Unknown, report.clone()));
        let now = self.coordinator.env.clock.monotonic();
        self.rechecks.record(epoch, attempt, failure, now);
    }

    /// The epochs that have data, although the newest layout does not assign them to this node. Those of blocks come
    /// with their records.
    async fn former_epochs(
        &self,
        snapshot: &LayoutSnapshot,
    ) -> Result<Vec<(PartitionEpoch, Option<BlockRecords>)>, CellsError> {
        let Peer { me, knowledge } = &snapshot.peer;
        let (replica, Some(newest)) = (&self.coordinator.replica, knowledge.newest()) else {
            return Ok(Vec::new());
        };
        let mut epochs = Vec::new();
        let mut from = PartitionEpoch { partition: Partition(0), entered: LayoutVersion(0) };
        while let Some(epoch) = replica.read(|| replica.cells().next_epoch(from)).await? {
            let has_reentered = knowledge.entered(*me, epoch.partition) > Some(epoch.entered);
            if has_reentered || !newest.holds(*me, epoch.partition) {
                epochs.push((epoch, None));
            }
            from = PartitionEpoch { entered: epoch.entered.next(), ..epoch };
        }
        for partition in newest.block_partitions() {
            let has_left = knowledge.entered(*me, partition).is_some() && !newest.holds(*me, partition);
            if !has_left {
                continue;
            }
            let records = self.block_records(partition).await?;
            if !records.is_empty() {
                epochs.push((PartitionEpoch::of_blocks(partition), Some(records)));
            }
        }
        Ok(epochs)
    }

    /// The report about a partition whose marked blocks wait for the garbage collector.
    fn report_on_marks(&self, partition: Partition) -> HandoverReport {
        let coordinator = &*self.coordinator;
        let owners = coordinator.place_of(partition, Spread::Majorities).sets;
        if owners.has_quorum(|owner| coordinator.is_connected(owner)) {
            return HandoverReport::checking();
        }
        let members = owners.members().into_iter();
        HandoverReport {
            silent: members.filter(|owner| !coordinator.is_connected(*owner)).collect_tree(),
            ..HandoverReport::default()
        }
    }

    async fn block_records(&self, partition: Partition) -> Result<BlockRecords, CellsError> {
        let replica = &self.coordinator.replica;
        replica.read(|| replica.block_store().references().records(partition)).await
    }

    fn may_leave(&self, snapshot: &LayoutSnapshot, epoch: PartitionEpoch) -> bool {
        let replica = &self.coordinator.replica;
        let view = snapshot.peer.knowledge.view(epoch.partition);
        let removal = if replica.is_block_partition(epoch.partition) {
            Removal::HandedOverReference(epoch.partition, view)
        } else {
            Removal::Epoch(epoch)
        };
        is_left(snapshot, replica.block_store().cleared(), removal)
    }

    fn is_retained(&self, snapshot: &LayoutSnapshot, partition: Partition) -> bool {
        let replica = &self.coordinator.replica;
        if replica.is_block_partition(partition) {
            replica.block_store().cleared().retains(&snapshot.peer, partition)
        } else {
            retains_permanently(&snapshot.peer.knowledge, snapshot.peer.me, partition)
        }
    }

    /// A permit of this job. Without one, the next run checks the conditions again.
    fn permit(&self, removal: Removal) -> Result<Permit, Interrupted> {
        self.coordinator.permit(Job::Handover, removal).ok_or_else(|| {
            if may_run(&*self.coordinator, Job::Handover) { Interrupted::ViewChanged } else { Interrupted::NoQuorum }
        })
    }

    fn record_cleared(&self, snapshot: &LayoutSnapshot, partition: Partition, entered: Option<LayoutVersion>) {
        if let Some(recorder) = self.coordinator.replica.recorder() {
            recorder.record(&Record::Cleared(ClearedStep {
                partition,
                entered,
                known_at: snapshot.written_at.0,
                cleared: self.coordinator.replica.block_store().cleared().get(partition),
            }));
        }
    }
}
