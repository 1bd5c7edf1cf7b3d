//! Imports access keys from another S3 service, so that its clients can keep their credentials.

use serde::{Deserialize, Serialize};
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_store::{ImportOutcome, KeyRights, KeySummary, NewKey, Provenance};

use super::keys::NewKeyName;
use super::keys::check_key_name;
use crate::api::arguments::KeyId;
use crate::api::buckets;
use crate::api::dispatch::Call;
use crate::error::AdminError;

/// The allowed lengths of an access key ID and of a secret. They cover the IDs and secrets of other services: at least
/// 3 and 8 bytes in MinIO, 20 and 40 in AWS, and 26 and 64 in Garage.
const ID_CHARS: std::ops::RangeInclusive<usize> = 3..=128;
const SECRET_BYTES: std::ops::RangeInclusive<usize> = 8..=512;
/// The characters that would be a separator in a header or in `BUCKET/NAME`, a wildcard in a policy, or a quote in an ACL.
const ID_RESERVED: &str = ",/*?\"\\";

/// A request to import an access key from another S3 service.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewImportedKey {
    /// The access key ID: 3 to 128 printable ASCII characters, without spaces, commas, slashes, wildcards or double quotes.
    pub id: String,
    /// The secret access key: 8 to 512 bytes, without control characters or surrounding white space. Omitted if
    /// `key.has_secret` is false.
    #[serde(default)]
    pub secret: String,
    /// The name and permissions of the key.
    pub key: NewKeyName,
}

/// A request to import an access key that was created for one bucket. It gets no permission in the bucket yet.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ImportedBucketKey {
    /// The access key ID.
    pub id: String,
    /// The secret access key.
    pub secret: String,
    /// The name of the key, in the namespace of the bucket.
    pub name: String,
    /// The name of the bucket.
    pub bucket: String,
    /// Whether the key is independent. Otherwise it is a child of the bucket's owner.
    #[serde(default)]
    pub independent: bool,
}

/// A change to the expiry of an access key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct KeyExpiry {
    /// The expiry time, in milliseconds since the Unix epoch. If null, the key never expires.
    #[serde(deserialize_with = "Option::deserialize")]
    pub expires_ms: Option<u64>,
}

/// An access key ID and a secret to compare with the existing keys.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ImportCheck {
    /// The access key ID.
    pub id: String,
    /// The secret access key.
    pub secret: String,
}

/// The result of comparing an access key ID and a secret with the existing keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ImportState {
    /// The key can be imported.
    New,
    /// The key exists and has this secret.
    SameSecret,
    /// The key exists and has another secret.
    OtherSecret,
    /// A rotation has replaced this secret, so it cannot be imported. The key may or may not exist.
    RotatedSecret,
}

/// A request to replace the secret of an access key with a given one.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ImportedSecret {
    /// The secret access key: 8 to 512 bytes, without control characters or surrounding white space.
    pub secret: String,
}

/// Compares an ID and a secret with the existing keys, without changing any. Fails if the ID is that of a deleted key,
/// or if an import would restore a secret that a revoked node may know.
pub(crate) async fn check_import(
    call: &Call<'_>,
    ImportCheck { id, secret }: ImportCheck,
) -> Result<ImportState, AdminError> {
    let validation = check_key_id(&id).and_then(|()| check_key_secret(&secret));
    validation.map_err(AdminError::invalid)?;
    let store = call.context.store();
    let id = AccessKey(id);
    let secret = Secret(secret);
    let key = NewKey { id, secret };
    let is_id_used = store.access_keys.is_key_id_used(&key.id).await?;
    let state = match store.access_keys.key_has_secret(&key).await? {
        Some(true) => return Ok(ImportState::SameSecret),
        Some(false) => ImportState::OtherSecret,
        None if is_id_used => {
            let message =
                format!("the access key {} was deleted, and its ID cannot be reused; choose another ID", key.id);
            return Err(AdminError::conflict(message));
        }
        None => ImportState::New,
    };
    if store.access_keys.is_rotated(&key.secret).await? {
        return Ok(ImportState::RotatedSecret);
    }
    store.check_imported_secret(&key, call.arrival).await?;
    Ok(state)
}

pub(crate) async fn import_secret(
    call: &Call<'_>,
    KeyId(id): KeyId,
    request: ImportedSecret,
) -> Result<KeySummary, AdminError> {
    check_key_secret(&request.secret).map_err(AdminError::invalid)?;
    Ok(call.context.access_keys().import_secret(&id, &Secret(request.secret), call.arrival).await?)
}

/// Creates the key. Fails without a change if the ID belongs to an existing or a deleted key.
pub(crate) async fn import(call: &Call<'_>, request: NewImportedKey) -> Result<String, AdminError> {
    check(&request).map_err(AdminError::invalid)?;
    let NewImportedKey { id, secret, key } = request;
    let keys = call.context.access_keys();
    let credentials = NewKey { id: AccessKey(id), secret: Secret(secret) };
    let outcome = match key.resolve_user(call.context).await? {
        Some(user) => keys.import_user_key(&user, &credentials, call.arrival).await?,
        None if !key.has_secret => keys.import_user(&credentials.id, &key.name, key.rights()).await?,
        None => keys.import_key(&key.name, &credentials, key.rights(), Provenance::default(), call.arrival).await?,
    };
    require_created(outcome, credentials.id)
}

pub(crate) async fn import_for_bucket(call: &Call<'_>, request: ImportedBucketKey) -> Result<String, AdminError> {
    let validation = check_key_id(&request.id).and_then(|()| check_key_secret(&request.secret));
    validation.map_err(AdminError::invalid)?;
    let bucket = buckets::find(call.context, &request.bucket).await?;
    let provenance = if request.independent {
        Provenance::namespaced(None, &bucket)
    } else {
        Provenance::child(bucket.owner.as_str(), &bucket)
    };
    let permissions = KeyRights { creates_buckets: false, operator: false };
    check_key_name(&request.name)?;
    let credentials = NewKey { id: AccessKey(request.id), secret: Secret(request.secret) };
    let keys = call.context.access_keys();
    let outcome = keys.import_key(&request.name, &credentials, permissions, provenance, call.arrival).await?;
    require_created(outcome, credentials.id)
}

fn require_created(outcome: ImportOutcome, AccessKey(id): AccessKey) -> Result<String, AdminError> {
    match outcome {
        ImportOutcome::Created => Ok(id),
        ImportOutcome::Known => {
            let message = format!(
                "the access key {id} already exists or was deleted, and the ID of a deleted key cannot be reused; nothing was changed"
            );
            Err(AdminError::conflict(message))
        }
    }
}

fn check(request: &NewImportedKey) -> Result<(), String> {
    check_key_id(&request.id)?;
    if request.key.has_secret {
        check_key_secret(&request.secret)
    } else if request.secret.is_empty() {
        Ok(())
    } else {
        Err("omit `secret` if `has_secret` is false".to_owned())
    }
}

/// Validates an access key ID, which appears in headers, queries and policies.
pub fn check_key_id(id: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_graphic() && !ID_RESERVED.contains(c);
    if !ID_CHARS.contains(&id.len()) || !id.chars().all(is_allowed) {
        return Err(format!(
            "an access key ID must have 3 to 128 printable ASCII characters, without spaces or any of {ID_RESERVED}"
        ));
    }
    Ok(())
}

/// Validates a secret access key. The error does not contain it.
pub fn check_key_secret(secret: &str) -> Result<(), String> {
    // Files, variables and credential profiles all drop the white space around a value.
    if !SECRET_BYTES.contains(&secret.len()) || secret.chars().any(char::is_control) || secret.trim() != secret {
        let rule = "a secret must have 8 to 512 bytes, without control characters or surrounding white space";
        return Err(rule.to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_other_s3_services_are_accepted_and_malformed_ones_rejected() {
        let check = |id: &str, secret: &str| {
            let key = NewKeyName::default();
            let id = id.to_owned();
            let secret = secret.to_owned();
            check(&NewImportedKey { id, secret, key })
        };
        let long = "b89".repeat(21);
        for (id, secret) in [
            ("minioadmin", "minioadmin"),
            ("AKIAIOSFODNN7EXAMPLE", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"),
            ("GK31c2f218a2e44f485b94239e", long.as_str()),
            ("app:v2!$%~", "a pass phrase with \"ü\""),
        ] {
            assert_eq!(check(id, secret), Ok(()));
        }
        for (id, secret) in [
            ("me", "long enough"),
            ("a/b/c", "minioadmin"),
            ("*", "minioadmin"),
            ("a,b", "minioadmin"),
            ("app*", "minioadmin"),
            ("minioadmin", "short"),
            ("minioadmin", "two\nlines of text"),
            ("minioadmin", "trailing space "),
        ] {
            assert!(check(id, secret).is_err(), "{id}");
        }
    }
}
