//! Imports access keys from another S3 service, so that its clients can keep their credentials.

use bytes::Bytes;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use trellis_s3api::bucket::{AccessKey, Secret};
use trellis_store::{ImportOutcome, NewKey};

use super::{check_key_name, to_json};
use crate::error::{AdminError, admin_error};
use crate::status::NewKeyName;
use crate::status::context::AdminContext;

/// The allowed lengths of an access key ID and of a secret. They cover the IDs and secrets of other services: at least
/// 3 and 8 characters in MinIO, 20 and 40 in AWS, and 26 and 64 in Garage.
const ID_CHARS: std::ops::RangeInclusive<usize> = 3..=128;
const SECRET_CHARS: std::ops::RangeInclusive<usize> = 8..=128;

/// A request to import an access key from another S3 service.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewImportedKey {
    /// The access key ID: 3 to 128 letters, digits or characters of `-_.@+`.
    pub id: String,
    /// The secret access key: 8 to 128 printable ASCII characters, without spaces.
    pub secret: String,
    /// The name and permissions of the key.
    pub key: NewKeyName,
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
}

/// A request to replace the secret of an access key with a given one.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ImportedSecret {
    /// The secret access key: 8 to 128 printable ASCII characters, without spaces.
    pub secret: String,
}

/// Compares an ID and a secret with the existing keys, without changing any. Fails if the ID is that of a deleted key,
/// or if an import would restore a secret that a revoked node may know.
pub(super) async fn check_import(
    context: &AdminContext,
    ImportCheck { id, secret }: ImportCheck,
) -> Result<Bytes, AdminError> {
    let validation = check_key_id(&id).and_then(|()| check_key_secret(&secret));
    validation.map_err(|message| admin_error(StatusCode::BAD_REQUEST, message))?;
    let (store, id, secret) = (context.store(), AccessKey(id), Secret(secret));
    let key = NewKey { id, secret };
    if !store.is_key_id_used(&key.id).await? {
        store.check_imported_secret(&key).await?;
        return Ok(to_json(&ImportState::New));
    }
    match store.key_has_secret(&key).await? {
        Some(true) => Ok(to_json(&ImportState::SameSecret)),
        Some(false) => {
            store.check_imported_secret(&key).await?;
            Ok(to_json(&ImportState::OtherSecret))
        }
        None => {
            let message = format!(
                "the access key {} was deleted, and its ID cannot be reused; choose another ID",
                key.id
            );
            Err(admin_error(StatusCode::CONFLICT, message))
        }
    }
}

pub(super) async fn import_secret(
    context: &AdminContext,
    id: &str,
    request: ImportedSecret,
) -> Result<Bytes, AdminError> {
    check_key_secret(&request.secret).map_err(|message| admin_error(StatusCode::BAD_REQUEST, message))?;
    Ok(to_json(
        &context.store().import_secret(id, &Secret(request.secret)).await?,
    ))
}

/// Creates the key. Fails without a change if the ID belongs to an existing or a deleted key.
pub(super) async fn import(context: &AdminContext, request: NewImportedKey) -> Result<Bytes, AdminError> {
    check(&request).map_err(|message| admin_error(StatusCode::BAD_REQUEST, message))?;
    check_key_name(&request.key.name)?;
    let NewImportedKey { id, secret, key } = request;
    let credentials = NewKey {
        id: AccessKey(id.clone()),
        secret: Secret(secret),
    };
    let store = context.store();
    match store.import_key(&key.name, &credentials).await? {
        ImportOutcome::Created => {
            if !key.creates_buckets {
                store.set_creates_buckets(&id, false).await?;
            }
            if key.operator {
                store.set_operator(&id, true).await?;
            }
            Ok(to_json(&id))
        }
        ImportOutcome::Known => {
            let message = format!(
                "the access key {id} already exists or was deleted, and the ID of a deleted key cannot be reused; nothing was changed"
            );
            Err(admin_error(StatusCode::CONFLICT, message))
        }
    }
}

fn check(request: &NewImportedKey) -> Result<(), String> {
    check_key_id(&request.id).and_then(|()| check_key_secret(&request.secret))
}

/// Validates an access key ID, which appears in headers, queries and policies.
pub fn check_key_id(id: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.@+".contains(c);
    if !ID_CHARS.contains(&id.len()) || !id.chars().all(is_allowed) {
        return Err("an access key ID must have 3 to 128 letters, digits or characters of `-_.@+`".to_owned());
    }
    Ok(())
}

/// Validates a secret access key. The error does not contain it.
pub fn check_key_secret(secret: &str) -> Result<(), String> {
    if !SECRET_CHARS.contains(&secret.len()) || !secret.chars().all(|c| c.is_ascii_graphic()) {
        return Err("a secret must have 8 to 128 printable ASCII characters, without spaces".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_other_s3_services_are_accepted_and_malformed_ones_rejected() {
        let check = |id: &str, secret: &str| {
            let key = NewKeyName {
                name: String::new(),
                creates_buckets: true,
                operator: false,
            };
            let (id, secret) = (id.to_owned(), secret.to_owned());
            check(&NewImportedKey { id, secret, key })
        };
        let long = "b89".repeat(21);
        for (id, secret) in [
            ("minioadmin", "minioadmin"),
            ("AKIAIOSFODNN7EXAMPLE", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"),
            ("GK31c2f218a2e44f485b94239e", long.as_str()),
        ] {
            assert_eq!(check(id, secret), Ok(()));
        }
        for (id, secret) in [
            ("me", "long enough"),
            ("a/b/c", "minioadmin"),
            ("*", "minioadmin"),
            ("minioadmin", "short"),
        ] {
            assert!(check(id, secret).is_err(), "{id}");
        }
    }
}
