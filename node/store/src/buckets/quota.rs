//! Quotas: rejects writes that would take a bucket over its limits.
//!
//! A bucket's usage is queried from its replicas just before the object's row is written, and also before a large body is
//! received, unless that body would have fitted at the last query. This node also counts its own admitted, unfinished writes, so that together they cannot exceed the
//! quota. If the remaining space may be insufficient, writes are serialised. Concurrent writes through other nodes are
//! not visible, so a quota can be exceeded by their size.
//!
//! The parts of open multipart uploads count too ([`super::pending`]), except against the completion of an upload: that
//! turns parts into an object and needs no more space.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use trellis_cluster::{Coordinator, Target};
use trellis_locks::Mutex;
use trellis_s3api::bucket::{BucketId, BucketInfo};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::settings::quota::{Quota, Usage};
use trellis_s3api::store::PartTarget;
use trellis_spec::register::Fetch;
use trellis_spec::row::{Gate, Row};

use super::Buckets;
use super::pending::PendingParts;
use crate::common::ids::bucket_id;
use crate::common::index::BucketIndex;
use crate::read_failed;

/// A larger body is always checked before it is received, because the round trip costs little beside its transfer.
const UNCHECKED_MAX_BYTES: u64 = 16 << 20;
/// The maximum number of buckets whose last usage is remembered.
const REMEMBERED_BUCKETS_MAX: usize = 10_000;

/// Checks writes against the quotas of their buckets.
pub(crate) struct Quotas {
    pub(super) coordinator: Arc<Coordinator>,
    buckets: Arc<Buckets>,
    /// The writes in progress on this node, for each bucket with a quota.
    writes: Mutex<BTreeMap<BucketId, Weak<BucketWrites>>>,
    parts: PendingParts,
    /// The usage of each bucket after the last write that was checked, without parts.
    last_usage: Mutex<BTreeMap<BucketId, Usage>>,
}

/// A write that is checked against a quota.
#[derive(Debug, Clone, Copy)]
enum Write {
    /// An object or an annotation.
    Row(Usage),
    /// The object that a multipart upload becomes.
    Completion(Usage),
    /// A part that adds this many bytes to its upload.
    Part(u64),
}

/// The effect of a write on a bucket.
#[derive(Debug, Clone, Copy)]
struct Effect {
    /// The usage of the bucket, without parts.
    current: Usage,
    /// What the write adds.
    growth: Usage,
    /// The number of unfinished uploads, if their parts must be counted.
    uploads: Option<u64>,
}

impl Effect {
    fn usage_with(&self, part_bytes: u64) -> Usage {
        self.current.plus(Usage { objects: 0, bytes: part_bytes })
    }
}

/// The admitted writes to one bucket that are in progress on this node.
#[derive(Debug, Default)]
struct BucketWrites {
    /// Held shared by writes that certainly fit, and exclusively by a write that may not.
    admission_lock: Arc<RwLock<()>>,
    objects: AtomicU64,
    bytes: AtomicU64,
}

/// The admission of a write, which must be held until the write finishes.
#[derive(Debug, Default)]
pub(crate) struct QuotaPermit(#[expect(dead_code, reason = "held only to be released on drop")] Option<QuotaGuard>);

#[derive(Debug)]
#[expect(dead_code, reason = "held only to be released on drop")]
enum QuotaGuard {
    Shared(Reservation, OwnedRwLockReadGuard<()>),
    Exclusive(OwnedRwLockWriteGuard<()>, Arc<BucketWrites>),
}

/// Space reserved for a write that the replicas' usage counters do not include yet.
#[derive(Debug)]
struct Reservation {
    writes: Arc<BucketWrites>,
    growth: Usage,
}

impl Quotas {
    pub(crate) fn new(coordinator: Arc<Coordinator>, buckets: Arc<Buckets>) -> Self {
        Quotas {
            coordinator,
            buckets,
            writes: Mutex::default(),
            parts: PendingParts::default(),
            last_usage: Mutex::default(),
        }
    }

    fn writes_to(&self, bucket: BucketId) -> Arc<BucketWrites> {
        let mut buckets = self.writes.lock();
        if let Some(writes) = buckets.get(&bucket).and_then(Weak::upgrade) {
            return writes;
        }
        buckets.retain(|_, writes| writes.strong_count() > 0);
        let writes = Arc::new(BucketWrites::default());
        buckets.insert(bucket, Arc::downgrade(&writes));
        writes
    }
}

impl BucketWrites {
    /// Reserves `growth`, and also returns the total of all reservations.
    fn reserve(self: Arc<Self>, growth: Usage) -> (Reservation, Usage) {
        let total_reserved = Usage {
            objects: self.objects.fetch_add(growth.objects, Ordering::Relaxed) + growth.objects,
            bytes: self.bytes.fetch_add(growth.bytes, Ordering::Relaxed) + growth.bytes,
        };
        (Reservation { writes: self, growth }, total_reserved)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.writes.objects.fetch_sub(self.growth.objects, Ordering::Relaxed);
        self.writes.bytes.fetch_sub(self.growth.bytes, Ordering::Relaxed);
    }
}

impl Quotas {
    /// Rejects an object of the declared size before its body is read. The quota is checked again once the body has
    /// arrived.
    pub(crate) async fn reject_over_quota(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        size: Option<u64>,
    ) -> Result<(), StoreError> {
        let Some(bytes) = self.size_to_check(bucket, size).await? else {
            return Ok(());
        };
        let write = Write::Row(Usage { objects: 1, bytes });
        self.admit_write(bucket, &BucketIndex::of(bucket).object(key), write).await.map(drop)
    }

    /// Rejects a part of the declared size before its body is read. `replaced_bytes` is the size of the part that it
    /// replaces.
    pub(crate) async fn reject_part_over_quota(
        &self,
        bucket: &BucketInfo,
        part: &PartTarget,
        size: u64,
        replaced_bytes: u64,
    ) -> Result<(), StoreError> {
        let target = BucketIndex::of(bucket).object(&part.key);
        let write = Write::Part(size.saturating_sub(replaced_bytes));
        self.admit_write(bucket, &target, write).await.map(drop)
    }

    /// The declared size of a body, if a check before it is read is likely to save its transfer.
    pub(crate) async fn size_to_check(
        &self,
        bucket: &BucketInfo,
        size: Option<u64>,
    ) -> Result<Option<u64>, StoreError> {
        let Some(bytes) = size.filter(|size| *size > self.coordinator.limits.inline_max_bytes as u64) else {
            return Ok(None);
        };
        let quota = Quota::from_settings(&*self.buckets.last_known_settings(bucket).await?);
        let growth = Usage { objects: 1, bytes: bytes.saturating_add(self.parts.last_count(bucket.id)) };
        let last_usage = self.last_usage.lock().get(&bucket.id).copied();
        let has_fitted = last_usage.is_some_and(|usage| quota.admits(usage, growth).is_ok());
        let needs_check = !quota.is_none() && (!has_fitted || bytes > UNCHECKED_MAX_BYTES);
        Ok(needs_check.then_some(bytes))
    }

    fn remember_usage(&self, bucket: BucketId, usage: Usage) {
        let mut last_usage = self.last_usage.lock();
        if last_usage.len() >= REMEMBERED_BUCKETS_MAX {
            last_usage.clear();
        }
        last_usage.insert(bucket, usage);
    }

    /// Reserves space for an object of this size, until its row is written.
    pub(crate) async fn admit(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        size: u64,
    ) -> Result<QuotaPermit, StoreError> {
        let row_usage = Usage { objects: 1, bytes: size };
        self.admit_row(bucket, &BucketIndex::of(bucket).object(key), row_usage).await
    }

    /// Reserves space for a row whose usage is `row_usage`.
    pub(crate) async fn admit_row(
        &self,
        bucket: &BucketInfo,
        target: &Target,
        row_usage: Usage,
    ) -> Result<QuotaPermit, StoreError> {
        self.admit_write(bucket, target, Write::Row(row_usage)).await
    }

    /// Whether the bucket has a quota.
    pub(crate) async fn applies_to(&self, bucket: &BucketInfo) -> Result<bool, StoreError> {
        Ok(!Quota::from_settings(&*self.buckets.last_known_settings(bucket).await?).is_none())
    }

    /// Reserves space for writes of K2V items that add `growth` to the bucket.
    pub(crate) async fn admit_items(&self, bucket: &BucketInfo, growth: Usage) -> Result<QuotaPermit, StoreError> {
        // This write replaces no row, so it names the bucket's gate row, an internal row whose usage is zero.
        self.admit_row(bucket, &Target::of(BucketIndex::of(bucket).gate()), growth).await
    }

    /// Reserves space for the object that a multipart upload becomes.
    pub(crate) async fn admit_completed(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        bytes: u64,
    ) -> Result<QuotaPermit, StoreError> {
        let write = Write::Completion(Usage { objects: 1, bytes });
        self.admit_write(bucket, &BucketIndex::of(bucket).object(key), write).await
    }

    /// Reserves space for a part until its row is written. `replaced_bytes` is the size of the part that it replaces.
    pub(crate) async fn reserve_part(
        &self,
        bucket: &BucketInfo,
        part: &PartTarget,
        size: u64,
        replaced_bytes: u64,
    ) -> Result<QuotaPermit, StoreError> {
        let target = BucketIndex::of(bucket).object(&part.key);
        let growth = size.saturating_sub(replaced_bytes);
        let permit = self.admit_write(bucket, &target, Write::Part(growth)).await?;
        self.parts.add(bucket.id, growth);
        Ok(permit)
    }

    async fn admit_write(&self, bucket: &BucketInfo, target: &Target, write: Write) -> Result<QuotaPermit, StoreError> {
        let quota = Quota::from_settings(&*self.buckets.last_known_settings(bucket).await?);
        if quota.is_none() {
            return Ok(QuotaPermit::default());
        }
        // The future is boxed, so that it does not enlarge the futures of writes to buckets without a quota.
        Box::pin(self.admit_within(&quota, bucket, target, write)).await
    }

    async fn admit_within(
        &self,
        quota: &Quota,
        bucket: &BucketInfo,
        target: &Target,
        write: Write,
    ) -> Result<QuotaPermit, StoreError> {
        let writes = self.writes_to(bucket.id);
        let parts = &self.parts;
        let shared_guard = writes.admission_lock.clone().read_owned().await;
        let effect = self.effect(quota, bucket, target, write).await?;
        quota.admits(effect.current, effect.growth)?;
        let (reservation, total_reserved) = writes.clone().reserve(effect.growth);
        let estimate = || parts.estimate(bucket.id, self.coordinator.env.clock.monotonic_with_suspend());
        let fits = |part_bytes| quota.admits(effect.usage_with(part_bytes), total_reserved).is_ok();
        if effect.uploads.map_or(Some(0), |_| estimate()).is_some_and(fits) {
            return Ok(QuotaPermit(Some(QuotaGuard::Shared(reservation, shared_guard))));
        }
        // The reservations of other writes may already be included in the usage, so check again without concurrent
        // writes.
        drop((reservation, shared_guard));
        let exclusive_guard = writes.admission_lock.clone().write_owned().await;
        let effect = self.effect(quota, bucket, target, write).await?;
        let fits = |part_bytes: &u64| quota.admits(effect.usage_with(*part_bytes), effect.growth).is_ok();
        // A write is rejected only after the parts were counted again, because the cached estimate may include uploads
        // that have since finished.
        let part_bytes = match (effect.uploads, estimate().filter(fits)) {
            (None, _) => 0,
            (Some(_), Some(estimate)) => estimate,
            (Some(uploads), None) => self.count_parts(parts, bucket, uploads).await,
        };
        quota.admits(effect.usage_with(part_bytes), effect.growth)?;
        Ok(QuotaPermit(Some(QuotaGuard::Exclusive(exclusive_guard, writes))))
    }

    /// The bucket's usage, and what the write adds to it. If no replica can report the usage, it is taken to be zero.
    async fn effect(
        &self,
        quota: &Quota,
        bucket: &BucketInfo,
        target: &Target,
        write: Write,
    ) -> Result<Effect, StoreError> {
        let ids = [bucket_id(bucket)];
        let with_items = self.buckets.marked_among(&ids);
        let usage = self.coordinator.usage_now(&ids, BucketIndex::SHARDS, &with_items);
        let (usage, found) = tokio::join!(usage, self.coordinator.read_row(target, Fetch::Metadata));
        let found = found.map_err(read_failed)?;
        // While versioning is enabled, a new version replaces nothing.
        let is_replaced = |row: &&Row| found.gate != Gate::Enabled || row.annotation().is_some();
        let replaced = found.live().filter(is_replaced).map(usage_of).unwrap_or_default();
        let usage = usage.values().next().copied().unwrap_or_default();
        let mut current = Usage { objects: usage.objects, bytes: usage.bytes };
        let growth_for = |row_usage: Usage| Usage {
            objects: row_usage.objects.saturating_sub(replaced.objects),
            bytes: row_usage.bytes.saturating_sub(replaced.bytes),
        };
        let (growth, counts_parts) = match write {
            Write::Row(row_usage) => (growth_for(row_usage), usage.uploads > 0),
            Write::Completion(row_usage) => (growth_for(row_usage), false),
            Write::Part(bytes) => {
                // The upload may use the space of the object that it will replace.
                current.bytes = current.bytes.saturating_sub(replaced.bytes);
                let objects = 1_u64.saturating_sub(replaced.objects);
                (Usage { objects, bytes }, true)
            }
        };
        self.remember_usage(bucket.id, current.plus(growth));
        let uploads = (counts_parts && growth.bytes > 0 && quota.bytes.is_some()).then_some(usage.uploads);
        Ok(Effect { current, growth, uploads })
    }
}

/// The contribution of a row to its bucket's usage.
fn usage_of(row: &Row) -> Usage {
    let annotation = row.annotation().map(|annotation| &annotation.text);
    Usage {
        objects: u64::from(row.object().is_some() || row.version().is_some()),
        bytes: row.object().or(annotation).map_or(0, |object| object.size),
    }
}
