//! The errors of the routes for roles and identity providers (`docs/use/roles.md`).

use hyper::StatusCode;
use trellis_identity::IdentityError;

use crate::error::AdminError;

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
        AdminError::new(status, error.to_string())
    }
}
