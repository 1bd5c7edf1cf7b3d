//! The cluster's object encryption keys, which the names of some types call *secrets*. Each is an [entry](crate::api::entries)
//! that holds all of its versions, wrapped under the cluster secret.
//!
//! A rotation adds a version for new objects; existing objects stay readable. The default key has no entry until it is
//! rotated, because its first version is derived from the first cluster secret.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use trellis_cluster::Coordinator;
use trellis_env::seeded::NodeRules;
use trellis_s3api::encryption::{ClusterKey, DEFAULT_KEY, KeyRing, Seal, SecretKey};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_s3api::settings::encryption::Defaults;
use trellis_s3api::settings::{Setting, Settings};
use trellis_spec::key_deletion::{Deletion, DeletionStep, KeyState};
use trellis_spec::register::OpId;
use trellis_spec::row::Blob;

use super::document::{Document, KIND, Version, associated_data, decode_document, to_json, unwrap_version};
use super::intents::FreeSlots;
use crate::access::keys::wrapping::{Generations, SecretWrapping};
use crate::api::entries;
use crate::api::entries::StoredEntry;
use crate::common::cache::{Cache, Lookup};
use crate::common::support::CoordinatorExt;
use crate::data::object::attributes::Headers;
use crate::data::versions::Versions;
use crate::data::versions::locked::LockedVersion;

const NAME_MAX_BYTES: usize = 64;
/// The version number of a new key.
const FIRST_VERSION: u32 = 1;

/// The cached form of a key.
type CachedKey = Arc<UnwrappedKey>;

/// A key whose versions have been decrypted.
struct UnwrappedKey {
    versions: BTreeMap<u32, SecretKey>,
    /// A key that is being deleted encrypts no new objects.
    is_being_deleted: bool,
}

impl UnwrappedKey {
    fn get(&self, version: Option<u32>) -> Option<ClusterKey> {
        let (version, secret) = match version {
            Some(version) => (version, self.versions.get(&version)?),
            None if self.is_being_deleted => return None,
            None => self.versions.last_key_value().map(|(version, secret)| (*version, secret))?,
        };
        Some(to_cluster_key(version, secret))
    }
}

/// An encryption key, without its key material.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Secret"))]
pub struct SecretSummary {
    /// The name by which S3 requests refer to the key.
    pub name: String,
    /// The creation time, in milliseconds since the Unix epoch. Null for the default key, which is as old as the
    /// cluster.
    pub created_ms: Option<u64>,
    /// The key version that encrypts new objects.
    pub version: u32,
    /// When that version was created, in milliseconds since the Unix epoch. Null for the first version.
    pub rotated_ms: Option<u64>,
    /// Whether a deletion is in progress. The key encrypts no new objects, and existing objects stay readable until the
    /// deletion finishes.
    #[serde(default)]
    pub is_being_deleted: bool,
}

/// Why an encryption key could not be created, rotated or deleted.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The name is invalid.
    #[error(
        "an encryption key name must consist of 1 to {NAME_MAX_BYTES} letters, digits, dots, hyphens and underscores"
    )]
    BadName,
    /// A key with this name already exists.
    #[error("encryption key {0} already exists; run `trellis encryption-key rotate {0}` to create a new version")]
    Exists(String),
    /// No key has this name.
    #[error("encryption key {0} does not exist; run `trellis encryption-key list` to see the existing keys")]
    NoSuchKey(String),
    /// A deletion of the key has started, but has not finished.
    #[error("encryption key {0} is being deleted; run `trellis encryption-key delete {0} --yes-lose-data` to finish")]
    BeingDeleted(String),
    /// The default key cannot be deleted.
    #[error("the default key cannot be deleted, because SSE-S3 objects depend on it")]
    IsDefault,
    /// Another command changed the key concurrently, and this one changed nothing.
    #[error("encryption key {0} was changed concurrently; check `trellis encryption-key list` and retry if necessary")]
    ChangedMeanwhile(String),
    /// The cluster operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A locked version is encrypted with the key, which stays usable.
    #[error("encryption key {0} was not deleted, because a locked version is encrypted with it: {1}")]
    Locked(String, Box<LockedVersion>),
}

/// The cluster's encryption keys, and the write intents that make their deletion safe ([`super::intents`]).
#[derive(Clone)]
pub struct EncryptionKeys {
    pub coordinator: Arc<Coordinator>,
    wrapping: Arc<SecretWrapping>,
    cache: Arc<Cache<String, CachedKey>>,
    pub(crate) free_slots: FreeSlots,
}

impl EncryptionKeys {
    /// [`KeyRing::cluster_key`], for callers that box the future themselves.
    pub(crate) async fn key_version(&self, name: &str, version: Option<u32>) -> Result<Option<ClusterKey>, StoreError> {
        // This version is derived from the cluster secret, so it needs no lookup.
        if (name, version) == (DEFAULT_KEY, Some(FIRST_VERSION)) {
            return Ok(Some(to_cluster_key(FIRST_VERSION, &self.wrapping.default_key())));
        }
        let cached = match self.cache.get(&name.to_owned()).await {
            Lookup::Fresh(cached) => cached.get(version),
            Lookup::NeedsRefresh(cached) => {
                let this = self.clone();
                let name = name.to_owned();
                self.coordinator
                    .spawn_refresh("encryption-key-renewal", async move { this.look_up_key(&name).await.map(drop) });
                cached.get(version)
            }
            Lookup::Miss => None,
        };
        match cached {
            Some(cached) => Ok(Some(cached)),
            // The version may be missing from the cache because another node has just rotated the key.
            None => Ok(self.look_up_key(name).await?.and_then(|cached| cached.get(version))),
        }
    }
}

#[async_trait]
impl KeyRing for EncryptionKeys {
    async fn cluster_key(&self, name: &str, version: Option<u32>) -> Result<Option<ClusterKey>, StoreError> {
        self.key_version(name, version).await
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        self.coordinator.env.random.fill(bytes);
    }
}

fn to_cluster_key(version: u32, secret: &SecretKey) -> ClusterKey {
    ClusterKey { version, secret: secret.clone() }
}

impl EncryptionKeys {
    pub fn new(coordinator: Arc<Coordinator>, wrapping: Arc<SecretWrapping>) -> Self {
        EncryptionKeys {
            cache: Arc::new(Cache::new(&coordinator)),
            free_slots: FreeSlots::default(),
            wrapping,
            coordinator,
        }
    }

    /// Starts the revalidation of the default key of a bucket, if it has expired.
    pub(crate) fn prefetch(&self, settings: &Settings) {
        let defaults = settings.get(Setting::Encryption).and_then(Defaults::from_stored);
        // Without a setting, the configuration of the node can still select the default key.
        let name = defaults.and_then(|defaults| defaults.key_name());
        self.cache.prefetch(&name.unwrap_or_else(|| DEFAULT_KEY.to_owned()));
    }

    /// The keys that are derived from each generation of the cluster secret.
    pub(crate) fn generations(&self) -> Generations {
        self.wrapping.generations()
    }

    fn derived_versions(&self) -> BTreeMap<u32, SecretKey> {
        BTreeMap::from([(FIRST_VERSION, self.wrapping.default_key())])
    }

    async fn look_up_key(&self, name: &str) -> Result<Option<CachedKey>, StoreError> {
        let (document, reading) = self.cache.read(self.read_document(name)).await?;
        let document = document.map(|(document, _)| document).unwrap_or_default();
        let mut versions = match name {
            DEFAULT_KEY => self.derived_versions(),
            _ => BTreeMap::new(),
        };
        for (number, version) in document.versions {
            versions.insert(number, unwrap_version(&self.wrapping, name, number, &version)?);
        }
        if versions.is_empty() {
            self.cache.remove(&name.to_owned());
            return Ok(None);
        }
        let cached = Arc::new(UnwrappedKey { versions, is_being_deleted: document.is_being_deleted });
        self.cache.insert(name.to_owned(), Arc::clone(&cached), reading);
        Ok(Some(cached))
    }

    async fn read_document(&self, name: &str) -> Result<Option<(Document, StoredEntry)>, StoreError> {
        let Some(stored) = entries::get(&self.coordinator, KIND, name).await? else {
            return Ok(None);
        };
        let document = decode_document(name, &stored.text)?;
        Ok(Some((document, stored)))
    }

    fn generate_version(&self, name: &str, number: u32) -> Version {
        let mut secret = [0; 32];
        self.fill_random(&mut secret);
        let random = &*self.coordinator.env.random;
        let wrapped = self.wrapping.wrap(random, &associated_data(name, number), &hex(&secret));
        Version { since_ms: self.coordinator.now_ms(), wrapped: hex(&wrapped) }
    }

    /// All encryption keys, ordered by name.
    pub async fn list(&self) -> Result<Vec<SecretSummary>, SecretError> {
        let mut documents = BTreeMap::from([(DEFAULT_KEY.to_owned(), Document::default())]);
        for (name, text) in entries::list(&self.coordinator, KIND).await? {
            let document = decode_document(&name, &text)?;
            documents.insert(name, document);
        }
        Ok(documents.iter().map(|(name, document)| summary(name, document)).collect())
    }

    /// Creates an encryption key.
    pub async fn create(&self, name: &str) -> Result<SecretSummary, SecretError> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if !(1..=NAME_MAX_BYTES).contains(&name.len()) || !name.bytes().all(is_plain) {
            return Err(SecretError::BadName);
        }
        let document = Document {
            created_ms: Some(self.coordinator.now_ms()),
            versions: BTreeMap::from([(FIRST_VERSION, self.generate_version(name, FIRST_VERSION))]),
            is_being_deleted: false,
        };
        let exists = || SecretError::Exists(name.to_owned());
        if name == DEFAULT_KEY {
            return Err(exists());
        }
        if entries::swap(&self.coordinator, KIND, name, None, Some(to_json(&document))).await? {
            Ok(summary(name, &document))
        } else {
            Err(exists())
        }
    }

    /// Adds a version to an encryption key. Objects written from now on use it.
    pub async fn rotate(&self, name: &str) -> Result<SecretSummary, SecretError> {
        let (mut document, expected_op) = match self.read_document(name).await? {
            Some((document, _)) if document.is_being_deleted => return Err(SecretError::BeingDeleted(name.to_owned())),
            Some((document, stored)) => (document, Some(stored.written_by)),
            None if name == DEFAULT_KEY => (Document::default(), None),
            None => return Err(SecretError::NoSuchKey(name.to_owned())),
        };
        let newest = document.versions.last_key_value().map_or(FIRST_VERSION, |(number, _)| *number);
        let next = newest.saturating_add(1);
        document.versions.insert(next, self.generate_version(name, next));
        self.replace_entry(name, expected_op, Some(to_json(&document))).await?;
        Ok(summary(name, &document))
    }

    /// Deletes an encryption key, which makes its objects unreadable, unless one of them is locked. No write that uses
    /// the key takes effect afterwards ([`trellis_spec::key_deletion`]).
    pub async fn delete(&self, name: &str, versions: &Versions) -> Result<(), SecretError> {
        if name == DEFAULT_KEY {
            return Err(SecretError::IsDefault);
        }
        if self.read_document(name).await?.is_none() {
            return Err(SecretError::NoSuchKey(name.to_owned()));
        }
        // Until buckets are reconciled after a forced layout, a rolled-back bucket row can hide locked versions.
        crate::common::support::require_reconciled(&self.coordinator).await?;
        let mut deletion = Deletion::default();
        let mut mark_op = None;
        let mut intents = Vec::new();
        let mut locked = None;
        loop {
            let step = deletion.step::<NodeRules>();
            match step {
                DeletionStep::Mark => {
                    mark_op = Some(self.mark_deleting(name).await?);
                    // This wait lets the cached copies of the key expire, so that no node encrypts with it once a new
                    // key can take its name. It also lets the writes in progress end instead of being fenced.
                    let limits = &self.coordinator.limits;
                    let in_use_ms = limits.metadata_cache_ttl_ms.saturating_add(limits.request_deadline_ms);
                    self.coordinator.env.clock.sleep(Duration::from_millis(in_use_ms)).await;
                }
                DeletionStep::ListIntents => intents = self.list_intents(name).await?,
                DeletionStep::Fence => self.fence_intents(std::mem::take(&mut intents)).await?,
                DeletionStep::Erase => return self.replace_entry(name, mark_op, None).await,
                DeletionStep::ScanLocks => locked = versions.find_locked(name).await?,
                DeletionStep::Abandon => {
                    self.unmark_deleting(name).await?;
                    let locked = locked.expect("a deletion is abandoned only after a scan has found a lock");
                    return Err(SecretError::Locked(name.to_owned(), Box::new(locked)));
                }
            }
            match locked {
                Some(_) => deletion.on_lock_found(),
                None => deletion.on_done(step),
            }
        }
    }

    /// Clears the flag `is_being_deleted`, whichever deletion set it, so that the key encrypts new objects again.
    async fn unmark_deleting(&self, name: &str) -> Result<(), SecretError> {
        match self.read_document(name).await? {
            Some((mut document, stored)) if document.is_being_deleted => {
                document.is_being_deleted = false;
                self.replace_entry(name, Some(stored.written_by), Some(to_json(&document))).await
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Sets the flag `is_being_deleted` of a key, and returns the operation that wrote it.
    async fn mark_deleting(&self, name: &str) -> Result<OpId, SecretError> {
        let no_such_key = || SecretError::NoSuchKey(name.to_owned());
        let (mut document, stored) = self.read_document(name).await?.ok_or_else(no_such_key)?;
        if !document.is_being_deleted {
            document.is_being_deleted = true;
            let text = Some(to_json(&document));
            self.replace_entry(name, Some(stored.written_by), text).await?;
        }
        match self.read_document(name).await?.ok_or_else(no_such_key)? {
            (reread, stored) if reread == document => Ok(stored.written_by),
            _ => Err(SecretError::ChangedMeanwhile(name.to_owned())),
        }
    }

    /// Reads, without the cache, the state of the key that wraps the object key in `headers`.
    pub(crate) async fn key_state(&self, name: &str, headers: &Headers) -> Result<KeyState, StoreError> {
        let cached = self.look_up_key(name).await?;
        let seal = Seal::from_internal_metadata(headers).map_err(|error| StoreError::Internal(error.to_string()))?;
        // The name may belong to a newer key by now.
        let wraps = |cached: &CachedKey| {
            seal.is_some_and(|seal| cached.get(Some(seal.version)).is_some_and(|key| seal.is_wrapped_by(&key)))
        };
        Ok(match cached.filter(wraps) {
            Some(cached) if cached.is_being_deleted => KeyState::Marked,
            Some(_) => KeyState::Active,
            None => KeyState::Erased,
        })
    }

    async fn replace_entry(
        &self,
        name: &str,
        expected_op: Option<OpId>,
        text: Option<Blob>,
    ) -> Result<(), SecretError> {
        let result = entries::swap(&self.coordinator, KIND, name, expected_op, text).await;
        // Evict the key even after a failure, because the change may have taken effect.
        self.cache.remove(&name.to_owned());
        if result? { Ok(()) } else { Err(SecretError::ChangedMeanwhile(name.to_owned())) }
    }
}

fn summary(name: &str, document: &Document) -> SecretSummary {
    let newest = document.versions.last_key_value();
    let rotation = newest.filter(|(number, _)| **number > FIRST_VERSION);
    SecretSummary {
        name: name.to_owned(),
        created_ms: document.created_ms,
        version: newest.map_or(FIRST_VERSION, |(number, _)| *number),
        rotated_ms: rotation.map(|(_, version)| version.since_ms),
        is_being_deleted: document.is_being_deleted,
    }
}
