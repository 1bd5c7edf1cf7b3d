//! The routes for encryption keys, which the API and the store call *secrets* (`docs/use/encryption.md`).

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use trellis_store::{SecretError, SecretSummary};

use crate::AdminContext;
use crate::api::arguments::Verbatim;
use crate::error::AdminError;

/// A request to create an encryption key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewSecret {
    /// The name by which S3 requests refer to the key.
    #[cfg_attr(test, schemars(regex(pattern = "^[A-Za-z0-9._-]{1,64}$")))]
    pub name: String,
}

pub(crate) async fn list(context: &AdminContext) -> Result<Vec<SecretSummary>, AdminError> {
    Ok(context.store().encryption_keys.list().await?)
}

pub(crate) async fn create(context: &AdminContext, request: NewSecret) -> Result<SecretSummary, AdminError> {
    Ok(context.store().encryption_keys.create(&request.name).await?)
}

pub(crate) async fn rotate(context: &AdminContext, Verbatim(name): Verbatim<'_>) -> Result<SecretSummary, AdminError> {
    Ok(context.store().encryption_keys.rotate(name).await?)
}

pub(crate) async fn delete(context: &AdminContext, Verbatim(name): Verbatim<'_>) -> Result<(), AdminError> {
    context.store().delete_encryption_key(name).await?;
    Ok(())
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
        AdminError::new(status, error.to_string())
    }
}
