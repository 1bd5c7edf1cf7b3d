//! Versions: reads and changes of the keys of a versioned bucket ([`trellis_spec::version`]).
//!
//! New versions are written by `Committer`, like all other objects.
//!
//! Each version has a row, and each key has a *current row* with a copy of its newest version; to *reconcile* a key is
//! to bring that row up to date. A *legacy* object was written before versioning was enabled.

pub mod convert;
mod listing;
pub(crate) mod locked;
mod pins;
pub(crate) mod reservation;
mod retention;

use std::collections::BTreeMap;
use std::sync::Arc;

use trellis_cluster::{ClusterError, Coordinator, KeyCommand, KeyOptions, KeyOutcome, KeyResult, KeyTarget};
use trellis_env::seeded::NodeRules;
use trellis_locks::Mutex;
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectKey;
use trellis_spec::derived::{Requester, may_discard};
use trellis_spec::register::Fetch;
use trellis_spec::row::{self, Object, VersionedKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{RowId, Version, VersionId, Window};

use crate::buckets::Buckets;
use crate::buckets::gate::BucketStatus;
use crate::buckets::versioning::VersionedBucket;
use crate::common::index::BucketIndex;
use crate::common::support::require_writable;
use crate::write_failed;

/// The maximum number of attempts of a request that a gate rejects although the bucket turns out to be active.
pub(crate) const GATE_ATTEMPTS: usize = 3;
/// The number of version rows that a search reads in one request.
const WINDOW_ROWS: u32 = 256;
/// The number of keys that are reconciled in the background. Beyond it, requests wait for their own reconciliation.
const BACKGROUND_KEYS_MAX: usize = 256;

/// Runs operations on the keys of versioned buckets.
pub struct Versions {
    pub coordinator: Arc<Coordinator>,
    pub buckets: Arc<Buckets>,
    /// The keys that are being reconciled in the background, and whether each has changed again since.
    reconciling: Mutex<BTreeMap<VersionedKey, bool>>,
}

impl Versions {
    pub fn new(coordinator: Arc<Coordinator>, buckets: Arc<Buckets>) -> Self {
        let reconciling = Mutex::default();
        Versions { coordinator, buckets, reconciling }
    }

    /// The state of a bucket that is known to be versioned.
    pub async fn state(&self, bucket: &BucketInfo) -> Result<VersionedBucket, StoreError> {
        if let Some(state) = self.buckets.versioning(bucket).await? {
            return Ok(state);
        }
        let state = Box::pin(self.buckets.versioning_uncached(bucket)).await?;
        state.ok_or_else(|| {
            StoreError::Internal(format!("bucket {} has a versioned gate, but no versioning", bucket.name))
        })
    }

    /// Runs a command that creates no version.
    pub async fn run(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        command: KeyCommand,
    ) -> Result<KeyOutcome, StoreError> {
        let (outcome, _) = self.run_with(bucket, key, command, KeyOptions::default).await?;
        Ok(outcome)
    }

    /// Like [`Self::run`], with options. Also returns the last ballot that the operation used.
    pub(crate) async fn run_with(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        command: KeyCommand,
        options: impl Fn() -> KeyOptions<'static>,
    ) -> Result<(KeyOutcome, Stamp), StoreError> {
        require_writable(&self.coordinator, bucket).await?;
        let mut deadline = None;
        loop {
            let result = self.run_past_gate(bucket, key, &command, &options).await?;
            let outcome = result.outcome.map_err(write_failed)?;
            if !retention::may_have_ended(&self.coordinator, &command, &outcome) {
                return Ok((outcome, result.stamp));
            }
            retention::wait_for_retry(&self.coordinator, &mut deadline).await?;
        }
    }

    /// Runs a command, and retries it if a gate rejects it and the bucket turns out to be active.
    async fn run_past_gate(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        command: &KeyCommand,
        options: impl Fn() -> KeyOptions<'static>,
    ) -> Result<KeyResult, StoreError> {
        for _ in 0..GATE_ATTEMPTS {
            let target = target(bucket, key, self.state(bucket).await?);
            let result = self.coordinator.run_key(&target, command.clone(), options()).await;
            match result.outcome {
                Ok(_) => {
                    self.buckets.check_gate(bucket, result.gate).await?;
                    return Ok(result);
                }
                Err(ClusterError::Gated) => match Box::pin(self.buckets.resolve_closed_gate(bucket)).await? {
                    BucketStatus::Deleted => return Err(self.buckets.closed_gate_error(bucket).await),
                    BucketStatus::Active => {}
                },
                Err(error) => return Err(write_failed(error)),
            }
        }
        Err(StoreError::OutcomeUnknown)
    }

    /// The version with this ID, or else the current one. It can be a delete marker.
    pub async fn find(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        id: Option<VersionId>,
        fetch: Fetch,
    ) -> Result<Option<Version<Object>>, StoreError> {
        Ok(self.find_chosen(bucket, key, id, fetch).await?.0)
    }

    /// Like [`Self::find`], but also returns the row and the ballot of the current version if a quorum agreed on them.
    pub(crate) async fn find_chosen(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        id: Option<VersionId>,
        fetch: Fetch,
    ) -> Result<(Option<Version<Object>>, Option<(RowId, Stamp)>), StoreError> {
        let command = id.map_or(KeyCommand::Get(fetch), |id| KeyCommand::GetVersion(id, fetch));
        let result = self.run_past_gate(bucket, key, &command, KeyOptions::default).await?;
        let Ok(KeyOutcome::Found(version)) = result.outcome else {
            return Err(unexpected());
        };
        Ok((version, result.chosen))
    }

    /// The versions that store the object with this ID. A retried write can leave several, but none that is older than
    /// the object.
    pub(crate) async fn versions_of_object(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        object: row::VersionId,
        modified_ms: u64,
    ) -> Result<Vec<Version<Object>>, StoreError> {
        let limits = &self.coordinator.limits;
        let earliest_us = modified_ms.saturating_sub(limits.clock_skew_max_ms).saturating_mul(1000);
        let mut versions = Vec::new();
        let mut window = Window::newest(WINDOW_ROWS);
        loop {
            let KeyOutcome::Listed(listing) = self.run(bucket, key, KeyCommand::List(window)).await? else {
                return Err(unexpected());
            };
            let stores_object =
                |version: &Version<Object>| version.body.object().is_some_and(|stored| stored.version == object);
            versions.extend(listing.versions.into_iter().filter(stores_object));
            match listing.bound.filter(|bound| bound.time >= earliest_us) {
                Some(bound) => window = Window::at_or_below(bound, WINDOW_ROWS),
                None => return Ok(versions),
            }
        }
    }

    /// Deletes a version if its sole replica has lost its metadata, and returns whether it did.
    pub async fn discard(
        &self,
        bucket: &BucketInfo,
        key: &ObjectKey,
        id: VersionId,
        requester: Requester,
    ) -> Result<bool, StoreError> {
        let place = self.coordinator.place_at(&BucketIndex::of(bucket).versioned(key).version(id));
        if self.coordinator.replica.sole_replica(place.partition).is_none() {
            return Ok(false);
        }
        // Bypass the cache, whose entry may be from before Object Lock was enabled.
        let Some(state) = self.buckets.versioning_uncached(bucket).await? else {
            return Ok(false);
        };
        let target = target(bucket, key, state);
        if may_discard::<NodeRules>(requester, state.has_object_lock) {
            return Ok(self.coordinator.discard_version(&target, id).await);
        }
        match self.coordinator.local_row(&target.key.version(id), Fetch::Metadata) {
            Err(error) if error.is_corrupt() => Err(StoreError::Unavailable(
                "the metadata of this version, including its lock, is corrupt; an operator can remove the version with \
                 `trellis repair discard`"
                    .to_owned(),
            )),
            Ok(_) | Err(_) => Ok(false),
        }
    }

    /// Updates the current row of a key in the background after one of its versions was changed or deleted. Otherwise,
    /// the next read would have to update it, and until then it would keep a copy of a deleted inline body.
    pub(crate) async fn reconcile_later(self: &Arc<Self>, bucket: &BucketInfo, key: &ObjectKey) {
        let Ok(state) = self.state(bucket).await else { return };
        let target = target(bucket, key, state);
        if self.reconciling.lock().len() >= BACKGROUND_KEYS_MAX {
            let options = KeyOptions::default();
            self.coordinator.run_key(&target, KeyCommand::Reconcile, options).await;
            return;
        }
        let is_running = *(self.reconciling.lock().entry(target.key.clone()))
            .and_modify(|has_changed| *has_changed = true)
            .or_insert(false);
        if is_running {
            return;
        }
        let this = Arc::clone(self);
        let reconcile = async move {
            loop {
                let options = KeyOptions::default();
                this.coordinator.run_key(&target, KeyCommand::Reconcile, options).await;
                let mut reconciling = this.reconciling.lock();
                if reconciling.remove(&target.key) != Some(true) {
                    return;
                }
                reconciling.insert(target.key.clone(), false);
            }
        };
        self.coordinator.env.spawner.spawn("reconcile a key", Box::pin(reconcile));
    }
}

pub(crate) fn target(bucket: &BucketInfo, key: &ObjectKey, state: VersionedBucket) -> KeyTarget {
    let key = BucketIndex::of(bucket).versioned(key);
    let gate = state.gate;
    KeyTarget { key, gate }
}

/// The error for a deletion or a lock change that did not succeed.
pub(crate) fn rejection(outcome: &KeyOutcome) -> StoreError {
    if matches!(outcome, KeyOutcome::Denied(_)) { StoreError::ObjectLocked } else { unexpected() }
}

/// The error for an outcome that the command cannot have.
pub(crate) fn unexpected() -> StoreError {
    StoreError::Internal("a versioned operation ended with the outcome of another command".to_owned())
}
