//! Drives a move through its stages. The bucket's shard map records all progress that matters, so any node can take
//! over at any time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use trellis_cluster::shards::{Pass, ShardClient};
use trellis_cluster::{Amount, ClusterError, Gatekeeper, Job};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::object::hex;
use trellis_spec::shard::{Change, Move, MoverStep, Overlap, ShardMap, Stage};
use trellis_spec::stamp::Stamp;
use trellis_spec::usage::Usage;

use super::{ShardError, Sharding};
use crate::common::support::CoordinatorExt;

/// A move whose destination cannot be reached is abandoned after this many intervals of the balancing worker.
const ABANDON_AFTER_INTERVALS: u64 = 30;
/// The number of times that the mover checks whether the rows that have left a shard are removed, before it turns to
/// other buckets.
const REMOVAL_CHECKS: usize = 240;

/// How a move ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Moved,
    Abandoned,
}

impl Sharding {
    /// Finishes the move of a map, if it has one, and returns the resulting map.
    #[boxed]
    pub(super) async fn drive(&self, mut map: ShardMap) -> Result<(ShardMap, Outcome), ShardError> {
        let progress = self.coordinator.progress(Job::Sharding);
        let mut outcome = Outcome::Moved;
        let Some(moving) = map.current_move() else {
            return Ok((map, outcome));
        };
        progress.begin(moving.bytes.div_ceil(1 << 20));
        while let Some(moving) = map.current_move().cloned() {
            let bucket = hex(&map.bucket().0);
            let from = String::from_utf8_lossy(&moving.keys.from);
            tracing::info!(bucket, ?from, stage = ?moving.stage, bytes = moving.bytes, "moving a range between shards");
            if moving.stage == Stage::Abandoned {
                outcome = Outcome::Abandoned;
            }
            map = self.advance(&map, &moving).await.inspect_err(|error| {
                progress.failed(error);
                progress.end(None);
            })?;
        }
        progress.end(None);
        Ok((map, outcome))
    }

    /// Completes the current stage, and returns the map of the next one.
    #[boxed]
    pub async fn advance(&self, map: &ShardMap, moving: &Move) -> Result<ShardMap, ShardError> {
        let recovery = self.coordinator.recovery.now();
        let change = self.run_stage(map, moving).await;
        if !recovery.proves_absence::<NodeRules>(self.coordinator.recovery.now()) {
            // An operator has forced a layout meanwhile, which may have lost the copied rows.
            return Err(ClusterError::NoQuorum.into());
        }
        if change == Err(ClusterError::Gated) {
            // A bucket deletion has blocked writes to the shards. If it was abandoned, this unblocks them.
            self.buckets.behind_gate(map.bucket()).await;
        }
        self.change(map, change?).await
    }

    /// Runs the steps of the current stage, and returns the change that ends it.
    async fn run_stage(&self, map: &ShardMap, moving: &Move) -> Result<Change, ClusterError> {
        let client = ShardClient::new(&self.coordinator, map);
        let mut watermark = Stamp::ZERO;
        let mut range_usage = Usage::default();
        for step in moving.stage.steps::<NodeRules>() {
            let result = match step {
                MoverStep::FenceDestination => client.fence(moving.destination).await.map(drop),
                MoverStep::FenceSource => client.fence(moving.source).await.map(|highest| watermark = highest),
                MoverStep::Precopy => self.precopy(client, moving).await,
                MoverStep::Transfer => {
                    (client.transfer(moving, Pass::Final, &|_| {}).await).map(|usage| range_usage = usage)
                }
                MoverStep::AwaitRemoval => self.await_removal(client, moving).await,
            };
            match result {
                Ok(()) => {}
                Err(error) if map.can_abandon::<NodeRules>() && self.should_abandon(moving, step, error) => {
                    let bucket = hex(&map.bucket().0);
                    tracing::warn!(bucket, %error, "abandoning the move of a range; it stays in its shard");
                    return Ok(Change::Abandon);
                }
                // The source serves the range, so the next move need not wait for a destination that has failed.
                Err(_) if moving.stage == Stage::Abandoned && step != MoverStep::FenceSource => {}
                Err(error) => return Err(error),
            }
        }
        Ok(match moving.stage {
            Stage::Copying => Change::Join(watermark),
            Stage::Joint => Change::Commit(self.overlap_of_source(moving, range_usage).await),
            Stage::Moved | Stage::Abandoned => Change::Finish,
        })
    }

    fn should_abandon(&self, moving: &Move, step: MoverStep, error: ClusterError) -> bool {
        let age_ms = self.coordinator.now_ms().saturating_sub(moving.started_ms);
        let is_old = age_ms / ABANDON_AFTER_INTERVALS > self.coordinator.limits.shard_interval_ms;
        error == ClusterError::Full || (step == MoverStep::FenceDestination && is_old)
    }

    /// Copies the rows of the range while only the source serves it, and reports the progress in MiB.
    async fn precopy(&self, client: ShardClient<'_>, moving: &Move) -> Result<(), ClusterError> {
        let job = self.coordinator.progress(Job::Sharding);
        let copied_bytes = AtomicU64::new(0);
        let progress = |amount: Amount| {
            job.add(amount);
            let before = copied_bytes.fetch_add(amount.bytes, Ordering::Relaxed);
            let [from, to] = [before, before + amount.bytes].map(|bytes| bytes.min(moving.bytes).div_ceil(1 << 20));
            (from..to).for_each(|_| job.step());
        };
        client.transfer(moving, Pass::Precopy, &progress).await.map(drop)
    }

    async fn await_removal(&self, client: ShardClient<'_>, moving: &Move) -> Result<(), ClusterError> {
        let interval = Duration::from_millis(self.coordinator.limits.sync_retry_delay_ms);
        for _ in 0..REMOVAL_CHECKS {
            if client.is_clean(moving.source).await? && client.is_clean(moving.destination).await? {
                return Ok(());
            }
            self.coordinator.env.clock.sleep(interval).await;
        }
        Err(ClusterError::NoQuorum)
    }

    /// The usage of the moving range, and that of the rest of the source shard. Recording both keeps the range from
    /// being counted twice while both shards store it.
    async fn overlap_of_source(&self, moving: &Move, range: Usage) -> Option<Overlap> {
        let shard = moving.source;
        let total = self.coordinator.usage_of_shards(&[shard]).await.remove(&shard);
        let total = total.unwrap_or_default();
        let rest = Usage {
            objects: total.objects.saturating_sub(range.objects),
            bytes: total.bytes.saturating_sub(range.bytes),
            uploads: total.uploads.saturating_sub(range.uploads),
            is_exact: false,
        };
        Some(Overlap { shard, range, rest })
    }
}
