//! Tracks which buckets have K2V items.
//!
//! The first write of an item permanently *marks* the bucket's row. Only a marked bucket has item
//! [gates](trellis_spec::gate) to close when it is deleted, and item shards to query for its usage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use trellis_cluster::{ClusterError, GATE_OP, RecoveryState, Target, has_items};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_locks::RwLock;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_spec::gate::{Gate, admits_change};
use trellis_spec::layout::LayoutVersion;
use trellis_spec::register::Content;
use trellis_spec::row::{Address, BucketId, Row};
use trellis_spec::stamp::Stamp;

use super::Buckets;
use crate::common::ids::bucket_id;
use crate::common::support::CoordinatorExt;

/// The number of attempts to mark a bucket whose row others change at the same time.
const MARK_ATTEMPTS: usize = 5;

/// The marked buckets whose rows this node has read.
pub(super) struct MarkedBuckets {
    /// Each bucket with the value of [`RecoveryState::metadata_lost`] when its row was read. If an operator later
    /// forces a layout, the row may be rolled back and lose its mark, so the entry becomes invalid.
    ids: RwLock<BTreeMap<BucketId, LayoutVersion>>,
    recovery: Arc<RecoveryState>,
    /// Held while a bucket is being marked, so that concurrent first writes do not compete for its row.
    mark_lock: tokio::sync::Mutex<()>,
}

impl MarkedBuckets {
    pub(super) fn new(recovery: Arc<RecoveryState>) -> Self {
        MarkedBuckets { ids: RwLock::default(), recovery, mark_lock: tokio::sync::Mutex::default() }
    }

    /// Records that a bucket is marked, if its row shows that. A quorum must have returned the row.
    pub(super) fn observe(&self, row: &Row) {
        if let Some(bucket) = row.bucket().filter(|_| has_items(row)) {
            let mut ids = self.ids.write();
            ids.insert(bucket.id, self.recovery.metadata_lost());
        }
    }

    pub(super) fn contains(&self, id: BucketId) -> bool {
        let ids = self.ids.read();
        ids.get(&id).is_some_and(|cached| self.recovery.trusts_cache(*cached))
    }
}

impl Buckets {
    /// Whether an item may have been written to the bucket before this call.
    pub(crate) async fn may_have_items(&self, bucket: &BucketInfo) -> Result<bool, StoreError> {
        let id = bucket_id(bucket);
        if !self.marked.contains(id) && Box::pin(self.bucket_by_id(id)).await?.is_none() {
            return Err(Box::pin(self.deleted_error(bucket)).await);
        }
        Ok(self.marked.contains(id))
    }

    /// Marks the bucket, unless it is marked already.
    pub(crate) async fn allow_items(&self, bucket: &BucketInfo) -> Result<(), StoreError> {
        if self.marked.contains(bucket_id(bucket)) { Ok(()) } else { self.mark(bucket).await }
    }

    #[boxed]
    async fn mark(&self, bucket: &BucketInfo) -> Result<(), StoreError> {
        let id = bucket_id(bucket);
        let coordinator = &self.coordinator;
        let deadline = Duration::from_millis(coordinator.limits.request_deadline_ms);
        let guard = coordinator.env.timeout(deadline, self.marked.mark_lock.lock()).await;
        let _guard = guard.map_err(|_| StoreError::SlowDown)?;
        if self.marked.contains(id) {
            return Ok(());
        }
        for _ in 0..MARK_ATTEMPTS {
            let Some(stored) = self.stored_bucket(id).await? else {
                return Err(self.deleted_error(bucket).await);
            };
            if stored.row.has_items() {
                return Ok(());
            }
            if !admits_change::<NodeRules>(&stored.row.bucket.state) {
                return Err(self.closed_gate_error(bucket).await);
            }
            let marked_row = stored.row.with_items();
            match self.swap_bucket(stored.op, coordinator.fresh_op(), marked_row.clone()).await {
                Ok(Some(_)) => {
                    self.marked.observe(&marked_row.write());
                    return Ok(());
                }
                // The next read shows whether this attempt or that of another node succeeded.
                Ok(None) | Err(StoreError::OutcomeUnknown) => {}
                Err(error) => return Err(error),
            }
        }
        Err(StoreError::SlowDown)
    }

    /// The subset of `ids` that is known to be marked.
    pub(super) fn marked_among(&self, ids: &[BucketId]) -> BTreeSet<BucketId> {
        ids.iter().copied().filter(|id| self.marked.contains(*id)).collect()
    }

    /// Writes the item gates of a marked bucket, under the ballot of the bucket's row that they reflect.
    #[boxed]
    pub(super) async fn set_item_gates(
        &self,
        id: BucketId,
        is_closed: bool,
        ballot: Stamp,
    ) -> Result<(), ClusterError> {
        if !self.marked.contains(id) {
            return Ok(());
        }
        let gate = if is_closed { Gate::Closed } else { Gate::Open };
        let shards: Vec<u16> = self.coordinator.item_places(id).into_iter().map(|(shard, _)| shard).collect();
        let writes = shards.into_iter().map(|shard| async move {
            let target = Target::of(Address::item_gate(id, shard));
            let content = Content::Value(Row::Gate(gate));
            self.coordinator.write_row_under(&target, GATE_OP, content, ballot).await
        });
        join_all(writes).await.into_iter().try_for_each(|result| result.map(drop))
    }
}
