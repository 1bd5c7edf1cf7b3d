//! The traits through which `trellis-s3api` obtains encryption keys and decrypts objects.

use std::ops::Range;

use async_trait::async_trait;
use trellis_s3api::encryption::{BodyKey, ClusterKey, KeyRing};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::ObjectInfo;
use trellis_s3api::store::{ByteStream, ObjectReader};

use crate::ClusterStore;
use crate::data::object::OpenObject;

#[async_trait]
impl KeyRing for ClusterStore {
    async fn cluster_key(&self, name: &str, version: Option<u32>) -> Result<Option<ClusterKey>, StoreError> {
        self.encryption_keys.key_version(name, version).await
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        self.encryption_keys.fill_random(bytes);
    }
}

impl ObjectReader for OpenObject {
    fn info(&self) -> &ObjectInfo {
        self.object_info()
    }

    fn unlock(&mut self, key: BodyKey) -> Result<(), StoreError> {
        self.set_key(key)
    }

    fn read(self: Box<Self>, range: Range<u64>) -> ByteStream {
        self.bytes(range)
    }
}
