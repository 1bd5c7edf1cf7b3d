//! The error type of the admin API, and the HTTP status of each error.

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use trellis_s3api::error::StoreError;
use trellis_store::KeyError;
use trellis_store::access::identity;

/// The error of a failed request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Refusal"))]
#[error("{message}")]
pub struct AdminError {
    /// The HTTP status: 4xx is a client error, 503 may succeed on retry, and 500 is a bug.
    #[serde(skip)]
    pub status: u16,
    /// A human-readable description of the error.
    pub message: String,
}

impl AdminError {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        AdminError { status: status.as_u16(), message: message.into() }
    }

    /// The request is malformed (400).
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// The current state does not allow the request (409).
    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    /// The caller may not send the request (403).
    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    /// The route or the resource does not exist (404).
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// The request may succeed on retry (503).
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }
}

impl From<KeyError> for AdminError {
    fn from(error: KeyError) -> Self {
        match error {
            KeyError::NoSuchKey(_) => {
                AdminError::not_found(format!("{error}; run `trellis key list` to see the existing keys"))
            }
            KeyError::OwnsBuckets(_)
            | KeyError::HasParent { .. }
            | KeyError::BelongsToUser { .. }
            | KeyError::NotAUser(_)
            | KeyError::TooManyKeys(_)
            | KeyError::NameInUse(_)
            | KeyError::RenewedMeanwhile(_) => AdminError::conflict(error.to_string()),
            KeyError::RenewalUnknown { .. } | KeyError::CreationUnknown { .. } => {
                AdminError::unavailable(error.to_string())
            }
            KeyError::Store(error) => error.into(),
        }
    }
}

impl From<identity::IdentityError> for AdminError {
    fn from(error: identity::IdentityError) -> Self {
        match error {
            identity::IdentityError::NotFound(message) => AdminError::not_found(message),
            identity::IdentityError::Invalid(message) => AdminError::invalid(message),
            identity::IdentityError::Conflict(message) | identity::IdentityError::Exists(message) => {
                AdminError::conflict(message)
            }
            identity::IdentityError::Key(error) => error.into(),
            identity::IdentityError::Store(error) => error.into(),
        }
    }
}

impl From<StoreError> for AdminError {
    fn from(error: StoreError) -> Self {
        AdminError::new(status_of(&error), format!("{error}{}", next_step(&error)))
    }
}

/// The advice that is appended to an error for operators. S3 clients receive the error without it.
fn next_step(error: &StoreError) -> &'static str {
    match error {
        StoreError::NoSuchBucket => "; run `trellis bucket list` to see the existing buckets",
        StoreError::BucketAlreadyOwnedByYou => "; no action is needed",
        StoreError::BucketAlreadyExists => "; choose another name, or see its owner with `trellis bucket list`",
        StoreError::BucketNotEmpty => {
            "; first delete its objects, versions and delete markers with an S3 client, and its K2V items with a K2V client \
             or `trellis bucket delete-items`"
        }
        StoreError::ConditionalConflict | StoreError::OutcomeUnknown => {
            "; check whether the change took effect, and retry if not"
        }
        StoreError::SlowDown => "; retry in a moment",
        StoreError::Unavailable(_) => {
            "; run `trellis status` to see which nodes are offline or outdated, and retry when they are ready"
        }
        StoreError::StorageFull => "; run `trellis status` to see which disks are full",
        StoreError::QuotaExceeded(_) => "; change it with `trellis bucket quota`",
        StoreError::Internal(_) => "; see the node's log for details",
        StoreError::NoSuchKey
        | StoreError::NoSuchUpload
        | StoreError::NoSuchAnnotation
        | StoreError::TooManyAnnotations
        | StoreError::InvalidPart { .. }
        | StoreError::InvalidPartOrder
        | StoreError::EntityTooSmall { .. }
        | StoreError::EntityTooLarge
        | StoreError::InvalidRequest(_)
        | StoreError::BadDigest
        | StoreError::PreconditionFailed
        | StoreError::NoSuchVersion
        | StoreError::DeleteMarker { .. }
        | StoreError::ObjectLocked
        | StoreError::PublicAclBlocked
        | StoreError::InvalidBucketState(_)
        | StoreError::InvalidVersionId
        | StoreError::Body(_) => "",
    }
}

fn status_of(error: &StoreError) -> StatusCode {
    match error {
        StoreError::NoSuchBucket
        | StoreError::NoSuchKey
        | StoreError::NoSuchUpload
        | StoreError::NoSuchAnnotation
        | StoreError::NoSuchVersion
        | StoreError::DeleteMarker { .. } => StatusCode::NOT_FOUND,
        StoreError::BucketAlreadyOwnedByYou
        | StoreError::BucketAlreadyExists
        | StoreError::BucketNotEmpty
        | StoreError::PreconditionFailed
        | StoreError::QuotaExceeded(_)
        | StoreError::ObjectLocked
        | StoreError::PublicAclBlocked
        | StoreError::InvalidBucketState(_)
        | StoreError::ConditionalConflict => StatusCode::CONFLICT,
        StoreError::OutcomeUnknown | StoreError::SlowDown | StoreError::Unavailable(_) | StoreError::StorageFull => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        StoreError::InvalidPart { .. }
        | StoreError::InvalidPartOrder
        | StoreError::EntityTooSmall { .. }
        | StoreError::EntityTooLarge
        | StoreError::InvalidRequest(_)
        | StoreError::TooManyAnnotations
        | StoreError::BadDigest
        | StoreError::InvalidVersionId
        | StoreError::Body(_) => StatusCode::BAD_REQUEST,
        StoreError::Internal(_) => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
