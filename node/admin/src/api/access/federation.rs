//! The routes for roles and identity providers (`docs/use/roles.md`).

use bytes::Bytes;
use hyper::StatusCode;
use serde::Serialize;
use trellis_identity::IdentityError;

use crate::api::to_json;
use crate::error::{AdminError, admin_error};

/// Converts the result of an operation on a role or a provider to that of a route.
pub(crate) fn reply<T: Serialize>(result: Result<T, IdentityError>) -> Result<Bytes, AdminError> {
    Ok(to_json(&result?))
}

impl From<IdentityError> for AdminError {
    fn from(error: IdentityError) -> Self {
        let status = match error {
            IdentityError::Invalid(_)
            | IdentityError::MalformedPolicy(_)
            | IdentityError::InvalidToken(_)
            | IdentityError::ExpiredToken(_)
            | IdentityError::TooLarge(_) => StatusCode::BAD_REQUEST,
            IdentityError::Denied(_) => StatusCode::FORBIDDEN,
            IdentityError::NotFound(_) => StatusCode::NOT_FOUND,
            IdentityError::Exists(_) | IdentityError::Conflict(_) => StatusCode::CONFLICT,
            IdentityError::Provider(_) => StatusCode::BAD_GATEWAY,
            IdentityError::Store(error) => return error.into(),
        };
        admin_error(status, error.to_string())
    }
}
