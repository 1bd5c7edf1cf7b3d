//! Anti-entropy repair: restores the data that this node is missing, and records which partitions are in sync.
//!
//! In each round, the digests of every partition are compared with those of the other replicas (`comparison`). Several
//! partitions are checked concurrently, starting with those that are known to be missing data
//! ([`crate::inventory::due`]). Leaves that differ are synced from a majority of the partition's replicas, by the same
//! protocol that a new owner uses for the entire partition (`jobs::migration`). Rows in flight are therefore
//! settled, never merged.
//!
//! The results are reported as a [`ReplicaReport`](crate::ReplicaReport).
//!
//! See `docs/concepts/glossary.md` for the terms.

mod fingerprints;
mod missed_writes;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all, join4};
use tokio::sync::Notify;
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::digest::leaves::{Extent, LeafSet};
use trellis_spec::layout::{Layout, Partition};
use trellis_spec::local::{Fences, Ledger};

use super::interrupted::Interrupted;
use super::migration::{LastComplete, Migration};
use super::runner::Runner;
use crate::common::job::Job;
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::{Place, Spread};
use crate::differences::{Difference, compare, newest_fences};
use crate::health::losses::blocks::leaves_without_data;
use crate::inventory::copies::SyncCheck;
use crate::inventory::due::Priority;
use crate::inventory::repair_state::{RepairState, assigned_partitions};
use crate::peers::trust::as_us;
use crate::replica::rows::local::StartedComparison;
use missed_writes::report_missed_writes;

/// The delay before a partition is due again if it was not found to be in sync. After a lasting failure, it is checked
/// only if the rule for [retries](crate::inventory::retries) allows that too.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Row partitions are compared this many times per repair interval, because that needs no disk reads.
const ROW_ROUNDS_PER_INTERVAL: u32 = 10;
/// The minimum delay between two rounds.
const ROUND_DELAY: Duration = Duration::from_secs(1);
/// The number of partitions that are checked concurrently.
const CONCURRENT_CHECKS: usize = 4;

/// The background worker that runs anti-entropy repair.
pub struct Comparison {
    coordinator: Arc<Coordinator>,
    migration: Migration,
    /// The wall-clock time at which the worker was created, in microseconds.
    started_us: u64,
}

/// The result of checking a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CheckResult {
    /// This node has all the data that a majority has, possibly after a repair.
    InSync {
        /// The age, at the start of the check, of the disk scan that the check relied on.
        age: Duration,
    },
    /// This node may still be missing data.
    Unverified,
}

impl Comparison {
    /// Creates the comparison of the coordinator's node. It shares the bandwidth limit of `migration`.
    pub fn new(coordinator: Arc<Coordinator>, migration: &Migration) -> Self {
        Comparison {
            migration: migration.for_worker(Job::Comparison, coordinator.replica.repairs().repaired.clone()),
            started_us: coordinator.env.clock.wall_us(),
            coordinator,
        }
    }

    fn repairs(&self) -> &RepairState {
        self.coordinator.replica.repairs()
    }

    /// Runs repair rounds forever. A partition that is not known to be in sync is checked again sooner.
    pub async fn run(self) {
        join4(
            self.schedule_rounds(),
            self.check_forever(),
            self.coordinator.watch_disks(),
            report_missed_writes(&self.coordinator),
        )
        .await;
    }

    /// Schedules every partition once per repair interval, and the partitions of rows more often.
    async fn schedule_rounds(&self) {
        let delay = Duration::from_millis(self.coordinator.limits.repair_interval_ms) / ROW_ROUNDS_PER_INTERVAL;
        let mut runner = Runner::new(&self.coordinator);
        let clock = &self.coordinator.env.clock;
        for round in (0..ROW_ROUNDS_PER_INTERVAL).cycle() {
            let next_round = clock.monotonic() + delay;
            let mut partitions = self.compare_fingerprints().await;
            if round == 0 {
                partitions.extend(self.coordinator.replica.partitions_of_blocks());
            }
            self.repairs().due.add(partitions, Priority::Routine);
            runner.after(next_round.saturating_sub(clock.monotonic())).await;
        }
    }

    async fn check_forever(&self) {
        let mut runner = Runner::new(&self.coordinator);
        loop {
            self.repairs().due.added().await;
            self.check_due().await;
            // Leaves capacity for client requests even if repairs are requested continuously.
            runner.after(ROUND_DELAY).await;
        }
    }

    fn owned_partitions(&self) -> Vec<Partition> {
        assigned_partitions(&self.coordinator.layouts().now())
    }

    /// Checks every partition that is due, and schedules a retry for those that are not in sync.
    async fn check_due(&self) {
        let repairs = self.repairs();
        let assigned = self.owned_partitions();
        let repaired_before = repairs.repaired.total();
        repairs.retain(&assigned);

        if repairs.due.is_empty() {
            return;
        }
        let progress = self.coordinator.progress(Job::Comparison);
        progress.begin(repairs.due.len() as u64);
        let finished = Notify::new();
        let is_finished = AtomicBool::new(false);
        let checks = async {
            let checks = (0..CONCURRENT_CHECKS).map(|_| self.check_until_none_due(&|_| true));
            let retries = join_all(checks).await.concat();
            is_finished.store(true, Ordering::Relaxed);
            finished.notify_one();
            retries
        };
        let (retries, ()) = join(checks, self.check_rows_until(&finished, &is_finished)).await;
        let repaired = repairs.repaired.total();
        if repaired != repaired_before {
            tracing::info!(?repaired, "anti-entropy repair restored missing data");
        }
        match retries.len() {
            0 => progress.end(None),
            count => {
                let reason = format!(
                    "at least {} partitions will be checked again: too few replicas respond, a layout change is in \
                         progress, or the replicas still differ",
                    // The rows and the blocks of a partition are checked separately.
                    count.div_ceil(2)
                );
                progress.end(Some(reason));
                self.retry_later(retries);
            }
        }
    }

    /// Checks the partitions of rows that become due during a long round. Copying blocks under a bandwidth limit can
    /// occupy all other checks for hours, and local reads depend on recent comparisons.
    async fn check_rows_until(&self, finished: &Notify, is_finished: &AtomicBool) {
        while self.coordinator.env.timeout(ROUND_DELAY, finished.notified()).await.is_err() {
            let row_partitions = self.coordinator.replica.partitions_of_rows();
            // Rows can become due faster than they are checked. These checks therefore stop when the round has
            // finished, or they would delay the next round, in which blocks are checked.
            let is_eligible =
                |partition| !is_finished.load(Ordering::Relaxed) && row_partitions.binary_search(&partition).is_ok();
            let retries = self.check_until_none_due(&is_eligible).await;
            if !retries.is_empty() {
                self.retry_later(retries);
            }
        }
    }

    /// Checks the partitions that match the predicate until none is due. Returns those that need a retry.
    async fn check_until_none_due(
        &self,
        is_eligible: &(dyn Fn(Partition) -> bool + Sync),
    ) -> Vec<(Partition, Priority)> {
        let workers = &self.repairs().workers;
        let env = &self.coordinator.env;
        let mut retries = Vec::new();
        while let Some(guard) = self.repairs().due.take_among(is_eligible) {
            let partition = guard.partition;
            let mut sync_check = SyncCheck {
                until_us: env.clock.wall_us(),
                at: env.clock.monotonic(),
                layout: self.coordinator.layouts().now().newest(),
            };
            workers.enter(env, Job::Comparison, partition);
            workers.set_remaining_steps(Job::Comparison, self.repairs().due.len());
            let result = self.check(partition, sync_check.at).await;
            workers.leave(Job::Comparison, partition);
            workers.step(Job::Comparison);
            match result {
                // Data was found to be missing during the check, so another check is already scheduled.
                Some(CheckResult::InSync { .. }) if guard.has_urgent_request() => {}
                Some(CheckResult::InSync { age }) => {
                    sync_check.until_us = sync_check.until_us.saturating_sub(as_us(age));
                    self.repairs().copies.in_sync().insert(partition, sync_check);
                }
                Some(CheckResult::Unverified) => {
                    self.repairs().copies.in_sync().remove(&partition);
                    retries.push((partition, Priority::Urgent));
                }
                // Too few replicas responded. The previous result stays valid, but is not renewed.
                None => retries.push((partition, guard.priority)),
            }
        }
        retries
    }

    /// Makes these partitions due again after [`RETRY_DELAY`].
    fn retry_later(&self, partitions: Vec<(Partition, Priority)>) {
        let coordinator = Arc::downgrade(&self.coordinator);
        let delay = self.coordinator.env.clock.sleep(RETRY_DELAY);
        let task = async move {
            delay.await;
            if let Some(coordinator) = coordinator.upgrade() {
                for (partition, priority) in partitions {
                    coordinator.replica.repairs().due.add([partition], priority);
                }
            }
        };
        self.coordinator.env.spawner.spawn("retry repair", Box::pin(task));
    }

    /// Records the blocks that no node has, as opposed to those that have only not been copied yet.
    fn record_lost(&self, partition: Partition, repair_result: &Result<(), Interrupted>) {
        let mut lost = self.repairs().copies.lost();
        match repair_result {
            Err(Interrupted::BlockMissing { lost: lost_blocks, .. }) if lost_blocks.blocks() > 0 => {
                lost.insert(partition, lost_blocks.clone());
            }
            Ok(()) | Err(_) => _ = lost.remove(&partition),
        }
    }

    /// Compares a partition and its K2V items, and repairs them. Returns `None` if too few replicas respond.
    async fn check(&self, partition: Partition, now: Duration) -> Option<CheckResult> {
        let schedule = &self.repairs().copies.failed_repairs;
        let attempt = self.coordinator.attempt();
        if schedule.check(partition, &attempt).is_err() {
            return Some(CheckResult::Unverified);
        }
        let (age, mut errors) = match self.check_leaves(partition, now).await? {
            Ok(age) => (age, Vec::new()),
            Err(interrupted) => (Duration::ZERO, vec![interrupted]),
        };
        let replica = &self.coordinator.replica;
        if !replica.is_block_partition(partition) {
            errors.extend(self.migration.repair_items(partition).await.err());
        }
        let env = &self.coordinator.env;
        for interrupted in &errors {
            self.coordinator.progress(Job::Comparison).failed(interrupted);
            tracing::debug!(?partition, %interrupted, "repair interrupted; it will be retried");
        }
        let cause = errors.iter().find_map(|error| error.lasting_cause(replica, partition));
        schedule.record(partition, attempt, cause.map(|cause| (cause, ())), env.clock.monotonic());
        let is_disk_full = errors.iter().any(Interrupted::is_full);
        self.repairs().copies.record_comparison(partition, is_disk_full);
        Some(if errors.is_empty() { CheckResult::InSync { age } } else { CheckResult::Unverified })
    }

    /// Compares digests and syncs the leaves that differ. Returns the age of the disk scan that the comparison has relied
    /// on, or `None` if too few replicas respond.
    #[boxed]
    async fn check_leaves(&self, partition: Partition, now: Duration) -> Option<Result<Duration, Interrupted>> {
        let place = self.coordinator.place_of(partition, Spread::Majorities);
        // During a transition the owners sync anyway, and the partition is compared afterwards. With shares, it lasts
        // until the slowest owner has all its blocks, so those that are synced must keep repairing theirs.
        let coordinator = &self.coordinator;
        let snapshot = self.coordinator.layouts().now();
        let awaits_other_owners = || {
            coordinator.replica.is_block_partition(partition)
                && snapshot.synced(partition, coordinator.me()) >= place.view.hi
                && coordinator.is_any_active(&place, Layout::has_shares)
        };
        if place.view.lo < place.view.hi && !awaits_other_owners() {
            return None;
        }
        let started = self.coordinator.replica.rows().start_comparison(partition).await;
        let mut difference = compare(&self.coordinator, &place).await?;
        let has_resumed = match self.migration.resume_repair(partition, difference.doubtful).await {
            Ok(has_resumed) => has_resumed,
            Err(interrupted) => return Some(Err(interrupted)),
        };
        if has_resumed || self.catch_up(partition, difference.doubtful).await {
            difference = compare(&self.coordinator, &place).await?;
        }
        let mut differing_leaves = difference.doubtful;
        // Read before the repair, which can be slow: a disk scan during the repair is not part of this comparison.
        let age = self.repairs().disk_scans.age(partition, now);
        // With a single replica, missing block data causes no difference between digests, so those leaves are added
        // here.
        differing_leaves.extend(self.repairs().copies.missing_leaves(partition).iter());
        if differing_leaves.is_empty() {
            self.repairs().copies.lost().remove(&partition);
            self.repairs().copies.unavailable().remove(&partition);
            self.renew_ledger(&place, started, &difference).await;
            return Some(Ok(age));
        }
        // The difference is recorded before its repair, which can take days on a slow link.
        self.repairs().copies.invalidate(&[partition]);
        tracing::debug!(
            ?partition,
            leaves = differing_leaves.count(),
            "replicas differ; data may be missing on this node"
        );
        let repair_result = self.migration.repair(partition, differing_leaves).await;
        self.record_lost(partition, &repair_result);
        if repair_result.is_ok() {
            self.record_repaired(partition, &differing_leaves).await;
            self.renew_ledger(&place, started, &difference).await;
        }
        Some(repair_result.map(|()| age))
    }
}

impl Comparison {
    /// Repairs the recent rows of a partition if many of its leaves differ. Returns whether it has repaired any.
    async fn catch_up(&self, partition: Partition, leaves: LeafSet) -> bool {
        if leaves.is_empty() {
            return false;
        }
        let copies = &self.repairs().copies;
        copies.invalidate(&[partition]);
        let since = copies.last_in_sync_us(partition);
        let since = since.map_or(LastComplete::BeforeStart(self.started_us), LastComplete::At);
        self.migration.catch_up(partition, leaves, since).await
    }

    /// Lets [local reads](trellis_spec::local) rely on a comparison whose differences have been repaired.
    async fn renew_ledger(&self, place: &Place, started: Option<StartedComparison>, difference: &Difference) {
        let Some(started) = started.filter(|_| Ledger::is_renewed_by::<NodeRules>(difference.scope)) else {
            return;
        };
        let fences =
            if difference.has_same_root { Some(Fences::new()) } else { newest_fences(&self.coordinator, place).await };
        if let Some(fences) = fences {
            let replica = &self.coordinator.replica;
            replica.rows().finish_comparison(&started, difference.doubtful, &fences);
        }
    }

    /// Updates the leaves with missing block data after a repair, so that the next loss in them is detected.
    async fn record_repaired(&self, partition: Partition, leaves: &LeafSet) {
        let replica = &self.coordinator.replica;
        if !replica.is_block_partition(partition) {
            return;
        }
        // If the references cannot be read, the next comparison updates the leaves.
        if let Ok(missing) = leaves_without_data(replica, partition, &Extent::Leaves(*leaves)).await {
            self.repairs().copies.record_missing_leaves(partition, missing);
        }
    }
}
