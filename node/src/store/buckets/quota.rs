//! Quotas: a write is refused that would make a bucket hold more than it may.
//!
//! What a bucket holds is asked of its replicas, before a long body is taken and when the object's row is about to be
//! written. Writes of this node that were let in and are not done are counted as well, so that together they do not pass
//! the quota. Where they leave too little room to be sure, writes take turns. What other nodes are writing at the same
//! moment is not known: by so much a quota can be passed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use trellis_s3api::bucket::{BucketId, BucketInfo};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_s3api::settings::quota::{Held, Quota};
use trellis_spec::register::Fetch;
use trellis_spec::row::Row;

use crate::cluster::Target;
use crate::store::commit::{SHARDS, bucket_id, object_target};
use crate::store::{ClusterStore, read_failed};

/// Writes to the buckets with a quota that are under way at this node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Quotas(Arc<Mutex<BTreeMap<BucketId, Weak<Writes>>>>);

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
    fn of(&self, bucket: BucketId) -> Arc<Writes> {
        let mut buckets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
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

impl ClusterStore {
    /// Sets what a bucket may hold. Other nodes go by what was before for `limits.control_cache_ms`.
    pub async fn set_quota(&self, bucket: &BucketInfo, quota: &Quota) -> Result<(), StoreError> {
        self.set(bucket, &quota.change()).await
    }

    /// Refuses a body of so many bytes for which there is no room now. When it is there, it is judged again.
    pub(crate) async fn refuse_over_quota(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        size: Option<u64>,
    ) -> Result<(), StoreError> {
        // What travels in the row is there already.
        let is_long = |size: &u64| *size > self.coordinator.limits.inline_max_bytes as u64;
        let quota = Quota::of(&*self.settings_at_hand(bucket).await?);
        let Some(size) = size.filter(is_long).filter(|_| !quota.is_none()) else {
            return Ok(());
        };
        let new = Held {
            objects: 1,
            bytes: size,
        };
        let target = object_target(bucket, key);
        let (held, more) = self.held_and_more(bucket, &target, new).await?;
        Ok(quota.admits(held, more)?)
    }

    /// Lets an object of this size in, if there is room for it until its row is written.
    pub(crate) async fn admit(&self, bucket: &BucketInfo, key: &ObjectKey, size: u64) -> Result<Admitted, StoreError> {
        let new = Held {
            objects: 1,
            bytes: size,
        };
        self.admit_more(bucket, &object_target(bucket, key), new).await
    }

    /// The same for a row that counts for so much.
    pub(crate) async fn admit_more(
        &self,
        bucket: &BucketInfo,
        target: &Target,
        new: Held,
    ) -> Result<Admitted, StoreError> {
        let quota = Quota::of(&*self.settings_at_hand(bucket).await?);
        if quota.is_none() {
            return Ok(Admitted::default());
        }
        let writes = self.quotas.of(bucket.id);
        let shared = writes.turns.clone().read_owned().await;
        let (held, more) = self.held_and_more(bucket, target, new).await?;
        quota.admits(held, more)?;
        let (reserved, all) = writes.clone().reserve(more);
        if quota.admits(held, all).is_ok() {
            return Ok(Admitted(Some(Turn::Shared(reserved, shared))));
        }
        // What others take up may be among what the bucket holds by now.
        drop((reserved, shared));
        let alone = writes.turns.clone().write_owned().await;
        let (held, more) = self.held_and_more(bucket, target, new).await?;
        quota.admits(held, more)?;
        Ok(Admitted(Some(Turn::Alone(alone, writes))))
    }

    /// What the bucket holds, and how much more that is with this row. Where no replica can tell, nothing is refused.
    async fn held_and_more(&self, bucket: &BucketInfo, target: &Target, new: Held) -> Result<(Held, Held), StoreError> {
        let ids = [bucket_id(bucket)];
        let usage = self.coordinator.usage_now(&ids, SHARDS);
        let (usage, found) = tokio::join!(usage, self.coordinator.read(target, Fetch::Head));
        let found = found.map_err(read_failed)?;
        let replaced = found.live().map(held_by).unwrap_or_default();
        let more = Held {
            objects: new.objects.saturating_sub(replaced.objects),
            bytes: new.bytes.saturating_sub(replaced.bytes),
        };
        let held = usage.values().next().map(|usage| Held {
            objects: usage.objects,
            bytes: usage.bytes,
        });
        Ok((held.unwrap_or_default(), more))
    }
}

/// What a row counts for.
fn held_by(row: &Row) -> Held {
    let annotation = row.annotation().map(|annotation| &annotation.text);
    Held {
        objects: u64::from(row.object().is_some()),
        bytes: row.object().or(annotation).map_or(0, |object| object.size),
    }
}
