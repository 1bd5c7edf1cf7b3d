//! S3 error responses: the code, status and message, and the extra fields of some errors.

use std::borrow::Cow;

use hyper::StatusCode;

use crate::error::{BodyError, StoreError};
use crate::object::version::VERSION_ID;
use crate::session::Rejection;

/// The response header that is `true` if the request addressed, created or removed a delete marker.
pub(crate) const DELETE_MARKER: &str = "x-amz-delete-marker";

/// An error that is returned to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct S3Error {
    pub(crate) code: Code,
    pub(crate) message: Cow<'static, str>,
    /// Additional elements of the error document.
    pub(crate) fields: Vec<(&'static str, String)>,
    /// Additional response headers.
    pub(crate) headers: Vec<(&'static str, String)>,
    /// An internal cause, which is logged but never sent to the client.
    pub(crate) detail: Option<String>,
    /// The check that a session token has failed, which is logged but not sent to the client.
    pub(crate) token_rejection: Option<Rejection>,
    /// Whether the message names a likely mistake in the configuration of a proxy or a client.
    pub(crate) is_misconfiguration: bool,
}

/// Declares the codes with their name, status and default message in one table; three matches over seventy codes would
/// drift apart.
macro_rules! codes {
    ($($name:ident, $status:ident, $message:literal;)*) => {
        /// The error codes of S3 and K2V that the server uses.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Code { $($name,)* }

        impl Code {
            /// All codes.
            #[cfg(test)]
            pub(crate) const ALL: &[Code] = &[$(Code::$name,)*];

            /// The name of the code in the error document.
            pub(crate) fn name(self) -> &'static str {
                match self { $(Code::$name => wire_name(stringify!($name)),)* }
            }

            /// The HTTP status of the code.
            pub(crate) fn status(self) -> StatusCode {
                match self { $(Code::$name => StatusCode::$status,)* }
            }

            /// The default message.
            fn message(self) -> &'static str {
                match self { $(Code::$name => $message,)* }
            }
        }
    };
}

codes! {
    AccessControlListNotSupported, BAD_REQUEST, "The bucket does not allow ACLs";
    AccessDenied, FORBIDDEN, "Access Denied";
    AccessForbidden, FORBIDDEN, "CORSResponse: CORS is not enabled for this bucket.";
    AnnotationLimitExceeded, BAD_REQUEST, "The request would exceed the maximum number of annotations allowed per object.";
    AnnotationNameTooLong, BAD_REQUEST, "The annotation name exceeds 512 bytes.";
    AuthorizationHeaderMalformed, BAD_REQUEST, "The authorization header that you provided is not valid.";
    AuthorizationQueryParametersError, BAD_REQUEST, "The authorization query parameters that you provided are not valid.";
    BadDigest, BAD_REQUEST, "The Content-MD5 or checksum value that you specified did not match what the server received.";
    BadRequest, BAD_REQUEST, "The request is not valid.";
    BucketAlreadyExists, CONFLICT, "The requested bucket name is not available. Select a different name and try again.";
    BucketAlreadyOwnedByYou, CONFLICT, "The bucket that you tried to create already exists, and you own it.";
    BucketNotEmpty, CONFLICT, "The bucket that you tried to delete is not empty. Delete all its objects, versions, delete markers and K2V items first.";
    ConditionalRequestConflict, CONFLICT, "A conflicting conditional operation is in progress against this resource. Try again.";
    EntityTooLarge, BAD_REQUEST, "Your proposed upload exceeds the maximum allowed object size.";
    EntityTooSmall, BAD_REQUEST, "Your proposed upload is smaller than the minimum allowed object size.";
    ExpiredToken, BAD_REQUEST, "The provided token has expired.";
    IllegalLocationConstraintException, BAD_REQUEST, "The specified location constraint is not the region of this endpoint.";
    IncompleteBody, BAD_REQUEST, "You did not provide the number of bytes specified by the Content-Length HTTP header.";
    IncorrectNumberOfFilesInPostRequest, BAD_REQUEST, "POST requires exactly one file upload per request.";
    InternalError, INTERNAL_SERVER_ERROR, "We encountered an internal error. Please try again.";
    InvalidAccessKeyId, FORBIDDEN, "The access key ID that you provided does not exist in our records.";
    InvalidAnnotationName, BAD_REQUEST, "The annotation name you provided is invalid.";
    InvalidArgument, BAD_REQUEST, "The specified argument was not valid.";
    InvalidBucketAclWithBlockPublicAccessError, BAD_REQUEST, "A new bucket blocks public ACLs. Create it without the ACL, remove the block with DeletePublicAccessBlock, and then use PutBucketAcl.";
    InvalidBucketAclWithObjectOwnership, BAD_REQUEST, "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting";
    InvalidBucketName, BAD_REQUEST, "The specified bucket is not valid.";
    InvalidBucketState, CONFLICT, "The request is not valid for the current state of the bucket.";
    InvalidDigest, BAD_REQUEST, "The Content-MD5 or checksum value that you specified is not valid.";
    InvalidEncryptionAlgorithmError, BAD_REQUEST, "The encryption request that you specified is not valid. The valid value is AES256.";
    InvalidNonMonotonicRead, BAD_REQUEST, "X-Garage-Non-Monotonic-Read must be true or false.";
    InvalidPart, BAD_REQUEST, "One or more of the specified parts could not be found. The part might not have been uploaded, or the specified entity tag might not have matched the part's entity tag.";
    InvalidPartNumber, RANGE_NOT_SATISFIABLE, "The requested partnumber is not satisfiable.";
    InvalidPartOrder, BAD_REQUEST, "The list of parts was not in ascending order. The parts list must be specified in order by part number.";
    InvalidPolicyDocument, BAD_REQUEST, "The content of the form does not meet the conditions specified in the policy document.";
    InvalidPrefix, BAD_REQUEST, "The annotation prefix you provided is invalid.";
    InvalidRange, RANGE_NOT_SATISFIABLE, "The requested range is not satisfiable.";
    InvalidRequest, BAD_REQUEST, "The request is not valid.";
    InvalidStorageClass, BAD_REQUEST, "The storage class you specified is not valid.";
    InvalidTag, BAD_REQUEST, "The tag provided was not a valid tag.";
    InvalidToken, BAD_REQUEST, "The provided token is malformed or otherwise not valid.";
    InvalidURI, BAD_REQUEST, "The specified URI couldn't be parsed.";
    KeyTooLongError, BAD_REQUEST, "Your key is too long.";
    KmsNotFoundException, BAD_REQUEST, "The encryption key does not exist.";
    MalformedACLError, BAD_REQUEST, "The ACL that you provided was not well formed or did not validate against our published schema.";
    MalformedPOSTRequest, BAD_REQUEST, "The body of your POST request is not well-formed multipart/form-data.";
    MalformedPolicy, BAD_REQUEST, "The policy is not valid.";
    MalformedXML, BAD_REQUEST, "The XML that you provided was not well formed or did not validate against our published schema.";
    MaxMessageLengthExceeded, BAD_REQUEST, "Your request was too large.";
    MaxPostPreDataLengthExceededError, BAD_REQUEST, "Your POST request fields preceding the upload file were too large.";
    MetadataTooLarge, BAD_REQUEST, "Your metadata headers exceed the maximum allowed metadata size.";
    MetadataConfigurationNotFound, NOT_FOUND, "The metadata configuration was not found.";
    MethodNotAllowed, METHOD_NOT_ALLOWED, "The specified method is not allowed against this resource.";
    MissingContentLength, LENGTH_REQUIRED, "You must provide the Content-Length HTTP header.";
    MissingSecurityHeader, BAD_REQUEST, "Your request was missing a required header.";
    NoSuchAnnotation, NOT_FOUND, "The specified annotation does not exist on this object.";
    NoSuchBucket, NOT_FOUND, "The specified bucket does not exist.";
    NoSuchBucketPolicy, NOT_FOUND, "The bucket policy does not exist.";
    NoSuchCORSConfiguration, NOT_FOUND, "The CORS configuration does not exist.";
    NoSuchConfiguration, NOT_FOUND, "The specified configuration does not exist.";
    NoSuchKey, NOT_FOUND, "The specified key does not exist.";
    NoSuchLifecycleConfiguration, NOT_FOUND, "The lifecycle configuration does not exist.";
    NoSuchObjectLockConfiguration, NOT_FOUND, "The specified object does not have an Object Lock configuration.";
    NoSuchPublicAccessBlockConfiguration, NOT_FOUND, "The public access block configuration was not found.";
    NoSuchTagSet, NOT_FOUND, "The TagSet does not exist.";
    NoSuchUpload, NOT_FOUND, "The specified multipart upload does not exist. The upload ID might be invalid, or the multipart upload might have been aborted or completed.";
    NoSuchVersion, NOT_FOUND, "The specified version does not exist.";
    NoSuchWebsiteConfiguration, NOT_FOUND, "The specified bucket does not have a website configuration.";
    NotAcceptable, NOT_ACCEPTABLE, "The Accept header must allow application/json or application/octet-stream.";
    NotImplemented, NOT_IMPLEMENTED, "A header or query parameter that you provided implies functionality that is not implemented.";
    NotModified, NOT_MODIFIED, "Not Modified";
    ObjectLockConfigurationNotFoundError, NOT_FOUND, "Object Lock configuration does not exist for this bucket.";
    OwnershipControlsNotFoundError, NOT_FOUND, "The bucket ownership controls were not found";
    PreconditionFailed, PRECONDITION_FAILED, "At least one of the pre-conditions you specified did not hold";
    ReplicationConfigurationNotFoundError, NOT_FOUND, "The replication configuration was not found.";
    QuotaExceeded, FORBIDDEN, "The bucket quota has been exceeded.";
    RequestTimeTooSkewed, FORBIDDEN, "The difference between the request time and the server's time is too large.";
    RequestTimeout, BAD_REQUEST, "Your socket connection to the server was not read from or written to within the timeout period.";
    ServerSideEncryptionConfigurationNotFoundError, NOT_FOUND, "The server side encryption configuration was not found.";
    ServiceUnavailable, SERVICE_UNAVAILABLE, "Service is unable to handle request.";
    SignatureDoesNotMatch, FORBIDDEN, "The request signature that the server calculated does not match the signature that you provided. Check your secret access key and signing method.";
    SlowDown, SERVICE_UNAVAILABLE, "Please reduce your request rate.";
    UnresolvableGrantByEmailAddress, BAD_REQUEST, "The email address you provided does not match any account on record.";
    UnsupportedMediaType, UNSUPPORTED_MEDIA_TYPE, "The annotation payload is not valid UTF-8 encoded text.";
    XAmzContentSHA256Mismatch, BAD_REQUEST, "The provided 'x-amz-content-sha256' header does not match what was computed.";
}

/// Converts a variant name to its error code. One code contains a dot, which a Rust identifier cannot.
fn wire_name(name: &'static str) -> &'static str {
    match name {
        "KmsNotFoundException" => "KMS.NotFoundException",
        _ => name,
    }
}

impl S3Error {
    /// Creates an error with the default message of its code.
    pub(crate) fn new(code: Code) -> S3Error {
        S3Error::with(code, code.message())
    }

    /// Creates an error with a custom message.
    pub(crate) fn with(code: Code, message: impl Into<Cow<'static, str>>) -> S3Error {
        S3Error {
            code,
            message: message.into(),
            fields: Vec::new(),
            headers: Vec::new(),
            detail: None,
            token_rejection: None,
            is_misconfiguration: false,
        }
    }

    /// Creates an error that is also logged, because its message helps the operator to correct a configuration.
    pub(crate) fn misconfiguration(code: Code, message: String) -> S3Error {
        S3Error { is_misconfiguration: true, ..S3Error::with(code, message) }
    }

    /// Creates a `NotImplemented` error for a feature that cannot be ignored because it changes the meaning of the
    /// request.
    pub(crate) fn not_implemented(feature: &str) -> S3Error {
        S3Error::with(Code::NotImplemented, format!("{feature} is not implemented."))
    }

    /// Creates an `InvalidArgument` error with the name and value of the argument.
    pub(crate) fn argument(name: &str, value: &str, message: impl Into<Cow<'static, str>>) -> S3Error {
        let error = S3Error::with(Code::InvalidArgument, message);
        error.field("ArgumentName", name).field("ArgumentValue", value)
    }

    /// Creates a `PreconditionFailed` error that names the condition, by which clients tell an existing object from a
    /// changed one.
    pub(crate) fn failed_condition(condition: impl Into<String>) -> S3Error {
        S3Error::new(Code::PreconditionFailed).field("Condition", condition)
    }

    /// Adds an element to the error document.
    #[must_use]
    pub(crate) fn field(mut self, name: &'static str, value: impl Into<String>) -> S3Error {
        self.fields.push((name, value.into()));
        self
    }

    /// Adds a response header.
    #[must_use]
    pub(crate) fn header(mut self, name: &'static str, value: impl Into<String>) -> S3Error {
        self.headers.push((name, value.into()));
        self
    }
}

impl From<Code> for S3Error {
    fn from(code: Code) -> S3Error {
        S3Error::new(code)
    }
}

impl From<Rejection> for S3Error {
    fn from(rejection: Rejection) -> S3Error {
        let code = if rejection == Rejection::Expired { Code::ExpiredToken } else { Code::InvalidToken };
        S3Error { token_rejection: Some(rejection), ..S3Error::new(code) }
    }
}

impl From<StoreError> for S3Error {
    fn from(error: StoreError) -> S3Error {
        match error {
            StoreError::NoSuchBucket => Code::NoSuchBucket.into(),
            StoreError::NoSuchKey => Code::NoSuchKey.into(),
            StoreError::NoSuchUpload => Code::NoSuchUpload.into(),
            StoreError::NoSuchAnnotation => Code::NoSuchAnnotation.into(),
            StoreError::NoSuchVersion => Code::NoSuchVersion.into(),
            StoreError::DeleteMarker { version, .. } => {
                S3Error::new(Code::NoSuchKey).header(DELETE_MARKER, "true").header(VERSION_ID, version.as_str())
            }
            StoreError::ObjectLocked => {
                S3Error::with(Code::AccessDenied, "Access Denied because object protected by object lock.")
            }
            StoreError::PublicAclBlocked => S3Error::with(
                Code::AccessDenied,
                "The upload began with a public ACL, which the BlockPublicAcls setting of the bucket now rejects. \
                 Upload the object again without that ACL.",
            ),
            StoreError::InvalidBucketState(text) => S3Error::with(Code::InvalidBucketState, text),
            StoreError::InvalidVersionId => {
                S3Error::with(Code::InvalidArgument, "Invalid version id specified").field("ArgumentName", "versionId")
            }
            StoreError::TooManyAnnotations => Code::AnnotationLimitExceeded.into(),
            StoreError::BucketAlreadyOwnedByYou => Code::BucketAlreadyOwnedByYou.into(),
            StoreError::BucketAlreadyExists => Code::BucketAlreadyExists.into(),
            StoreError::BucketNotEmpty => Code::BucketNotEmpty.into(),
            StoreError::InvalidPart { number } => {
                S3Error::new(Code::InvalidPart).field("PartNumber", number.to_string())
            }
            StoreError::InvalidPartOrder => Code::InvalidPartOrder.into(),
            StoreError::EntityTooSmall { number, size } => S3Error::new(Code::EntityTooSmall)
                .field("PartNumber", number.to_string())
                .field("ProposedSize", size.to_string())
                .field("MinSizeAllowed", crate::object::PART_MIN_BYTES.to_string()),
            StoreError::EntityTooLarge => Code::EntityTooLarge.into(),
            StoreError::InvalidRequest(text) => S3Error::with(Code::InvalidRequest, text),
            StoreError::BadDigest => Code::BadDigest.into(),
            StoreError::PreconditionFailed => Code::PreconditionFailed.into(),
            StoreError::ConditionalConflict => Code::ConditionalRequestConflict.into(),
            StoreError::OutcomeUnknown => S3Error::with(
                Code::ServiceUnavailable,
                "The operation may or may not have taken effect. Please try again.",
            ),
            StoreError::SlowDown => Code::SlowDown.into(),
            StoreError::Unavailable(text) => S3Error::with(Code::ServiceUnavailable, text),
            StoreError::StorageFull => S3Error::with(
                Code::ServiceUnavailable,
                "No space is left for new data. Reads and deletes are still available.",
            ),
            StoreError::QuotaExceeded(exceeded) => {
                S3Error::with(Code::QuotaExceeded, format!("The bucket quota has been exceeded: {exceeded}."))
            }
            StoreError::Body(error) => error.into(),
            StoreError::Internal(text) => S3Error { detail: Some(text), ..S3Error::new(Code::InternalError) },
        }
    }
}

impl From<BodyError> for S3Error {
    fn from(error: BodyError) -> S3Error {
        let text = error.to_string();
        match error {
            BodyError::Incomplete | BodyError::TooLong => Code::IncompleteBody.into(),
            BodyError::Disconnected(_) => S3Error::with(Code::IncompleteBody, text),
            BodyError::TooLarge => Code::EntityTooLarge.into(),
            BodyError::Md5Mismatch | BodyError::ChecksumMismatch(_) | BodyError::AddressMismatch(_) => {
                S3Error::with(Code::BadDigest, to_sentence(&text))
            }
            BodyError::PayloadHashMismatch => Code::XAmzContentSHA256Mismatch.into(),
            BodyError::ChunkSignatureMismatch => Code::SignatureDoesNotMatch.into(),
            BodyError::Malformed(_) => S3Error::with(Code::InvalidRequest, to_sentence(&text)),
            BodyError::TimedOut => Code::RequestTimeout.into(),
            BodyError::Source(_) => S3Error::with(Code::ServiceUnavailable, to_sentence(&text)),
        }
    }
}

fn to_sentence(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).chain(['.']).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_outcome_is_503_unlike_a_failed_condition() {
        let status = |error: StoreError| S3Error::from(error).code.status().as_u16();
        assert_eq!(status(StoreError::PreconditionFailed), 412);
        assert_eq!(status(StoreError::ConditionalConflict), 409);
        assert_eq!(status(StoreError::OutcomeUnknown), 503);
        assert_eq!(status(StoreError::SlowDown), 503);
        assert_eq!(status(StoreError::StorageFull), 503);
        assert_eq!(status(StoreError::Unavailable("no quorum".to_owned())), 503);
    }

    #[test]
    fn internal_error_details_are_hidden_from_clients() {
        let error = S3Error::from(StoreError::Internal("row 7 is torn".to_owned()));
        assert_eq!((error.code, error.detail.as_deref()), (Code::InternalError, Some("row 7 is torn")));
        assert!(!error.message.contains("row 7"));
    }
}
