//! Pauses the lifecycle rules that a forced layout may have restored, until they are
//! [confirmed](LifecycleConfirmation).
//!
//! A rule that was removed can then reappear, and would delete objects.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_locks::Mutex;
use trellis_s3api::bucket::{BucketInfo, BucketName};
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::{Setting, Settings, SettingsChange};
use trellis_spec::layout::LayoutVersion;
use trellis_spec::recovery::LifecycleConfirmation;

use super::Buckets;
use super::row::BucketRow;
use crate::common::ids::bucket_id;

/// The interval between searches for paused rules while some are known, and while none are.
const INTERVAL_WHILE_PAUSED: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_secs(3600);

/// The buckets whose rules were paused at the last search. The set is used only for status reports.
pub(super) type PausedLifecycles = Mutex<BTreeSet<BucketName>>;

impl Buckets {
    /// The buckets that may have lifecycle rules, because they have settings.
    pub(crate) async fn configured_buckets(&self) -> Result<Vec<BucketInfo>, StoreError> {
        let buckets = self.listed_buckets().await?.into_iter();
        Ok(buckets.filter(|bucket| bucket.settings_digest.is_some()).map(|bucket| bucket.info).collect())
    }

    /// The cached settings of a bucket, or `None` if its lifecycle rules are paused.
    pub(crate) async fn settings_for_lifecycle(
        &self,
        bucket: &BucketInfo,
    ) -> Result<Option<Arc<Settings>>, StoreError> {
        let cached = self.find_cached(&bucket.name).await?;
        if cached.info.id != bucket.id {
            return Err(StoreError::NoSuchBucket);
        }
        Ok(self.allows_rules(cached.lifecycle_confirmation).then_some(cached.settings))
    }

    /// Whether the bucket has rules that are paused, according to a quorum.
    pub async fn is_lifecycle_paused(&self, bucket: &BucketInfo) -> Result<bool, StoreError> {
        if self.allows_rules(LifecycleConfirmation::default()) {
            return Ok(false);
        }
        let stored = self.stored_bucket(bucket_id(bucket)).await?;
        Ok(stored.is_some_and(|stored| {
            let has_rules = stored.row.settings.get(Setting::Lifecycle).is_some();
            has_rules && !self.allows_rules(stored.row.lifecycle_confirmation())
        }))
    }

    /// Resumes the bucket's rules. Fails with [`StoreError::PreconditionFailed`] unless they are exactly `rules`.
    pub async fn confirm_lifecycle(&self, bucket: &BucketInfo, rules: String) -> Result<(), StoreError> {
        let change = SettingsChange::from([(Setting::Lifecycle, Some(rules))]);
        self.set_if(bucket, &change, &change).await?;
        self.paused_lifecycles.lock().remove(&bucket.name);
        Ok(())
    }

    /// The buckets whose rules were recently found to be paused.
    pub fn paused_lifecycles(&self) -> Vec<BucketName> {
        self.paused_lifecycles.lock().iter().cloned().collect()
    }

    /// Keeps [`Self::paused_lifecycles`] up to date until the node stops.
    #[boxed]
    pub(crate) async fn watch_paused_lifecycles(&self) {
        let coordinator = &*self.coordinator;
        self.until_metadata_loss_after(LayoutVersion::default()).await;
        loop {
            let metadata_lost = coordinator.recovery.metadata_lost();
            let mut interval = INTERVAL_WHILE_PAUSED;
            match self.find_paused_lifecycles().await {
                Ok(paused) => {
                    if paused.is_empty() {
                        interval = INTERVAL;
                    }
                    *self.paused_lifecycles.lock() = paused;
                }
                Err(error) => tracing::debug!(%error, "cannot search for paused lifecycle rules; retrying"),
            }
            tokio::select! {
                biased;
                () = self.until_metadata_loss_after(metadata_lost) => {}
                () = coordinator.env.clock.sleep(interval) => {}
            }
        }
    }

    /// The confirmation to store in `row` after `change` has produced the settings `new_settings`.
    pub(super) fn confirmation_after(
        &self,
        row: &BucketRow,
        change: &SettingsChange,
        new_settings: &Settings,
    ) -> LifecycleConfirmation {
        if new_settings.get(Setting::Lifecycle).is_none() {
            return LifecycleConfirmation::default();
        }
        let sets_rules = change.contains_key(&Setting::Lifecycle);
        let recovery = &self.coordinator.recovery;
        (row.lifecycle_confirmation()).after_change::<NodeRules>(sets_rules, recovery.metadata_lost())
    }

    #[boxed]
    async fn find_paused_lifecycles(&self) -> Result<BTreeSet<BucketName>, StoreError> {
        let mut paused = BTreeSet::new();
        for bucket in self.configured_buckets().await? {
            self.coordinator.throttle_steps(1).await;
            if self.is_lifecycle_paused(&bucket).await? {
                paused.insert(bucket.name);
            }
        }
        Ok(paused)
    }

    /// Returns once a forced layout newer than `version` may have rolled back the rows of buckets.
    async fn until_metadata_loss_after(&self, version: LayoutVersion) {
        let mut changes = self.coordinator.layouts().changes();
        while self.coordinator.recovery.metadata_lost() <= version {
            changes.changed().await;
        }
    }

    fn allows_rules(&self, confirmation: LifecycleConfirmation) -> bool {
        confirmation.allows_rules::<NodeRules>(self.coordinator.recovery.metadata_lost())
    }
}
