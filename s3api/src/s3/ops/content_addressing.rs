//! The checks of requests that create or write to a [content-addressed bucket](crate::settings::content_addressing).
//!
//! They ensure that every object in such a bucket has the SHA-256 that its key ends in (claim A1 in
//! `docs/design/claims.md`).

use hyper::header::{HeaderMap, HeaderName};

use crate::http::error::{Code, S3Error};
use crate::http::headers;
use crate::http::response::S3Response;
use crate::object::ObjectKey;
use crate::routing::headers::CUSTOMER_ENCRYPTION;
use crate::settings::Settings;
use crate::settings::consistency::ContentAddressing;
use crate::settings::content_addressing::hash_in;

/// The header that requests content addressing in CreateBucket, and reports it in the responses to CreateBucket and
/// HeadBucket.
const HEADER: &str = "x-trellis-content-addressed";
const PERMANENT: &str = "true";
const DELETABLE: &str = "allow-delete";

/// The configuration that a CreateBucket requests.
pub(super) fn for_new_bucket(request_headers: &HeaderMap) -> Result<Option<ContentAddressing>, S3Error> {
    let Some(value) = headers::text(request_headers, HEADER)? else {
        return Ok(None);
    };
    match value.to_ascii_lowercase().as_str() {
        "false" => Ok(None),
        PERMANENT => Ok(Some(ContentAddressing { allow_delete: false })),
        DELETABLE => Ok(Some(ContentAddressing { allow_delete: true })),
        _ => {
            let text = "The value must be true, allow-delete or false.";
            Err(S3Error::argument(HEADER, value, text))
        }
    }
}

/// Adds the header that reports the configuration.
pub(super) fn with_header(response: S3Response, addressing: Option<ContentAddressing>) -> S3Response {
    let value = addressing.map(|addressing| if addressing.allow_delete { DELETABLE } else { PERMANENT });
    response.opt_header(HeaderName::from_static(HEADER), value)
}

/// Checks a write, and returns the SHA-256 that its content must have; `None` in other kinds of bucket.
pub(super) fn required_hash(
    settings: &Settings,
    key: &ObjectKey,
    request_headers: &HeaderMap,
) -> Result<Option<[u8; 32]>, S3Error> {
    if settings.content_addressing().is_none() {
        return Ok(None);
    }
    // Anyone who has the content can repeat a write, and could thereby lock out the other readers of the object.
    if CUSTOMER_ENCRYPTION.iter().any(|name| request_headers.contains_key(*name)) {
        let text = "A content-addressed bucket does not support customer-provided keys (SSE-C), because all writers of the \
                    same content share one object. Use SSE-S3 or SSE-KMS, or encrypt the data before you hash it.";
        return Err(S3Error::with(Code::InvalidRequest, text));
    }
    let text = "In a content-addressed bucket, the key must end in the SHA-256 of the content, as 64 lower-case \
                hexadecimal digits. Compute it with sha256sum.";
    let hash = hash_in(key).ok_or_else(|| S3Error::argument("Key", key.as_str(), text))?;
    Ok(Some(hash))
}

/// Checks a copy. It may reuse the source's blocks without reading them, so the source must have been verified already.
pub(super) fn check_copy(
    settings: &Settings,
    key: &ObjectKey,
    request_headers: &HeaderMap,
    source_hash: Option<[u8; 32]>,
) -> Result<(), S3Error> {
    match (required_hash(settings, key, request_headers)?, source_hash) {
        (Some(_), None) => Err(S3Error::with(
            Code::InvalidRequest,
            "The source of a copy into a content-addressed bucket must also be in a content-addressed bucket. Download \
             the object, and upload it with PutObject.",
        )),
        (Some(required), Some(source)) if required != source => Err(S3Error::with(
            Code::BadDigest,
            "In a content-addressed bucket, the key of a copy must end in the same SHA-256 as the key of its source.",
        )),
        (Some(_), Some(_)) | (None, _) => Ok(()),
    }
}

/// Rejects a multipart upload, whose parts arrive in any order and so cannot be hashed as one stream.
pub(super) fn check_multipart(settings: &Settings) -> Result<(), S3Error> {
    if settings.content_addressing().is_none() {
        return Ok(());
    }
    let text = "A content-addressed bucket does not support multipart uploads. Upload up to 5 GiB in one PutObject, by \
                raising the client's threshold: `aws configure set s3.multipart_threshold 5GB`, \
                `TransferConfig(multipart_threshold=5 * 1024**3)` in boto3, or `rclone --s3-upload-cutoff 5G`.";
    Err(S3Error::with(Code::InvalidRequest, text))
}

pub(super) fn check_delete(settings: &Settings) -> Result<(), S3Error> {
    if !settings.forbids_deletion() {
        return Ok(());
    }
    let text = "This content-addressed bucket does not allow deletion. An operator can remove the entire bucket with \
                `trellis bucket delete --purge`.";
    Err(S3Error::with(Code::AccessDenied, text))
}
