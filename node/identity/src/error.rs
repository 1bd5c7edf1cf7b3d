//! The errors of this crate, and their codes in the STS and IAM APIs.

use trellis_s3api::error::StoreError;
use trellis_s3api::front::query_protocol::QueryError;
use trellis_store::{IssueError, KeyError};

/// Why an operation on a role, a provider or a token failed. No message contains a token or a secret.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A name, a setting or a parameter is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A policy is invalid.
    #[error("{0}")]
    MalformedPolicy(String),
    /// The role, provider, key or policy does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The name or the issuer is in use.
    #[error("{0}")]
    Exists(String),
    /// The change conflicts with the current state, or with a concurrent change.
    #[error("{0}")]
    Conflict(String),
    /// A web identity token failed a check other than that of its expiry.
    #[error("{0}")]
    InvalidToken(String),
    /// A web identity token has expired.
    #[error("{0}")]
    ExpiredToken(String),
    /// The role does not exist, or does not trust the caller. Only operators may see the reason.
    #[error("{0}")]
    Denied(Denial),
    /// A provider is unreachable, or its response is invalid. STS does not reveal the reason.
    #[error("{0}")]
    Provider(String),
    /// The session policy, the claims and the groups do not fit into a session token.
    #[error("{0}")]
    TooLarge(String),
    /// The cluster operation failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The reason why a caller may not assume a role.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Denial {
    pub(crate) kind: DenialKind,
    /// The details, which only operators may see.
    pub reason: String,
}

/// The part of a [`Denial`] that a user who signs in may learn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DenialKind {
    /// A condition or a mapping needs an email address that the provider has not verified.
    UnverifiedEmail,
    /// The trust policy does not allow the caller, or is unreadable.
    TrustPolicy,
    /// Any other cause, usually that the role does not exist, is disabled or has expired.
    Other,
}

impl DenialKind {
    pub(crate) fn because(self, reason: impl Into<String>) -> Denial {
        Denial { kind: self, reason: reason.into() }
    }
}

impl IdentityError {
    /// A denial of the kind [`DenialKind::Other`].
    pub(crate) fn denied(reason: impl Into<String>) -> Self {
        IdentityError::Denied(DenialKind::Other.because(reason))
    }
}

impl From<KeyError> for IdentityError {
    fn from(error: KeyError) -> Self {
        match error {
            KeyError::NoSuchKey(_) | KeyError::NotAUser(_) => IdentityError::NotFound(error.to_string()),
            KeyError::NameInUse(_) => IdentityError::Exists(error.to_string()),
            KeyError::BelongsToUser { .. } | KeyError::TooManyKeys(_) => IdentityError::Invalid(error.to_string()),
            KeyError::OwnsBuckets(_) | KeyError::HasParent { .. } | KeyError::RenewedMeanwhile(_) => {
                IdentityError::Conflict(error.to_string())
            }
            KeyError::RenewalUnknown { why, .. } | KeyError::CreationUnknown { why, .. } | KeyError::Store(why) => {
                IdentityError::Store(why)
            }
        }
    }
}

impl From<trellis_store::access::identity::IdentityError> for IdentityError {
    fn from(error: trellis_store::access::identity::IdentityError) -> Self {
        use trellis_store::access::identity::IdentityError as Cause;
        match error {
            Cause::NotFound(message) => IdentityError::NotFound(message),
            Cause::Invalid(message) => IdentityError::Invalid(message),
            Cause::Exists(message) => IdentityError::Exists(message),
            Cause::Conflict(message) => IdentityError::Conflict(message),
            Cause::Key(error) => error.into(),
            Cause::Store(error) => error.into(),
        }
    }
}

impl From<IssueError> for IdentityError {
    fn from(error: IssueError) -> Self {
        match error {
            IssueError::TooLarge { .. } => IdentityError::TooLarge(error.to_string()),
            IssueError::NoParent => IdentityError::denied("the role is disabled, expired or deleted"),
            IssueError::Store(error) => error.into(),
        }
    }
}

impl From<IdentityError> for QueryError {
    fn from(error: IdentityError) -> Self {
        match error {
            IdentityError::Invalid(message) => QueryError::validation(message),
            IdentityError::MalformedPolicy(message) => QueryError::new(400, "MalformedPolicyDocument", message),
            IdentityError::NotFound(message) => QueryError::new(404, "NoSuchEntity", message),
            IdentityError::Exists(message) => QueryError::new(409, "EntityAlreadyExists", message),
            IdentityError::Conflict(message) => QueryError::new(409, "ConcurrentModification", message),
            IdentityError::InvalidToken(message) => QueryError::new(400, "InvalidIdentityToken", message),
            IdentityError::ExpiredToken(message) => QueryError::new(400, "ExpiredTokenException", message),
            IdentityError::Denied(_) => QueryError::access_denied(
                "The role does not exist, or does not trust the caller. The node's log has the reason.",
            ),
            IdentityError::Provider(_) => QueryError::new(
                400,
                "IDPCommunicationError",
                "The signing keys of the identity provider could not be fetched. The node's log has the reason.",
            ),
            IdentityError::TooLarge(message) => QueryError::new(400, "PackedPolicyTooLarge", message),
            IdentityError::Store(error) => error.into(),
        }
    }
}
