//! The state of a node's replicas: when each partition was last in sync, its size, and what prevents its repair.
//!
//! The state is not persisted, because a disk may change while the node is stopped. Only the progress of the scrub and
//! the results of slow scans of block files are.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use trellis_env::Env;
use trellis_link::fanout;
use trellis_locks::Mutex;
use trellis_spec::layout::{Layout, LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockName;

use super::bulletin::BulletinBoard;
use super::contact::{COMPARE_DELAY, Contact};
use super::copies::Copies;
use super::copy_counter::CopyCounter;
use super::corrupt::Unrepaired;
use super::disk_share::DiskShare;
use super::due::{Due, Priority};
use super::handover::HandoverState;
use super::healing::HealingState;
use super::joining::JoiningState;
use super::reclaimable::ReclaimableSpace;
use super::recovery::RecoveryProgress;
use super::trees::SentTrees;
use super::workers::{WorkerReport, WorkerState, Workers};
use crate::blocks::presence::DiskScans;
use crate::common::amount::{Amount, Count};
use crate::common::job::Job;
use crate::layouts::LayoutSnapshot;

/// The state of a node's replicas, as verified by that node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ReplicaReport"))]
pub struct ReplicaReport {
    /// The latest layout version that the node knows.
    #[cfg_attr(feature = "schema", schemars(with = "u64"))]
    pub layout: LayoutVersion,
    /// The number of partitions that are assigned to the node.
    pub partitions: u64,
    /// The partitions that the node has not synced for that layout yet.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u16>"))]
    pub unsynced: Vec<Partition>,
    /// The partitions that have not been verified since the process started, or were incomplete at the last check. They
    /// include those that are migrating from the node to others.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u16>"))]
    pub doubtful: Vec<Partition>,
    /// The partitions that were verified, but not since the layout changed or since a peer was unreachable. Either node
    /// may have missed writes.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u16>"))]
    pub outdated: Vec<Partition>,
    /// All writes acknowledged before this time are on the node, except in the `unsynced`, `doubtful` and `outdated`
    /// partitions. In microseconds since the Unix epoch, by the node's clock.
    #[serde(rename = "whole_until_us")]
    pub complete_until_us: u64,
    /// The number of referenced blocks of which no replica remains, by partition.
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<u16, u64>"))]
    pub lost: BTreeMap<Partition, u64>,
    /// Whether the node has stopped serving because its data directory is an older copy than its peers have seen.
    pub is_old_copy: bool,
    /// Whether a disk that may hold blocks is unavailable.
    #[serde(rename = "disk_away")]
    pub disk_offline: bool,
    /// The internal numeric IDs of the nodes in the layout that did not respond to the last request.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<u64>"))]
    #[serde(rename = "away")]
    pub offline: Vec<NodeId>,
    /// The size of each partition at its last count, plus the data that was copied to it since.
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<u16, Count>"))]
    pub held: BTreeMap<Partition, Count>,
    /// The worker that syncs partitions for new layouts, if it has ever run.
    pub sync: Option<WorkerReport>,
    /// The estimated number of seconds until the current or next anti-entropy repair finishes.
    pub comparison_left_s: Option<u64>,
    /// The missing data that was repaired since the process started.
    pub repaired: Amount,
    /// The number of corrupt blocks that were found and quarantined since the process started.
    pub damaged_blocks: u64,
    /// The start of the last complete scrub, in microseconds since the Unix epoch. Null until the first scrub finishes.
    pub scrubbed_us: Option<u64>,
}

/// The shared in-memory state of a node's repairs, scrub and other background workers.
#[derive(Debug, Default)]
pub struct RepairState {
    /// The results of checks of the local replicas.
    pub copies: Copies,
    /// The peers that this node has failed to reach.
    pub contact: Contact,
    /// The progress of all background workers.
    pub workers: Workers,
    /// The latest disk scan of each partition of blocks.
    pub disk_scans: DiskScans,
    /// The use of the disks by background work.
    pub disk_share: DiskShare,
    /// The digest trees whose roots were sent to peers.
    pub sent_trees: SentTrees,
    /// The data that anti-entropy repair has copied since the process started.
    pub repaired: Arc<CopyCounter>,
    /// The number of corrupt blocks that the scrub has found since the process started.
    pub damaged: AtomicU64,
    pub corrupt: Unrepaired,
    /// The start of the last complete scrub, in microseconds since the Unix epoch; zero if there was none.
    pub scrubbed_us: AtomicU64,
    /// The partitions that are waiting for anti-entropy repair.
    pub due: Due,
    /// The space that garbage collection will reclaim, and when.
    pub reclaimable: ReclaimableSpace,
    pub recovery: RecoveryProgress,
    /// The timers of automatic re-replication.
    pub healing: HealingState,
    /// Signals that an operator has requested a scrub.
    pub scrub: Notify,
    /// Signals that an operator has requested the status, for which the disks are probed with a write.
    pub probe: Notify,
    /// The state of the worker that notifies operators.
    pub bulletin: BulletinBoard,
    pub(crate) handover: HandoverState,
    pub(crate) joining: Mutex<JoiningState>,
    /// The hash of the last state of each source of K2V items whose values did not fit, and whose deletions have been
    /// imported.
    pub(crate) unfit_sources: Mutex<BTreeMap<(Partition, NodeId), BlockName>>,
}

impl RepairState {
    /// Schedules an urgent repair of these partitions, because data may be missing.
    pub(crate) fn repair_now(&self, partitions: impl IntoIterator<Item = Partition>) {
        let partitions = Vec::from_iter(partitions);
        for partition in &partitions {
            self.copies.failed_repairs.hasten(*partition);
        }
        self.due.add(partitions, Priority::Urgent);
    }

    /// Schedules a routine comparison of all partitions of this node.
    pub(crate) fn compare_all(&self, snapshot: &LayoutSnapshot) {
        self.due.add(assigned_partitions(snapshot), Priority::Routine);
    }

    /// Schedules the comparison that follows when replicas are reachable again.
    pub(crate) fn compare_after_return(&self, snapshot: &LayoutSnapshot) {
        let returned = self.contact.take_returned();
        let mut partitions = assigned_partitions(snapshot);
        if let Some(layout) = large_layout(snapshot) {
            partitions.retain(|partition| layout.replicas(*partition).iter().any(|node| returned.contains(node)));
        }
        self.due.add(partitions, Priority::Routine);
    }

    /// Handles a loss of local data. Other data may be lost as well, so these partitions are scanned again and
    /// repaired.
    pub fn report_loss(&self, partitions: &[Partition]) {
        self.copies.invalidate(partitions);
        self.disk_scans.invalidate(partitions);
        self.repair_now(partitions.iter().copied());
    }

    /// Handles a peer's notification that this node missed writes to these partitions.
    pub(crate) fn missed(&self, partitions: &[Partition]) {
        self.copies.invalidate(partitions);
        self.repair_now(partitions.iter().copied());
    }

    /// Discards the state of all partitions except these.
    pub fn retain(&self, assigned: &[Partition]) {
        self.copies.retain(assigned);
        self.disk_scans.retain(assigned);
        self.due.retain(assigned);
    }

    /// Starts a scrub of all blocks and a search for lost references now, and a sweep for garbage with the
    /// collector's next round.
    pub fn scrub_now(&self) {
        self.workers.is_sweep_requested.store(true, Ordering::Relaxed);
        self.workers.usage_scan.notify_one();
        self.scrub.notify_one();
    }

    /// The report on this node's replicas. The caller must fill in `is_old_copy` and `disk_away`.
    pub fn replica_report(&self, env: &Env, snapshot: &LayoutSnapshot) -> ReplicaReport {
        let assigned = assigned_partitions(snapshot);
        let newest = snapshot.newest();
        let in_sync = self.copies.in_sync();
        let failed_at = |partition| match large_layout(snapshot) {
            Some(layout) => self.contact.failed_among(&layout.replicas(partition)),
            None => self.contact.failed_at(),
        };
        let mut unsynced = Vec::new();
        let mut unverified = Vec::new();
        let mut outdated = Vec::new();
        let mut in_sync_until_us = u64::MAX;
        for partition in &assigned {
            if snapshot.synced(*partition, snapshot.peer.me) < newest && newest > LayoutVersion(1) {
                unsynced.push(*partition);
            }
            match in_sync.get(partition).filter(|_| !self.corrupt.affects(*partition)) {
                Some(check) => {
                    in_sync_until_us = in_sync_until_us.min(check.until_us);
                    if check.layout != newest || failed_at(*partition).is_some_and(|failed_at| check.at <= failed_at) {
                        outdated.push(*partition);
                    }
                }
                None => unverified.push(*partition),
            }
        }
        drop(in_sync);
        let is_complete = |partition| self.copies.was_left_in_sync(partition) && !self.corrupt.affects(partition);
        unverified.extend(leaving_partitions(snapshot).filter(|partition| !is_complete(*partition)));
        let lost = self.copies.lost_blocks();
        let storage_nodes = snapshot.storage_nodes();
        let scrubbed_us = self.scrubbed_us.load(Ordering::Relaxed);
        ReplicaReport {
            layout: newest,
            partitions: assigned.len() as u64,
            unsynced,
            doubtful: unverified,
            outdated,
            lost,
            is_old_copy: false,
            disk_offline: false,
            offline: self.contact.unreachable(|node| storage_nodes.contains(&node)),
            held: self.copies.all_sizes(),
            sync: self.workers.of(env, Job::Migration),
            comparison_left_s: self
                .seconds_left(env, Job::Comparison)
                .or_else(|| self.next_round_s(env))
                // No comparison repairs a row that has stayed corrupt.
                .filter(|_| self.corrupt.get().count == 0),
            complete_until_us: if in_sync_until_us == u64::MAX { 0 } else { in_sync_until_us },
            repaired: self.repaired.total(),
            damaged_blocks: self.damaged.load(Ordering::Relaxed),
            scrubbed_us: (scrubbed_us > 0).then_some(scrubbed_us),
        }
    }

    fn seconds_left(&self, env: &Env, worker: Job) -> Option<u64> {
        self.workers.of(env, worker)?.seconds_left
    }

    /// Estimates the seconds until the next round finishes, if none is running: its delay plus the duration of the last
    /// round.
    fn next_round_s(&self, env: &Env) -> Option<u64> {
        let idle = self.workers.of(env, Job::Comparison)?;
        (idle.state == WorkerState::Idle).then(|| COMPARE_DELAY.as_secs() + idle.seconds)
    }
}

/// The partitions that the newest layout assigns to this node.
pub fn assigned_partitions(snapshot: &LayoutSnapshot) -> Vec<Partition> {
    let me = snapshot.peer.me;
    let newest = snapshot.newest_layout();
    let partitions = newest.into_iter().flat_map(|newest| newest.partitions());
    partitions.filter(|partition| newest.is_some_and(|newest| newest.holds(me, *partition))).collect()
}

/// The partitions that the oldest active layout assigns to this node, and the newest one does not.
fn leaving_partitions(snapshot: &LayoutSnapshot) -> impl Iterator<Item = Partition> {
    let me = snapshot.peer.me;
    let knowledge = &snapshot.peer.knowledge;
    knowledge.newest().into_iter().flat_map(move |newest| {
        newest.partitions().filter(move |partition| {
            let oldest = knowledge.layout(knowledge.view(*partition).lo);
            oldest.is_some_and(|oldest| oldest.holds(me, *partition)) && !newest.holds(me, *partition)
        })
    })
}

/// The newest layout, if it is that of a large cluster.
fn large_layout(snapshot: &LayoutSnapshot) -> Option<&Layout> {
    let newest = snapshot.newest_layout();
    newest.filter(|_| fanout::is_large(snapshot.peer_count()))
}
