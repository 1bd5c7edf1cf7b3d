//! Keeps writes out of a deleted bucket whose closed [gates](trellis_spec::gate) a forced layout may have lost.
//!
//! A [forced layout](trellis_spec::layout::Forced) can roll back the partition of a gate while the bucket's row still
//! records the deletion. The [reconciliation](trellis_spec::recovery) closes such gates again, or aborts the deletion
//! if it is not decided yet. Until then, writes check the bucket's row instead.

use futures_util::future::join_all;
use trellis_cluster::{GATE_OP, Target};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_spec::gate::Gate;
use trellis_spec::recovery::{GateRepair, Recovery};
use trellis_spec::register::Content;
use trellis_spec::row::{Address, BucketState, Row};

use super::row::BucketRow;
use super::versioning::open_gate;
use super::{Buckets, StoredBucket};
use crate::common::ids::bucket_id;
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::write_failed;

impl Buckets {
    /// Fails if the bucket is not active and its gates may not show that. Returns the argument for
    /// [`Self::confirm_write`].
    pub(crate) async fn admit_write(&self, bucket: &BucketInfo) -> Result<Recovery, StoreError> {
        let recovery = self.coordinator.recovery.now();
        if !recovery.trusts_gates::<NodeRules>() {
            self.require_active(bucket).await?;
        }
        Ok(recovery)
    }

    /// Fails if a write that the replicas have accepted must not be acknowledged, because a layout was forced since
    /// [`Self::admit_write`] returned `at_start`, and the bucket is not active.
    pub(crate) async fn confirm_write(&self, bucket: &BucketInfo, at_start: Recovery) -> Result<(), StoreError> {
        if at_start.gates_persist::<NodeRules>(self.coordinator.recovery.now()) {
            Ok(())
        } else {
            (self.require_active(bucket).await).map_err(|_| StoreError::OutcomeUnknown)
        }
    }

    #[boxed]
    async fn require_active(&self, bucket: &BucketInfo) -> Result<(), StoreError> {
        match self.active_bucket(bucket_id(bucket)).await {
            Err(StoreError::NoSuchBucket) => Err(self.deleted_error(bucket).await),
            result => result.map(drop),
        }
    }

    /// Applies the [`GateRepair`] that the bucket needs, if any. The surviving data must not contradict its row.
    #[boxed]
    pub(super) async fn repair_closed_gates(&self, stored: &StoredBucket) -> Result<(), StoreError> {
        let Some(repair) = GateRepair::of::<NodeRules>(&stored.row.bucket.state) else {
            return Ok(());
        };
        let gates = self.damaged_gates(&stored.row);
        match repair {
            _ if gates.is_empty() => Ok(()),
            GateRepair::AbortDeletion => self.abort_deletion(stored).await,
            GateRepair::Close => {
                let mut writes = Vec::new();
                for (target, gate) in &gates {
                    let content = Content::Value(Row::Gate(*gate));
                    writes.push(self.coordinator.write_row(target, GATE_OP, content, u64::MAX));
                }
                let mut results = join_all(writes).await.into_iter();
                results.try_for_each(|result| result.map(drop)).map_err(write_failed)
            }
        }
    }

    /// The bucket's gates in the partitions that may have been rolled back, each with its closed state.
    fn damaged_gates(&self, row: &BucketRow) -> Vec<(Target, Gate)> {
        let id = row.bucket.id;
        let closed = open_gate(&row.settings).combined(Gate::Closed);
        let shards = self.coordinator.shard_maps.of(id).gates().into_iter();
        let mut gates = Vec::from_iter(shards.map(|shard| (BucketIndex::from_id(shard).gate(), closed)));
        if row.has_items() {
            let places = self.coordinator.item_places(id).into_iter();
            gates.extend(places.map(|(shard, _)| (Address::item_gate(id, shard), Gate::Closed)));
        }
        gates.retain(|(address, _)| self.coordinator.is_damaged(&address.placement));
        gates.into_iter().map(|(address, gate)| (Target::of(address), gate)).collect()
    }

    async fn abort_deletion(&self, stored: &StoredBucket) -> Result<(), StoreError> {
        let mut row = stored.row.clone();
        row.bucket.state = BucketState::Active;
        let ballot = self.swap_bucket(stored.op, self.coordinator.fresh_op(), row).await?;
        let id = stored.row.bucket.id;
        let gate = open_gate(&stored.row.settings);
        self.open_gates(id, gate, ballot.ok_or(StoreError::SlowDown)?).await;
        Ok(())
    }
}
