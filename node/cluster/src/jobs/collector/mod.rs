//! The garbage collector of one node: reclaims the space of *dead* object versions, to which no row refers or ever can.
//!
//! The *dependents* of a version are its block references, parts, manifest pages, annotations and attempt log.
//! Checking every version regularly would be too expensive. A version instead becomes a *candidate* on the nodes that
//! have dependents of it:
//!
//! - when a dependent is stored, because the version's write may fail;
//! - when any replica reports that a row no longer refers to it (`notices`);
//! - when the monthly `sweep` of all dependents does not find it alive, which catches garbage whose report was lost.
//!
//! Each round takes the candidates that are due from a durable `queue`, and obtains a `verdict` on them. A candidate is
//! only a hint: only an [`Inquiry`](trellis_spec::block::Inquiry), or the row of a deleted bucket, proves a version dead
//! and allows the `removal` of its dependents. A block that loses its last reference gets a deletion mark, and is
//! deleted after the grace period (`marks`), if a quorum supplies the `evidence` that it is unused.
//!
//! These are never reclaimed:
//!
//! - A few hundred bytes for each finished multipart upload, and for each interrupted creation of a bucket.
//! - The list of parts of a failed completion, while the object of a later one exists.
//! - 64 rows for each deleted bucket with K2V items, and 40 bytes per partition for each start of a node that writes
//!   items.
//! - Two rows for each former shard, and the rows of a move whose bucket was deleted or whose destination failed.
//! - The block lists of objects that the first release wrote, tens of bytes per block.
//!
//! The reported reclaimable space is extrapolated from samples. It can omit blocks that several deleted objects share,
//! and those of a multipart upload whose parts are recorded on other nodes, until their last grace period starts.

mod evidence;
mod lost_parts;
mod marks;
pub(crate) mod notices;
mod queue;
pub mod rate_limit;
mod removal;
mod sweep;
mod undecided;
mod unused_parts;
mod verdict;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join3;
use trellis_env::boxed;
use trellis_locks::Mutex;
use trellis_spec::block::{Dead, UnreadableSince};
use trellis_spec::row::{Address, BlockName, VersionId};
use trellis_storage::{Position, Rows};

use super::runner::{Runner, check_clock};
use super::{handover, usage_scan};
use crate::blocks::block_store::{BlockStore, BlockStoreError, LOOKUP_BLOCKS};
use crate::common::amount::Amount;
use crate::common::job::Job;
use crate::coordinator::Coordinator;
use crate::inventory::reclaimable::ReclaimableBlocks;
use crate::permit::{Clock, may_run};
use rate_limit::Speed;
use sweep::Sweep;
use undecided::Undecided;
pub use verdict::{deleted_with_bucket, is_dead};

/// The number of rows in one page of a scan.
const STEP_ROWS: usize = 256;
/// The maximum number of shared blocks whose grace period is tracked. It limits the memory to a few megabytes.
const SHARED_BLOCKS_MAX: usize = 1 << 16;
/// The number of concurrent inquiries of a sweep, and of concurrent block deletions.
const CONCURRENCY: usize = 16;

/// The garbage that one round removed.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct CollectionCounts {
    /// The number of rows of parts, manifests, annotations and attempt logs that were replaced by tombstones.
    pub rows: u64,
    /// The number of references that were dropped.
    pub references: u64,
    /// The number of blocks that were deleted.
    pub blocks: u64,
}

impl From<CollectionCounts> for Amount {
    fn from(collected: CollectionCounts) -> Self {
        Amount { rows: collected.rows.saturating_add(collected.references), blocks: collected.blocks, bytes: 0 }
    }
}

/// An object version, and the row that owns it.
pub type Version = (Address, VersionId);

/// The background worker that reclaims the blocks and auxiliary rows of deleted and overwritten objects.
pub struct Collector {
    coordinator: Arc<Coordinator>,
    state: Mutex<State>,
    /// Locked for the entire drop of a reference, because versions can share a block.
    unreadable: tokio::sync::Mutex<UnreadableSince>,
    /// The monotonic time at which unused entries were last evicted from `unreadable`.
    evicted_at: Duration,
    sweep: Sweep,
    /// When a deletion mark with a future date was first found.
    future_marks_found_at: Option<Duration>,
    /// The garbage that cannot be deleted yet in this round.
    reclaimable: ReclaimableBlocks,
    /// This node's last commit before a round that left nothing to wait for. Until the next commit, rounds read
    /// nothing, so that the disk can spin down.
    idle_at: Option<Position>,
    /// The duration of the last round.
    last_round_duration: Duration,
    speed: Speed,
    /// Makes the delays of concurrent checks add up.
    throttle_lock: tokio::sync::Mutex<()>,
}

/// The state that the concurrent checks of a round share. After a restart, its waits start over.
#[derive(Default)]
struct State {
    collected: CollectionCounts,
    /// The quorum operations that the rate limit has not yet been charged for.
    steps: u64,
    /// The monotonic time at which each candidate with dependent rows was found dead.
    dead_since: BTreeMap<VersionId, Duration>,
    /// The monotonic time at which each candidate with a deadline far in the future was found replaced.
    replaced_since: BTreeMap<VersionId, Duration>,
    undecided: Undecided,
    /// Whether the round has found or changed a mark in a way that can concern the handover.
    has_handover_work: bool,
}

impl Collector {
    /// Creates the collector of the coordinator's node.
    pub fn new(coordinator: Arc<Coordinator>) -> Self {
        Collector {
            coordinator,
            state: Mutex::default(),
            unreadable: tokio::sync::Mutex::new(UnreadableSince::new(SHARED_BLOCKS_MAX)),
            evicted_at: Duration::ZERO,
            sweep: Sweep::default(),
            future_marks_found_at: None,
            reclaimable: ReclaimableBlocks::default(),
            idle_at: None,
            last_round_duration: Duration::ZERO,
            speed: Speed::Throttled(1),
            throttle_lock: tokio::sync::Mutex::default(),
        }
    }

    /// Runs rounds forever, and passes the result of each round to `report`.
    pub async fn run(mut self, report: impl Fn(CollectionCounts)) {
        let coordinator = self.coordinator.clone();
        self.load_sweep();
        let rounds = async move {
            let coordinator = self.coordinator.clone();
            let mut runner = Runner::removing(&coordinator, Job::Collector);
            loop {
                runner.when(|waited| self.remaining_delay(waited)).await;
                let collected = self.round_with_sweep(self.sweep_time()).await;
                report(collected);
                if collected != CollectionCounts::default() {
                    tracing::info!(?collected, "garbage collection round finished");
                }
            }
        };
        join3(rounds, notices::deliver_forever(&coordinator), usage_scan::run(&coordinator)).await;
    }

    /// Runs one round with a complete sweep. Returns the garbage that it removed, even if it ended early.
    pub async fn round(&mut self) -> CollectionCounts {
        usage_scan::restore_if_due(&self.coordinator).await;
        self.load_sweep();
        self.start_sweep();
        self.round_with_sweep(Duration::MAX).await
    }

    /// Runs one round, which spends about `sweep_time` on a sweep if one is due.
    #[boxed]
    async fn round_with_sweep(&mut self, sweep_time: Duration) -> CollectionCounts {
        let previous_counts = std::mem::take(&mut self.state.lock().collected);
        self.sweep.is_behind = false;
        let coordinator = self.coordinator.clone();
        if !check_clock(&coordinator, Job::Collector, Clock::of(Job::Collector)).await
            || !may_run(&*coordinator, Job::Collector)
        {
            return self.collected();
        }
        let progress = coordinator.progress(Job::Collector);
        progress.begin(0);
        let started = coordinator.env.clock.monotonic();
        if self.block_store().is_low_on_space() {
            self.speed = Speed::Urgent;
        }
        if let Err(error) = self.collect(sweep_time).await {
            tracing::warn!(%error, "garbage collection round failed");
            progress.failed(&error);
            self.idle_at = None;
        }
        progress.add(self.collected().into());
        progress.end(None);
        let has_handover_work = std::mem::take(&mut self.state.lock().has_handover_work);
        if has_handover_work || self.collected() != CollectionCounts::default() {
            handover::wake(&coordinator.replica);
        }
        self.last_round_duration = coordinator.env.clock.monotonic().saturating_sub(started);
        let is_low_on_space = self.block_store().is_low_on_space();
        self.speed = self.speed.next(is_low_on_space, previous_counts, self.collected());
        self.collected()
    }

    /// Drops the local references of a version that the caller has proven dead, which is final. Returns their number.
    pub async fn drop_references_of(&mut self, proof: Dead) -> u64 {
        let dropped_before = self.collected().references;
        if let Err(error) = self.search_and_drop(&proof).await {
            tracing::warn!(%error, "cannot drop the block references of a dead version");
        }
        self.collected().references - dropped_before
    }

    /// Runs the steps of a round. A step that fails, for example on a full disk, does not prevent the later ones.
    async fn collect(&mut self, sweep_time: Duration) -> Result<(), BlockStoreError> {
        let is_sweeping = self.start_sweep_if_due();
        let last_commit = self.coordinator.replica.last_commit();
        if !is_sweeping && last_commit.is_some() && last_commit == self.idle_at {
            return Ok(());
        }
        self.idle_at = last_commit;
        if self.speed == Speed::Urgent {
            // This step frees space immediately.
            self.walk_marks().await?;
        }
        self.reclaimable = ReclaimableBlocks::default();
        self.state.lock().undecided.start_round(|| self.coordinator.attempt());
        let results = [
            self.continue_sweep(sweep_time).await,
            self.admit_candidates().await,
            self.walk_candidates().await,
            self.walk_marks().await,
        ];
        let now = self.coordinator.env.clock.monotonic();
        self.state.lock().undecided.end_round(now);
        self.evict_unreadable();
        self.publish_reclaimable().await;
        results.into_iter().collect()
    }

    /// Evicts the entries that have not been used for longer than their candidates usually wait.
    fn evict_unreadable(&mut self) {
        let now = self.coordinator.env.clock.monotonic();
        let limits = &self.coordinator.limits;
        let period = Duration::from_millis(limits.gc_grace_ms + 2 * limits.gc_interval_ms);
        if now.saturating_sub(self.evicted_at) > period {
            self.evicted_at = now;
            self.unreadable.get_mut().end_round();
        }
    }

    async fn publish_reclaimable(&mut self) {
        let blocks = std::mem::take(&mut self.reclaimable);
        let sizes = self.measure(&blocks.sample()).await;
        self.coordinator.replica.repairs().reclaimable.set(blocks, &sizes);
    }

    /// The size on disk of each of these blocks that this node stores.
    #[boxed]
    async fn measure(&self, blocks: &[BlockName]) -> BTreeMap<BlockName, u64> {
        let mut sizes = BTreeMap::new();
        for chunk in blocks.chunks(LOOKUP_BLOCKS) {
            let _permit = self.disk_permit().await;
            sizes.extend(self.block_store().stored_sizes(chunk.to_vec()).await);
        }
        sizes
    }

    fn collected(&self) -> CollectionCounts {
        self.state.lock().collected
    }

    fn take_steps(&self) -> u64 {
        std::mem::take(&mut self.state.lock().steps)
    }

    /// The grace period: how long data is kept for downloads in progress after no new download can start.
    fn grace(&self) -> Duration {
        let periods = self.coordinator.limits.grace_periods();
        Duration::from_millis(periods.period_ms(self.block_store().is_low_on_space()))
    }

    fn grace_us(&self) -> u64 {
        u64::try_from(self.grace().as_micros()).unwrap_or(u64::MAX)
    }

    /// The time with which the end of a grace period of `grace_us` is compared.
    fn collection_us(&self, grace_us: u64) -> u64 {
        match self.coordinator.replica.peer_trust() {
            Some(peer_trust) => peer_trust.clock().collection_us(grace_us),
            None => self.coordinator.due_us(),
        }
    }

    /// The time with which the deadline of a version is compared. After a forward jump of a single node, it is the clock
    /// that has set the deadlines of new uploads. A false jump can fail an upload in progress, but cannot lose an
    /// acknowledged one, because the ballot of an inquiry proves a version dead under any clock.
    fn deadline_clock_us(&self) -> u64 {
        self.collection_us(0)
    }

    fn block_store(&self) -> BlockStore {
        self.coordinator.replica.block_store().clone()
    }

    fn rows(&self) -> &dyn Rows {
        self.coordinator.replica.cells().rows.as_ref()
    }
}

/// The time since a version was first passed to this function with these `timers`. If there are too many timers, the
/// version waits for a free one.
fn elapsed(timers: &mut BTreeMap<VersionId, Duration>, version: VersionId, now: Duration) -> Duration {
    /// Limits the memory to a few megabytes.
    const TIMERS_MAX: usize = 1 << 18;
    if timers.len() >= TIMERS_MAX && !timers.contains_key(&version) {
        return Duration::ZERO;
    }
    now.saturating_sub(*timers.entry(version).or_insert(now))
}
