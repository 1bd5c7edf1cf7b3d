//! The object store on top of the cluster: implements the traits of `trellis-s3api` with rows and blocks.
//!
//! A small object is stored inline in its row, in one round trip. A larger one is split into blocks, and its row is
//! written only after a majority has stored each block with a reference to that row. Writing the row is the commit
//! point.
//!
//! [`ClusterStore`] composes these components, and exposes those that the admin API calls. Each depends only on those
//! listed before it:
//!
//! | Component | Responsibility |
//! |---|---|
//! | `Buckets` | Buckets: names, settings, permissions and [gates](trellis_spec::gate). |
//! | `AccessKeys` | Access keys and roles, with their policies and groups. |
//! | `EncryptionKeys` | Encryption keys, and the records of the writes that are using them. |
//! | `Envelopes` | Authenticating and encrypting the metadata of objects and parts. |
//! | `Quotas` | Checking writes against quotas. |
//! | `Notifier` | Recording event notifications. |
//! | `Versions` | Reads and changes of the keys of versioned buckets. |
//! | `Committer` | Every write of an object, a delete marker or a tombstone. |
//! | `Objects`, `Uploads` | Objects and multipart uploads. |
//! | `Items` | K2V items. |
//! | `Sharding` | Splitting, merging and moving the shards of buckets. |
//! | `Reconciler` | Reconciling buckets and finding lost data after a [forced layout](trellis_spec::layout::Forced). |
//! | `Healer` | Leaving out offline nodes, and readmitting them, without an operator. |
//! | `LifecycleWorker`, `UploadExpiry` | Expiring objects and uploads in the background. |
//!
//! This crate is internal: its interface can change in any release.
//!
//! `docs/concepts/glossary.md` defines the terms of this crate, such as row, block and gate.

pub mod access;
pub(crate) mod api;
pub mod assembly;
pub mod buckets;
pub mod common;
pub mod data;
pub(crate) mod encryption;
mod events;
pub mod workers;

use std::sync::Arc;

use trellis_cluster::events::Queue;
use trellis_cluster::{ClusterError, Coordinator, Gatekeeper, KeyLocks};
use trellis_env::Boxed;
use trellis_locks::Mutex;
use trellis_s3api::bucket::AccessKey;
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::lifecycle::DAY_MS;
use trellis_spec::layout::GatedRow;
use trellis_spec::row::BucketId;

use access::identity::resolver::Resolver;
use access::keys::AccessKeys;
use access::keys::sessions::SessionCaches;
use buckets::Buckets;
use buckets::quota::Quotas;
use common::credentials::CredentialCache;
use data::commit::Committer;
use data::items::Items;
use data::object::Objects;
use data::object::envelope::Envelopes;
use data::uploads::Uploads;
use data::versions::Versions;
use encryption::etags::EtagKeys;
use encryption::keyring::EncryptionKeys;
use events::Notifier;
use workers::healing::Healer;
use workers::lifecycle::{LifecycleCounters, LifecycleWorker};
use workers::recovery::Reconciler;
use workers::shards::Sharding;
use workers::upload_expiry::UploadExpiry;

pub use access::keys::Provenance;
pub use access::keys::sessions::{IssueError, TemporaryCredentials};
pub use access::keys::{
    Arrival, Authority, ImportOutcome, KeyError, KeyReport, KeyRights, KeySummary, NewKey, SecretWrapping,
};
pub use access::secret_rotation::{OutdatedKey, RotationError, decided_secrets};
pub use api::entries::StoredEntry;
pub use buckets::exposure::{ObjectGrants, PublicObjects, SharedObjects};
pub use buckets::permissions::{RightChange, RightsError};
pub use data::restore::{
    AmbiguousVersion, RestoreExpiry, RestoreFailure, RestoreGroup, RestorePage, RestoreRequest, RestoreTotals,
    restore_timestamp,
};
pub use data::versions::locked::LockedVersion;
pub use encryption::keyring::{SecretError, SecretSummary};
pub use encryption::secret_evidence::SecretEvidence;
pub use events::WebhookProgress;
pub use workers::shards::ShardError;
pub use workers::shards::report::{BucketMove, MoveStage, ShardMove};
pub use workers::shards::report::{ShardReport, ShardSummary};
pub use workers::upload_expiry::UnfinishedUploads;

/// The object store of one node.
#[derive(Clone)]
pub struct ClusterStore {
    pub coordinator: Arc<Coordinator>,
    pub buckets: Arc<Buckets>,
    pub access_keys: Arc<AccessKeys>,
    sessions: Arc<SessionCaches>,
    pub encryption_keys: Arc<EncryptionKeys>,
    notifier: Arc<Notifier>,
    items: Arc<Items>,
    pub objects: Arc<Objects>,
    pub uploads: Arc<Uploads>,
    lifecycle: Arc<LifecycleWorker>,
    upload_expiry: Arc<UploadExpiry>,
    pub sharding: Arc<Sharding>,
    pub healer: Arc<Healer>,
}

impl ClusterStore {
    /// A store that runs its operations through `coordinator`, and adds event notifications to `queue`.
    pub fn new(coordinator: Arc<Coordinator>, wrapping: SecretWrapping, queue: Option<Arc<Queue>>) -> Self {
        let wrapping = Arc::new(wrapping);
        let etags = Arc::new(EtagKeys(wrapping.clone()));
        let credentials = Arc::new(CredentialCache::new(&coordinator));
        let buckets = Arc::new(Buckets::new(coordinator.clone(), credentials.clone()));
        let encryption_keys = Arc::new(EncryptionKeys::new(coordinator.clone(), wrapping.clone()));
        let quotas = Arc::new(Quotas::new(coordinator.clone(), buckets.clone()));
        let access_keys = Arc::new(AccessKeys {
            coordinator: coordinator.clone(),
            wrapping,
            credentials,
            resolver: Arc::new(Resolver::new(coordinator.clone())),
            buckets: buckets.clone(),
        });
        let envelopes = Arc::new(Envelopes { encryption_keys: encryption_keys.clone(), etags: etags.clone() });
        let notifier = Arc::new(Notifier {
            coordinator: coordinator.clone(),
            buckets: buckets.clone(),
            etags: etags.clone(),
            queue,
        });
        let versions = Arc::new(Versions::new(coordinator.clone(), buckets.clone()));
        let committer = Arc::new(Committer {
            versions: versions.clone(),
            coordinator: coordinator.clone(),
            buckets: buckets.clone(),
            encryption_keys: encryption_keys.clone(),
            etags,
            notifier: notifier.clone(),
        });
        let objects = Arc::new(Objects {
            versions,
            annotation_locks: KeyLocks::new(),
            coordinator: coordinator.clone(),
            buckets: buckets.clone(),
            encryption_keys: encryption_keys.clone(),
            envelopes: envelopes.clone(),
            quotas: quotas.clone(),
            committer: committer.clone(),
            notifier: notifier.clone(),
        });
        let items = Arc::new(Items {
            coordinator: coordinator.clone(),
            buckets: buckets.clone(),
            quotas: quotas.clone(),
            nearly_full_locks: Default::default(),
        });
        let uploads = Arc::new(Uploads {
            coordinator: coordinator.clone(),
            buckets: buckets.clone(),
            encryption_keys: encryption_keys.clone(),
            envelopes,
            quotas,
            committer: committer.clone(),
        });
        let lifecycle = Arc::new(LifecycleWorker {
            coordinator: coordinator.clone(),
            buckets: buckets.clone(),
            objects: objects.clone(),
            uploads: uploads.clone(),
            committer,
            day_ms: DAY_MS,
            counters: Arc::default(),
            steps: Arc::default(),
        });
        let upload_expiry = Arc::new(UploadExpiry {
            coordinator: coordinator.clone(),
            buckets: buckets.clone(),
            uploads: uploads.clone(),
            unfinished: Mutex::default(),
        });
        let sharding = Arc::new(Sharding { coordinator: coordinator.clone(), buckets: buckets.clone() });
        ClusterStore {
            sessions: Arc::new(SessionCaches::new(&coordinator)),
            healer: Arc::new(Healer::new(coordinator.clone(), access_keys.wrapping.keychain().clone())),
            coordinator,
            buckets,
            sharding,
            access_keys,
            encryption_keys,
            notifier,
            items,
            objects,
            uploads,
            lifecycle,
            upload_expiry,
        }
    }

    /// Sets the length of a day in lifecycle rules, so that rules can be tested without waiting.
    #[must_use]
    pub fn with_lifecycle_day(mut self, day_ms: u64) -> Self {
        Arc::make_mut(&mut self.lifecycle).day_ms = day_ms;
        self
    }

    /// Applies the lifecycle rules of all buckets until the node stops.
    pub fn run_lifecycle_worker(self) -> impl Future<Output = ()> {
        self.lifecycle.run()
    }

    /// The counters of the lifecycle worker.
    pub fn lifecycle_counters(&self) -> &LifecycleCounters {
        &self.lifecycle.counters
    }

    /// Spreads the rows of large buckets over the nodes, by moving key ranges between shards, until the node stops.
    pub fn balance_shards(self) -> impl Future<Output = ()> {
        self.sharding.run()
    }

    /// Reconciles the buckets with the surviving data after each forced layout, until the node stops. Without this
    /// worker, deletions would stay paused forever after such a layout.
    pub fn reconcile_buckets(self) -> impl Future<Output = ()> {
        Arc::new(Reconciler::new(self.coordinator, self.buckets)).run()
    }

    /// Keeps the access keys and buckets that are in use cached, until the node stops.
    async fn refresh_caches(self) {
        let keys = &*self.access_keys;
        let look_up = |key: AccessKey| async move { drop(keys.look_up_key(&key).await) };
        tokio::join!(keys.credentials.refresh_active(look_up), self.buckets.refresh_cache());
    }

    /// Counts unfinished uploads and aborts idle ones until the node stops.
    pub fn run_upload_expiry(self) -> impl Future<Output = ()> {
        self.upload_expiry.run()
    }

    /// The unfinished uploads whose rows this node stores, or `None` before the first scan.
    pub fn unfinished_uploads(&self) -> Option<UnfinishedUploads> {
        self.upload_expiry.unfinished_uploads()
    }

    /// Resolves the event notifications of writes with an unknown outcome until the node stops.
    pub fn resolve_events(self) -> impl Future<Output = ()> {
        self.notifier.resolve_events()
    }

    /// This node's queue of event notifications.
    pub fn events(&self) -> Option<&Arc<Queue>> {
        self.notifier.queue.as_ref()
    }
}

impl Gatekeeper for ClusterStore {
    fn behind_gate(&self, bucket: BucketId) -> Boxed<'_, GatedRow> {
        self.buckets.behind_gate(bucket)
    }
}

/// Converts a failed read of rows into the error for the client.
fn read_failed(error: ClusterError) -> StoreError {
    match error {
        ClusterError::NoQuorum | ClusterError::Unknown => {
            StoreError::Unavailable("too few replicas responded in time".to_owned())
        }
        ClusterError::Gated | ClusterError::Overloaded => StoreError::SlowDown,
        ClusterError::Full => StoreError::StorageFull,
        ClusterError::Corrupt | ClusterError::Unwritable(_) => StoreError::Unavailable(error.to_string()),
        ClusterError::Clock => StoreError::Unavailable("this node's clock is skewed".to_owned()),
    }
}

/// Converts a failed unconditional write into the error for the client.
fn write_failed(error: ClusterError) -> StoreError {
    match error {
        ClusterError::Unknown => StoreError::OutcomeUnknown,
        ClusterError::NoQuorum
        | ClusterError::Corrupt
        | ClusterError::Gated
        | ClusterError::Full
        | ClusterError::Unwritable(_)
        | ClusterError::Overloaded
        | ClusterError::Clock => read_failed(error),
    }
}
