//! Removes the data of partitions that this node has left, including data from before it re-entered a partition.
//!
//! The announcements of the owners only start a [handover](trellis_spec::handover). Each row and each block is removed
//! on their evidence, and the rest is checked again later.
//!
//! A partition's *epoch* is the layout in which this node last became its replica.

mod blocks;
mod rows;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trellis_env::seeded::NodeRules;
use trellis_env::{CollectTree, boxed};
use trellis_spec::layout::{LayoutVersion, Partition, retains_permanently};
use trellis_spec::peer::Peer;
use trellis_spec::quorum::NodeId;
use trellis_spec::trace::{ClearedStep, Record};

use super::{Interrupted, Migrator};
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::handover::Handover;
use crate::inventory::handover::HandoverReport;
use crate::layouts::LayoutSnapshot;
pub(super) use schedule::Rechecks;

impl Migrator {
    /// Leaves partitions whenever the knowledge of layouts changes or a recheck is due. Never returns.
    pub(super) async fn keep_leaving(&self) {
        let (env, limits) = (&self.coordinator.env, &self.coordinator.limits);
        let mut changes = self.coordinator.layouts().changes();
        let retry_delay = Duration::from_millis(limits.sync_pause_ms);
        let idle_delay = Duration::from_millis(limits.repair_pause_ms);
        loop {
            changes.mark_unchanged();
            let has_failed = !self.try_to_leave().await;
            // Runs continue while idle, to remove data that arrived after its partition was deleted.
            let next_run = env.clock.monotonic() + if has_failed { retry_delay } else { idle_delay };
            while let Some(remaining) = next_run
                .checked_sub(env.clock.monotonic())
                .filter(|time| !time.is_zero())
            {
                let delay = if self.rechecks.is_empty() {
                    remaining
                } else {
                    retry_delay
                };
                let has_changed = env.timeout(delay, changes.changed()).await.is_ok();
                if has_changed || self.rechecks.is_any_due(&self.coordinator) {
                    break;
                }
            }
        }
    }

    /// Like [`Self::leave`], and returns whether it succeeded.
    pub(super) async fn try_to_leave(&self) -> bool {
        let replica = &self.coordinator.replica;
        let result = match replica.peer_trust() {
            // A restored directory may have the last copy of a partition that the node has left since the backup.
            Some(trust) if !trust.is_accepted().await => Err(Interrupted::Unreached),
            Some(_) | None => self.leave().await,
        };
        replica.repairs().handover.set_offline(match result {
            Err(Interrupted::Unreached) => self.offline_members(),
            Ok(()) | Err(_) => BTreeSet::new(),
        });
        if let Err(error) = &result
            && !matches!(error, Interrupted::Unreached | Interrupted::ViewChanged)
        {
            tracing::warn!(%error, "cannot yet remove the data of partitions that this node has left");
        }
        result.is_ok()
    }

    fn offline_members(&self) -> BTreeSet<NodeId> {
        let snapshot = self.coordinator.layouts().now();
        let newest = snapshot.peer.knowledge.newest();
        let members = newest.iter().flat_map(|newest| &newest.members).map(|member| member.id);
        members
            .filter(|node| !self.coordinator.is_connected(*node))
            .collect_tree()
    }

    /// Removes the rows and blocks that this node no longer needs to keep.
    #[boxed]
    pub async fn leave(&self) -> Result<(), Interrupted> {
        let (coordinator, state) = (&*self.coordinator, &self.coordinator.replica.repairs().handover);
        let snapshot = coordinator.layouts().now();
        let mut reports = BTreeMap::new();
        let mut due = Vec::new();
        for epoch in self.former_epochs(&snapshot).await? {
            let mut report = HandoverReport::default();
            if self.may_leave(&snapshot, epoch) {
                report = self
                    .rechecks
                    .last_report(epoch)
                    .unwrap_or_else(HandoverReport::checking);
                due.push(epoch);
            } else if retains_permanently(&snapshot.peer.knowledge, snapshot.peer.me, epoch.partition) {
                report.is_retained = true;
            } else {
                report.awaits_sync = true;
            }
            reports.insert(epoch, report);
        }
        state.set_all(snapshot.newest(), reports);
        self.rechecks.retain_due(coordinator, &mut due);
        // After a forced layout, a row can look absent or dead only because the shard map has been rolled back. The
        // grace period of dead blocks needs a confirmed clock.
        if !due.is_empty() && (!coordinator.allows_deletion() || coordinator.check_clock().await.is_err()) {
            return Err(Interrupted::Unreached);
        }
        let mut result = Ok(());
        for epoch in due {
            let (handover, attempt) = (Handover::new(coordinator), coordinator.attempt());
            let outcome = match coordinator.replica.is_block_partition(epoch.partition) {
                true => self.leave_blocks(&handover, epoch.partition).await,
                false => self.leave_rows(&handover, epoch).await,
            };
            let mut report = handover.report();
            match outcome {
                Ok(()) => {}
                Err(error @ (Interrupted::ViewChanged | Interrupted::Unreached)) => return Err(error),
                // The other partitions may not be affected.
                Err(error) => {
                    report.error = Some(error.to_string());
                    result = Err(error);
                }
            }
            (self.rechecks).record(epoch, attempt, &report, coordinator.env.clock.monotonic());
            state.set(epoch, report);
        }
        result
    }

    /// The epochs that have data, although the newest layout does not assign them to this node.
    async fn former_epochs(&self, snapshot: &LayoutSnapshot) -> Result<Vec<PartitionEpoch>, CellsError> {
        let Peer { me, knowledge } = &snapshot.peer;
        let (replica, Some(newest)) = (&self.coordinator.replica, knowledge.newest()) else {
            return Ok(Vec::new());
        };
        let mut epochs = Vec::new();
        let mut from = PartitionEpoch {
            partition: Partition(0),
            entered: LayoutVersion(0),
        };
        while let Some(epoch) = replica.read(|| replica.cells().next_epoch(from)).await? {
            let has_reentered = knowledge.entered(*me, epoch.partition) > Some(epoch.entered);
            if has_reentered || !newest.holds(*me, epoch.partition) {
                epochs.push(epoch);
            }
            from = PartitionEpoch {
                entered: epoch.entered.next(),
                ..epoch
            };
        }
        for partition in newest.block_partitions() {
            let has_left = knowledge.entered(*me, partition).is_some() && !newest.holds(*me, partition);
            if has_left && replica.read(|| replica.block_store().has_any(partition)).await? {
                epochs.push(PartitionEpoch::of_blocks(partition));
            }
        }
        Ok(epochs)
    }

    fn may_leave(&self, snapshot: &LayoutSnapshot, epoch: PartitionEpoch) -> bool {
        match self.coordinator.replica.is_block_partition(epoch.partition) {
            true => is_droppable(snapshot, epoch.partition),
            false => is_obsolete(snapshot, epoch),
        }
    }

    fn record_cleared(&self, snapshot: &LayoutSnapshot, partition: Partition, entered: Option<LayoutVersion>) {
        if let Some(recorder) = self.coordinator.replica.recorder() {
            recorder.record(&Record::Cleared(ClearedStep {
                partition,
                entered,
                known_at: snapshot.written_at.0,
            }));
        }
    }
}

/// Whether the layouts allow removing the rows of a partition's epoch.
fn is_obsolete(snapshot: &LayoutSnapshot, epoch: PartitionEpoch) -> bool {
    let Peer { me, knowledge } = &snapshot.peer;
    snapshot
        .announcements()
        .is_obsolete::<NodeRules>(knowledge, *me, epoch.partition, epoch.entered)
}

/// Whether the layouts allow dropping the block references of a partition.
fn is_droppable(snapshot: &LayoutSnapshot, partition: Partition) -> bool {
    let Peer { me, knowledge } = &snapshot.peer;
    snapshot
        .announcements()
        .droppable::<NodeRules>(knowledge, *me, partition)
        .is_some()
}
