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

/// What was found behind a closed gate.
pub(crate) enum BehindGate {
    /// The bucket is in use: try again.
    Open,
    /// It is gone.
    Gone,
}

impl Buckets {
    /// What was read of a bucket counts unless its gate was closed and it turns out to be gone. A majority of the gates
    /// of a deleted bucket is closed, so no quorum misses it.
    pub(crate) async fn check_gate(&self, bucket: &BucketInfo, gate: Gate) -> Result<(), StoreError> {
        match gate.is_closed() {
            false => Ok(()),
            // Boxed, or every read would carry room for it.
            true => match Box::pin(self.reopen(bucket)).await? {
                Some(BehindGate::Open) | None => Ok(()),
                Some(BehindGate::Gone) => Err(Box::pin(self.gone(bucket)).await),
            },
        }
    }

    /// A write was refused by closed gates: is the bucket gone, or was a deletion undone or abandoned? A minority may hold
    /// what was written, so if this cannot be found out, the outcome is unknown.
    pub(crate) async fn look_behind_gate(&self, bucket: &BucketInfo) -> Result<BehindGate, StoreError> {
        const LOOKS: u32 = 20;
        for _ in 0..LOOKS {
            match self.reopen(bucket).await {
                Ok(Some(behind)) => return Ok(behind),
                Ok(None) => self.coordinator.env.clock.sleep(Duration::from_millis(100)).await,
                Err(_) => break,
            }
        }
        Err(StoreError::OutcomeUnknown)
    }

    /// What to tell a client whose request ended at a closed gate and changed nothing. Seldom needed, so that its state lies
    /// on the heap, not in that of every request.
    pub(crate) fn kept_out<'a>(&'a self, bucket: &'a BucketInfo) -> Boxed<'a, StoreError> {
        Box::pin(async move {
            match self.look_behind_gate(bucket).await {
                Ok(BehindGate::Gone) => self.gone(bucket).await,
                Ok(BehindGate::Open) | Err(_) => StoreError::SlowDown,
            }
        })
    }

    /// The bucket that a request was about is gone. If its name stands for another one by now, the client shall ask
    /// again: what it found was out of date.
    pub(super) async fn gone(&self, bucket: &BucketInfo) -> StoreError {
        self.cache.remove(&bucket.name);
        match self.named(&bucket.name).await {
            Ok(Some((_, id))) if id != bucket_id(bucket) => StoreError::SlowDown,
            Ok(_) => StoreError::NoSuchBucket,
            Err(error) => error,
        }
    }

    /// The bucket is gone, and with it what was to be written there under this stamp or a later one. A client that was
    /// shown it before must not hear that it never was.
    pub(crate) async fn gone_with(&self, bucket: &BucketInfo, target: &Target, stamp: Stamp) -> StoreError {
        match self.coordinator.may_have_shown(target, stamp).await {
            true => StoreError::OutcomeUnknown,
            false => self.gone(bucket).await,
        }
    }

    /// Opens the gate of a bucket that is in use, undoing a deletion that was abandoned; nothing while one is at work.
    async fn reopen(&self, bucket: &BucketInfo) -> Result<Option<BehindGate>, StoreError> {
        self.cache.remove(&bucket.name);
        self.reopen_gate(bucket_id(bucket)).await
    }

    pub(super) async fn reopen_gate(&self, id: BucketId) -> Result<Option<BehindGate>, StoreError> {
        let recovery = &self.coordinator.recovery;
        if !recovery.now().allows_write::<NodeRules>(recovery.is_metadata_suspect()) {
            // The gate of a rolled-back row would replace a versioned one.
            return Ok(None);
        }
        let stored = self.stored_bucket(id).await?;
        let Some(stored) = stored else {
            return Ok(Some(BehindGate::Gone));
        };
        let open = open_gate(&stored.row.settings);
        match stored.row.bucket.state {
            BucketState::Deleted => Ok(Some(BehindGate::Gone)),
            BucketState::Active => self.open_gate(id, open, stored.ballot).await.map(Some),
            BucketState::Deleting { since_ms, .. } => {
                let abandoned_ms = since_ms.saturating_add(self.coordinator.limits.deletion_abandoned_ms);
                if self.coordinator.now_ms() < abandoned_ms {
                    return Ok(None);
                }
                let mut row = stored.row;
                row.bucket.state = BucketState::Active;
                match self.swap_bucket(stored.op, self.coordinator.fresh_op(), row).await? {
                    Some(ballot) => self.open_gate(id, open, ballot).await.map(Some),
                    None => Ok(None),
                }
            }
        }
    }

    async fn open_gate(&self, id: BucketId, open: Gate, ballot: Stamp) -> Result<BehindGate, StoreError> {
        let (index, items) = tokio::join!(self.set_gate(id, open, ballot), self.set_item_gates(id, false, ballot));
        match index.and(items) {
            // Refused by something newer: the next look will see it.
            Ok(()) | Err(ClusterError::Unknown) => Ok(BehindGate::Open),
            Err(error) => Err(write_failed(error)),
        }
    }

    /// Writes the gates of all shards under the ballot of the bucket row's state that they follow. This node has read or written
    /// that state, so its cached shard map is at least as new.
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
        let op = if gate.is_versioned() {
            GATE_OP
        } else {
            self.coordinator.fresh_op()
        };
        self.coordinator
            .write_under(&target, op, content, ballot)
            .await
            .map(|_| ())
    }
}

impl Gatekeeper for Buckets {
    fn behind_gate(&self, bucket: BucketId) -> Boxed<'_, GatedRow> {
        Box::pin(async move {
            match self.reopen_gate(bucket).await {
                Ok(Some(BehindGate::Gone)) => GatedRow::BucketGone,
                Ok(Some(BehindGate::Open) | None) | Err(_) => GatedRow::BucketThere,
            }
        })
    }
}
