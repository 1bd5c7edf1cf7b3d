//! Encryption keys.

use hyper::StatusCode;
use hyper::body::Bytes;
use serde::{Deserialize, Serialize};
use trellis_store::SecretError;

use super::to_json;
use crate::AdminContext;
use crate::error::{AdminError, admin_error};

/// A request to create an encryption key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewSecret {
    /// The name by which S3 requests refer to the key.
    #[cfg_attr(test, schemars(regex(pattern = "^[A-Za-z0-9._-]{1,64}$")))]
    pub name: String,
}

pub(super) async fn list(context: &AdminContext) -> Result<Bytes, AdminError> {
    Ok(to_json(&context.store().list_secrets().await?))
}

pub(super) async fn create(context: &AdminContext, new: NewSecret) -> Result<Bytes, AdminError> {
    Ok(to_json(&context.store().create_secret(&new.name).await?))
}

pub(super) async fn rotate(context: &AdminContext, name: &str) -> Result<Bytes, AdminError> {
    Ok(to_json(&context.store().rotate_secret(name).await?))
}

pub(super) async fn delete(context: &AdminContext, name: &str) -> Result<Bytes, AdminError> {
    context.store().delete_secret(name).await?;
    Ok(to_json(&()))
}

impl From<SecretError> for AdminError {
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
        admin_error(status, error.to_string())
    }
}
