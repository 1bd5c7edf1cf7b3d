//! A key ring for unit tests.

use async_trait::async_trait;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};

use super::{ClusterKey, KeyRing};
use crate::error::StoreError;

/// A key ring that has no keys, and only supplies random bytes.
pub(crate) struct EmptyRing;

#[async_trait]
impl KeyRing for EmptyRing {
    async fn cluster_key(&self, _: &str, _: Option<u32>) -> Result<Option<ClusterKey>, StoreError> {
        Ok(None)
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        SystemRandom::new().fill(bytes).unwrap();
    }
}
