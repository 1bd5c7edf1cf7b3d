//! The *seal* of an encrypted object: its encryption method and its wrapped key, stored in its metadata.
//!
//! The entries are part of [`Metadata::internal`], the internal metadata that the server stores with an object.

use std::collections::BTreeMap;

use aws_lc_rs::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};

use super::cipher::{BodyKey, Scheme, SecretKey};
use super::customer::CustomerKey;
use super::{ClusterKey, DEFAULT_KEY, KeyRing};
use crate::error::StoreError;
use crate::object::Metadata;

pub(crate) const ALGORITHM: &str = "x-amz-server-side-encryption";
pub(crate) const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";
pub(crate) const BUCKET_KEY: &str = "x-amz-server-side-encryption-bucket-key-enabled";
pub(crate) const CONTEXT: &str = "x-amz-server-side-encryption-context";
pub(crate) const CUSTOMER_ALGORITHM: &str = "x-amz-server-side-encryption-customer-algorithm";
pub(crate) const CUSTOMER_KEY_MD5: &str = "x-amz-server-side-encryption-customer-key-md5";
/// The metadata entry with the version of the wrapping key and the wrapped key. It is never sent to clients.
const SEALED_KEY: &str = "x-trellis-sealed-key";
/// The prefix of the value of [`SEALED_KEY`] for [`Scheme::Gcm`]. Versions that know only counter mode expect a number
/// there, so they fail instead of decrypting with the wrong cipher.
const GCM_PREFIX: &str = "gcm ";
/// A salted HMAC of the customer's key. With [`Scheme::Gcm`] it is stored instead of the key's MD5.
const CUSTOMER_KEY_HMAC: &str = "x-trellis-customer-key-hmac";
/// The stored headers that describe an object's encryption in responses.
const RESPONSE_HEADERS: [&str; 6] = [ALGORITHM, KEY_ID, BUCKET_KEY, CONTEXT, CUSTOMER_ALGORITHM, CUSTOMER_KEY_MD5];

const SALT_BYTES: usize = 16;

/// How an object is encrypted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Method {
    /// SSE-S3 (`AES256`), with the cluster's default key.
    Cluster,
    /// SSE-KMS (`aws:kms`), with a named cluster key.
    Named {
        /// The key ID as the client sent it: a name, or an ARN that ends with the name.
        id: String,
        /// Whether the client requested a bucket key. It is only reported back, because there are no KMS calls to save.
        bucket_key: bool,
        /// The encryption context that the object key is bound to, as Base64-encoded JSON.
        context: Option<String>,
    },
    /// SSE-C, with a key that the client provides.
    Customer {
        /// The MD5 of the key, in Base64. [`Scheme::Gcm`] does not store it, so it is empty in a seal that was read
        /// back.
        md5: String,
    },
}

/// The encryption method of one object, and the object's key in wrapped form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seal {
    /// The encryption method.
    pub method: Method,
    /// The version of the wrapping cluster key.
    pub version: u32,
    /// A salt, followed by the object key, encrypted with a key that is derived from the wrapping key and the salt.
    wrapped: Vec<u8>,
    scheme: Scheme,
    /// The value of [`CUSTOMER_KEY_HMAC`]. It distinguishes a wrong key from a corrupt seal.
    customer_hmac: Option<String>,
}

/// Why the key of an object cannot be unwrapped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnsealError {
    /// The object uses SSE-C, but the request has no key.
    #[error(
        "The object was stored using a form of Server Side Encryption. The correct parameters must be provided to retrieve the \
         object."
    )]
    NeedsKey,
    /// The request has the wrong SSE-C key.
    #[error("The provided encryption parameters did not match the ones used originally.")]
    OtherKey,
    /// The request has an SSE-C key, but the object does not use SSE-C.
    #[error("The encryption parameters are not applicable to this object.")]
    NotApplicable,
    /// The cluster has no key of that name, or not this version.
    #[error("The encryption key {0} does not exist")]
    NoSuchKey(String),
    /// The cluster key does not unwrap the object key, or the seal cannot be parsed.
    #[error(
        "cannot decrypt the object's key: its metadata is corrupt, or its encryption key was deleted and created again"
    )]
    Broken,
    /// The key ring could not be read.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Method {
    /// The name of the cluster key; `None` for SSE-C.
    pub fn key_name(&self) -> Option<&str> {
        match self {
            Method::Cluster => Some(DEFAULT_KEY),
            Method::Named { id, .. } => Some(key_name(id)),
            Method::Customer { .. } => None,
        }
    }

    /// The response headers that describe this method.
    fn response_headers(&self) -> Vec<(&'static str, String)> {
        match self {
            Method::Cluster => vec![(ALGORITHM, "AES256".to_owned())],
            Method::Named { id, bucket_key, context } => {
                let mut response_headers = vec![(ALGORITHM, "aws:kms".to_owned()), (KEY_ID, id.clone())];
                response_headers.extend(bucket_key.then(|| (BUCKET_KEY, "true".to_owned())));
                response_headers.extend(context.clone().map(|context| (CONTEXT, context)));
                response_headers
            }
            Method::Customer { md5 } => {
                vec![(CUSTOMER_ALGORITHM, "AES256".to_owned()), (CUSTOMER_KEY_MD5, md5.clone())]
            }
        }
    }

    fn from_internal_metadata(internal_metadata: &BTreeMap<String, String>, scheme: Scheme) -> Option<Method> {
        let text = |name: &str| internal_metadata.get(name).cloned();
        Some(match internal_metadata.get(ALGORITHM).map(String::as_str) {
            Some("AES256") => Method::Cluster,
            Some("aws:kms") => Method::Named {
                id: text(KEY_ID)?,
                bucket_key: internal_metadata.contains_key(BUCKET_KEY),
                context: text(CONTEXT),
            },
            Some(_) => return None,
            None => Method::Customer {
                md5: match scheme {
                    Scheme::Ctr => text(CUSTOMER_KEY_MD5)?,
                    Scheme::Gcm => String::new(),
                },
            },
        })
    }

    /// The associated data that the wrapped key is bound to.
    fn context(&self) -> &[u8] {
        match self {
            Method::Named { context, .. } => context.as_deref().unwrap_or_default().as_bytes(),
            Method::Cluster | Method::Customer { .. } => &[],
        }
    }

    /// The key that masks the MD5 in ETags. S3 reveals the MD5 with SSE-S3, but not with SSE-KMS or SSE-C.
    fn etag_key(&self, wrapping_key: &SecretKey) -> Option<SecretKey> {
        match self {
            Method::Cluster => None,
            Method::Named { .. } | Method::Customer { .. } => Some(wrapping_key.derive("tags", &[])),
        }
    }
}

/// Extracts the key name from a key ID: `NAME`, `alias/NAME`, or an ARN of either.
fn key_name(id: &str) -> &str {
    match id.rsplit('/').next() {
        // The alias of the AWS managed key, which AWS uses by default.
        _ if id.ends_with("alias/aws/s3") => DEFAULT_KEY,
        Some(name) => name,
        None => id,
    }
}

impl Seal {
    /// Generates the key of an object that is encrypted with `scheme`. Returns it wrapped by `wrapping_key`, and
    /// unwrapped.
    pub fn new(ring: &dyn KeyRing, scheme: Scheme, method: Method, wrapping_key: &ClusterKey) -> (Seal, BodyKey) {
        let mut salt = [0; SALT_BYTES];
        let mut key = [0; 32];
        ring.fill_random(&mut salt);
        ring.fill_random(&mut key);
        let mut sealed = key.to_vec();
        // The salt makes the derived key single-use, so a fixed nonce is safe.
        aead(scheme, &wrapping_key.secret, &salt)
            .seal_in_place_append_tag(nonce(), Aad::from(method.context()), &mut sealed)
            .expect("a key is far below the limit of the cipher");
        let key = BodyKey { key: SecretKey::new(key), etag_key: method.etag_key(&wrapping_key.secret), scheme };
        let has_hmac = scheme == Scheme::Gcm && method.key_name().is_none();
        let customer_hmac = has_hmac.then(|| customer_hmac(&wrapping_key.secret, &salt));
        let wrapped = [&salt[..], &sealed].concat();
        let version = wrapping_key.version;
        (Seal { method, version, wrapped, scheme, customer_hmac }, key)
    }

    /// How the bytes of the object are encrypted.
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// The response headers that are stored with the object.
    pub(crate) fn response_headers(&self) -> Vec<(&'static str, String)> {
        let mut headers = self.method.response_headers();
        headers.retain(|(name, _)| self.scheme == Scheme::Ctr || *name != CUSTOMER_KEY_MD5);
        headers
    }

    /// Reads the seal from an object's metadata; `None` if the object is not encrypted.
    pub fn from_metadata(metadata: &Metadata) -> Result<Option<Seal>, UnsealError> {
        Seal::from_internal_metadata(&metadata.internal)
    }

    /// Like [`from_metadata`](Self::from_metadata), given only the internal metadata ([`Metadata::internal`]).
    pub fn from_internal_metadata(internal_metadata: &BTreeMap<String, String>) -> Result<Option<Seal>, UnsealError> {
        let Some(sealed) = internal_metadata.get(SEALED_KEY) else {
            return Ok(None);
        };
        let (scheme, sealed) = match sealed.strip_prefix(GCM_PREFIX) {
            Some(rest) => (Scheme::Gcm, rest),
            None => (Scheme::Ctr, sealed.as_str()),
        };
        let parse = || {
            let (version, wrapped) = sealed.split_once(' ')?;
            Some(Seal {
                method: Method::from_internal_metadata(internal_metadata, scheme)?,
                version: version.parse().ok()?,
                wrapped: base64_simd::STANDARD.decode_to_vec(wrapped).ok()?,
                scheme,
                customer_hmac: internal_metadata.get(CUSTOMER_KEY_HMAC).cloned(),
            })
        };
        parse().map(Some).ok_or(UnsealError::Broken)
    }

    /// The entries to store in [`Metadata::internal`].
    pub fn to_internal_metadata(&self) -> BTreeMap<String, String> {
        let response_headers = self.response_headers().into_iter();
        let mut internal_metadata: BTreeMap<_, _> =
            response_headers.map(|(name, value)| (name.to_owned(), value)).collect();
        let wrapped = base64_simd::STANDARD.encode_to_string(&self.wrapped);
        let prefix = match self.scheme {
            Scheme::Ctr => "",
            Scheme::Gcm => GCM_PREFIX,
        };
        internal_metadata.insert(SEALED_KEY.to_owned(), format!("{prefix}{} {wrapped}", self.version));
        internal_metadata.extend(self.customer_hmac.clone().map(|hmac| (CUSTOMER_KEY_HMAC.to_owned(), hmac)));
        internal_metadata
    }

    /// Unwraps the object's key with the customer's key or a key from the ring.
    pub async fn open(&self, ring: &dyn KeyRing, customer: Option<&CustomerKey>) -> Result<BodyKey, UnsealError> {
        let wrapping_key = match (&self.method, customer) {
            (Method::Customer { .. }, Some(customer)) if self.matches_customer_key(customer) => customer.key.clone(),
            (Method::Customer { .. }, Some(_)) => return Err(UnsealError::OtherKey),
            (Method::Customer { .. }, None) => return Err(UnsealError::NeedsKey),
            (Method::Cluster | Method::Named { .. }, Some(_)) => return Err(UnsealError::NotApplicable),
            (Method::Cluster | Method::Named { .. }, None) => {
                let name = self.method.key_name().unwrap_or_default();
                let cluster_key = ring.cluster_key(name, Some(self.version)).await?;
                cluster_key.ok_or_else(|| UnsealError::NoSuchKey(name.to_owned()))?.secret
            }
        };
        self.unwrap(&wrapping_key).ok_or(match self.method {
            Method::Customer { .. } if self.scheme == Scheme::Ctr => UnsealError::OtherKey,
            Method::Customer { .. } | Method::Cluster | Method::Named { .. } => UnsealError::Broken,
        })
    }

    /// Whether `wrapping_key` is the key that wraps the key of this object.
    pub fn is_wrapped_by(&self, wrapping_key: &ClusterKey) -> bool {
        self.unwrap(&wrapping_key.secret).is_some()
    }

    fn matches_customer_key(&self, customer: &CustomerKey) -> bool {
        match self.scheme {
            Scheme::Ctr => matches!(&self.method, Method::Customer { md5 } if *md5 == customer.md5),
            Scheme::Gcm => {
                let salt = self.wrapped.get(..SALT_BYTES).unwrap_or_default();
                self.customer_hmac == Some(customer_hmac(&customer.key, salt))
            }
        }
    }

    fn unwrap(&self, wrapping_key: &SecretKey) -> Option<BodyKey> {
        let (salt, sealed) = self.wrapped.split_at_checked(SALT_BYTES)?;
        let mut sealed = sealed.to_vec();
        let context = Aad::from(self.method.context());
        let key = aead(self.scheme, wrapping_key, salt).open_in_place(nonce(), context, &mut sealed);
        Some(BodyKey {
            key: SecretKey::new(<[u8; 32]>::try_from(&*key.ok()?).ok()?),
            etag_key: self.method.etag_key(wrapping_key),
            scheme: self.scheme,
        })
    }
}

/// The cipher that wraps an object key. Each scheme wraps with a different key, so that an attacker cannot relabel a
/// stored GCM seal as counter mode, which does not detect alterations.
fn aead(scheme: Scheme, wrapping_key: &SecretKey, salt: &[u8]) -> LessSafeKey {
    let purpose = match scheme {
        Scheme::Ctr => "wrap",
        Scheme::Gcm => "wrap gcm",
    };
    wrapping_key.derive(purpose, salt).aead()
}

fn customer_hmac(key: &SecretKey, salt: &[u8]) -> String {
    base64_simd::STANDARD.encode_to_string(key.derive("customer key", salt).bytes())
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// Whether this internal metadata belongs to an encrypted object or upload.
pub fn is_encrypted(internal_metadata: &BTreeMap<String, String>) -> bool {
    internal_metadata.contains_key(SEALED_KEY)
}

/// Whether this internal metadata belongs to an object or upload that is encrypted with [`Scheme::Gcm`].
pub fn is_authenticated(internal_metadata: &BTreeMap<String, String>) -> bool {
    internal_metadata.get(SEALED_KEY).is_some_and(|sealed| sealed.starts_with(GCM_PREFIX))
}

/// The response headers that describe an object's encryption.
pub(crate) fn response_headers(metadata: &Metadata) -> impl Iterator<Item = (&'static str, &str)> {
    RESPONSE_HEADERS.into_iter().filter_map(|name| Some((name, metadata.internal.get(name)?.as_str())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encryption::test_ring::EmptyRing;

    fn seal(ring: &EmptyRing, customer: &CustomerKey) -> (BTreeMap<String, String>, BodyKey) {
        let md5 = customer.md5().to_owned();
        let (seal, key) = Seal::new(ring, Scheme::Gcm, Method::Customer { md5 }, &customer.clone().into_wrapping_key());
        (seal.to_internal_metadata(), key)
    }

    #[tokio::test]
    async fn a_customer_key_is_stored_only_as_a_salted_hmac() {
        let ring = EmptyRing;
        let customer = CustomerKey::new([1; 32]);
        let (stored, key) = seal(&ring, &customer);
        assert!(stored.values().all(|value| !value.contains(customer.md5())));
        assert_ne!(stored[CUSTOMER_KEY_HMAC], seal(&ring, &customer).0[CUSTOMER_KEY_HMAC]);
        let seal = Seal::from_internal_metadata(&stored).unwrap().unwrap();
        assert_eq!(seal.open(&ring, Some(&customer)).await, Ok(key));
        let other = CustomerKey::new([2; 32]);
        assert_eq!(seal.open(&ring, Some(&other)).await, Err(UnsealError::OtherKey));
    }

    #[tokio::test]
    async fn a_seal_relabelled_as_counter_mode_does_not_open() {
        let ring = EmptyRing;
        let customer = CustomerKey::new([1; 32]);
        let (mut stored, _) = seal(&ring, &customer);
        stored.insert(SEALED_KEY.to_owned(), stored[SEALED_KEY].replace(GCM_PREFIX, ""));
        stored.insert(CUSTOMER_KEY_MD5.to_owned(), customer.md5().to_owned());
        let seal = Seal::from_internal_metadata(&stored).unwrap().unwrap();
        assert_eq!(seal.scheme(), Scheme::Ctr);
        assert!(seal.open(&ring, Some(&customer)).await.is_err());
    }
}
