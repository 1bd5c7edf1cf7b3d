//! Reads and changes the settings in a bucket's row.

use std::sync::Arc;
use std::time::Duration;

use trellis_env::boxed;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::quota::Quota;
use trellis_s3api::settings::{Setting, Settings, SettingsChange, compatibility};
use trellis_spec::row::BucketId;

use super::redundancy::check_codable;
use super::versioning::open_gate;
use super::{Buckets, CachedBucket};
use crate::common::ids::bucket_id;
use crate::common::support::CoordinatorExt;

impl Buckets {
    /// The settings of a bucket, through the cache.
    #[boxed]
    pub(crate) async fn settings_of(&self, bucket: &BucketInfo) -> Result<Arc<Settings>, StoreError> {
        let cached = self.find_cached(&bucket.name).await?;
        if cached.info.id == bucket.id { Ok(cached.settings) } else { Err(StoreError::NoSuchBucket) }
    }

    /// The settings for a write in progress. Uses the cache entry regardless of its age, to avoid a second lookup.
    pub(crate) async fn last_known_settings(&self, bucket: &BucketInfo) -> Result<Arc<Settings>, StoreError> {
        match self.cache.last(&bucket.name) {
            Some(cached) if cached.info.id == bucket.id => Ok(cached.settings),
            Some(_) | None => self.settings_of(bucket).await,
        }
    }

    /// Whether the bucket allowed local reads when it was last looked up.
    pub fn allows_local_reads(&self, bucket: &BucketInfo) -> bool {
        let allows = |cached: &CachedBucket| cached.settings.consistency().allows_local_reads();
        self.cache.peek(&bucket.name, allows).is_some_and(|(allows, _)| allows)
    }

    /// Sets a bucket's quota. Other nodes may use the old one for up to `limits.metadata_cache_ttl_ms`.
    pub async fn set_quota(&self, bucket: &BucketInfo, quota: &Quota) -> Result<(), StoreError> {
        self.set(bucket, &quota.change()).await
    }

    /// Changes settings of a bucket. Other nodes may use the old ones for up to `limits.metadata_cache_ttl_ms`.
    pub async fn set(&self, bucket: &BucketInfo, change: &SettingsChange) -> Result<(), StoreError> {
        self.set_if(bucket, change, &SettingsChange::new()).await
    }

    /// Like [`Self::set`], with a precondition. Fails with [`StoreError::PreconditionFailed`] unless the bucket has the
    /// `expected` settings.
    #[boxed]
    pub(super) async fn set_if(
        &self,
        bucket: &BucketInfo,
        change: &SettingsChange,
        expected: &SettingsChange,
    ) -> Result<(), StoreError> {
        const ATTEMPTS: usize = 5;
        let id = bucket_id(bucket);
        for _ in 0..ATTEMPTS {
            let stored = self.active_bucket(id).await?;
            let mut row = stored.row;
            if (expected.iter()).any(|(setting, text)| row.settings.get(*setting) != text.as_deref()) {
                return Err(StoreError::PreconditionFailed);
            }
            let new_settings = row.settings.changed(change).ok_or(StoreError::EntityTooLarge)?;
            let confirmation = self.confirmation_after(&row, change, &new_settings);
            if new_settings == *row.settings && confirmation == row.lifecycle_confirmation() {
                // An earlier request with an unknown outcome may have changed the row, but not told the bucket's
                // shards.
                let is_retry = change.contains_key(&Setting::Versioning) || change.contains_key(&Setting::ObjectLock);
                if is_retry && open_gate(&new_settings).is_versioned() {
                    self.publish_versioning(id, open_gate(&new_settings), stored.ballot).await;
                    self.evict_bucket(id);
                }
                if names_disabled_compatibility_mode(change, &new_settings) {
                    self.wait_for_caches(id).await;
                }
                return Ok(());
            }
            row.settings.check_transition(&new_settings)?;
            if row.is_coded() {
                check_codable(&new_settings)?;
            }
            let leaves_mode = row.settings.dialect().is_some() && new_settings.dialect().is_none();
            let versioning = |settings: &Settings| (settings.versioning(), settings.object_lock());
            let gate = (versioning(&new_settings) != versioning(&row.settings)).then(|| open_gate(&new_settings));
            row.settings = Arc::new(new_settings);
            row.set_lifecycle_confirmation(confirmation);
            let swap_result = self.swap_bucket(stored.op, self.coordinator.fresh_op(), row).await;
            // Evict the bucket even after a failure, because the swap may have taken effect.
            self.evict_bucket(id);
            if let Some(ballot) = swap_result? {
                if let Some(gate) = gate {
                    self.publish_versioning(id, gate, ballot).await;
                    // A lookup that ran concurrently may have cached the previous state.
                    self.evict_bucket(id);
                }
                // The caller may now delete the key `/a`. A node that still had the mode in its cache would resolve a
                // retry of that request to `a`.
                if leaves_mode {
                    self.wait_for_caches(id).await;
                }
                return Ok(());
            }
        }
        Err(StoreError::SlowDown)
    }

    /// Waits until no node starts a request with settings from before this call.
    async fn wait_for_caches(&self, id: BucketId) {
        let ttl = Duration::from_millis(self.coordinator.limits.metadata_cache_ttl_ms);
        if self.has_peers() {
            self.coordinator.env.clock.sleep(ttl).await;
        }
        self.evict_bucket(id);
    }
}

/// Whether a change that had no effect may be the retry of one that disabled the compatibility mode.
fn names_disabled_compatibility_mode(change: &SettingsChange, settings: &Settings) -> bool {
    let tags = change.get(&Setting::Tagging).and_then(Option::as_deref);
    settings.dialect().is_none() && tags.is_some_and(|tags| tags.contains(compatibility::TAG))
}
