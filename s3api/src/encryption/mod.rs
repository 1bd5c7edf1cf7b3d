//! Encryption at rest.
//!
//! Each object is encrypted with its own random key, a [`BodyKey`], before a store receives its bytes. That key is
//! stored with the object's metadata, wrapped ([`Seal`]) by a key from the cluster's [`KeyRing`] or by the key that the
//! customer sends with every request. A *stream* is the content of one write of an object or part. Its unique ID keeps
//! the nonces of different writes apart.
//!
//! Every store provides a key ring, assigns a stream ID to each part
//! ([`encrypt_part`](crate::store::multipart::encrypt_part)), reuses stored bytes for a copy only if both objects have
//! the same key ([`CopyObject::key`](crate::store::CopyObject::key)), and writes no object whose key was deleted. The
//! rest depends on the [`Scheme`]. New objects and uploads get [`Scheme::Gcm`], but stored ones can have either:
//!
//! * With [`Scheme::Ctr`], the store decrypts with [`BodyKey::decrypt`].
//! * With [`Scheme::Gcm`], it assigns a stream ID to each object ([`Body::set_stream`](crate::body::Body::set_stream))
//!   and decrypts with [`BodyKey::decrypt_ranges`]. It authenticates the object's size and part list and encrypts its
//!   checksums with an [`AttributeKey`], and encrypts its ETag with an [`EtagKey`].

mod attributes;
mod chunks;
mod cipher;
mod customer;
mod seal;
#[cfg(test)]
pub(crate) mod test_ring;

pub use attributes::{AttributeKey, EtagKey};
pub(crate) use chunks::{Encryptor, stored_size};
pub use chunks::{StreamId, StreamRange};
pub(crate) use cipher::Encryption;
pub use cipher::{BodyKey, Scheme, SecretKey, Stream};
pub use customer::CustomerKey;
pub(crate) use seal::{ALGORITHM, BUCKET_KEY, CONTEXT, CUSTOMER_ALGORITHM, CUSTOMER_KEY_MD5, KEY_ID, response_headers};
pub use seal::{Method, Seal, UnsealError, is_authenticated, is_encrypted};

use async_trait::async_trait;

use crate::error::StoreError;

/// The name of the cluster key that is used if a request specifies none. Every key ring has it.
pub const DEFAULT_KEY: &str = "default";

/// One version of a key of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterKey {
    /// The version, which increases with each rotation.
    pub version: u32,
    /// The secret that wraps object keys.
    pub secret: SecretKey,
}

/// The keys of a cluster.
#[async_trait]
pub trait KeyRing: Send + Sync {
    /// Returns the named key in the given version, for decryption. Without a version, returns the newest one, provided
    /// that the key may encrypt new data. Returns `None` if there is no such key.
    async fn cluster_key(&self, name: &str, version: Option<u32>) -> Result<Option<ClusterKey>, StoreError>;

    /// Fills `bytes` with cryptographically secure random data.
    fn fill_random(&self, bytes: &mut [u8]);
}
