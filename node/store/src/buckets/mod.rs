//! Buckets and their names, which are rows of the *system partition*, the partition for cluster-wide metadata.
//!
//! A bucket's row is stored by ID, and is visible to clients only while a name row points to it. After their creation,
//! both change only by compare-and-swap. Lookups are cached for `limits.metadata_cache_ttl_ms`. A stale entry cannot
//! hide a deletion, because the deletion closes the bucket's [gates](trellis_spec::gate).

mod aliases;
pub(crate) mod control;
mod deletion;
pub(crate) mod exposure;
pub(crate) mod gate;
mod items;
mod lifecycle;
mod listing;
mod lost_gates;
mod offline;
mod pending;
pub(crate) mod permissions;
pub(crate) mod quota;
mod quota_listing;
mod reconcile;
pub mod redundancy;
pub mod row;
mod settings;
pub mod shards;
pub(crate) mod usage;
pub(crate) mod versioning;

use std::sync::Arc;

use trellis_cluster::{Coordinator, Swapped, Target};
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::bucket::{Access, AccessKey, BucketId as InfoId, BucketInfo, BucketName, Grant};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::Timestamp;
use trellis_s3api::settings::Settings;
use trellis_s3api::settings::consistency::ContentAddressing;
use trellis_s3api::store::Origin;
use trellis_spec::gate::admits_change;
use trellis_spec::recovery::LifecycleConfirmation;
use trellis_spec::register::{Accepted, Content, Fetch, OpId};
use trellis_spec::row::{self as rows, Address, BucketId, BucketState, Guard, Row, Swap};
use trellis_spec::stamp::Stamp;

use crate::common::cache::{Cache, Lookup};
use crate::common::credentials::CredentialCache;
use crate::common::ids::digest;
use crate::common::index::BucketIndex;
use crate::common::support::CoordinatorExt;
use crate::write_failed;
use control::read_control;
use items::MarkedBuckets;
use lifecycle::PausedLifecycles;
use offline::OfflineBuckets;
use quota_listing::QuotaCache;
use row::BucketRow;
use versioning::VersionedBucket;

/// The cached state of a bucket.
#[derive(Clone)]
pub(crate) struct CachedBucket {
    pub info: Arc<BucketInfo>,
    pub settings: Arc<Settings>,
    pub versioned: Option<VersionedBucket>,
    lifecycle_confirmation: LifecycleConfirmation,
}

/// A bucket's row, with the operation and the ballot that wrote it.
pub(crate) struct StoredBucket {
    pub row: BucketRow,
    pub op: OpId,
    pub ballot: Stamp,
}

/// Buckets: their names, settings, permissions and gates.
#[derive(Clone)]
pub struct Buckets {
    coordinator: Arc<Coordinator>,
    cache: Arc<Cache<BucketName, CachedBucket>>,
    credentials: Arc<CredentialCache>,
    /// The buckets that have K2V items.
    marked: Arc<MarkedBuckets>,
    paused_lifecycles: Arc<PausedLifecycles>,
    offline: Arc<OfflineBuckets>,
    quotas: Arc<QuotaCache>,
}

impl Buckets {
    pub fn new(coordinator: Arc<Coordinator>, credentials: Arc<CredentialCache>) -> Self {
        Buckets {
            cache: Arc::new(Cache::new(&coordinator)),
            credentials,
            paused_lifecycles: Arc::default(),
            offline: Arc::default(),
            quotas: Arc::default(),
            marked: Arc::new(MarkedBuckets::new(coordinator.recovery.clone())),
            coordinator,
        }
    }

    /// Looks up a bucket by name, through the cache.
    #[boxed]
    pub(crate) async fn find_bucket(&self, name: &BucketName) -> Result<BucketInfo, StoreError> {
        self.find_cached(name).await.map(|cached| Arc::unwrap_or_clone(cached.info))
    }

    /// Like [`Self::find_bucket`], but also returns the settings.
    async fn find_cached(&self, name: &BucketName) -> Result<CachedBucket, StoreError> {
        match self.cache.get(name).await {
            Lookup::Fresh(cached) => Ok(cached),
            Lookup::NeedsRefresh(cached) => {
                let this = self.clone();
                let name = name.clone();
                self.coordinator
                    .spawn_refresh("bucket-renewal", async move { this.look_up_bucket(&name).await.map(drop) });
                Ok(cached)
            }
            Lookup::Miss => self.look_up_bucket(name).await,
        }
    }

    #[boxed]
    async fn look_up_bucket(&self, name: &BucketName) -> Result<CachedBucket, StoreError> {
        let (current, reading) = self.cache.read(self.current_bucket(name)).await?;
        self.offline.record(name, current.as_ref().map(|cached| &*cached.settings));
        let Some(cached) = current else {
            self.cache.remove(name);
            return Err(StoreError::NoSuchBucket);
        };
        self.cache.insert(name.clone(), cached.clone(), reading);
        Ok(cached)
    }

    /// Starts the revalidation of a bucket's cache entry if it has expired, and then returns its last known settings.
    pub(crate) fn prefetch(&self, name: &BucketName) -> Option<Arc<Settings>> {
        self.cache.prefetch(name).map(|cached| cached.settings)
    }

    /// Keeps the buckets that are in use cached, until the node stops.
    pub(crate) async fn refresh_cache(&self) {
        let look_up = |name: BucketName| async move { drop(self.look_up_bucket(&name).await) };
        self.cache.refresh_active(look_up).await;
    }

    async fn current_bucket(&self, name: &BucketName) -> Result<Option<CachedBucket>, StoreError> {
        let Some((_, id)) = self.resolve_name(name).await? else {
            return Ok(None);
        };
        let bucket = self.stored_bucket(id).await?;
        let bucket = bucket.filter(|stored| stored.row.bucket.state != BucketState::Deleted);
        let to_cached = |stored: StoredBucket| {
            Some(CachedBucket {
                info: Arc::new(info(&stored.row.bucket)?),
                versioned: VersionedBucket::of(&stored),
                lifecycle_confirmation: stored.row.lifecycle_confirmation(),
                settings: stored.row.settings,
            })
        };
        Ok(bucket.and_then(to_cached))
    }

    /// Reads the bucket with this name from a quorum, bypassing the cache.
    pub async fn bucket_uncached(&self, name: &BucketName) -> Result<Option<BucketInfo>, StoreError> {
        match self.resolve_name(name).await? {
            Some((_, id)) => self.bucket_by_id(id).await,
            None => Ok(None),
        }
    }

    /// Reads the bucket with this ID from a quorum; `None` if it has been deleted.
    pub(crate) async fn bucket_by_id(&self, id: BucketId) -> Result<Option<BucketInfo>, StoreError> {
        let found = read_control(&self.coordinator, Address::bucket(id), Fetch::Metadata).await?;
        let bucket = found.live().inspect(|row| self.observe(row)).and_then(Row::bucket);
        Ok(bucket.filter(|bucket| bucket.state != BucketState::Deleted).and_then(info))
    }

    /// Records whether a bucket has K2V items, and its shard map. Unlike cache entries, these records do not expire. A
    /// quorum must hold the row.
    fn observe(&self, row: &Row) {
        self.marked.observe(row);
        self.coordinator.shard_maps.observe(row);
    }

    /// Evicts a bucket from the cache, under all of its names.
    fn evict_bucket(&self, id: BucketId) {
        self.cache.remove_where(|cached| cached.info.id.0 == id.0);
        // Keys that the bucket's owner has created for it are valid only while it remains the owner.
        self.credentials.evict_bucket(InfoId(id.0));
    }

    /// Creates a bucket: its row first, with the public access block, and its name last.
    #[boxed]
    pub async fn new_bucket(
        &self,
        origin: &Origin,
        name: &BucketName,
        block: PublicAccessBlock,
        addressing: Option<ContentAddressing>,
    ) -> Result<BucketInfo, StoreError> {
        let settings = Settings::for_new_bucket(block, addressing);
        let stored = self.create_for(&origin.caller, name, origin.invocation.as_deref(), settings).await?;
        // A retry of an SDK call finds the bucket of its first attempt, which can have other settings than the retry
        // requests.
        if addressing.is_some() && addressing != stored.row.settings.content_addressing() {
            return Err(StoreError::BucketAlreadyOwnedByYou);
        }
        let bucket = info(&stored.row.bucket).ok_or(StoreError::SlowDown)?;
        let cached = CachedBucket {
            info: Arc::new(bucket.clone()),
            versioned: VersionedBucket::of(&stored),
            lifecycle_confirmation: stored.row.lifecycle_confirmation(),
            settings: stored.row.settings,
        };
        self.cache.insert_current(name.clone(), cached);
        Ok(bucket)
    }

    /// Writes the bucket's row and acquires its name. `invocation` identifies an SDK call across its retries.
    async fn create_for(
        &self,
        owner: &AccessKey,
        name: &BucketName,
        invocation: Option<&str>,
        settings: Settings,
    ) -> Result<StoredBucket, StoreError> {
        let op = invocation.map_or_else(
            || self.coordinator.fresh_op(),
            |invocation| OpId(digest(&[owner.as_str().as_bytes(), invocation.as_bytes(), name.as_str().as_bytes()])),
        );
        let mut guard = match self.read_name_row(name).await? {
            Some(existing) if existing.op != op => self.guard_for_name(owner, Some(existing)).await?,
            Some(_) | None => Guard::Absent,
        };
        let id = BucketId(self.coordinator.env.random_id());
        let bucket = rows::Bucket {
            id,
            name: name.as_str().to_owned(),
            created_ms: self.coordinator.now_ms(),
            owner: owner.as_str().to_owned(),
            grants: Default::default(),
            shards: BucketIndex::SHARDS,
            state: BucketState::Active,
        };
        let row = BucketRow::with_settings(bucket, settings);
        let row_op = self.coordinator.fresh_op();
        let content = Content::Value(row.clone().write());
        let ballot = self
            .coordinator
            .write_row(&Target::of(Address::bucket(id)), row_op, content, u64::MAX)
            .await
            .map_err(write_failed)?;
        const ATTEMPTS: usize = 3;
        for _ in 0..ATTEMPTS {
            let name_content = Content::Value(Row::Name(rows::BucketName { bucket: id }));
            let swap = Swap { guard, content: name_content };
            let target = Target::of(Address::name(name.as_str()));
            match self.coordinator.swap_row(&target, op, swap, u64::MAX).await.map_err(write_failed)? {
                // The bucket became visible during this request, so no other request has changed it before.
                Swapped::Written(accepted) if accepted.content.live().and_then(name_row) == Some(id) => {
                    return Ok(StoredBucket { row, op: row_op, ballot });
                }
                Swapped::Written(accepted) => return self.created_bucket(&accepted).await,
                Swapped::Refused(current) => match self.guard_for_name(owner, current).await {
                    Ok(next) => guard = next,
                    Err(error) => {
                        self.delete_unnamed(id).await;
                        return Err(error);
                    }
                },
            }
        }
        Err(StoreError::SlowDown)
    }

    /// Reads the row of a bucket name, which may be a tombstone.
    async fn read_name_row(&self, name: &BucketName) -> Result<Option<Accepted<Row>>, StoreError> {
        let found = read_control(&self.coordinator, Address::name(name.as_str()), Fetch::Metadata).await?;
        Ok(found.accepted)
    }

    /// Deletes the row of a bucket that failed to acquire its name. A failure here is invisible to clients.
    async fn delete_unnamed(&self, id: BucketId) {
        let target = Target::of(Address::bucket(id));
        if let Err(error) =
            self.coordinator.write_row(&target, self.coordinator.fresh_op(), Content::Tombstone, u64::MAX).await
        {
            tracing::info!(%error, "failed to delete the row of a bucket whose name was already taken");
        }
    }

    /// The bucket that the name row points to. For a retried request, this is the bucket that its first attempt
    /// created.
    async fn created_bucket(&self, name: &Accepted<Row>) -> Result<StoredBucket, StoreError> {
        let id = name.content.live().and_then(name_row).ok_or(StoreError::SlowDown)?;
        let stored = self.stored_bucket(id).await?.ok_or(StoreError::SlowDown)?;
        if stored.row.bucket.state == BucketState::Deleted {
            return Err(StoreError::SlowDown);
        }
        Ok(stored)
    }

    /// The compare-and-swap condition for acquiring a name whose row is `current`. Fails if the name is in use. The
    /// name of a deleted bucket is free.
    async fn guard_for_name(&self, caller: &AccessKey, current: Option<Accepted<Row>>) -> Result<Guard, StoreError> {
        let Some(current) = current else {
            return Ok(Guard::Absent);
        };
        let Some(id) = current.content.live().and_then(name_row) else {
            return Ok(Guard::Absent);
        };
        match self.stored_bucket(id).await? {
            Some(stored) if stored.row.bucket.state == BucketState::Deleted => Ok(Guard::WrittenBy(current.op)),
            Some(stored) if stored.row.bucket.owner == caller.as_str() => Err(StoreError::BucketAlreadyOwnedByYou),
            Some(_) | None => Err(StoreError::BucketAlreadyExists),
        }
    }

    /// Resolves a name to the operation that wrote its row and the ID of its bucket.
    pub async fn resolve_name(&self, name: &BucketName) -> Result<Option<(OpId, BucketId)>, StoreError> {
        let existing = self.read_name_row(name).await?;
        let id = existing.as_ref().and_then(|accepted| accepted.content.live()).and_then(name_row);
        Ok(existing.map(|accepted| accepted.op).zip(id))
    }

    /// Reads the bucket's row from a quorum.
    pub(crate) async fn stored_bucket(&self, id: BucketId) -> Result<Option<StoredBucket>, StoreError> {
        let found = read_control(&self.coordinator, Address::bucket(id), Fetch::Full).await?;
        let Some(accepted) = found.accepted else {
            return Ok(None);
        };
        let Some(row) = accepted.content.live() else {
            return Ok(None);
        };
        self.observe(row);
        let unreadable = || StoreError::Internal(format!("cannot decode the metadata of bucket {id:?}"));
        let op = accepted.op;
        let ballot = accepted.ballot;
        let row = BucketRow::read(row).ok_or_else(unreadable)?;
        Ok(Some(StoredBucket { row, op, ballot }))
    }

    /// Reads the row of an active bucket, first undoing an abandoned deletion. Such a deletion may not have closed the
    /// gates, and in that case no object request would notice and undo it.
    #[boxed]
    async fn active_bucket(&self, id: BucketId) -> Result<StoredBucket, StoreError> {
        let mut stored = self.stored_bucket(id).await?.ok_or(StoreError::NoSuchBucket)?;
        if matches!(stored.row.bucket.state, BucketState::Deleting { .. }) && self.reopen_gate(id).await?.is_some() {
            stored = self.stored_bucket(id).await?.ok_or(StoreError::NoSuchBucket)?;
        }
        match stored.row.bucket.state {
            state if admits_change::<NodeRules>(&state) => Ok(stored),
            // The deletion will soon succeed or fail.
            BucketState::Active | BucketState::Deleting { .. } => Err(StoreError::SlowDown),
            BucketState::Deleted => Err(StoreError::NoSuchBucket),
        }
    }

    /// Replaces a bucket's row if `current` is still the operation that last wrote it. Returns the new ballot on
    /// success.
    pub(crate) async fn swap_bucket(
        &self,
        current: OpId,
        op: OpId,
        row: BucketRow,
    ) -> Result<Option<Stamp>, StoreError> {
        let target = Target::of(Address::bucket(row.bucket.id));
        let swap = self.coordinator.swap_row(&target, op, replacement(current, row), u64::MAX);
        Ok(self.ballot_of_swap(swap.await.map_err(write_failed)?))
    }

    /// Observes the row that a swap of a bucket has written, and returns its ballot.
    fn ballot_of_swap(&self, swapped: Swapped) -> Option<Stamp> {
        let Swapped::Written(accepted) = swapped else {
            return None;
        };
        accepted.content.live().into_iter().for_each(|row| self.observe(row));
        Some(accepted.ballot)
    }
}

/// The swap that stores a bucket's row if `current` is still the operation that last wrote it.
fn replacement(current: OpId, row: BucketRow) -> Swap {
    Swap { guard: Guard::WrittenBy(current), content: Content::Value(row.write()) }
}

/// The ID of the bucket that a name row points to.
fn name_row(row: &Row) -> Option<BucketId> {
    let Row::Name(name) = row else {
        return None;
    };
    Some(name.bucket)
}

/// Converts a bucket's row to its description for clients.
pub(crate) fn info(bucket: &rows::Bucket) -> Option<BucketInfo> {
    let grant = |(key, grant): (&String, &rows::Grant)| Grant {
        key: AccessKey(key.clone()),
        access: match grant {
            rows::Grant::Read => Access::Read,
            rows::Grant::ReadWrite => Access::ReadWrite,
        },
    };
    Some(BucketInfo {
        id: InfoId(bucket.id.0),
        name: BucketName::parse(&bucket.name).ok()?,
        created: Timestamp::from_ms(bucket.created_ms),
        owner: AccessKey(bucket.owner.clone()),
        grants: bucket.grants.iter().map(grant).collect(),
    })
}
