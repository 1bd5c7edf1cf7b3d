//! The tombstone GC of one node: purges old tombstones.
//!
//! Each round reads the old tombstones of the local rows, and queries all replicas about them. A tombstone is purged if every
//! replica holds it or has already purged it. This node purges it last, so that it retries until all other replicas
//! have confirmed. Each replica applies the rules of [`trellis_spec::tombstone`] itself; this module only selects
//! candidates. It scans only the [ranges](crate::common::tombstone_ranges) that contain an old tombstone.
//!
//! Some rows need preparation. A tombstone is first copied to any replica that is missing it, either because it missed
//! the deletion or because it executed a purge request that others did not receive. A row that has only an old promise,
//! or a tombstone below one, is settled, which creates a new tombstone.
//!
//! See `docs/concepts/glossary.md` for the terms.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt, TryStreamExt};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::layout::Partition;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Cell, Fetch, SettleOutcome};
use trellis_spec::row::{Address, PURGEABLE_TABLES, Row, RowKey, successor};
use trellis_spec::shard::{Fence, object_key_of};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::{is_unsettled, tombstone_ballot};
use trellis_spec::trace::PurgeDecision;

use super::runner::{Runner, check_clock};
use crate::common::item_keys::bucket_in;
use crate::common::job::Job;
use crate::common::keyspace::{CellsError, PartitionEpoch};
use crate::coordinator::items::{ItemClient, ItemError};
use crate::coordinator::quorum::poll::Replies;
use crate::coordinator::quorum::recorded;
use crate::coordinator::routing::place::{Place, Spread};
use crate::coordinator::rows::operations::ClusterError;
use crate::coordinator::{Contention, Coordinator};
use crate::inventory::retries::{Cause, RetrySchedule};
use crate::permit::{Clock, Removal, may_run};
use crate::replica::fencing::ReplicaError;
use crate::replica::rows::watermarks::REQUEST_MAX_ROWS;

/// One replica checks a tombstone as soon as it is old enough. Each further replica waits for another `tombstone_age_s`
/// divided by this number.
const STAGGER_DIVISOR: u64 = 8;
/// The number of rounds per `tombstone_age_s`.
const ROUNDS: u64 = 16;
/// The minimum interval between two rounds.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The maximum interval between two rounds.
const INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// The result of one round of tombstone GC.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct PurgeCounts {
    /// The number of tombstones that were purged on all replicas.
    pub tombstones: u64,
    /// The number of tombstones that were copied to a replica that was missing them.
    pub brought: u64,
    /// The number of rows that were settled.
    pub settled: u64,
}

/// The result of working on a partition or on a part of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Finished,
    /// Work remains that cannot be done now, because a replica does not respond or the partition is in a layout
    /// transition.
    Blocked,
}

/// The rows of one page that are old enough to be purged or settled.
#[derive(Debug, Default)]
struct OldRows {
    tombstones: Vec<(RowKey, Stamp)>,
    /// Rows that must be settled above these stamps.
    unsettled: Vec<(RowKey, Stamp)>,
}

/// The background worker that purges old tombstones once all replicas have them.
pub struct TombstoneGc {
    coordinator: Arc<Coordinator>,
    counts: PurgeCounts,
    /// The number of rows that this node has tried to settle or to copy.
    attempted_rows: u64,
    /// The partitions whose last attempt has purged nothing, usually because a replica is full, each with its result.
    stalled: RetrySchedule<Progress>,
}

impl TombstoneGc {
    /// Creates the tombstone GC of the coordinator's node.
    pub fn new(coordinator: Arc<Coordinator>) -> Self {
        TombstoneGc {
            coordinator,
            counts: PurgeCounts::default(),
            attempted_rows: 0,
            stalled: RetrySchedule::default(),
        }
    }

    /// Runs rounds forever, and passes the result of each round to `report`.
    pub async fn run(mut self, report: impl Fn(PurgeCounts)) {
        let coordinator = self.coordinator.clone();
        let mut runner = Runner::removing(&coordinator, Job::TombstoneGc);
        loop {
            runner.after(self.interval()).await;
            let counts = self.round().await;
            report(counts);
            if counts != PurgeCounts::default() {
                tracing::info!(forgot = ?counts, "purged old tombstones");
            }
        }
    }

    /// The interval between two rounds.
    pub fn interval(&self) -> Duration {
        let age = Duration::from_secs(self.coordinator.limits.tombstone_age_s);
        Duration::from_secs(age.as_secs() / ROUNDS).clamp(INTERVAL_MIN, INTERVAL_MAX)
    }

    /// Runs one round. Returns its result, even if it ended early.
    #[boxed]
    pub async fn round(&mut self) -> PurgeCounts {
        self.counts = PurgeCounts::default();
        let coordinator = self.coordinator.clone();
        if !check_clock(&coordinator, Job::TombstoneGc, Clock::of(Job::TombstoneGc)).await {
            return self.counts;
        }
        let progress = coordinator.progress(Job::TombstoneGc);
        let partitions = self.coordinator.replica.partitions_of_rows();
        progress.begin(partitions.len() as u64);
        let mut blocked_count = 0_u64;
        for partition in partitions.into_iter().take_while(|_| may_run(&*coordinator, Job::TombstoneGc)) {
            match self.collect(partition).await {
                Ok(Progress::Finished) => {}
                Ok(Progress::Blocked) => blocked_count += 1,
                Err(error) => {
                    tracing::warn!(?partition, %error, "cannot scan a partition for old tombstones");
                    progress.failed(&error);
                    blocked_count += 1;
                }
            }
            progress.step();
        }
        progress.add_rows(self.counts.tombstones);
        let blocked_by = (blocked_count > 0).then(|| {
            format!(
                "cannot purge tombstones in {blocked_count} partitions: a replica does not respond, or a layout change is \
                 in progress"
            )
        });
        progress.end(blocked_by);
        self.counts
    }

    /// Purges the old tombstones of a partition's rows and K2V items.
    async fn collect(&mut self, partition: Partition) -> Result<Progress, CellsError> {
        let coordinator = self.coordinator.clone();
        let until_us = self.until_us(partition);
        if let Err(error) = collect(&coordinator, partition, until_us / 1000, &mut self.counts.tombstones).await {
            tracing::debug!(?partition, %error, "cannot purge deleted K2V items; this will be retried");
        }
        let place = coordinator.place_of(partition, Spread::Majorities);
        if self.is_blocked(&place) {
            return Ok(Progress::Blocked);
        }
        let Some(epoch) = coordinator.replica.epoch(partition) else {
            return Ok(Progress::Finished);
        };
        let attempt = coordinator.attempt();
        if let Err(progress) = self.stalled.check(partition, &attempt) {
            return Ok(progress);
        }
        let attempted_before = self.attempted_rows;
        let purged_before = self.counts.tombstones;
        let tracked = &coordinator.replica.cells().row_tombstones;
        let ranges = tracked.take_due(partition, until_us);
        let mut result = Ok(Progress::Finished);
        for table in PURGEABLE_TABLES {
            result = self.walk_table(&place, epoch, table, &ranges).await;
            if !matches!(result, Ok(Progress::Finished)) {
                tracked.restore(partition, ranges);
                break;
            }
        }
        let progress = result?;
        let has_work_left = progress == Progress::Blocked || self.attempted_rows > attempted_before;
        let is_stalled = has_work_left && self.counts.tombstones == purged_before;
        let failure = is_stalled.then_some((Cause::Unknown, progress));
        (self.stalled).record(partition, attempt, failure, coordinator.env.clock.monotonic());
        Ok(progress)
    }

    /// Whether the partition is in a layout transition, or one of its replicas does not respond.
    fn is_blocked(&self, place: &Place) -> bool {
        let members = place.sets.members();
        let absent = self.coordinator.replica.unreachable(|node| members.contains(&node));
        place.view.lo < place.view.hi || !absent.is_empty()
    }

    /// Purges the old tombstones in the parts of these ranges that belong to a table.
    #[boxed]
    async fn walk_table(
        &mut self,
        place: &Place,
        epoch: PartitionEpoch,
        table: &[u8],
        ranges: &[Range<RowKey>],
    ) -> Result<Progress, CellsError> {
        let coordinator = self.coordinator.clone();
        let cells = coordinator.replica.cells();
        let max_bytes = coordinator.limits.scan_max_bytes;
        let table_end = successor(table).expect("a table's tag is below 0xff");
        // Short ranges are combined into one page.
        let mut page = Vec::new();
        for range in ranges {
            let mut from = range.start.as_slice().max(table).to_vec();
            let end = (&range.end).min(&table_end);
            while from < *end {
                let permit = coordinator.replica.disk_permit().await;
                let found = cells.scan_intact(epoch, &from, end, REQUEST_MAX_ROWS - page.len(), max_bytes)?;
                drop(permit);
                page.extend(found.cells);
                let is_full = found.bound.is_some() || page.len() >= REQUEST_MAX_ROWS;
                if is_full && self.collect_page(place, std::mem::take(&mut page)).await == Progress::Blocked {
                    return Ok(Progress::Blocked);
                }
                from = found.bound.unwrap_or_else(|| end.clone());
            }
        }
        Ok(self.collect_page(place, page).await)
    }

    #[boxed]
    async fn collect_page(&mut self, place: &Place, page: Vec<(RowKey, Cell<Row>)>) -> Progress {
        if page.is_empty() {
            return Progress::Finished;
        }
        let mut old = OldRows::of(page);
        let tracked = &self.coordinator.replica.cells().row_tombstones;
        for (key, stamp) in old.tombstones.iter().chain(&old.unsettled) {
            tracked.record(place.partition, key, Some(stamp.time));
        }
        self.coordinator.throttle_steps(1).await;
        old.retain_until(self.until_us(place.partition));
        self.purge_and_settle(place, old).await
    }

    /// The time of the newest tombstone that this node checks. The replicas use staggered ages, so that usually only
    /// one of them checks a tombstone.
    fn until_us(&self, partition: Partition) -> u64 {
        let snapshot = self.coordinator.layouts().now();
        let newest = snapshot.newest_layout();
        let replicas = newest.map_or_else(Vec::new, |newest| newest.replicas(partition));
        let index = replicas.iter().position(|node| *node == snapshot.peer.me).unwrap_or(0);
        let rank = (index + usize::from(partition.0)) % replicas.len().max(1);
        let age_us = self.coordinator.limits.tombstone_age_us();
        let wait_us = age_us.saturating_add(age_us / STAGGER_DIVISOR * rank as u64);
        self.coordinator.due_us().saturating_sub(wait_us)
    }

    async fn purge_and_settle(&mut self, place: &Place, old: OldRows) -> Progress {
        let OldRows { tombstones, unsettled } = old;
        for (fence, tombstones) in self.by_fence(place.partition, tombstones) {
            let fenced = fence.map(|fence| place.clone().with_header(fence.into()));
            if self.purge(fenced.as_ref().unwrap_or(place), tombstones).await == Progress::Blocked {
                return Progress::Blocked;
            }
        }
        // A full replica cannot store the settled value, so it would only rewrite it on the others.
        if self.coordinator.replica.is_full() {
            return Progress::Finished;
        }
        for (key, above) in unsettled {
            self.coordinator.throttle_steps(1).await;
            self.settle(place, &key, above).await;
        }
        Progress::Finished
    }

    /// Groups tombstones by the fence that their requests must carry, and omits those of ranges that are moving or have
    /// left.
    fn by_fence(
        &self,
        partition: Partition,
        tombstones: Vec<(RowKey, Stamp)>,
    ) -> BTreeMap<Option<Fence>, Vec<(RowKey, Stamp)>> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (key, tombstone) in tombstones {
            let fence = self.coordinator.local_fence(partition, &key);
            let allows_purge = |fence: &Fence| fence.allows_purge::<NodeRules>(fence.version, &object_key_of(&key));
            if fence.as_ref().is_none_or(allows_purge) {
                groups.entry(fence).or_default().push((key, tombstone));
            }
        }
        groups
    }

    /// Queries all replicas about these tombstones, and purges those that are eligible.
    async fn purge(&mut self, place: &Place, tombstones: Vec<(RowKey, Stamp)>) -> Progress {
        self.coordinator.throttle_steps(1).await;
        let members = place.sets.members();
        let keys = tombstones.iter().map(|(key, _)| key.clone()).collect();
        let mut reported = BTreeMap::new();
        for (node, reply) in self.request(place, &members, &Call::Report(keys)).await {
            if let CallReply::Reported(row_reports) = reply
                && row_reports.len() == tombstones.len()
            {
                reported.insert(node, row_reports);
            }
        }
        let all_replied = reported.len() == members.len();
        let decisions = tombstones.into_iter().enumerate().map(|(index, (key, tombstone))| {
            let reports = reported.iter().map(|(node, row_reports)| (*node, row_reports[index]));
            PurgeDecision::decide::<NodeRules>(&place.sets, key, tombstone, reports.collect())
        });
        let decisions: Vec<PurgeDecision> = decisions.collect();
        recorded::record_purge_decisions(self.coordinator.replica.recorder(), place, &decisions);
        let (purgeable, incomplete): (Vec<PurgeDecision>, Vec<PurgeDecision>) =
            decisions.into_iter().partition(|row| row.goes);
        // Each replica purges only the tombstone with the reported stamp, so a write since the report is not affected.
        let purgeable = purgeable.into_iter().map(|row| (row.key, row.tombstone)).collect();
        let progress = self.purge_everywhere(place, purgeable).await;
        if !all_replied || progress == Progress::Blocked {
            return Progress::Blocked;
        }
        for row in incomplete {
            self.replicate(place, &row.key).await;
        }
        Progress::Finished
    }

    /// Purges tombstones that all replicas hold: first on the other replicas of the newest layout, then locally.
    async fn purge_everywhere(&mut self, place: &Place, purgeable: Vec<(RowKey, Stamp)>) -> Progress {
        if purgeable.is_empty() {
            return Progress::Finished;
        }
        let Some(permit) = self.coordinator.permit(Job::TombstoneGc, Removal::Rows) else {
            return Progress::Blocked;
        };
        let me = self.coordinator.me();
        let snapshot = self.coordinator.layouts().now();
        let newest = snapshot.newest_layout();
        let mut others = newest.map_or_else(Vec::new, |newest| newest.replicas(place.partition));
        others.retain(|node| *node != me);
        let replies = self.coordinator.purge_tombstones(&permit, place, &others, &purgeable).await;
        // This node's tombstones go last, because they make it repeat the purge if another replica has missed it.
        let has_confirmed = |node: &NodeId| matches!(replies.get(node), Some(CallReply::Forgotten(_)));
        if !others.iter().all(has_confirmed) {
            return Progress::Blocked;
        }
        let mut replies = self.coordinator.purge_tombstones(&permit, place, &[me], &purgeable).await;
        match replies.remove(&me) {
            Some(CallReply::Forgotten(count)) => {
                self.counts.tombstones += u64::from(count);
                Progress::Finished
            }
            Some(_) | None => Progress::Blocked,
        }
    }

    /// Sends a request to these nodes, and returns the replies that arrive in time.
    async fn request(&self, place: &Place, nodes: &[NodeId], call: &Call) -> Replies<CallReply> {
        let requests = nodes.iter().map(|node| (*node, call.clone()));
        let timeout = Duration::from_millis(self.coordinator.limits.request_deadline_ms);
        let coordinator = &self.coordinator;
        coordinator.poll(place, Lane::Bulk, requests, timeout, Some, |_| false).await
    }

    /// Copies a tombstone to the replicas that are missing it, unless the row has a newer value.
    async fn replicate(&mut self, place: &Place, key: &RowKey) {
        self.coordinator.throttle_steps(1).await;
        self.attempted_rows += 1;
        let result = self.coordinator.read_stored(place.partition, key, Spread::AllReplicas, Fetch::Metadata).await;
        self.counts.brought += u64::from(result.is_ok());
    }

    async fn settle(&mut self, place: &Place, key: &RowKey, above: Stamp) {
        let (place, key) = self.coordinator.place_stored(place.partition, key, Spread::Majorities);
        self.attempted_rows += 1;
        let settling = self.coordinator.settle(place, &key, above, Contention::Yielding);
        let is_settled = matches!(settling.await, SettleOutcome::Settled(_));
        self.counts.settled += u64::from(is_settled);
    }
}

impl OldRows {
    /// Selects the tombstones and the unsettled rows, of any age.
    fn of(cells: Vec<(RowKey, Cell<Row>)>) -> Self {
        let mut rows = OldRows::default();
        for (key, cell) in cells {
            if is_unsettled(&cell) {
                rows.unsettled.push((key, cell.promised));
            } else if let Some(tombstone) = tombstone_ballot(&cell) {
                rows.tombstones.push((key, tombstone));
            }
        }
        rows
    }

    /// Keeps the rows whose stamp is at or before `until_us`.
    fn retain_until(&mut self, until_us: u64) {
        for rows in [&mut self.tombstones, &mut self.unsettled] {
            rows.retain(|(_, stamp)| stamp.time <= until_us);
        }
    }
}

// Garbage collection of K2V items (`docs/design/k2v.md`): old tombstones, and the items that remain in deleted
// buckets.

/// The number of items that are purged concurrently.
const CONCURRENT_PURGES: usize = 16;

/// Why the collection of a partition ended early.
#[derive(Debug, thiserror::Error)]
enum CollectError {
    #[error(transparent)]
    Replica(#[from] ReplicaError),
    #[error(transparent)]
    Item(#[from] ItemError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

/// Purges the items of a partition that have only tombstones from before `before_ms`, and adds their number to
/// `purged`. It needs only a quorum.
#[boxed]
async fn collect(
    coordinator: &Coordinator,
    partition: Partition,
    before_ms: u64,
    purged: &mut u64,
) -> Result<(), CollectError> {
    let tracked = &coordinator.replica.cells().item_tombstones;
    let ranges = tracked.take_due(partition, before_ms);
    let result = collect_ranges(coordinator, partition, ranges.clone(), before_ms, purged).await;
    result.inspect_err(|_| tracked.restore(partition, ranges))
}

async fn collect_ranges(
    coordinator: &Coordinator,
    partition: Partition,
    mut ranges: Vec<Range<RowKey>>,
    before_ms: u64,
    purged: &mut u64,
) -> Result<(), CollectError> {
    let replica = &coordinator.replica;
    let client = &ItemClient::new(coordinator);
    let mut deleted = Vec::new();
    while let Some(Range { start, end }) = ranges.pop() {
        let context = coordinator.place_of(partition, Spread::Majorities).sync_context();
        let disk = replica.disk_permit().await;
        let page = replica.items().sweep_items(context, (&start, &end), before_ms).await?;
        drop(disk);
        if let Some(next) = page.next {
            ranges.push(next..end);
            coordinator.throttle_steps(1).await;
        }
        let permit = &coordinator.permit(Job::TombstoneGc, Removal::Rows).ok_or(ClusterError::NoQuorum)?;
        for keys in page.gated.chunk_by(|a, b| bucket_in(a) == bucket_in(b)) {
            let row = coordinator.read_live(Address::bucket(bucket_in(&keys[0]))).await?;
            if let Some(bucket) = row.as_ref().and_then(Row::bucket) {
                // A closed gate can reopen, so only the bucket's row, read from a quorum, shows that its items are dead.
                replica.items().discard_items(permit, context, keys, &bucket.state).await?;
            }
        }
        deleted.extend(page.deleted);
        let batch = if deleted.len() >= CONCURRENT_PURGES || ranges.is_empty() {
            std::mem::take(&mut deleted)
        } else {
            Vec::new()
        };
        let purges = stream::iter(batch).map(|key| async move { client.purge(permit, &key, before_ms).await });
        let outcomes: Vec<bool> = purges.buffer_unordered(CONCURRENT_PURGES).try_collect().await?;
        *purged += outcomes.iter().filter(|is_purged| **is_purged).count() as u64;
        if outcomes.contains(&false) || page.has_old_sibling {
            // This replica may have missed a purge. A purge does not change the version vectors, so anti-entropy
            // repair would not notice that.
            replica.items().set_items_need_sync(context, true).await?;
        }
    }
    Ok(())
}
