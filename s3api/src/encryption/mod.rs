//! Encryption at rest: plain bytes in, what is stored out, and back.
//!
//! The bytes of an object are encrypted under a key of their own, a [`BodyKey`], before a store sees them, and decrypted after
//! it read them. The cipher is AES-256 in counter mode: sizes stay, and a range needs no more than itself. That what is stored
//! is what was written, stores verify anyway. The key stands beside the object, wrapped by another one ([`Seal`]): one of the
//! cluster, from its [`KeyRing`], or the one that the customer sends with every request.
//!
//! A store has to do five things. It names the stream of each part
//! ([`encrypt_part`](crate::store::multipart::encrypt_part)), and decrypts with what
//! [`ObjectReader::unlock`](crate::store::ObjectReader::unlock) gave it ([`BodyKey::decrypt`]); it reuses stored bytes for a copy
//! only where both have the same key ([`CopyObject::key`](crate::store::CopyObject::key)); it asks [`admit_sealed`] before it writes
//! a row; and it keeps a ring.

mod cipher;
mod customer;
mod seal;

use std::future::Future;

pub(crate) use cipher::Encryption;
pub use cipher::{BodyKey, SecretKey, Stream};
pub use customer::CustomerKey;
pub(crate) use seal::{ALGORITHM, BUCKET_KEY, CONTEXT, CUSTOMER_ALGORITHM, CUSTOMER_KEY_MD5, KEY_ID, told};
pub use seal::{Locked, Method, Seal, admit_sealed, is_encrypted};

use crate::error::StoreError;

/// The cluster key of what names none. Every ring has it.
pub const DEFAULT_KEY: &str = "default";

/// One version of a key of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterKey {
    /// Grows with each rotation.
    pub version: u32,
    /// What wraps the keys of objects.
    pub secret: SecretKey,
}

/// The keys of a cluster.
pub trait KeyRing: Send + Sync {
    /// The key of that name, if there is one: in this version, to read with; or in the newest, if it may encrypt anything new.
    fn cluster_key(
        &self,
        name: &str,
        version: Option<u32>,
    ) -> impl Future<Output = Result<Option<ClusterKey>, StoreError>> + Send;

    /// Fills `bytes` with what nobody can guess.
    fn fill_random(&self, bytes: &mut [u8]);
}
