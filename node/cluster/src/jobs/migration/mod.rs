//! Migrates data during a layout transition: *syncs* the partitions that are new to this node by copying them from
//! their previous owners. `docs/design/layouts.md` defines the terms.
//!
//! The only persistent state is in [`Layouts`](crate::layouts::Layouts): a partition is due until this node is synced
//! for the newest layout that assigns it. A sync that is interrupted by unreachable nodes [continues](checkpoints) later.
//! After a view change it restarts, and does not copy the same data again.
//!
//! A node that already has data of a partition compares its digests with those of its sources ([`Sources::compare`]),
//! and pulls only the leaves that differ. Usually there are none.
//!
//! Anti-entropy repair uses the same sync for the leaves in which data may be missing. The extent of a sync is a type
//! ([`Scope`]), so that only a sync of [`Everything`], or of the [`RemainingLeaves`] after a comparison, can produce an
//! announcement. The exception is a block partition that [keeps its owners and their data](may_skip_sync).

pub(crate) mod blocks;
mod catching_up;
mod checkpoints;
mod comparing;
mod copying;
mod due;
mod entering;

pub(crate) mod items;

mod own_page;
pub(crate) mod rate_limiter;
mod row_window;
mod rows;
mod scope;
mod set_aside;
mod settling;
mod sharded;
mod unavailable;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use trellis_env::seeded::NodeRules;
use trellis_env::{Boxed, boxed};
use trellis_locks::Mutex;
use trellis_spec::digest::leaves::LeafSet;
use trellis_spec::layout::{Announcement, GatedRow, Health, Partition, Sources};
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BucketId;
use trellis_spec::share::{may_compare_digests, may_skip_sync};

use super::handover::Handover;
use super::interrupted::Interrupted;
use super::runner::Runner;
use crate::common::amount::Amount;
use crate::common::job::Job;
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::{Place, Spread};
use crate::differences::compare_now;
use crate::inventory::copy_counter::CopyCounter;
use crate::inventory::retries::{Cause, RetrySchedule};
use crate::inventory::workers::Workers;
pub(crate) use catching_up::LastComplete;
use checkpoints::Checkpoints;
use due::{due, is_due};

use rate_limiter::RateLimiter;
use scope::{Everything, Purpose, RemainingLeaves, Scope, SuspectLeaves};

/// Resolves bucket deletions that block a sync.
pub trait Gatekeeper: Send + Sync {
    /// Determines whether a bucket is deleted, when replicas reject the repair of a row because of its deletion. An
    /// abandoned deletion is undone, so that the row does not wait forever.
    fn behind_gate(&self, bucket: BucketId) -> Boxed<'_, GatedRow>;
}

/// The background worker that syncs partitions for new layouts, and deletes the partitions that this node has left.
pub struct Migration {
    coordinator: Arc<Coordinator>,
    gatekeeper: Arc<dyn Gatekeeper>,
    rate_limiter: Arc<RateLimiter>,
    /// The explanation of each failed sync, and whether this node's disk was full.
    failed_syncs: RetrySchedule<(String, bool)>,
    checkpoints: Checkpoints,
    handover: Handover,
    /// Keeps a sync and a repair of one partition apart, because both would fetch the same data.
    partition_locks: Arc<Mutex<BTreeMap<Partition, Arc<tokio::sync::Mutex<()>>>>>,
    counter: Arc<CopyCounter>,
    worker: Job,
}

/// The sync of one partition under one view.
struct PartitionSync<'a, S> {
    coordinator: &'a Coordinator,
    job: &'a Migration,
    sources: Sources,
    place: Place,
    scope: S,
}

impl Migration {
    /// Creates the migration of the coordinator's node.
    pub fn new(coordinator: Arc<Coordinator>, gatekeeper: Arc<dyn Gatekeeper>) -> Self {
        Migration {
            handover: Handover::new(coordinator.clone()),
            coordinator,
            gatekeeper,
            rate_limiter: Arc::default(),
            failed_syncs: RetrySchedule::default(),
            checkpoints: Checkpoints::default(),
            partition_locks: Arc::default(),
            counter: Arc::default(),
            worker: Job::Migration,
        }
    }

    /// A migration that shares this one's bandwidth limit, and reports its progress as another worker.
    pub fn for_worker(&self, worker: Job, counter: Arc<CopyCounter>) -> Self {
        Migration {
            rate_limiter: self.rate_limiter.clone(),
            partition_locks: self.partition_locks.clone(),
            counter,
            worker,
            ..Migration::new(self.coordinator.clone(), self.gatekeeper.clone())
        }
    }

    /// Syncs these leaves of a partition from its own replicas.
    pub async fn repair(&self, partition: Partition, leaves: LeafSet) -> Result<(), Interrupted> {
        let _lock = self.lock(partition).await;
        let sync = self.prepare_sync(partition, SuspectLeaves(leaves))?;
        sync.measure().await;
        sync.run(None).await
    }

    /// Imports the K2V items that this node is missing from the other replicas of a partition.
    #[boxed]
    pub(crate) async fn repair_items(&self, partition: Partition) -> Result<(), Interrupted> {
        let _lock = self.lock(partition).await;
        self.prepare_sync(partition, SuspectLeaves(LeafSet::default()))?.repair_items().await
    }

    /// Runs forever, beside the handover. The gates and purge watermarks of all partitions are copied ahead of the rows, because clients
    /// wait for them.
    pub async fn run(self) {
        futures_util::future::join3(self.keep_open(), self.keep_synced(), self.handover.run()).await;
    }

    /// Syncs whenever the knowledge of layouts changes, and retries remaining work after a delay.
    async fn keep_synced(&self) {
        let mut runner = Runner::new(&self.coordinator).woken_by(self.coordinator.layouts().changes());
        let limits = &self.coordinator.limits;
        let delay = Duration::from_millis(limits.sync_retry_delay_ms);
        let idle = Duration::from_millis(limits.repair_interval_ms);
        loop {
            let remaining = self.sync_due().await;
            runner.after(if remaining == 0 { idle } else { delay }).await;
        }
    }

    /// Removes the rows and blocks that this node no longer needs to keep.
    pub async fn leave(&self) -> Result<(), Interrupted> {
        self.handover.leave().await
    }

    /// Syncs the partitions that are due, and returns the number of those that failed.
    async fn sync_due(&self) -> usize {
        let due = due(&self.coordinator.layouts().now());
        let progress = self.coordinator.progress(self.worker);
        if due.is_empty() {
            progress.set_paused(None);
            return 0;
        }
        progress.begin(due.len() as u64);
        let syncs = futures_util::stream::iter(due.clone()).map(|partition| self.sync(partition));
        let synced = syncs.buffer_unordered(self.coordinator.limits.sync_parallelism);
        let synced: usize = synced.filter(|synced| std::future::ready(*synced)).count().await;
        if synced > 0 && synced == due.len() {
            // No partition has been compared under the new layout, including those that earlier runs synced.
            compare_now(&self.coordinator.replica);
        }
        let remaining = due.len() - synced;
        // The rows and the blocks of a partition are synced separately.
        let count = remaining.div_ceil(2);
        let reason = format!("at least {count} partitions could not be synced and will be retried; see the last error");
        progress.end((remaining > 0).then_some(reason));
        remaining
    }

    fn workers(&self) -> &Workers {
        &self.coordinator.replica.repairs().workers
    }

    /// Syncs one partition, and returns whether it succeeded.
    pub async fn sync(&self, partition: Partition) -> bool {
        self.workers().enter(&self.coordinator.env, self.worker, partition);
        let result = match self.take_over(partition).await {
            Ok(announcement) => {
                self.coordinator.layouts().record_announcements(&[announcement]).map_err(Interrupted::from)
            }
            Err(interrupted) => Err(interrupted),
        };
        self.workers().leave(self.worker, partition);
        let is_full = result.as_ref().is_err_and(Interrupted::is_full);
        self.coordinator.replica.repairs().copies.record_sync(partition, is_full);
        match result {
            Ok(()) => {
                // A sync that finds no difference pulls no references, and so does not replace this record.
                let copies = &self.coordinator.replica.repairs().copies;
                copies.unavailable().remove(&partition);
                self.workers().step(self.worker);
                true
            }
            Err(interrupted) => {
                self.coordinator.progress(self.worker).failed(&interrupted);
                tracing::debug!(?partition, %interrupted, "sync interrupted; it will be retried");
                false
            }
        }
    }

    /// Copies all data of a partition that was acknowledged under older layouts. After a view change it restarts
    /// immediately, because the next run may be hours away.
    async fn take_over(&self, partition: Partition) -> Result<Announcement, Interrupted> {
        let _lock = self.lock(partition).await;
        loop {
            let attempt = self.coordinator.attempt();
            if let Err((explanation, is_full)) = self.failed_syncs.check(partition, &attempt) {
                return Err(Interrupted::SetAside { explanation, is_full, cause: Cause::Unknown });
            }
            let result = self.try_to_take_over(partition).await;
            let describe = |error: &Interrupted| {
                let cause = error.lasting_cause(&self.coordinator.replica, partition)?;
                Some((cause, (error.to_string(), error.is_full())))
            };
            let failure = result.as_ref().err().and_then(describe);
            (self.failed_syncs).record(partition, attempt, failure, self.coordinator.env.clock.monotonic());
            let is_due = || is_due(&self.coordinator.layouts().now(), partition);
            if !result.as_ref().is_err_and(Interrupted::is_view_change) || !is_due() {
                return result;
            }
        }
    }

    #[boxed]
    async fn try_to_take_over(&self, partition: Partition) -> Result<Announcement, Interrupted> {
        let sync = self.prepare_sync(partition, Everything)?;
        if let Some(announcement) = sync.skip() {
            return Ok(announcement);
        }
        // Fails early, so that partitions which can be synced do not have to wait.
        if sync.has_no_quorum() {
            return Err(Interrupted::NoQuorum);
        }
        sync.measure().await;
        let items =
            if self.coordinator.replica.is_block_partition(partition) { Ok(()) } else { sync.take_over_items().await };
        sync.check_view()?;
        let checkpoint = sync.checkpoint();
        // The rows are copied even if some items are not, but the announcement needs both.
        let announcement = match sync.compare().await? {
            None => sync.run(checkpoint).await?,
            Some(compared) => match compared.on_raised() {
                Some(synced) => synced.announcement(),
                None => sync.with_scope(RemainingLeaves(*compared.remaining_leaves())).run(checkpoint).await?,
            },
        };
        items.map(|()| announcement)
    }

    async fn lock(&self, partition: Partition) -> tokio::sync::OwnedMutexGuard<()> {
        let lock = self.partition_locks.lock().entry(partition).or_default().clone();
        lock.lock_owned().await
    }

    /// Prepares a sync under the current view.
    fn prepare_sync<S: Scope>(&self, partition: Partition, scope: S) -> Result<PartitionSync<'_, S>, Interrupted> {
        let snapshot = self.coordinator.layouts().now();
        let sources = Sources::of::<NodeRules>(&snapshot.peer.knowledge, snapshot.peer.me, partition, Health::Whole);
        let place = self.coordinator.place_of(partition, Spread::Majorities);
        if place.view != sources.view() {
            return Err(Interrupted::ViewChanged);
        }
        Ok(PartitionSync { coordinator: &self.coordinator, job: self, sources, place, scope })
    }
}

impl<'a, S: Scope> PartitionSync<'a, S> {
    /// The same sync, under the same view, with another scope.
    fn with_scope<T>(self, scope: T) -> PartitionSync<'a, T> {
        PartitionSync { coordinator: self.coordinator, job: self.job, sources: self.sources, place: self.place, scope }
    }

    /// Whether so many sources failed their latest request that some replica set has no majority left.
    fn has_no_quorum(&self) -> bool {
        let absent = self.coordinator.replica.unreachable(|_| true);
        let is_excluded = |node| absent.contains(&node);
        self.sources.pulled_sets().lacks_quorum_without(is_excluded)
    }

    /// Whether new rows cannot be stored. A repair may not use the reserve of the row store, but a transition may.
    fn is_repair_without_space(&self) -> bool {
        S::PURPOSE == Purpose::Repair && self.coordinator.replica.is_full()
    }

    /// The announcement, if this node needs no data for the newest layout.
    fn skip(&self) -> Option<Announcement> {
        let partition = self.place.partition;
        let snapshot = self.coordinator.layouts().now();
        let knowledge = &snapshot.peer.knowledge;
        if knowledge.view(partition) != self.place.view || !may_skip_sync::<NodeRules>(knowledge, partition) {
            return None;
        }
        let me = self.coordinator.me();
        if !may_compare_digests::<NodeRules>(knowledge, me, partition, snapshot.synced(partition, me)) {
            // The last scan has looked for the previous share.
            self.coordinator.replica.discard_block_scans(&[partition]);
        }
        Some(self.sources.announcement())
    }

    /// Fails if this node's view has changed since the sync started.
    fn check_view(&self) -> Result<(), Interrupted> {
        match self.coordinator.changed_place(&self.place) {
            Some(_) => Err(Interrupted::ViewChanged),
            None => Ok(()),
        }
    }

    /// Completes when this node's view has changed since the sync started.
    async fn until_view_changes(&self) {
        let mut changes = self.coordinator.layouts().changes();
        while self.check_view().is_ok() {
            changes.changed().await;
        }
    }

    /// The connected nodes that owned the partition in the last retired layout, and are no longer sources. A layout
    /// retires as soon as a majority is synced, but its owners keep their data until this node is synced too. They
    /// are optional sources of blocks and inline bodies.
    fn retired_owners(&self) -> Vec<NodeId> {
        let coordinator = self.coordinator;
        let pulled = self.sources.pull_nodes();
        let snapshot = coordinator.layouts().now();
        if !is_due(&snapshot, self.place.partition) {
            return Vec::new();
        }
        let mut layouts = snapshot.peer.knowledge.newest_first();
        let retired = layouts.find(|layout| layout.version < self.place.view.lo);
        let mut owners = retired.map_or_else(Vec::new, |layout| layout.replicas(self.place.partition));
        owners.retain(|node| {
            *node != coordinator.me() && !pulled.contains(node) && coordinator.round_trip_to(*node).is_some()
        });
        owners
    }

    /// Adds a copy to the progress reports.
    fn record_copy(&self, amount: Amount) {
        let repairs = self.coordinator.replica.repairs();
        let partition = self.place.partition;
        self.job.counter.add(amount);
        repairs.workers.copied(self.job.worker, partition, amount);
        repairs.copies.record_copy(partition, amount);
    }

    /// Counts a copy, and waits until the bandwidth limit allows the next one.
    async fn record_copy_and_wait(&self, amount: Amount) {
        self.record_copy(amount);
        let slot = self.job.rate_limiter.reserve(self.coordinator, amount);
        while let Some(wait) = self.job.rate_limiter.wait(self.coordinator, slot) {
            // The next step will be rejected, which restarts the sync.
            if self.check_view().is_err() {
                return;
            }
            self.coordinator.env.clock.sleep(wait).await;
        }
    }

    /// How long a call may go without progress.
    fn step_timeout(&self) -> Duration {
        Duration::from_millis(self.coordinator.limits.block_deadline_ms)
    }
}
