//! The background worker that balances buckets, by moving ranges of keys between [shards](trellis_spec::shard). The
//! moves of a bucket are chosen by its *planner*, a replica of the partition that the bucket's ID hashes to.
//!
//! The worker runs in rounds. Its timeouts are multiples of the *interval* between two rounds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use trellis_cluster::shards::{LocalBucket, ShardClient, local_buckets, requested_moves};
use trellis_cluster::{Job, Runner, remove_departed_rows};
use trellis_env::boxed;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_spec::layout::Layout;
use trellis_spec::row::BucketId;
use trellis_spec::shard::{Shard, ShardId, ShardMap, Stage};

use super::mover::Outcome;
use super::plan::{self, Plan, ShardLoad};
use super::{ShardError, Sharding, loads};
use crate::common::support::CoordinatorExt;

/// The growth of a shard is extrapolated over this many intervals.
const HORIZON_INTERVALS: u32 = 30;
/// A shard is not merged during this many intervals after its creation, so that it can fill.
const NEW_FOR_INTERVALS: u64 = 180;
/// The number of intervals without planning after a move was abandoned or turned out to be impossible.
const BACKOFF_INTERVALS: u32 = 30;
/// Another replica takes over a move that has made no visible progress for this many intervals.
const STALLED_INTERVALS: u32 = 6;
/// The number of moves that one bucket gets before the worker turns to the next one.
const MOVES_PER_ROUND_MAX: usize = 8;

/// The worker's state for one bucket. All times are monotonic.
#[derive(Default)]
struct History {
    is_deleted: bool,
    /// No move is planned before this time.
    backoff_until: Duration,
    /// The time of the last measurement, and the size that each version of a shard had then.
    measured_at: Duration,
    sizes: BTreeMap<(ShardId, u64), u64>,
    /// The map version and the destination's size when another node's move last made progress, and the time of that.
    progress: Option<((u64, Option<u64>), Duration)>,
}

/// A move that the planner has started.
struct StartedMove {
    map: ShardMap,
    /// Whether the move takes only the end of the shard, to which clients are appending. Its effect on the balance then
    /// shows only in later rounds.
    is_tail: bool,
}

impl Sharding {
    #[boxed]
    pub async fn run(self: Arc<Self>) {
        join(remove_departed_rows(&self.coordinator), self.run_rounds()).await;
    }

    async fn run_rounds(&self) {
        let mut runner =
            Runner::removing(&self.coordinator, Job::Sharding).woken_by(requested_moves(&self.coordinator));
        let mut histories = BTreeMap::<BucketId, History>::new();
        loop {
            runner.after(self.interval()).await;
            let layouts = self.coordinator.layouts().now();
            let can_spread = !layouts.newest_layout().is_none_or(plan::is_fully_replicated);
            let min_bytes = can_spread.then_some(self.coordinator.limits.shard_min_imbalance_bytes);
            let mut previous = std::mem::take(&mut histories);
            for bucket in local_buckets(&self.coordinator, min_bytes) {
                let mut history = previous.remove(&bucket.id).unwrap_or_default();
                match self.maintain(bucket, &mut history).await {
                    Ok(()) | Err(ShardError::Moving) => {}
                    // An ID that was found by its size alone may belong to a shard instead of a bucket, if the shard's
                    // fence, which names its bucket, has not arrived yet.
                    Err(ShardError::Store(StoreError::NoSuchBucket)) => history.is_deleted = true,
                    Err(error) => {
                        let bucket = hex(&bucket.id.0);
                        tracing::info!(bucket, %error, "cannot balance the shards of a bucket; retrying");
                    }
                }
                histories.insert(bucket.id, history);
            }
        }
    }

    #[boxed]
    async fn maintain(&self, bucket: LocalBucket, history: &mut History) -> Result<(), ShardError> {
        if history.is_deleted {
            return Ok(());
        }
        let mut map = self.buckets.active_shard_map(bucket.id).await?;
        if !bucket.is_planner {
            if self.is_stalled(&map, history).await {
                self.drive(map).await?;
            }
            return Ok(());
        }
        let mut is_tail = false;
        for _ in 0..MOVES_PER_ROUND_MAX {
            let outcome;
            (map, outcome) = self.drive(map).await?;
            if outcome == Outcome::Abandoned {
                self.back_off(history);
            }
            if self.now() < history.backoff_until || !self.is_layout_stable() {
                break;
            }
            let layout = self.layout()?;
            let loads = self.measure(&layout, &map, history).await?;
            let min_bytes = self.coordinator.limits.shard_min_imbalance_bytes;
            let random = self.coordinator.env.random_u64();
            let Some(plan) = plan::next_move(&layout, &loads, min_bytes, random).filter(|_| !is_tail) else {
                break;
            };
            match self.start(&layout, &map, &loads, plan).await {
                Ok(Some(started_move)) => (map, is_tail) = (started_move.map, started_move.is_tail),
                Ok(None) | Err(ShardError::TooManyShards) => self.back_off(history),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Whether moves may start. Sizes are unreliable during a layout transition.
    fn is_layout_stable(&self) -> bool {
        let layouts = self.coordinator.layouts().now();
        let knowledge = &layouts.peer.knowledge;
        let mut partitions = knowledge.newest().into_iter().flat_map(Layout::row_partitions);
        partitions.all(|partition| knowledge.view(partition).lo == knowledge.view(partition).hi)
    }

    async fn measure(
        &self,
        layout: &Layout,
        map: &ShardMap,
        history: &mut History,
    ) -> Result<Vec<ShardLoad>, ShardError> {
        let sizes = ShardClient::new(&self.coordinator, map).sizes().await?;
        let mut loads = loads(layout, map, &sizes);
        let now = self.now();
        let interval = self.interval();
        let elapsed = now.saturating_sub(history.measured_at).max(interval / 2);
        let scale = (interval * HORIZON_INTERVALS).div_duration_f64(elapsed);
        let new_for_ms = self.coordinator.limits.shard_interval_ms.saturating_mul(NEW_FOR_INTERVALS);
        let key = |shard: &Shard| (shard.id, shard.version);
        for (load, shard) in loads.iter_mut().zip(map.shards()) {
            let previous_bytes = history.sizes.get(&key(shard)).copied().unwrap_or(load.bytes);
            load.growth = (load.bytes.saturating_sub(previous_bytes) as f64 * scale) as u64;
            load.is_new = self.coordinator.now_ms() < shard.created_ms.saturating_add(new_for_ms);
        }
        history.measured_at = now;
        history.sizes = map.shards().iter().map(key).zip(sizes).collect();
        Ok(loads)
    }

    /// Starts a planned move. Returns `None` if the shard cannot be cut anywhere near the planned size, because few
    /// keys have most of its rows.
    async fn start(
        &self,
        layout: &Layout,
        map: &ShardMap,
        loads: &[ShardLoad],
        plan: Plan,
    ) -> Result<Option<StartedMove>, ShardError> {
        let (index, partition, permille) = match plan {
            Plan::Merge { index } => {
                let map = self.start_merge(map, index, loads[index].bytes).await?;
                return Ok(Some(StartedMove { map, is_tail: false }));
            }
            Plan::Move { index, partition, permille } => (index, partition, permille),
        };
        let bytes = |permille: u16| (u128::from(loads[index].bytes) * u128::from(permille) / 1000) as u64;
        let is_growing = loads[index].growth >= bytes(permille).max(1);
        let is_entire_shard = permille == 1000;
        let cut = if is_growing || !is_entire_shard {
            ShardClient::new(&self.coordinator, map).cut(index, permille).await?
        } else {
            None
        };
        // A shard that grows at its end, as with ascending keys, is cut at its last key. That redirects new writes to
        // other nodes, and copies almost nothing.
        let tail = cut.as_ref().and_then(|cut| cut.tail.clone()).filter(|_| is_growing);
        let is_tail = tail.is_some();
        let (from, bytes) = match (tail, cut) {
            (Some(tail), _) => (tail, 0),
            _ if is_entire_shard => (map.span(index).from, bytes(permille)),
            (None, Some(cut)) if cut.upper_permille.abs_diff(permille) <= permille / 2 => {
                (cut.key, bytes(cut.upper_permille))
            }
            (None, _) => return Ok(None),
        };
        let map = self.start_split(map, from, (layout, partition), bytes).await?;
        Ok(Some(StartedMove { map, is_tail }))
    }

    /// Whether the planner has a move that makes no progress, for example because its peers no longer trust it.
    async fn is_stalled(&self, map: &ShardMap, history: &mut History) -> bool {
        let Some(moving) = map.current_move() else { return false };
        let size = ShardClient::new(&self.coordinator, map).size(moving.destination).await;
        // After the first stage, only clients change the destination's size.
        let size = size.ok().filter(|_| moving.stage == Stage::Copying);
        let progress = (map.version(), size);
        let now = self.now();
        match history.progress {
            Some((last, since)) if last == progress => now.saturating_sub(since) >= self.interval() * STALLED_INTERVALS,
            Some(_) | None => {
                history.progress = Some((progress, now));
                false
            }
        }
    }

    fn back_off(&self, history: &mut History) {
        history.backoff_until = self.now() + self.interval() * BACKOFF_INTERVALS;
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.coordinator.limits.shard_interval_ms)
    }

    fn now(&self) -> Duration {
        self.coordinator.env.clock.monotonic()
    }
}
