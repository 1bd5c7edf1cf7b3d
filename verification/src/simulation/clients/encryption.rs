//! Encrypts and decrypts objects, as the S3 server does with SSE-S3. In that mode, the ETag is that of the plaintext,
//! so the history is the same as without encryption.

use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::encryption::{BodyKey, DEFAULT_KEY, KeyRing, Method, Scheme, Seal, UnsealError, is_encrypted};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::{Metadata, ObjectInfo};
use trellis_s3api::store::Reader;
use trellis_store::ClusterStore;

use super::session::Session;
use crate::simulation::Feature;

/// Whether a new object is encrypted.
#[derive(Clone, Copy)]
pub(crate) struct Encryption(bool);

impl Encryption {
    /// If the object is encrypted, generates its key, and adds the wrapped key to its metadata.
    pub(crate) async fn seal(
        self,
        store: &ClusterStore,
        metadata: &mut Metadata,
    ) -> Result<Option<BodyKey>, StoreError> {
        if !self.0 {
            return Ok(None);
        }
        let cluster_key = store.cluster_key(DEFAULT_KEY, None).await?;
        let cluster_key = cluster_key.ok_or_else(|| StoreError::Internal("there is no default key".to_owned()))?;
        let (seal, key) = Seal::new(store, Scheme::Gcm, Method::Cluster, &cluster_key);
        metadata.internal.extend(seal.to_internal_metadata());
        Ok(Some(key))
    }
}

impl Session {
    /// Draws whether the next object is encrypted.
    pub(crate) fn encryption(&self) -> Encryption {
        Encryption(self.world.params.has(Feature::Encryption) && self.world.sim.percent(70))
    }

    /// Records the coverage of a download.
    pub(crate) fn record_download(&self, bucket: &BucketInfo, info: &ObjectInfo) {
        if is_encrypted(&info.metadata.internal) {
            self.world.counters.count("an encrypted object was read");
            self.world.journal.record_use(Feature::Encryption, bucket);
        }
    }
}

/// Makes a reader decrypt its object, if that is encrypted.
pub(crate) async fn unlock(store: &ClusterStore, mut reader: Reader) -> Result<Reader, StoreError> {
    if let Some(seal) = Seal::from_metadata(&reader.info().metadata).map_err(store_error)? {
        reader.unlock(seal.open(store, None).await.map_err(store_error)?)?;
    }
    Ok(reader)
}

fn store_error(error: UnsealError) -> StoreError {
    if let UnsealError::Store(error) = error { error } else { StoreError::Internal(error.to_string()) }
}
