//! The stored form of an encryption key: its versions, each wrapped under the cluster secret.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_s3api::encryption::SecretKey;
use trellis_s3api::error::StoreError;
use trellis_s3api::object::unhex;
use trellis_spec::row::{Address, Blob, Row};

use crate::access::keys::SecretWrapping;

/// The kind of the entries.
pub(crate) const KIND: &str = "encryption-key";
/// The size of a wrapped version: a nonce, 64 hexadecimal digits and an authentication tag.
const WRAPPED_BYTES: usize = 12 + 64 + 16;

/// The JSON content of a key's entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Document {
    pub created_ms: Option<u64>,
    pub versions: BTreeMap<u32, Version>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_being_deleted: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Version {
    pub since_ms: u64,
    /// The wrapped key material, in hexadecimal.
    pub wrapped: String,
}

pub(super) fn unwrap_version(
    wrapping: &SecretWrapping,
    name: &str,
    number: u32,
    version: &Version,
) -> Result<SecretKey, StoreError> {
    let wrapped = unhex::<WRAPPED_BYTES>(&version.wrapped);
    let secret = wrapped.and_then(|wrapped| wrapping.unwrap(&associated_data(name, number), &wrapped));
    let secret = secret.and_then(|secret| unhex(&secret));
    secret.map(SecretKey::new).ok_or_else(|| {
        StoreError::Internal(format!("version {number} of the encryption key {name} cannot be decrypted"))
    })
}

/// For each version in the row of an encryption key, whether `wrapping` decrypts it.
pub(crate) fn try_versions(wrapping: &SecretWrapping, key: &[u8], row: &Row) -> Vec<bool> {
    let name = key.strip_prefix(&Address::entries(KIND)[..]).map(str::from_utf8);
    let (Some(Ok(name)), Row::Entry(entry)) = (name, row) else {
        return Vec::new();
    };
    let versions = decode_document(name, &entry.text).unwrap_or_default().versions;
    let is_readable = |(number, version)| unwrap_version(wrapping, name, number, &version).is_ok();
    versions.into_iter().map(is_readable).collect()
}

/// The associated data that binds wrapped key material to its name and version.
pub(super) fn associated_data(name: &str, number: u32) -> String {
    format!("encryption key {name} {number}")
}

pub(super) fn decode_document(name: &str, text: &[u8]) -> Result<Document, StoreError> {
    let unreadable = |error| StoreError::Internal(format!("the encryption key {name} cannot be read: {error}"));
    serde_json::from_slice(text).map_err(unreadable)
}

pub(super) fn to_json(document: &Document) -> Blob {
    let json = serde_json::to_vec(document);
    Blob::from(&json.expect("integer map keys can be serialised as JSON")[..])
}

/// The generation of the cluster secret that wraps the version for new objects. `None` if the key encrypts none.
pub(crate) fn generation_in_use(wrapping: &SecretWrapping, name: &str, text: &[u8]) -> Result<Option<u32>, StoreError> {
    let document = decode_document(name, text)?;
    let newest = document.versions.last_key_value().filter(|_| !document.is_being_deleted);
    Ok(newest.and_then(|(number, version)| {
        let wrapped = unhex::<WRAPPED_BYTES>(&version.wrapped)?;
        let (_, generation) = wrapping.unwrap_with_generation(&associated_data(name, *number), &wrapped)?;
        Some(generation)
    }))
}
