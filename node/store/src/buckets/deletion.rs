//! Deleting a bucket: carries out the steps of `trellis_spec::gate::Deletion`.
//!
//! Only objects, versions, delete markers and live K2V values keep a bucket from being deleted. Uploads that nobody completed
//! go with it, and the collector gives the space of their parts back (`trellis_spec::block::Dead::with_bucket`).

use futures_util::future::join_all;
use trellis_cluster::item_keys::ItemRange;
use trellis_cluster::{ClusterError, ItemClient, Target, watched};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::store::items::KeyRange;
use trellis_spec::gate::{
    DeletionInput, DeletionOutcome, DeletionStep, Emptiness, Fate, Gate, GateState, Held, Swapped, may_decide,
};
use trellis_spec::listing::Counted;
use trellis_spec::recovery::Recovery;
use trellis_spec::register::{Content, OpId};
use trellis_spec::row::{Address, BucketId, BucketState, Guard, RowKey, Swap};
use trellis_spec::stamp::Stamp;

use super::Buckets;
use super::row::BucketRow;
use super::versioning::open_gate;
use crate::common::ids::bucket_id;
use crate::common::index::BucketIndex;
use crate::common::support::{CoordinatorExt, require_reconciled};
use crate::{read_failed, write_failed};

/// Rows that one deletion settles because they stood in its way.
const UNCONFIRMED_MAX: usize = 8;

impl Buckets {
    /// Deletes a bucket without objects.
    #[boxed]
    pub(crate) async fn remove_bucket(&self, bucket: &BucketInfo) -> Result<(), StoreError> {
        let id = bucket_id(bucket);
        require_reconciled(&self.coordinator).await?;
        let (me, recovery) = (self.coordinator.fresh_op(), self.coordinator.recovery.now());
        let mut deletion = watched::deletion(self.coordinator.replica.recorder(), id);
        let mut doubtful = Vec::new();
        let view = || {
            let shards = self.coordinator.shard_maps.of(id).gates().into_iter();
            let index = shards.map(|shard| self.coordinator.place(&BucketIndex::from_id(shard).placement()).view);
            let items = self
                .coordinator
                .item_places(id)
                .into_iter()
                .filter(|_| self.marked.contains(id));
            items.map(|(_, place)| place.view).chain(index).collect::<Vec<_>>()
        };
        let mut closed_under = view();
        let (mut step, mut open) = (deletion.step(), Gate::Open);
        loop {
            let input = match step {
                DeletionStep::Claim => {
                    let claimed;
                    (claimed, open) = self.claim_bucket(id, me).await?;
                    DeletionInput::Swapped(claimed)
                }
                DeletionStep::SetGate(state) => {
                    closed_under = view();
                    DeletionInput::Gate(self.hold_gate(id, open, state).await?)
                }
                DeletionStep::List(ballot) => match self.find_contents(id, open, ballot).await {
                    Ok(Some(rows)) => {
                        doubtful = rows;
                        DeletionInput::Listed(Emptiness::Live)
                    }
                    Ok(None) => DeletionInput::Listed(Emptiness::Empty),
                    Err(_) if view() != closed_under => DeletionInput::View,
                    Err(error) => return Err(error),
                },
                DeletionStep::Decide(fate) => DeletionInput::Swapped(self.decide_bucket(id, me, fate, recovery).await?),
                DeletionStep::Done(DeletionOutcome::Deleted) => break,
                DeletionStep::Done(DeletionOutcome::NotEmpty) => {
                    self.settle_unconfirmed(id, doubtful).await;
                    return Err(StoreError::BucketNotEmpty);
                }
                DeletionStep::Done(DeletionOutcome::Overtaken) => return Err(StoreError::SlowDown),
            };
            step = deletion.on(input);
        }
        self.cache.remove(&bucket.name);
        self.free_name(bucket, id).await;
        Ok(())
    }

    /// Also returns the bucket's gate while it is open. Its settings cannot change as long as the claim holds.
    async fn claim_bucket(&self, id: BucketId, me: OpId) -> Result<(Swapped, Gate), StoreError> {
        let mut stored = self.stored_bucket(id).await?.ok_or(StoreError::NoSuchBucket)?;
        if stored.row.bucket.state == BucketState::Deleted {
            return Err(StoreError::NoSuchBucket);
        }
        stored.row.claim(me, self.coordinator.now_ms());
        let open = open_gate(&stored.row.settings);
        Ok((self.swapped(stored.op, me, stored.row).await?, open))
    }

    /// `recovery` is the state at the start of the deletion.
    async fn decide_bucket(
        &self,
        id: BucketId,
        me: OpId,
        fate: Fate,
        recovery: Recovery,
    ) -> Result<Swapped, StoreError> {
        let Some(mut stored) = self.stored_bucket(id).await? else {
            return Ok(Swapped::Lost);
        };
        match stored.row.bucket.state {
            BucketState::Deleting { by, .. } if may_decide::<NodeRules>(by, me) => {}
            BucketState::Active | BucketState::Deleting { .. } | BucketState::Deleted => return Ok(Swapped::Lost),
        }
        stored.row.bucket.state = match fate {
            Fate::Active => BucketState::Active,
            // A forced layout may have lost the closed gates, or hidden some contents.
            Fate::Deleted if !recovery.proves_absence::<NodeRules>(self.coordinator.recovery.now()) => {
                return Ok(Swapped::Lost);
            }
            Fate::Deleted => BucketState::Deleted,
        };
        // The guard names the claim that was just read: if another deletion takes over meanwhile, it fails.
        self.swapped(stored.op, self.coordinator.fresh_op(), stored.row).await
    }

    async fn swapped(&self, current: OpId, op: OpId, row: BucketRow) -> Result<Swapped, StoreError> {
        let ballot = self.swap_bucket(current, op, row).await?;
        Ok(ballot.map_or(Swapped::Lost, Swapped::Under))
    }

    async fn hold_gate(&self, id: BucketId, open: Gate, state: GateState) -> Result<Held, StoreError> {
        let (index, items) = tokio::join!(
            self.set_gate(id, state.gate.combined(open), state.ballot),
            self.set_item_gates(id, state.gate.is_closed(), state.ballot)
        );
        match index.and(items) {
            Ok(()) => Ok(Held::Set),
            // Too few took it: either something newer stands there, or they cannot be reached. Nothing is decided.
            Err(ClusterError::Unknown) => Ok(Held::Newer),
            Err(error) => Err(write_failed(error)),
        }
    }

    /// Looks for live objects, as replicas see them whose gate this deletion closed. If there are any, gives those of them
    /// that are not on a majority.
    async fn find_contents(&self, id: BucketId, open: Gate, ballot: Stamp) -> Result<Option<Vec<RowKey>>, StoreError> {
        let index = BucketIndex::from_id(id);
        let found = match self.find_live_rows(index, index.objects_from(b""), ballot).await? {
            None if open.is_versioned() => self.find_live_rows(index, index.versions(), ballot).await?,
            found => found,
        };
        if found.is_some() || !self.marked.contains(id) {
            return Ok(found);
        }
        let items = ItemClient::new(&self.coordinator).emptiness(id, ballot).await;
        Ok((items.map_err(read_failed)? == Emptiness::Live).then(Vec::new))
    }

    async fn find_live_rows(
        &self,
        index: BucketIndex,
        table: RowKey,
        ballot: Stamp,
    ) -> Result<Option<Vec<RowKey>>, StoreError> {
        let mut span = index.span(table, self.coordinator.limits.scan_max_rows);
        loop {
            let listed = self
                .coordinator
                .list_as_it_is(&span, Counted::GateClosedUnder(ballot))
                .await;
            let page = listed.map_err(read_failed)?.page;
            if page.emptiness::<NodeRules>() == Emptiness::Live {
                let doubtful = page.live().filter(|(key, _)| page.suspects.contains(key));
                return Ok(Some(doubtful.map(|(key, _)| key.clone()).collect()));
            }
            match &page.bound {
                Some(bound) => span.from = bound.clone(),
                None => return Ok(None),
            }
        }
    }

    /// Settles what stood in the way on few replicas, now that the bucket is in use again. It may be what is left of a
    /// write that nobody acknowledged, on a replica that is never among the first to answer a listing through this
    /// node: then the bucket would not be empty, and not show what is in it either.
    async fn settle_unconfirmed(&self, id: BucketId, doubtful: Vec<RowKey>) {
        let reads = doubtful.into_iter().take(UNCONFIRMED_MAX).map(|key| async move {
            let target = BucketIndex::from_id(id).row(key);
            // What cannot be settled now stands in the way of the next deletion too.
            let _ = self.coordinator.read_from_all(&target).await;
        });
        join_all(reads).await;
        if self.marked.contains(id) {
            // Reading the index repairs the partition keys on which the replicas disagree.
            let index = ItemRange::new(id.0.to_vec(), &KeyRange::default());
            let _ = ItemClient::new(&self.coordinator)
                .read_index(&index, UNCONFIRMED_MAX)
                .await;
        }
    }

    /// The name goes last; what fails here is made up for by the next request that creates a bucket of that name.
    async fn free_name(&self, bucket: &BucketInfo, id: BucketId) {
        let Ok(Some((op, named))) = self.named(&bucket.name).await else {
            return;
        };
        if named == id {
            let swap = Swap {
                guard: Guard::MadeBy(op),
                content: Content::Tombstone,
            };
            let target = Target::of(Address::name(bucket.name.as_str()));
            if let Err(error) = self
                .coordinator
                .swap(&target, self.coordinator.fresh_op(), swap, u64::MAX)
                .await
            {
                tracing::info!(%error, bucket = %bucket.name, "failed to release the name of a deleted bucket");
            }
        }
    }
}
