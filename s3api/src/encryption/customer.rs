//! Customer-provided keys (SSE-C), which the client sends with every request and the server never stores.

use std::fmt;

use md5::Digest as _;

use super::ClusterKey;
use super::cipher::SecretKey;

/// An SSE-C key from a request.
#[derive(Clone, PartialEq, Eq)]
pub struct CustomerKey {
    pub(super) key: SecretKey,
    /// The MD5 of the key, in Base64.
    pub(super) md5: String,
}

impl CustomerKey {
    /// Creates a key from its bytes.
    pub fn new(bytes: [u8; 32]) -> CustomerKey {
        CustomerKey { key: SecretKey::new(bytes), md5: base64_simd::STANDARD.encode_to_string(md5::Md5::digest(bytes)) }
    }

    /// The MD5 of the key, in Base64.
    pub fn md5(&self) -> &str {
        &self.md5
    }

    /// Converts the key to a wrapping key for object keys. Customer keys are not versioned.
    pub(crate) fn into_wrapping_key(self) -> ClusterKey {
        ClusterKey { version: 0, secret: self.key }
    }
}

impl fmt::Debug for CustomerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CustomerKey").field(&self.md5).finish()
    }
}
