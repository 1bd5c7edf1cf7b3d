//! The trait through which `trellis-s3api` obtains encryption keys.

use async_trait::async_trait;
use trellis_s3api::encryption::{ClusterKey, KeyRing};
use trellis_s3api::error::StoreError;

use crate::ClusterStore;

#[async_trait]
impl KeyRing for ClusterStore {
    async fn cluster_key(&self, name: &str, version: Option<u32>) -> Result<Option<ClusterKey>, StoreError> {
        self.encryption_keys.key_version(name, version).await
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        self.encryption_keys.fill_random(bytes);
    }
}
