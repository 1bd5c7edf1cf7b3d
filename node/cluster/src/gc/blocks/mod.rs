//! The garbage collector of one node: reclaims the space of *dead* object versions, to which no row refers or ever can.
//!
//! Each round scans this node's disk at a limited rate, so the collector needs no persistent queue. A round has three
//! scans:
//!
//! - *Rows.* A part or a manifest page whose version is dead is replaced by a tombstone (`rows`). So is the attempt log
//!   of a deleted version (`attempt_logs`).
//! - *References.* A reference records that a version uses a block, and its *owner* is the row of that version. A local
//!   reference whose version is dead is dropped. Every node checks its own references, so no notifications are needed,
//!   and a node that was offline catches up automatically.
//! - *Marks.* A block that loses its last reference gets a deletion mark. Its data is deleted `collect_grace_ms` later.
//!
//! Client requests have priority, but if a round finds more garbage than the previous one, the next round runs faster.
//! If the disk is full, the collector is not throttled ([`rate_limit`]).
//!
//! Only an [`Inquiry`](trellis_spec::block::Inquiry), or the row of a deleted bucket, proves a version dead. This
//! module only selects the versions to check. It skips those that can still be proposed, and most of those that the
//! local row refers to. A sample of the latter is checked anyway, because a replica that missed a deletion can keep the
//! old row for a long time. While no row changes, live versions are not checked again (`quiet`).

mod attempt_logs;
mod future;
mod marks;
mod quiet;
pub mod rate_limit;
mod rows;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_spec::block::{Dead, DropOutcome, Finding, RefersToBlocks, UnreadableSince};
use trellis_spec::layout::Partition;
use trellis_spec::register::{Cell, Fetch, OpId};
use trellis_spec::row::{Address, BlockReference, Row, VersionId, bucket_of};

use super::missing::record_before_drop;
use super::round::Round;
use crate::blocks::block_store::{BlockStore, BlockStoreError};
use crate::common::amount::Amount;
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Target;
use crate::inventory::reclaimable;
use crate::inventory::workers::Worker;
use future::FutureGarbage;
use quiet::Quiet;
use rate_limit::Speed;

/// The number of rows in one page of a scan.
const STEP_ROWS: usize = 256;
/// The maximum number of cached inquiry results. All blocks of an object share one result.
const VERDICTS_MAX: usize = 4096;
/// The maximum number of shared blocks whose grace period is tracked. It limits the memory to a few megabytes.
const SHARED_BLOCKS_MAX: usize = 1 << 16;
/// The number of concurrent inquiries, and of concurrent block deletions.
const CONCURRENCY: usize = 16;
/// One in this many versions that the local row refers to is checked anyway.
const LIVE_SAMPLE_RATIO: u64 = 16;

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
        Amount {
            rows: collected.rows.saturating_add(collected.references),
            blocks: collected.blocks,
            bytes: 0,
        }
    }
}

/// An object version, and the row that owns it.
pub type Version = (Address, VersionId);

/// The background worker that reclaims the blocks and auxiliary rows of deleted and overwritten objects.
pub struct Collector {
    coordinator: Arc<Coordinator>,
    /// The versions that this round has considered. `None` if a version is not proven dead.
    verdicts: BTreeMap<Version, Option<Dead>>,
    /// The monotonic time at which each version was found dead, until its rows are deleted.
    dead_since: BTreeMap<VersionId, Duration>,
    unreadable: UnreadableSince,
    future: FutureGarbage,
    quiet: Quiet,
    /// The garbage that cannot be deleted yet in this round.
    reclaimable: reclaimable::ReclaimableBlocks,
    collected: CollectionCounts,
    /// The duration of the last round.
    last_round_duration: Duration,
    speed: Speed,
}

impl Collector {
    /// Creates the collector of the coordinator's node.
    pub fn new(coordinator: Arc<Coordinator>) -> Self {
        Collector {
            coordinator,
            verdicts: BTreeMap::new(),
            dead_since: BTreeMap::new(),
            unreadable: UnreadableSince::new(SHARED_BLOCKS_MAX),
            future: FutureGarbage::default(),
            quiet: Quiet::default(),
            reclaimable: reclaimable::ReclaimableBlocks::default(),
            collected: CollectionCounts::default(),
            last_round_duration: Duration::ZERO,
            speed: Speed::Throttled(1),
        }
    }

    /// Runs rounds forever.
    pub async fn run(self) {
        self.run_reporting(|_| {}).await;
    }

    /// Like [`Collector::run`], and passes the result of each round to `report`.
    pub async fn run_reporting(mut self, report: impl Fn(CollectionCounts)) {
        loop {
            self.pause().await;
            self.coordinator.pause_until_reconciled(Worker::Collector).await;
            let counts = match self.speed {
                Speed::Throttled(_) => quiet::change_counts(&self.coordinator).await,
                Speed::Urgent => None,
            };
            self.quiet.begin(counts, self.coordinator.due_us());
            let collected = self.round().await;
            report(collected);
            if collected != CollectionCounts::default() {
                tracing::info!(?collected, "garbage collection round finished");
            }
        }
    }

    /// Runs one round. Returns the garbage that it removed, even if it ended early.
    #[boxed]
    pub async fn round(&mut self) -> CollectionCounts {
        let previous_counts = std::mem::take(&mut self.collected);
        self.verdicts.clear();
        let coordinator = self.coordinator.clone();
        let round = Round::if_clock_is_trusted(&coordinator, Worker::Collector).await;
        let Some(round) = round.filter(|_| coordinator.allows_deletion()) else {
            self.quiet.require_full_round();
            return self.collected;
        };
        round.begin(0);
        let started = coordinator.env.clock.monotonic();
        if self.block_store().is_low_on_space() {
            self.speed = Speed::Urgent;
        }
        let last_commit = coordinator.replica.last_commit();
        if self.quiet.begin_scan(last_commit)
            && let Err(error) = self.walk_all().await
        {
            tracing::warn!(%error, "garbage collection round failed");
            round.report_error(&error);
            self.quiet.require_full_round();
        }
        round.finish(self.collected.into(), None);
        self.last_round_duration = coordinator.env.clock.monotonic().saturating_sub(started);
        let is_low_on_space = self.block_store().is_low_on_space();
        self.speed = self.speed.next(is_low_on_space, previous_counts, self.collected);
        self.collected
    }

    /// Drops the local references of a version that the caller has proven dead, which is final. Returns their number.
    pub async fn drop_references_of(&mut self, proof: Dead) -> u64 {
        let version = (proof.subject().owner.clone(), proof.subject().version);
        let dropped_before = self.collected.references;
        self.verdicts.insert(version, Some(proof));
        if let Err(error) = self.walk_references().await {
            tracing::warn!(%error, "cannot drop the block references of a dead version");
        }
        self.collected.references - dropped_before
    }

    async fn walk_all(&mut self) -> Result<(), BlockStoreError> {
        self.reclaimable = reclaimable::ReclaimableBlocks::default();
        if self.speed == Speed::Urgent {
            // The scans that free space immediately run first.
            self.walk_marks().await?;
            self.walk_references().await?;
            self.walk_marks().await?;
            self.walk_rows().await?;
        } else {
            self.walk_rows().await?;
            self.walk_references().await?;
            self.walk_marks().await?;
        }
        self.unreadable.end_round();
        self.future.end_round();
        self.publish_reclaimable().await;
        Ok(())
    }

    async fn publish_reclaimable(&mut self) {
        let blocks = std::mem::take(&mut self.reclaimable);
        let average_bytes = self.block_store().average_block_bytes(blocks.sample.clone()).await;
        let bytes = average_bytes.unwrap_or(self.coordinator.limits.block_bytes as u64);
        self.coordinator.replica.repairs().reclaimable.set(blocks.sum(bytes));
    }

    async fn walk_references(&mut self) -> Result<(), BlockStoreError> {
        let (mut from, mut count) = (None, 0);
        loop {
            let permit = self.coordinator.replica.disk_permit().await;
            let page = self.block_store().references().walk(from, STEP_ROWS)?;
            drop(permit);
            count += page.found.len() as u64;
            let versions = page.found.iter().map(|(_, reference)| version_of(reference));
            self.check_versions(versions).await?;
            for (partition, reference) in page.found {
                self.collect_reference(partition, reference).await?;
            }
            match page.next {
                Some(next) => from = Some(next),
                None => break,
            }
            self.throttle_removals(1).await;
        }
        self.reclaimable.end_block();
        self.quiet.count_references(count);
        Ok(())
    }

    /// Drops a reference if its version is proven dead. Otherwise counts it towards the estimate of reclaimable space.
    async fn collect_reference(
        &mut self,
        partition: Partition,
        reference: BlockReference,
    ) -> Result<(), BlockStoreError> {
        let ((version, until), block) = (version_of(&reference), reference.block);
        let Some(proof) = self.verdicts.get(&version).cloned().flatten() else {
            let since_us = self.unreadable.since_us(&version);
            let due_us = since_us.map(|since_us| self.passed_us(until).max(since_us.saturating_add(self.grace_us())));
            self.reclaimable.refer(block, due_us);
            return Ok(());
        };
        let Some(now_us) = self.coordinator.replica.grace_start_us() else {
            return Ok(());
        };
        let since_us = self.unreadable.block_since_us::<NodeRules>(&version, block, now_us);
        let outcome = self
            .block_store()
            .drop_reference(partition, reference, proof, since_us)
            .await?;
        self.unreadable.record_drop(block, since_us, outcome);
        self.collected.references += u64::from(outcome != DropOutcome::Kept);
        Ok(())
    }

    /// Determines which of these versions are dead. Each comes with its proposal deadline, and is checked at most once
    /// per round.
    async fn check_versions(&mut self, versions: impl Iterator<Item = (Version, u64)>) -> Result<(), BlockStoreError> {
        if self.verdicts.len() >= VERDICTS_MAX {
            self.verdicts.clear();
        }
        let (mut candidates, mut maybe_replaced, mut dead_count) = (Vec::new(), Vec::new(), 0);
        for (version, until) in versions {
            if self.verdicts.contains_key(&version) {
                continue;
            }
            self.verdicts.insert(version.clone(), None);
            let is_tracked = self.unreadable.touch(&version);
            if !has_passed(&self.coordinator, until) && !self.has_write_time_elapsed(&version, until).await? {
                if self.speed == Speed::Urgent && !is_tracked && self.may_be_replaced(&version)? {
                    maybe_replaced.push(version);
                }
                match self.coordinator.is_far_ahead(until) {
                    true => self.quiet.require_full_round(),
                    false => self.quiet.wake_after(self.passed_us(until)),
                }
                continue;
            }
            if self.quiet.is_quiet() {
                continue;
            }
            if self.is_referenced_locally(&version)? && !self.is_sampled(&version.0) {
                continue;
            }
            let replaced_by = self.unreadable.replaced_by(&version);
            candidates.push((version, until, replaced_by));
        }
        self.record_replaced(maybe_replaced).await;
        let (count, coordinator) = (candidates.len() as u64, &self.coordinator);
        let inquiries = stream::iter(candidates).map(|(version, until, replaced_by)| async move {
            let mut finding = coordinator.inquire_in_background(&version.0, version.1, until).await;
            if matches!(finding, Finding::Dead(_)) && record_before_drop(coordinator, &version.0, until).await.is_err()
            {
                finding = Finding::Unreached;
            }
            let last_op = match matches!(finding, Finding::Dead(_)) && replaced_by.is_some() {
                true => read_replacement(coordinator, &version).await.op(),
                false => None,
            };
            (version, finding, last_op)
        });
        let mut inquiries = pin!(inquiries.buffer_unordered(CONCURRENCY));
        while let Some((version, finding, last_op)) = inquiries.next().await {
            if matches!(finding, Finding::Dead(_)) {
                self.unreadable.on_dead::<NodeRules>(&version, last_op);
            }
            if !matches!(finding, Finding::Alive(_)) {
                self.quiet.require_full_round();
            }
            let proof = match finding {
                Finding::Dead(proof) => Some(proof),
                Finding::Alive(_) => None,
                // The replicas of a deleted bucket reject its requests, so the inquiry may never finish.
                Finding::Unreached => deleted_with_bucket(coordinator, &version.0, version.1).await,
            };
            if let Some(proof) = proof {
                self.verdicts.insert(version, Some(proof));
                dead_count += 1;
            }
        }
        self.throttle_removals(dead_count).await;
        self.throttle_live_checks(count - dead_count).await;
        Ok(())
    }

    /// Records which of these versions have been replaced. They cannot be proven dead before their deadline, but the
    /// grace period for downloads can already start.
    async fn record_replaced(&mut self, versions: Vec<Version>) {
        let coordinator = self.coordinator.clone();
        let reads = stream::iter(versions).map(|version| async {
            let replacement = read_replacement(&coordinator, &version).await;
            (version, replacement)
        });
        let mut reads = pin!(reads.buffer_unordered(CONCURRENCY));
        while let Some((version, replacement)) = reads.next().await {
            match (replacement, coordinator.replica.grace_start_us()) {
                (Replacement::By(op), Some(now_us)) => self.unreadable.record(version, Some(op), now_us),
                (Replacement::By(_), None) => {}
                (Replacement::NotSeen(proof), _) => drop(self.verdicts.insert(version, proof)),
            }
        }
    }

    /// Whether the local row holds another value, or this node is not a replica of the row. An absent row means that
    /// the upload is in progress or was interrupted, which is common while the disk is full.
    fn may_be_replaced(&self, (owner, version): &Version) -> Result<bool, BlockStoreError> {
        let Some(cell) = self.local_head(owner)? else {
            return Ok(true);
        };
        let accepted = cell.accepted.as_ref();
        Ok(accepted.is_some_and(|value| !value.content.live().is_some_and(|row| row.names(*version))))
    }

    /// Whether the local row refers to the version. This proves nothing, but makes the version unlikely to be garbage.
    fn is_referenced_locally(&self, (owner, version): &Version) -> Result<bool, BlockStoreError> {
        let cell = self.local_head(owner)?.unwrap_or_default();
        let live = cell.accepted.as_ref().and_then(|accepted| accepted.content.live());
        Ok(live.is_some_and(|row| row.names(*version)))
    }

    /// This node's copy of a row. A corrupt one is no evidence, and must not stop the round.
    fn local_head(&self, owner: &Address) -> Result<Option<Cell<Row>>, BlockStoreError> {
        match self.coordinator.local_row(owner, Fetch::Head) {
            Err(error) if error.is_corrupt() => Ok(None),
            loaded => Ok(loaded?),
        }
    }

    /// The time at which a deadline has passed on every clock within the allowed skew.
    fn passed_us(&self, until_us: u64) -> u64 {
        until_us.saturating_add(self.coordinator.limits.clock_skew_max_ms.saturating_mul(1000))
    }

    /// The grace period: how long data is kept for downloads in progress after no new download can start.
    fn grace(&self) -> Duration {
        let periods = self.coordinator.limits.grace_periods();
        Duration::from_millis(periods.period_ms(self.block_store().is_low_on_space()))
    }

    fn grace_us(&self) -> u64 {
        u64::try_from(self.grace().as_micros()).unwrap_or(u64::MAX)
    }

    fn block_store(&self) -> BlockStore {
        self.coordinator.replica.block_store().clone()
    }
}

/// Whether a quorum read shows that a version has been replaced.
enum Replacement {
    /// This operation replaced it. No new read of the version starts unless it is written again.
    By(OpId),
    /// The row is absent, still holds the version, or cannot be read. Contains a proof if the bucket has been deleted.
    NotSeen(Option<Dead>),
}

impl Replacement {
    fn op(self) -> Option<OpId> {
        match self {
            Replacement::By(op) => Some(op),
            Replacement::NotSeen(_) => None,
        }
    }
}

fn version_of(reference: &BlockReference) -> (Version, u64) {
    ((reference.owner.clone(), reference.version), reference.until)
}

/// Whether `until_us` is in the past on a majority, allowing for clock skew.
fn has_passed(coordinator: &Coordinator, until_us: u64) -> bool {
    let skew_us = coordinator.limits.clock_skew_max_ms.saturating_mul(1000);
    coordinator.due_us() > until_us.saturating_add(skew_us)
}

async fn read_replacement(coordinator: &Coordinator, (owner, version): &Version) -> Replacement {
    let read_result = coordinator.read_row(&Target::of(owner.clone()), Fetch::Head).await;
    match read_result.map(|found| found.accepted) {
        Ok(Some(accepted)) if accepted.content.live().is_some_and(|row| row.names(*version)) => {
            Replacement::NotSeen(None)
        }
        Ok(Some(accepted)) => Replacement::By(accepted.op),
        Ok(None) | Err(_) => Replacement::NotSeen(deleted_with_bucket(coordinator, owner, *version).await),
    }
}

/// Whether the version that holds this reference is proven dead.
pub async fn is_dead(coordinator: &Coordinator, reference: &BlockReference) -> bool {
    let BlockReference {
        owner, version, until, ..
    } = reference;
    has_passed(coordinator, *until)
        && match coordinator.inquire_in_background(owner, *version, *until).await {
            Finding::Dead(_) => true,
            Finding::Alive(_) => false,
            Finding::Unreached => deleted_with_bucket(coordinator, owner, *version).await.is_some(),
        }
}

/// Returns proof that a version of the row `owner` is dead if the bucket of that row has been deleted.
pub async fn deleted_with_bucket(coordinator: &Coordinator, owner: &Address, version: VersionId) -> Option<Dead> {
    let target = Target::of(Address::bucket(bucket_of(&owner.key)?));
    let row = coordinator.read_row(&target, Fetch::Head).await.ok()?.into_live()?;
    Dead::with_bucket::<NodeRules>(owner.clone(), version, row.bucket()?)
}
