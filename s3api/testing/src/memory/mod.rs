//! The simplest implementation of [`ObjectStore`](trellis_s3api::store::ObjectStore), for tests and for trying out clients.
//!
//! All data is in memory, and one lock makes every operation atomic. Bodies are read completely before the lock is
//! acquired.

mod annotations;
mod history;
mod items;
mod operations;
mod state;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use tokio::sync::{RwLock, RwLockWriteGuard, watch};
use trellis_locks::{Mutex, MutexGuard};
use trellis_s3api::access::identity::Identity;
use trellis_s3api::body::{Body, ByteStream, stream_of};
use trellis_s3api::bucket::{Access, AccessKey, BucketCreation, BucketName, Credential, Grant, Rate, Secret};
use trellis_s3api::encryption::{BodyKey, ClusterKey, DEFAULT_KEY, KeyRing, SecretKey, Stream};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::version::VersionId;
use trellis_s3api::object::{Metadata, ObjectInfo, ObjectKey, PUT_MAX_BYTES, Timestamp};
use trellis_s3api::store::{ObjectAddress, ObjectReader, Reader};

use state::{Object, Segment, State};

/// A key and one of its versions, or else its current version.
type VersionRef<'a> = (&'a ObjectKey, Option<&'a VersionId>);

/// An in-memory store.
pub struct MemoryStore {
    state: Mutex<State>,
    /// Part uploads, copies and completions wait while [`MemoryStore::pause_slow_operations`] has this lock.
    pause_lock: RwLock<()>,
    /// Notifies polls of every write to an item.
    item_writes: watch::Sender<()>,
}

/// An opened object.
#[derive(Debug, Clone)]
pub struct MemoryReader {
    object: Arc<Object>,
    key: Option<BodyKey>,
}

impl MemoryStore {
    /// An empty store without access keys.
    pub fn new() -> MemoryStore {
        let store =
            MemoryStore { state: Mutex::default(), pause_lock: RwLock::default(), item_writes: watch::Sender::new(()) };
        store.rotate(DEFAULT_KEY);
        store
    }

    /// Creates the encryption key `name`, or adds a new version if it exists.
    pub fn rotate(&self, name: &str) {
        let mut secret = [0; 32];
        self.fill_random(&mut secret);
        let mut state = self.state();
        state.secrets.entry(name.to_owned()).or_default().push(SecretKey::new(secret));
    }

    /// The stored bytes of an object, which are ciphertext if the object is encrypted.
    pub fn stored(&self, bucket: &BucketName, key: &ObjectKey) -> Option<Vec<u8>> {
        let state = self.state();
        let object = state.buckets.get(bucket)?.object((key, None)).ok()?;
        Some(object.stored(0..object.info.size).concat())
    }

    /// Adds an access key that may create buckets.
    #[must_use]
    pub fn with_key(self, key: &str, secret: &str) -> MemoryStore {
        self.add_key(key, secret, BucketCreation::Allowed);
        self
    }

    /// Adds an access key.
    pub fn add_key(&self, key: &str, secret: &str, bucket_creation: BucketCreation) {
        let credential =
            Credential { secret: Secret(secret.to_owned()), bucket_creation, rate: Rate::default(), user_key: None };
        self.state().keys.insert(AccessKey(key.to_owned()), credential);
    }

    /// Sets the rate limit of an access key.
    pub fn limit_key(&self, key: &str, rate: Rate) {
        if let Some(credential) = self.state().keys.get_mut(&AccessKey(key.to_owned())) {
            credential.rate = rate;
        }
    }

    /// Replaces the policies of an access key.
    pub fn set_identity(&self, key: &AccessKey, identity: Identity) {
        self.state().identities.insert(key.clone(), Arc::new(identity));
    }

    /// Gives an access key a display name.
    pub fn name_key(&self, key: &str, name: &str) {
        self.state().key_names.push((name.to_owned(), AccessKey(key.to_owned())));
    }

    /// Grants `key` access to a bucket that it does not own.
    pub fn grant(&self, bucket: &BucketName, key: &AccessKey, access: Access) -> Result<(), StoreError> {
        let mut state = self.state();
        let bucket = state.buckets.get_mut(bucket).ok_or(StoreError::NoSuchBucket)?;
        bucket.info.grants.push(Grant { key: key.clone(), access });
        Ok(())
    }

    /// Makes `alias` another name for `bucket`.
    pub fn add_alias(&self, bucket: &BucketName, alias: BucketName) {
        self.state().aliases.insert(alias, bucket.clone());
    }

    /// Blocks part uploads, copies and completions until the guard is dropped, to simulate very large objects.
    pub async fn pause_slow_operations(&self) -> RwLockWriteGuard<'_, ()> {
        self.pause_lock.write().await
    }

    fn open(&self, ObjectAddress { bucket, key, version }: ObjectAddress<'_>) -> Result<MemoryReader, StoreError> {
        let object = Arc::clone(self.state().bucket(bucket)?.object((key, version))?);
        Ok(MemoryReader { object, key: None })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Default for MemoryStore {
    fn default() -> MemoryStore {
        MemoryStore::new()
    }
}

impl MemoryReader {
    fn into_reader(self) -> Reader {
        Box::new(self)
    }
}

impl ObjectReader for MemoryReader {
    fn info(&self) -> &ObjectInfo {
        &self.object.info
    }

    fn unlock(&mut self, key: BodyKey) -> Result<(), StoreError> {
        self.key = Some(key);
        Ok(())
    }

    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        match &self.key {
            Some(key) => self.object.decrypt(range, key),
            None => stream_of(self.object.stored(range)),
        }
    }
}

#[async_trait]
impl KeyRing for MemoryStore {
    async fn cluster_key(&self, name: &str, version: Option<u32>) -> Result<Option<ClusterKey>, StoreError> {
        let state = self.state();
        let versions = state.secrets.get(name);
        let newest = versions.map_or(0, Vec::len);
        let version = version.map_or(newest, |version| version as usize);
        let secret = versions.and_then(|versions| versions.get(version.checked_sub(1)?).cloned());
        Ok(secret.map(|secret| ClusterKey { version: u32::try_from(version).unwrap_or(u32::MAX), secret }))
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        SystemRandom::new().fill(bytes).expect("the operating system provides random bytes");
    }
}

/// Reads a body completely, and builds an object from it and the metadata.
async fn collect_object(metadata: Metadata, body: Body) -> Result<Object, StoreError> {
    let (bytes, digests) = body.collect(PUT_MAX_BYTES).await?;
    let stream = Stream::Whole;
    let info = ObjectInfo {
        size: digests.size,
        etag: digests.etag(),
        modified: now(),
        metadata,
        checksum: digests.object_checksum(),
        parts: Vec::new(),
    };
    Ok(Object { info, segments: vec![Segment { stream, size: digests.size, bytes }], annotations: BTreeMap::new() })
}

#[expect(clippy::disallowed_methods, reason = "this store takes no part in simulations")]
fn now() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp::from_ms(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}
