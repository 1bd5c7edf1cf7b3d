//! The scan of one bucket. It advances in time slices, so that the backlog of one bucket does not delay the others.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_cluster::{Job, Removal};
use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::lifecycle::Lifecycle;
use trellis_spec::row::RowKey;
use trellis_spec::shard::ShardId;
use trellis_storage::Position;

use super::LifecycleWorker;
use super::candidates::{self, Candidate, Cursor};
use super::rules::Rules;
use super::versions::KEY_CHANGES_MAX;
use crate::common::ids::bucket_id;
use crate::common::index::BucketIndex;

/// The time for which a slice searches for candidates, and then the time for which it starts actions.
const SLICE_TIME: Duration = Duration::from_secs(1);
/// The number of candidates at which a search stops.
const BATCH_CANDIDATES: usize = 1024;
/// The replicas divide a batch among themselves if it has this many candidates. That costs a second pass.
const DIVIDED_MIN_CANDIDATES: usize = 64;
/// The limits of a bucket's concurrent actions: the minimum, the maximum under client load, and the maximum without.
const WINDOW_MIN: usize = 2;
const WINDOW_BUSY_MAX: usize = 16;
const WINDOW_MAX: usize = 128;
/// A change that takes this long indicates a saturated disk or link, and halves the number of concurrent actions.
const SLOW_CHANGE: Duration = Duration::from_secs(1);
/// A scan that finds nothing is followed by one skipped round for this many of its steps: about 10,000 rows.
const STEPS_PER_SKIPPED_ROUND: u32 = 40;

/// A scan in progress.
pub(super) struct BucketScan {
    pub(super) bucket: BucketInfo,
    pub(super) changes: u64,
    /// Before the first slice, the record of the previous scan. Afterwards, that of this one, until it finds work.
    pub(super) empty: Option<EmptyScan>,
    is_started: bool,
    ranges: VecDeque<Range>,
    batch: Vec<Candidate>,
    /// The current limit of concurrent actions.
    window: usize,
}

/// The record of a scan that found nothing due. Until the next midnight, only a changed row can become due. The scan is
/// therefore not repeated without a commit, so that an idle disk can spin down, and a long scan is repeated less often.
pub(super) struct EmptyScan {
    day: u64,
    lifecycle: Lifecycle,
    shards: Vec<LocalShard>,
    last_commit: Option<Position>,
    steps: u32,
}

/// A shard that this node stores, and the node's position among its replicas.
#[derive(Clone, Copy, PartialEq, Eq)]
struct LocalShard {
    id: ShardId,
    rank: u64,
    replicas: u64,
}

/// The remaining rows of a shard whose keys have one prefix.
#[derive(Clone)]
struct Range {
    shard: LocalShard,
    prefix: String,
    cursor: Cursor,
    pass: Pass,
}

/// All replicas find the same candidates. To avoid competing for them, each first handles its own share of a backlog.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    First,
    /// The first pass has found a backlog, and skips the shares of the other replicas.
    OwnShare,
    /// The second pass handles all remaining candidates, because the other replicas may be offline or between rounds.
    Remainder,
}

impl BucketScan {
    pub(super) fn new(bucket: BucketInfo, empty: Option<EmptyScan>) -> Self {
        BucketScan {
            bucket,
            changes: 0,
            empty,
            is_started: false,
            ranges: VecDeque::new(),
            batch: Vec::new(),
            window: WINDOW_MIN,
        }
    }
}

impl LifecycleWorker {
    /// Runs one slice of a scan. Returns whether work remains.
    #[boxed]
    pub(super) async fn advance(&self, scan: &mut BucketScan) -> Result<bool, StoreError> {
        let shards = self.local_shards(&scan.bucket);
        // The rules are read for every slice, because they may have been changed or removed.
        let rules = if self.coordinator.permit(Job::Lifecycle, Removal::Rows).is_some() && !shards.is_empty() {
            self.rules_of(&scan.bucket).await?
        } else {
            None
        };
        let Some(rules) = rules else {
            scan.empty = None;
            return Ok(false);
        };
        scan.empty.take_if(|empty| empty.lifecycle != rules.lifecycle || empty.shards != shards);
        if !std::mem::replace(&mut scan.is_started, true) {
            self.start(scan, &rules, shards).await?;
        }
        if scan.batch.is_empty() {
            self.search(scan, &rules).await?;
        }
        self.apply_batch(scan, &rules).await?;
        Ok(!scan.batch.is_empty() || !scan.ranges.is_empty())
    }

    /// Determines the ranges to scan: none if the previous scan is still valid.
    async fn start(&self, scan: &mut BucketScan, rules: &Rules, shards: Vec<LocalShard>) -> Result<(), StoreError> {
        let day = rules.now.ms() / self.day_ms.max(1);
        let last_commit = self.coordinator.replica.last_commit();
        if let Some(empty) = scan.empty.as_mut().filter(|empty| empty.day == day)
            && (empty.steps >= STEPS_PER_SKIPPED_ROUND || (last_commit.is_some() && last_commit == empty.last_commit))
        {
            empty.steps = empty.steps.saturating_sub(STEPS_PER_SKIPPED_ROUND);
            return Ok(());
        }
        let is_versioned = self.buckets.versioning(&scan.bucket).await?.is_some();
        let mut prefixes = Vec::from_iter(BTreeSet::from_iter(rules.lifecycle.prefixes()));
        prefixes.dedup_by(|longer, shorter| longer.starts_with(*shorter));
        for shard in &shards {
            let index = BucketIndex::from_id(shard.id);
            let objects = prefixes.iter().map(|prefix| {
                if is_versioned {
                    (*prefix, Cursor::Key(RowKey::new()))
                } else {
                    (*prefix, Cursor::Objects(index.objects_from(prefix.as_bytes())))
                }
            });
            let uploads = ("", Cursor::Uploads(index.uploads_from(b"", None)));
            scan.ranges.extend(objects.chain([uploads]).map(|(prefix, cursor)| Range {
                shard: *shard,
                prefix: prefix.to_owned(),
                cursor,
                pass: Pass::First,
            }));
        }
        scan.empty = Some(EmptyScan { day, lifecycle: rules.lifecycle.clone(), shards, last_commit, steps: 0 });
        Ok(())
    }

    /// Fills the batch with the next candidates of the first range.
    async fn search(&self, scan: &mut BucketScan, rules: &Rules) -> Result<(), StoreError> {
        let Some(mut range) = scan.ranges.pop_front() else {
            return Ok(());
        };
        let until = self.now() + SLICE_TIME;
        let mut next = Some(range.cursor.clone());
        while let Some(cursor) = next.take_if(|_| scan.batch.len() < BATCH_CANDIDATES && self.now() < until) {
            let permit = self.coordinator.replica.disk_permit().await;
            let found;
            (found, next) = candidates::scan(&self.coordinator, range.shard.id, &range.prefix, rules, cursor).await?;
            drop(permit);
            scan.batch.extend(found);
            if let Some(empty) = &mut scan.empty {
                empty.steps += u32::from(next.is_some());
            }
            self.coordinator.throttle_steps(1).await;
        }
        if !scan.batch.is_empty() || rules.has_expiring_lock.load(Ordering::Relaxed) {
            scan.empty = None;
        }
        let LocalShard { rank, replicas, .. } = range.shard;
        if range.pass == Pass::First && replicas > 1 && scan.batch.len() >= DIVIDED_MIN_CANDIDATES {
            range.pass = Pass::OwnShare;
            scan.ranges.push_back(Range { pass: Pass::Remainder, ..range.clone() });
        }
        if range.pass == Pass::OwnShare {
            let hasher = BuildHasherDefault::<DefaultHasher>::default();
            scan.batch.retain(|candidate| hasher.hash_one(candidate.key().as_str()) % replicas == rank);
        }
        // In random order, replicas with the same batch rarely work on the same key at the same time.
        scan.batch.sort_by_cached_key(|_| self.coordinator.env.random_u64());
        if let Some(cursor) = next {
            scan.ranges.push_front(Range { cursor, ..range });
        }
        Ok(())
    }

    /// Applies the rules to candidates of the batch concurrently. After an error, the actions in flight still finish.
    async fn apply_batch(&self, scan: &mut BucketScan, rules: &Rules) -> Result<(), StoreError> {
        let until = self.now() + SLICE_TIME;
        let mut result = Ok(());
        let mut actions = FuturesUnordered::new();
        loop {
            while actions.len() < scan.window
                && result.is_ok()
                && self.now() < until
                && let Some(candidate) = scan.batch.pop()
            {
                actions.push(self.apply(&scan.bucket, rules, candidate));
            }
            match actions.next().await {
                None => return result,
                Some(Err(error)) => result = Err(error),
                Some(Ok((candidate, changes, elapsed))) => {
                    scan.changes += changes;
                    if changes >= KEY_CHANGES_MAX {
                        scan.batch.insert(0, candidate);
                    }
                    let is_slow = elapsed.div_f64(changes.max(1) as f64) >= SLOW_CHANGE;
                    let window = if is_slow { scan.window / 2 } else { scan.window + 1 };
                    let is_busy = self.coordinator.throttle.is_busy();
                    scan.window = window.clamp(WINDOW_MIN, if is_busy { WINDOW_BUSY_MAX } else { WINDOW_MAX });
                }
            }
        }
    }

    /// Returns the candidate with the number of changes, and the time that they took.
    async fn apply(
        &self,
        bucket: &BucketInfo,
        rules: &Rules,
        candidate: Candidate,
    ) -> Result<(Candidate, u64, Duration), StoreError> {
        self.throttle().await;
        let started = self.now();
        let changes = match (&self.coordinator.permit(Job::Lifecycle, Removal::Rows), &candidate) {
            (None, _) => 0,
            (Some(permit), Candidate::Object(key)) => self.apply_to_object(permit, bucket, rules, key).await?,
            (Some(permit), Candidate::Versions(key)) => self.apply_to_versions(permit, bucket, key).await?,
            (Some(permit), Candidate::Upload(key, id)) => self.abort_if_due(permit, bucket, rules, key, *id).await?,
        };
        Ok((candidate, changes, self.now().saturating_sub(started)))
    }

    fn local_shards(&self, bucket: &BucketInfo) -> Vec<LocalShard> {
        let layouts = self.coordinator.layouts().now();
        let local = |id: ShardId| {
            let layout = layouts.newest_layout()?;
            let replicas = layout.replicas(BucketIndex::from_id(id).placement().partition(layout));
            Some(LocalShard {
                id,
                rank: replicas.iter().position(|node| *node == layouts.peer.me)? as u64,
                replicas: replicas.len() as u64,
            })
        };
        let map = self.coordinator.shard_maps.of(bucket_id(bucket));
        map.shards().iter().filter_map(|shard| local(shard.id)).collect()
    }
}
