//! The gate of a bucket's index: setting it, and finding out why a request encountered a closed one.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use trellis_cluster::{ClusterError, GATE_OP, Gatekeeper, Target};
use trellis_env::seeded::NodeRules;
use trellis_env::{Boxed, boxed};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_spec::gate::Gate;
use trellis_spec::layout::GatedRow;
use trellis_spec::register::Content;
use trellis_spec::row::{BucketId, BucketState, Row};
use trellis_spec::shard::ShardId;
use trellis_spec::stamp::Stamp;

use super::Buckets;
use super::versioning::open_gate;
use crate::common::ids::bucket_id;
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::write_failed;

/// The number of shards whose gates are written concurrently.
const CONCURRENT_GATES: usize = 128;

/// The state of a bucket whose gate was found closed.
pub(crate) enum BucketStatus {
    /// The bucket is active, so the request can be retried.
    Active,
    /// The bucket has been deleted.
    Deleted,
}

impl Buckets {
    /// Like [`Self::check_gate`], for a read that treated the bucket as unversioned. Returns false if the gate shows
    /// that the bucket has versioning, in which case the read must be repeated.
    pub(crate) async fn check_unversioned_read(&self, bucket: &BucketInfo, gate: Gate) -> Result<bool, StoreError> {
        self.check_gate(bucket, gate).await?;
        Ok(!gate.effect_on_read::<NodeRules>().needs_versioning)
    }

    /// Validates a read whose replies reported `gate`: fails if the bucket has been deleted.
    pub(crate) async fn check_gate(&self, bucket: &BucketInfo, gate: Gate) -> Result<(), StoreError> {
        if gate.effect_on_read::<NodeRules>().checks_bucket {
            // The future is boxed, so that it does not enlarge the future of every other read.
            match Box::pin(self.reopen(bucket)).await? {
                Some(BucketStatus::Active) | None => Ok(()),
                Some(BucketStatus::Deleted) => Err(Box::pin(self.deleted_error(bucket)).await),
            }
        } else {
            Ok(())
        }
    }

    /// After closed gates have rejected a write, determines whether the bucket was deleted, or the deletion was undone
    /// or abandoned. If that cannot be determined, the outcome of the write is unknown, because a minority may hold it.
    #[boxed]
    pub(crate) async fn resolve_closed_gate(&self, bucket: &BucketInfo) -> Result<BucketStatus, StoreError> {
        const CHECKS: u32 = 20;
        for _ in 0..CHECKS {
            match self.reopen(bucket).await {
                Ok(Some(status)) => return Ok(status),
                Ok(None) => self.coordinator.env.clock.sleep(Duration::from_millis(100)).await,
                Err(_) => break,
            }
        }
        Err(StoreError::OutcomeUnknown)
    }

    /// The error for a request that a closed gate stopped before it changed anything. This is rare, so the future is
    /// boxed to keep other requests small.
    pub(crate) fn closed_gate_error<'a>(&'a self, bucket: &'a BucketInfo) -> Boxed<'a, StoreError> {
        Box::pin(async move {
            match self.resolve_closed_gate(bucket).await {
                Ok(BucketStatus::Deleted) => self.deleted_error(bucket).await,
                Ok(BucketStatus::Active) | Err(_) => StoreError::SlowDown,
            }
        })
    }

    /// The error for a request whose bucket has been deleted. If the name now refers to another bucket, the lookup was
    /// stale and the client is asked to retry.
    pub(crate) async fn deleted_error(&self, bucket: &BucketInfo) -> StoreError {
        self.cache.remove(&bucket.name);
        match self.resolve_name(&bucket.name).await {
            Ok(Some((_, id))) if id != bucket_id(bucket) => StoreError::SlowDown,
            Ok(_) => StoreError::NoSuchBucket,
            Err(error) => error,
        }
    }

    /// Opens the gate of an active bucket, first undoing an abandoned deletion. Returns `None` while a deletion is in
    /// progress.
    async fn reopen(&self, bucket: &BucketInfo) -> Result<Option<BucketStatus>, StoreError> {
        self.cache.remove(&bucket.name);
        self.reopen_gate(bucket_id(bucket)).await
    }

    pub(super) async fn reopen_gate(&self, id: BucketId) -> Result<Option<BucketStatus>, StoreError> {
        let recovery = &self.coordinator.recovery;
        if !recovery.now().allows_write::<NodeRules>(recovery.is_metadata_suspect()) {
            // A forced layout may have rolled back the bucket's row, and a gate derived from that row could replace one
            // that records versioning.
            return Ok(None);
        }
        let stored = self.stored_bucket(id).await?;
        let Some(stored) = stored else {
            return Ok(Some(BucketStatus::Deleted));
        };
        let open_state = open_gate(&stored.row.settings);
        match stored.row.bucket.state {
            BucketState::Deleted => Ok(Some(BucketStatus::Deleted)),
            BucketState::Active => self.open_gate(id, open_state, stored.ballot).await.map(Some),
            BucketState::Deleting { since_ms, .. } => {
                let abandoned_ms = since_ms.saturating_add(self.coordinator.limits.deletion_abandoned_ms);
                if self.coordinator.now_ms() < abandoned_ms {
                    return Ok(None);
                }
                let mut row = stored.row;
                row.bucket.state = BucketState::Active;
                match self.swap_bucket(stored.op, self.coordinator.fresh_op(), row).await? {
                    Some(ballot) => self.open_gate(id, open_state, ballot).await.map(Some),
                    None => Ok(None),
                }
            }
        }
    }

    async fn open_gate(&self, id: BucketId, open_state: Gate, ballot: Stamp) -> Result<BucketStatus, StoreError> {
        let (index_result, items_result) =
            tokio::join!(self.set_gate(id, open_state, ballot), self.set_item_gates(id, false, ballot));
        match index_result.and(items_result) {
            // If a newer gate rejected this one, the next check sees it.
            Ok(()) | Err(ClusterError::Unknown) => Ok(BucketStatus::Active),
            Err(error) => Err(write_failed(error)),
        }
    }

    /// Writes the gates of all shards. `ballot` is that of the bucket row from which `gate` was derived. This node has
    /// read or written that row, so its cached list of the bucket's shards is at least as new.
    #[boxed]
    pub(super) async fn set_gate(&self, id: BucketId, gate: Gate, ballot: Stamp) -> Result<(), ClusterError> {
        let shards = self.coordinator.shard_maps.of(id).gates().into_iter();
        let writes: Vec<_> = shards.map(|shard| self.set_shard_gate(shard, gate, ballot)).collect();
        let results: Vec<_> = stream::iter(writes).buffer_unordered(CONCURRENT_GATES).collect().await;
        results.into_iter().collect()
    }

    async fn set_shard_gate(&self, shard: ShardId, gate: Gate, ballot: Stamp) -> Result<(), ClusterError> {
        let target = Target::of(BucketIndex::from_id(shard).gate());
        let content = Content::Value(Row::Gate(gate));
        let op = if gate.is_versioned() { GATE_OP } else { self.coordinator.fresh_op() };
        self.coordinator.write_row_under(&target, op, content, ballot).await.map(|_| ())
    }
}

impl Gatekeeper for Buckets {
    fn behind_gate(&self, bucket: BucketId) -> Boxed<'_, GatedRow> {
        Box::pin(async move {
            match self.reopen_gate(bucket).await {
                Ok(Some(BucketStatus::Deleted)) => GatedRow::BucketGone,
                Ok(Some(BucketStatus::Active) | None) | Err(_) => GatedRow::BucketThere,
            }
        })
    }
}
