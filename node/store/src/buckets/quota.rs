//! Quotas: a write is refused that would make a bucket hold more than it may.
//!
//! What a bucket holds is asked of its replicas, before a long body is taken and when the object's row is about to be
//! written. Writes of this node that were let in and are not done are counted as well, so that together they do not pass
//! the quota. Where they leave too little room to be sure, writes take turns. What other nodes are writing at the same
//! moment is not known: by so much a quota can be passed.
//!
//! The parts of open multipart uploads count too ([`super::pending`]), except against the completion of an upload: that turns
//! parts into an object and needs no more space.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use trellis_cluster::{Coordinator, Target};
use trellis_s3api::bucket::{BucketId, BucketInfo};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::settings::quota::{Held, Quota};
use trellis_s3api::store::PartTarget;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Gate, Row};

use super::Buckets;
use super::pending::PendingParts;
use crate::common::ids::bucket_id;
use crate::common::index::BucketIndex;
use crate::read_failed;

/// Checks writes against the quotas of their buckets.
pub(crate) struct Quotas {
    pub(super) coordinator: Arc<Coordinator>,
    buckets: Arc<Buckets>,
    /// The writes in progress on this node, for each bucket with a quota.
    writes: Mutex<BTreeMap<BucketId, Weak<Writes>>>,
    parts: PendingParts,
}

/// A write that is checked against a quota.
#[derive(Debug, Clone, Copy)]
enum Write {
    /// An object or an annotation.
    Row(Held),
    /// The object that a multipart upload becomes.
    Completion(Held),
    /// A part that adds this many bytes to its upload.
    Part(u64),
}

/// The effect of a write on a bucket.
#[derive(Debug, Clone, Copy)]
struct Effect {
    /// The usage of the bucket, without parts.
    held: Held,
    /// What the write adds.
    more: Held,
    /// The number of unfinished uploads, if their parts must be counted.
    uploads: Option<u64>,
}

impl Effect {
    fn held_with(&self, part_bytes: u64) -> Held {
        self.held.plus(Held {
            objects: 0,
            bytes: part_bytes,
        })
    }
}

/// Those of one bucket.
#[derive(Debug, Default)]
struct Writes {
    /// Shared by writes that certainly have room; who may have none waits until it is alone.
    turns: Arc<RwLock<()>>,
    objects: AtomicU64,
    bytes: AtomicU64,
}

/// A write that has room, until it is done.
#[derive(Debug, Default)]
pub(crate) struct Admitted(#[expect(dead_code, reason = "it is kept for its end")] Option<Turn>);

#[derive(Debug)]
#[expect(dead_code, reason = "they are kept for their end")]
enum Turn {
    Shared(Reserved, OwnedRwLockReadGuard<()>),
    Alone(OwnedRwLockWriteGuard<()>, Arc<Writes>),
}

/// Room that a write takes up before replicas can tell of it.
#[derive(Debug)]
struct Reserved {
    writes: Arc<Writes>,
    more: Held,
}

impl Quotas {
    pub fn new(coordinator: Arc<Coordinator>, buckets: Arc<Buckets>) -> Self {
        Quotas {
            coordinator,
            buckets,
            writes: Mutex::default(),
            parts: PendingParts::default(),
        }
    }

    fn writes_to(&self, bucket: BucketId) -> Arc<Writes> {
        let mut buckets = self.writes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(writes) = buckets.get(&bucket).and_then(Weak::upgrade) {
            return writes;
        }
        buckets.retain(|_, writes| writes.strong_count() > 0);
        let writes = Arc::new(Writes::default());
        buckets.insert(bucket, Arc::downgrade(&writes));
        writes
    }
}

impl Writes {
    /// Takes up room, and says how much is taken up in all.
    fn reserve(self: Arc<Self>, more: Held) -> (Reserved, Held) {
        let all = Held {
            objects: self.objects.fetch_add(more.objects, Ordering::Relaxed) + more.objects,
            bytes: self.bytes.fetch_add(more.bytes, Ordering::Relaxed) + more.bytes,
        };
        (Reserved { writes: self, more }, all)
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.writes.objects.fetch_sub(self.more.objects, Ordering::Relaxed);
        self.writes.bytes.fetch_sub(self.more.bytes, Ordering::Relaxed);
    }
}

impl Quotas {
    /// Refuses a body of so many bytes for which there is no room now. When it is there, it is judged again.
    pub(crate) async fn refuse_over_quota(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        size: Option<u64>,
    ) -> Result<(), StoreError> {
        let Some(bytes) = size.filter(|size| self.is_streamed(*size)) else {
            return Ok(());
        };
        let write = Write::Row(Held { objects: 1, bytes });
        self.admit_write(bucket, &BucketIndex::of(bucket).object(key), write)
            .await
            .map(drop)
    }

    /// Rejects a part of the announced size before its body is read. It replaces a part of `replaced` bytes.
    pub(crate) async fn reject_part_over_quota(
        &self,
        bucket: &BucketInfo,
        part: &PartTarget,
        size: Option<u64>,
        replaced: u64,
    ) -> Result<(), StoreError> {
        let Some(size) = size.filter(|size| self.is_streamed(*size)) else {
            return Ok(());
        };
        let (target, write) = (
            BucketIndex::of(bucket).object(&part.key),
            Write::Part(size.saturating_sub(replaced)),
        );
        self.admit_write(bucket, &target, write).await.map(drop)
    }

    /// Whether a body is too large to be stored in its row, so that an early check can save its transfer.
    fn is_streamed(&self, size: u64) -> bool {
        size > self.coordinator.limits.inline_max_bytes as u64
    }

    /// Lets an object of this size in, if there is room for it until its row is written.
    pub async fn admit(&self, bucket: &BucketInfo, key: &ObjectKey, size: u64) -> Result<Admitted, StoreError> {
        let new = Held {
            objects: 1,
            bytes: size,
        };
        self.admit_more(bucket, &BucketIndex::of(bucket).object(key), new).await
    }

    /// The same for a row that counts for so much.
    pub(crate) async fn admit_more(
        &self,
        bucket: &BucketInfo,
        target: &Target,
        new: Held,
    ) -> Result<Admitted, StoreError> {
        self.admit_write(bucket, target, Write::Row(new)).await
    }

    /// Whether the bucket has a quota.
    pub(crate) async fn applies_to(&self, bucket: &BucketInfo) -> Result<bool, StoreError> {
        Ok(!Quota::of(&*self.buckets.settings_at_hand(bucket).await?).is_none())
    }

    /// Reserves space for writes of K2V items that add so much to the bucket.
    pub(crate) async fn admit_items(&self, bucket: &BucketInfo, growth: Held) -> Result<Admitted, StoreError> {
        // The gate stands in for the row that a write replaces, because it counts for nothing.
        self.admit_more(bucket, &Target::of(BucketIndex::of(bucket).gate()), growth)
            .await
    }

    /// Reserves space for the object that a multipart upload becomes.
    pub(crate) async fn admit_completed(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        bytes: u64,
    ) -> Result<Admitted, StoreError> {
        let write = Write::Completion(Held { objects: 1, bytes });
        self.admit_write(bucket, &BucketIndex::of(bucket).object(key), write)
            .await
    }

    /// Reserves space for a part that replaces one of `replaced` bytes, until its row is written.
    pub(crate) async fn reserve_part(
        &self,
        bucket: &BucketInfo,
        part: &PartTarget,
        size: u64,
        replaced: u64,
    ) -> Result<Admitted, StoreError> {
        let (target, more) = (BucketIndex::of(bucket).object(&part.key), size.saturating_sub(replaced));
        let admitted = self.admit_write(bucket, &target, Write::Part(more)).await?;
        self.parts.add(bucket.id, more);
        Ok(admitted)
    }

    async fn admit_write(&self, bucket: &BucketInfo, target: &Target, write: Write) -> Result<Admitted, StoreError> {
        let quota = Quota::of(&*self.buckets.settings_at_hand(bucket).await?);
        if quota.is_none() {
            return Ok(Admitted::default());
        }
        // Boxed, so that writes to buckets without a quota do not carry its state.
        Box::pin(self.admit_within(&quota, bucket, target, write)).await
    }

    async fn admit_within(
        &self,
        quota: &Quota,
        bucket: &BucketInfo,
        target: &Target,
        write: Write,
    ) -> Result<Admitted, StoreError> {
        let (writes, parts) = (self.writes_to(bucket.id), &self.parts);
        let shared = writes.turns.clone().read_owned().await;
        let effect = self.effect(quota, bucket, target, write).await?;
        quota.admits(effect.held, effect.more)?;
        let (reserved, all) = writes.clone().reserve(effect.more);
        let estimate = || parts.estimate(bucket.id, self.coordinator.env.clock.monotonic_with_suspend());
        let fits = |part_bytes| quota.admits(effect.held_with(part_bytes), all).is_ok();
        if effect.uploads.map_or(Some(0), |_| estimate()).is_some_and(fits) {
            return Ok(Admitted(Some(Turn::Shared(reserved, shared))));
        }
        // What others take up may be among what the bucket holds by now.
        drop((reserved, shared));
        let alone = writes.turns.clone().write_owned().await;
        let effect = self.effect(quota, bucket, target, write).await?;
        let fits = |part_bytes: &u64| quota.admits(effect.held_with(*part_bytes), effect.more).is_ok();
        // A write is only rejected on a new count, because the estimate may include uploads that have ended.
        let part_bytes = match (effect.uploads, estimate().filter(fits)) {
            (None, _) => 0,
            (Some(_), Some(estimate)) => estimate,
            (Some(uploads), None) => self.count_parts(parts, bucket, uploads).await,
        };
        quota.admits(effect.held_with(part_bytes), effect.more)?;
        Ok(Admitted(Some(Turn::Alone(alone, writes))))
    }

    /// What the bucket holds, and how much more that is with this row. Where no replica can tell, nothing is refused.
    async fn effect(
        &self,
        quota: &Quota,
        bucket: &BucketInfo,
        target: &Target,
        write: Write,
    ) -> Result<Effect, StoreError> {
        let ids = [bucket_id(bucket)];
        let with_items = self.buckets.marked_among(&ids);
        let usage = self
            .coordinator
            .usage_now_with_items(&ids, BucketIndex::SHARDS, &with_items);
        let (usage, found) = tokio::join!(usage, self.coordinator.read(target, Fetch::Head));
        let found = found.map_err(read_failed)?;
        // While versioning is enabled, a new version replaces nothing.
        let is_replaced = |row: &&Row| found.gate != Gate::Enabled || row.annotation().is_some();
        let replaced = found.live().filter(is_replaced).map(held_by).unwrap_or_default();
        let usage = usage.values().next().copied().unwrap_or_default();
        let mut held = Held {
            objects: usage.objects,
            bytes: usage.bytes,
        };
        let growth = |new: Held| Held {
            objects: new.objects.saturating_sub(replaced.objects),
            bytes: new.bytes.saturating_sub(replaced.bytes),
        };
        let (more, counts_parts) = match write {
            Write::Row(new) => (growth(new), usage.uploads > 0),
            Write::Completion(new) => (growth(new), false),
            Write::Part(bytes) => {
                // The upload may use the space of the object that it will replace.
                held.bytes = held.bytes.saturating_sub(replaced.bytes);
                let objects = 1_u64.saturating_sub(replaced.objects);
                (Held { objects, bytes }, true)
            }
        };
        let uploads = (counts_parts && more.bytes > 0 && quota.bytes.is_some()).then_some(usage.uploads);
        Ok(Effect { held, more, uploads })
    }
}

/// What a row counts for.
fn held_by(row: &Row) -> Held {
    let annotation = row.annotation().map(|annotation| &annotation.text);
    Held {
        objects: u64::from(row.object().is_some() || row.version().is_some()),
        bytes: row.object().or(annotation).map_or(0, |object| object.size),
    }
}
