//! Deletes a bucket by executing the steps of `trellis_spec::gate::Deletion`.
//!
//! Only objects, versions, delete markers and live K2V values prevent the deletion. Incomplete multipart uploads are
//! deleted with the bucket, and the garbage collector reclaims the space of their parts
//! (`trellis_spec::block::Dead::with_bucket`).
//!
//! A deletion *claims* the bucket by recording itself in the bucket's row. It then closes the bucket's
//! [gates](trellis_spec::gate), so that replicas reject writes, checks that the bucket is empty, and records its
//! decision in the row. To *settle* a row is to have a quorum accept its newest value again.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use futures_util::future::join_all;
use trellis_cluster::item_keys::ItemRange;
use trellis_cluster::{ClusterError, ItemClient, Target, recorded};
use trellis_env::seeded::NodeRules;
use trellis_env::{Boxed, boxed};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::items::KeyRange;
use trellis_spec::gate::{
    Contents, DeletionDecision, DeletionInput, DeletionOutcome, DeletionStep, Emptiness, GateOutcome, GateState,
    SwapOutcome, Table, may_decide,
};
use trellis_spec::listing::ReplyFilter;
use trellis_spec::recovery::Recovery;
use trellis_spec::register::{Content, OpId};
use trellis_spec::row::{Address, BucketId, BucketState, Guard, RowKey, Swap};
use trellis_spec::stamp::Stamp;

use super::versioning::open_gate;
use super::{Buckets, replacement};
use crate::common::ids::bucket_id;
use crate::common::index::BucketIndex;
use crate::common::support::{CoordinatorExt, require_reconciled};
use crate::{read_failed, write_failed};

/// The maximum number of *unconfirmed* rows, which only a minority of replicas holds, that are settled after they have
/// made a deletion fail.
const UNCONFIRMED_MAX: usize = 8;

/// Why a deletion did not change the bucket's row.
enum NoSwap {
    /// The deletion no longer holds its claim.
    Lost,
    Failed(StoreError),
}

impl From<StoreError> for NoSwap {
    fn from(error: StoreError) -> Self {
        NoSwap::Failed(error)
    }
}

impl From<ClusterError> for NoSwap {
    fn from(error: ClusterError) -> Self {
        NoSwap::Failed(write_failed(error))
    }
}

impl Buckets {
    /// Deletes a bucket if it is empty.
    #[boxed]
    pub(crate) async fn remove_bucket(&self, bucket: &BucketInfo) -> Result<(), StoreError> {
        require_reconciled(&self.coordinator).await?;
        let id = bucket_id(bucket);
        let recovery = self.coordinator.recovery.now();
        let mut deletion = pin!(self.run_deletion(id, recovery));
        // A forced layout may lose the closed gates. It is checked on both sides of every poll, so that the deletion
        // neither continues under that layout nor reports success.
        let is_interrupted = || !recovery.gates_persist::<NodeRules>(self.coordinator.recovery.now());
        poll_fn(|context| {
            let progress = (!is_interrupted()).then(|| deletion.as_mut().poll(context));
            (progress.filter(|_| !is_interrupted())).unwrap_or(Poll::Ready(Err(StoreError::OutcomeUnknown)))
        })
        .await?;
        self.cache.remove(&bucket.name);
        let buckets = self.clone();
        let bucket = bucket.clone();
        let release = async move { buckets.release_name(&bucket, id).await };
        self.coordinator.env.spawner.spawn("release a name", Box::pin(release));
        Ok(())
    }

    /// Executes the steps of the deletion. `recovery` is the state of the recovery from forced layouts at its start.
    async fn run_deletion(&self, id: BucketId, recovery: Recovery) -> Result<(), StoreError> {
        let deletion_op = self.coordinator.fresh_op();
        let mut deletion = recorded::deletion(self.coordinator.replica.recorder(), id);
        let mut unconfirmed = Vec::new();
        // The layout versions of the bucket's shards. If they change, the gates must be closed on the new replicas too.
        let current_views = || {
            let shards = self.coordinator.shard_maps.of(id).gates().into_iter();
            let index_views = shards.map(|shard| self.coordinator.place(&BucketIndex::from_id(shard).placement()).view);
            let item_places = self.coordinator.item_places(id).into_iter().filter(|_| self.marked.contains(id));
            item_places.map(|(_, place)| place.view).chain(index_views).collect::<Vec<_>>()
        };
        let mut views_at_close = current_views();
        let mut step = deletion.step();
        let mut contents = Contents::default();
        loop {
            let input = match step {
                DeletionStep::Claim => {
                    let outcome;
                    (outcome, contents) = self.claim_bucket(id, deletion_op).await?;
                    DeletionInput::Swapped(outcome)
                }
                DeletionStep::SetGate(state) => {
                    views_at_close = current_views();
                    DeletionInput::Gate(self.write_gates(id, contents, state).await?)
                }
                DeletionStep::List(ballot) => match self.find_contents(id, contents, ballot).await {
                    Ok(Some(rows)) => {
                        unconfirmed = rows;
                        DeletionInput::Listed(Emptiness::Live)
                    }
                    Ok(None) => DeletionInput::Listed(Emptiness::Empty),
                    Err(_) if current_views() != views_at_close => DeletionInput::View,
                    Err(error) => return Err(error),
                },
                DeletionStep::Decide(decision) => {
                    DeletionInput::Swapped(self.decide_bucket(id, deletion_op, decision, recovery).await?)
                }
                DeletionStep::Done(DeletionOutcome::Deleted) => return Ok(()),
                DeletionStep::Done(DeletionOutcome::NotEmpty) => {
                    self.settle_unconfirmed(id, unconfirmed).await;
                    return Err(StoreError::BucketNotEmpty);
                }
                DeletionStep::Done(DeletionOutcome::Overtaken) => return Err(StoreError::SlowDown),
            };
            step = deletion.on(input);
        }
    }

    /// Claims the bucket for the deletion `deletion_op`. Also returns what the bucket can contain.
    async fn claim_bucket(&self, id: BucketId, deletion_op: OpId) -> Result<(SwapOutcome, Contents), StoreError> {
        let mut contents = Contents::default();
        let claim = async {
            let mut stored = self.stored_bucket(id).await?.ok_or(StoreError::NoSuchBucket)?;
            if stored.row.bucket.state == BucketState::Deleted {
                return Err(StoreError::NoSuchBucket.into());
            }
            stored.row.claim(deletion_op, self.coordinator.now_ms());
            contents = Contents { open_gate: open_gate(&stored.row.settings), has_items: stored.row.has_items() };
            Ok(replacement(stored.op, stored.row))
        };
        let outcome = self.swap_when(id, deletion_op, Box::pin(claim)).await?;
        Ok((outcome, contents))
    }

    /// Records the decision in the bucket's row, unless another request has replaced this deletion's claim. `recovery`
    /// is the state of the recovery from forced layouts when the deletion started.
    async fn decide_bucket(
        &self,
        id: BucketId,
        deletion_op: OpId,
        decision: DeletionDecision,
        recovery: Recovery,
    ) -> Result<SwapOutcome, StoreError> {
        let record = async {
            let mut stored = self.stored_bucket(id).await?.ok_or(NoSwap::Lost)?;
            match stored.row.bucket.state {
                BucketState::Deleting { by: claimant, .. } if may_decide::<NodeRules>(claimant, deletion_op) => {}
                BucketState::Active | BucketState::Deleting { .. } | BucketState::Deleted => return Err(NoSwap::Lost),
            }
            stored.row.bucket.state = match decision {
                DeletionDecision::Active => BucketState::Active,
                // An operator has forced a layout, which may have lost the closed gates or hidden some contents.
                DeletionDecision::Deleted if !recovery.proves_absence::<NodeRules>(self.coordinator.recovery.now()) => {
                    return Err(NoSwap::Lost);
                }
                DeletionDecision::Deleted => BucketState::Deleted,
            };
            // The swap requires the claim that was just read, so it fails if another deletion has taken over.
            Ok(replacement(stored.op, stored.row))
        };
        self.swap_when(id, self.coordinator.fresh_op(), Box::pin(record)).await
    }

    /// Changes a bucket's row. The promises are collected while `change` reads the row.
    async fn swap_when(
        &self,
        id: BucketId,
        op: OpId,
        change: Boxed<'_, Result<Swap, NoSwap>>,
    ) -> Result<SwapOutcome, StoreError> {
        let target = Target::of(Address::bucket(id));
        match self.coordinator.swap_row_when(&target, op, u64::MAX, change).await {
            Ok(swapped) => Ok(self.ballot_of_swap(swapped).map_or(SwapOutcome::Lost, SwapOutcome::Under)),
            Err(NoSwap::Lost) => Ok(SwapOutcome::Lost),
            Err(NoSwap::Failed(error)) => Err(error),
        }
    }

    async fn write_gates(&self, id: BucketId, contents: Contents, state: GateState) -> Result<GateOutcome, StoreError> {
        let (index_result, items_result) = tokio::join!(
            self.set_gate(id, state.gate.combined(contents.open_gate), state.ballot),
            self.set_item_gates(id, state.gate.is_closed(), state.ballot)
        );
        match index_result.and(items_result) {
            Ok(()) => Ok(GateOutcome::Set),
            // Too few replicas accepted the gate: the others hold a newer one or are unreachable. Nothing is decided.
            Err(ClusterError::Unknown) => Ok(GateOutcome::Newer),
            Err(error) => Err(write_failed(error)),
        }
    }

    /// Searches for live contents on the replicas whose gates this deletion has closed. Returns `None` if the bucket is
    /// empty, and otherwise the rows found that are not on a majority.
    async fn find_contents(
        &self,
        id: BucketId,
        contents: Contents,
        ballot: Stamp,
    ) -> Result<Option<Vec<RowKey>>, StoreError> {
        let index = BucketIndex::from_id(id);
        for table in contents.tables::<NodeRules>() {
            let found = match table {
                Table::Objects => self.find_live_rows(index, index.objects_from(b""), ballot).await?,
                Table::Versions => self.find_live_rows(index, index.versions(), ballot).await?,
                Table::Items => {
                    let items = ItemClient::new(&self.coordinator).emptiness(id, ballot).await;
                    (items.map_err(read_failed)? == Emptiness::Live).then(Vec::new)
                }
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    async fn find_live_rows(
        &self,
        index: BucketIndex,
        table: RowKey,
        ballot: Stamp,
    ) -> Result<Option<Vec<RowKey>>, StoreError> {
        let mut span = index.span(table, self.coordinator.limits.scan_max_rows);
        loop {
            let listing = self.coordinator.list_unrepaired(&span, ReplyFilter::GateClosedUnder(ballot)).await;
            let page = listing.map_err(read_failed)?.page;
            if page.emptiness::<NodeRules>() == Emptiness::Live {
                let unconfirmed = page.live().filter(|(key, _)| page.suspects.contains(key));
                return Ok(Some(unconfirmed.map(|(key, _)| key.clone()).collect()));
            }
            match &page.bound {
                Some(bound) => span.from = bound.clone(),
                None => return Ok(None),
            }
        }
    }

    /// After a failed deletion, settles the blocking rows that only a minority holds.
    ///
    /// Such a row may be left over from an unacknowledged write, on a replica that is never among the first to reply to
    /// this node's listings. The bucket would then appear empty and still be impossible to delete.
    async fn settle_unconfirmed(&self, id: BucketId, unconfirmed: Vec<RowKey>) {
        let reads = unconfirmed.into_iter().take(UNCONFIRMED_MAX).map(|key| async move {
            let target = BucketIndex::from_id(id).row(key);
            // A row that cannot be settled now also blocks the next deletion, which retries this.
            let _ = self.coordinator.read_row_from_all(&target).await;
        });
        join_all(reads).await;
        if self.marked.contains(id) {
            // Reading the index repairs the partition keys on which the replicas disagree.
            let range = ItemRange::new(id.0.to_vec(), &KeyRange::default());
            let _ = ItemClient::new(&self.coordinator).read_index(&range, UNCONFIRMED_MAX).await;
        }
    }

    /// Releases the name, after the response. Until then, or if this fails, the next request that creates a bucket with the name takes it
    /// over.
    async fn release_name(&self, bucket: &BucketInfo, id: BucketId) {
        let Ok(Some((op, named_bucket))) = self.resolve_name(&bucket.name).await else {
            return;
        };
        if named_bucket == id {
            let swap = Swap { guard: Guard::WrittenBy(op), content: Content::Tombstone };
            let target = Target::of(Address::name(bucket.name.as_str()));
            if let Err(error) = self.coordinator.swap_row(&target, self.coordinator.fresh_op(), swap, u64::MAX).await {
                tracing::info!(%error, bucket = %bucket.name, "failed to release the name of a deleted bucket");
            }
        }
    }
}
