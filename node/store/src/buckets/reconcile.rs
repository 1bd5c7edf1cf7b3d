//! Reconciles the row of one bucket with the data that has survived a forced layout ([`trellis_spec::recovery`]).
//!
//! The data shows what the row must contain: the [gates](trellis_spec::gate) record versioning, the
//! [fences](trellis_spec::shard::Fence) record the shard map, and items and locked versions prove the features that
//! they need. A *survey* is a quorum read of all gates and fences.
//!
//! The *survivors* are the facts that the surviving data proves.

use std::sync::Arc;

use trellis_cluster::item_keys::ItemRange;
use trellis_cluster::shards::{ShardClient, Survey, rebuild};
use trellis_cluster::{Contention, ItemClient, Target};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_s3api::settings::versioning::{ObjectLock, Versioning};
use trellis_s3api::settings::{Setting, SettingsChange};
use trellis_s3api::store::items::KeyRange;
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::recovery::{BucketRecord, Survivors, fences_to_restore};
use trellis_spec::register::Content;
use trellis_spec::row::{Address, Bucket, BucketId, BucketState, Guard, Placement, Swap};
use trellis_spec::shard::{Change, Fence, ShardId, ShardMap, Stage};
use trellis_spec::stamp::Stamp;

use super::row::BucketRow;
use super::shards::map_of;
use super::versioning::open_gate;
use super::{Buckets, StoredBucket};
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::{read_failed, write_failed};

impl Buckets {
    /// Makes the bucket's row agree with `survey`, which must have been read before this call, and restores its fences
    /// and gates. `may_hide_items` is whether the row may have lost the flag that shows that the bucket has K2V items.
    /// After an error, the caller needs a new survey.
    #[boxed]
    pub async fn reconcile(&self, id: BucketId, survey: &Survey, may_hide_items: bool) -> Result<(), StoreError> {
        let stored = match self.stored_bucket(id).await? {
            Some(stored) => stored,
            None if survey.fences(id).is_empty() => return Ok(()),
            None => self.recreate_row(id).await?,
        };
        if stored.row.bucket.state == BucketState::Deleted {
            return self.repair_closed_gates(&stored).await;
        }
        let map = map_of(&stored)?;
        let fences = survey.fences(id);
        let newest_fences = map.newest_fences(&fences);
        let mut survivors = Survivors { gates: survey.item_gates(id), ..Survivors::default() };
        survivors.has_items = !survivors.gates.is_empty();
        if may_hide_items && !survivors.has_items && !stored.row.has_items() {
            // If a client writes the first item meanwhile, it changes the row, and the swap fails.
            survivors.has_items = self.has_live_item(id).await?;
        }
        let gates = newest_fences.iter().flat_map(|fence| survey.shard_gates(fence.shard));
        survivors.gates.extend(gates);
        let record = record_of(&stored);
        let repaired_record = record.reconciled::<NodeRules>(&survivors);
        let gate = repaired_record.unwrap_or(record).inherited_gate(&stored.row.bucket.state);
        let rebuilt_map = rebuild(&self.coordinator, &map, &fences, gate).await;
        let rebuilt_map = rebuilt_map.map_err(read_failed)?;
        // Only the map of an active bucket can change, and writing the row makes it active.
        let must_activate = stored.row.bucket.state != BucketState::Active && self.must_join(&map);
        if repaired_record.is_none() && rebuilt_map.is_none() && !must_activate {
            self.repair_closed_gates(&stored).await?;
        }
        self.repair_row(stored, &survivors, rebuilt_map.as_ref().or(must_activate.then_some(&map))).await?;
        self.restore_fences(rebuilt_map.unwrap_or(map), &newest_fences).await
    }

    /// Enables Object Lock in a bucket that has a locked version, unless its row shows that already.
    #[boxed]
    pub(crate) async fn restore_object_lock(&self, id: BucketId) -> Result<(), StoreError> {
        let survivors = Survivors { has_locks: true, ..Survivors::default() };
        match self.stored_bucket(id).await? {
            Some(stored) if stored.row.bucket.state != BucketState::Deleted => {
                self.repair_row(stored, &survivors, None).await
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Recreates the lost row of a bucket that has been split into shards. No name points to the row, so no client sees
    /// it, but its shard map routes data migration and garbage collection to the surviving shards.
    async fn recreate_row(&self, id: BucketId) -> Result<StoredBucket, StoreError> {
        let row = BucketRow::new(Bucket {
            id,
            name: format!("lost-{}", hex(&id.0)),
            created_ms: self.coordinator.now_ms(),
            owner: String::new(),
            grants: Default::default(),
            shards: BucketIndex::SHARDS,
            state: BucketState::Active,
        });
        let swap = Swap { guard: Guard::Absent, content: Content::Value(row.write()) };
        let target = Target::of(Address::bucket(id));
        let op = self.coordinator.fresh_op();
        let swap_result = self.coordinator.swap_row(&target, op, swap, u64::MAX).await;
        swap_result.map_err(write_failed)?;
        self.stored_bucket(id).await?.ok_or(StoreError::SlowDown)
    }

    async fn has_live_item(&self, id: BucketId) -> Result<bool, StoreError> {
        let mut range = ItemRange::new(id.0.to_vec(), &KeyRange::default());
        loop {
            let page = ItemClient::new(&self.coordinator).read_index(&range, 1).await;
            let page = page.map_err(|error| StoreError::Unavailable(format!("cannot read K2V items: {error}")))?;
            match page.next {
                Some(next) if page.entries.is_empty() => range.advance_to(next),
                Some(_) | None => return Ok(!page.entries.is_empty()),
            }
        }
    }

    /// Replaces the row if the survivors contradict it or there is a new `map`, and writes the gates that follow from
    /// it.
    async fn repair_row(
        &self,
        stored: StoredBucket,
        survivors: &Survivors,
        map: Option<&ShardMap>,
    ) -> Result<(), StoreError> {
        let record = record_of(&stored);
        let StoredBucket { mut row, op, ballot } = stored;
        let id = row.bucket.id;
        let gate = record.gate.gate;
        let next = record.reconciled::<NodeRules>(survivors);
        if next.is_none() && map.is_none() {
            let has_lost_gate = self.coordinator.shard_maps.of(id).gates().into_iter().any(|id| self.is_damaged(id));
            if has_lost_gate && gate.is_versioned() && row.bucket.state == BucketState::Active {
                self.open_gates(id, gate, ballot).await;
            }
            return Ok(());
        }
        let next = next.unwrap_or(record);
        let settings = row.settings.changed(&settings_change(record, next));
        row.settings = Arc::new(settings.ok_or(StoreError::EntityTooLarge)?);
        row.bucket.state = BucketState::Active;
        if next.has_items && !record.has_items {
            row = row.with_items();
        }
        if let Some(map) = map {
            row.set_shard_map(map);
        }
        let bucket = row.bucket.name.clone();
        self.raise_ballot_above(id, next.gate.ballot).await;
        let swap_result = self.swap_bucket(op, self.coordinator.fresh_op(), row).await;
        self.evict_bucket(id);
        let ballot = swap_result?.ok_or(StoreError::SlowDown)?;
        tracing::warn!(
            bucket,
            shard_map = map.is_some(),
            versioning = next.gate.gate != gate,
            object_lock = next.has_object_lock != record.has_object_lock,
            k2v = next.has_items != record.has_items,
            "restored the metadata of a bucket that a forced layout had rolled back; check its other settings"
        );
        if ballot <= next.gate.ballot {
            return Err(StoreError::Unavailable("cannot raise the ballot of the bucket above its gates".to_owned()));
        }
        self.open_gates(id, next.gate.gate, ballot).await;
        Ok(())
    }

    /// Ensures that the next change of the bucket's row gets a ballot above `ballot`. The caller verifies the result.
    async fn raise_ballot_above(&self, id: BucketId, ballot: Stamp) {
        let coordinator = &self.coordinator;
        let address = Address::bucket(id);
        if ballot.time < coordinator.latest_us() {
            coordinator.stamp(ballot);
        } else {
            // Replicas accept a ballot whose time is in the future only if it proposes the row's newest value again
            // (*settling*).
            let place = coordinator.place_at(&address);
            (coordinator.settle(place, &address.key, ballot, Contention::Expected)).await;
        }
    }

    /// Opens the gates of the bucket's index and items. A failure is tolerated: a request that finds a closed gate
    /// reopens it, and replicas adopt a gate with versioning from the requests that carry it.
    pub(super) async fn open_gates(&self, id: BucketId, gate: Gate, ballot: Stamp) {
        let (index_result, items_result) =
            tokio::join!(self.set_gate(id, gate, ballot), self.set_item_gates(id, false, ballot));
        if let Err(error) = index_result.and(items_result) {
            tracing::debug!(%error, "failed to write the gates of a reconciled bucket");
        }
    }

    /// Writes the fences of `map` where they may be missing. If necessary, also advances the move in progress to its
    /// *joint* stage, in which both shards serve the range.
    async fn restore_fences(&self, mut map: ShardMap, newest_fences: &[Fence]) -> Result<(), StoreError> {
        loop {
            let client = ShardClient::new(&self.coordinator, &map);
            let mut watermark = Stamp::ZERO;
            for shard in fences_to_restore::<NodeRules>(&map, newest_fences) {
                watermark = watermark.max(client.fence(shard).await.map_err(read_failed)?);
            }
            if !self.must_join(&map) {
                return Ok(());
            }
            // The fences of the joint stage are stored too, so that another forced layout cannot undo it unnoticed.
            let result = self.change_shard_map(&map, Change::Join(watermark)).await?;
            map = result.map_err(|_| StoreError::SlowDown)?;
        }
    }

    /// Whether the destination of a move may have the only replicas of some rows. Requests see them only from the
    /// move's joint [stage](trellis_spec::shard::Stage) on, in which both shards serve the range.
    fn must_join(&self, map: &ShardMap) -> bool {
        let moving = map.current_move().filter(|moving| moving.stage == Stage::Copying);
        moving.is_some_and(|moving| self.is_damaged(moving.source))
    }

    fn is_damaged(&self, shard: ShardId) -> bool {
        self.coordinator.is_damaged(&Placement::Index(shard, 0))
    }
}

fn record_of(StoredBucket { row, ballot, .. }: &StoredBucket) -> BucketRecord {
    BucketRecord {
        gate: GateState { gate: open_gate(&row.settings), ballot: *ballot },
        has_object_lock: row.settings.object_lock().is_some(),
        has_items: row.has_items(),
    }
}

fn settings_change(old: BucketRecord, new: BucketRecord) -> SettingsChange {
    let mut change = SettingsChange::new();
    if new.gate.gate != old.gate.gate {
        let versioning = if new.gate.gate == Gate::Suspended { Versioning::Suspended } else { Versioning::Enabled };
        change.insert(Setting::Versioning, versioning.document());
    }
    if new.has_object_lock != old.has_object_lock {
        change.insert(Setting::ObjectLock, Some(ObjectLock::default().document()));
    }
    change
}
