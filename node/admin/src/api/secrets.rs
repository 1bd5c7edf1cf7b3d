//! Encryption keys.

use hyper::StatusCode;
use hyper::body::Bytes;
use serde::{Deserialize, Serialize};
use trellis_store::SecretError;

use super::to_json;
use crate::Observer;
use crate::refusal::{Refused, refused};

/// A request to create an encryption key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewSecret {
    /// The name by which S3 requests refer to the key.
    #[cfg_attr(test, schemars(regex(pattern = "^[A-Za-z0-9._-]{1,64}$")))]
    pub name: String,
}

pub(super) async fn list(observer: &Observer) -> Result<Bytes, Refused> {
    Ok(to_json(&observer.store().list_secrets().await?))
}

pub(super) async fn create(observer: &Observer, new: NewSecret) -> Result<Bytes, Refused> {
    Ok(to_json(&observer.store().create_secret(&new.name).await?))
}

pub(super) async fn rotate(observer: &Observer, name: &str) -> Result<Bytes, Refused> {
    Ok(to_json(&observer.store().rotate_secret(name).await?))
}

pub(super) async fn delete(observer: &Observer, name: &str) -> Result<Bytes, Refused> {
    observer.store().delete_secret(name).await?;
    Ok(to_json(&()))
}

impl From<SecretError> for Refused {
    fn from(error: SecretError) -> Self {
        let status = match error {
            SecretError::BadName => StatusCode::BAD_REQUEST,
            SecretError::NoSuchKey(_) => StatusCode::NOT_FOUND,
            SecretError::Exists(_)
            | SecretError::BeingDeleted(_)
            | SecretError::IsDefault
            | SecretError::Locked(..)
            | SecretError::ChangedMeanwhile(_) => StatusCode::CONFLICT,
            SecretError::Store(error) => return error.into(),
        };
        refused(status, error.to_string())
    }
}
