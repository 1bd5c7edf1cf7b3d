//! The errors of a store, grouped by who can resolve them.

use crate::checksum::Algorithm;
use crate::object::Timestamp;
use crate::object::version::VersionId;

/// The reason why a store operation was rejected or failed.
///
/// An error means that nothing was changed, except for [`StoreError::OutcomeUnknown`] and
/// [`StoreError::ConditionalConflict`]. After those, the write may have taken effect, or may do so later. A store never
/// reports such a case as [`StoreError::PreconditionFailed`] or as success.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    // The addressed resource does not exist.
    /// There is no bucket of that name.
    #[error("the bucket does not exist")]
    NoSuchBucket,
    /// No object has this key. Also returned for `If-Match` on a missing object.
    #[error("the key does not exist")]
    NoSuchKey,
    /// The upload was never started, was aborted, or was completed and its object has been replaced since.
    #[error("the upload does not exist, or it was aborted or completed")]
    NoSuchUpload,
    /// The object has no annotation of that name.
    #[error("the annotation does not exist")]
    NoSuchAnnotation,
    /// The key has no version with this ID.
    #[error("the version does not exist")]
    NoSuchVersion,
    /// The addressed version is a delete marker: the one with the requested ID, or else the current one.
    #[error("the version is a delete marker")]
    DeleteMarker {
        /// The ID of the delete marker.
        version: VersionId,
        /// When the delete marker was created.
        modified: Timestamp,
    },

    // The request is invalid, or conflicts with the stored state.
    /// The caller has created this bucket already.
    #[error("you already own this bucket")]
    BucketAlreadyOwnedByYou,
    /// Another account owns a bucket with this name.
    #[error("the bucket name is already in use")]
    BucketAlreadyExists,
    /// The bucket still holds objects (or uploads that have not been aborted).
    #[error("the bucket is not empty")]
    BucketNotEmpty,
    /// Part `number` is missing, or its ETag or checksum differs from the one in the request.
    #[error("part {number} was not found, or its ETag or checksum did not match")]
    InvalidPart {
        /// The offending part.
        number: u16,
    },
    /// The parts are not listed in ascending order.
    #[error("the list of parts was not in ascending order")]
    InvalidPartOrder,
    /// Part `number` is not the last one and below the smallest allowed size.
    #[error("part {number} has {size} bytes, but only the last part may be smaller than 5 MiB")]
    EntityTooSmall {
        /// The offending part.
        number: u16,
        /// Its size in bytes.
        size: u64,
    },
    /// The object would become larger than [`crate::object::OBJECT_MAX_BYTES`].
    #[error("the object would exceed the maximum size")]
    EntityTooLarge,
    /// The object has [`crate::store::annotations::ANNOTATIONS_MAX`] annotations already.
    #[error("the object already has the maximum number of annotations")]
    TooManyAnnotations,
    /// The request contradicts an earlier one, for example by using a different checksum algorithm than its upload.
    #[error("{0}")]
    InvalidRequest(String),
    /// The checksum of the complete object differs from the one in the request.
    #[error("the checksum of the object did not match")]
    BadDigest,
    /// A retention or a legal hold forbids the delete or the change.
    #[error("the version is protected by Object Lock")]
    ObjectLocked,
    /// The upload began with a public ACL, which the bucket has blocked since.
    #[error("the upload has a public ACL, which the bucket blocks")]
    PublicAclBlocked,
    /// The versioning state or the Object Lock configuration of the bucket forbids the request.
    #[error("{0}")]
    InvalidBucketState(String),
    /// The version ID is not one that this store could have generated.
    #[error("the version ID is not valid")]
    InvalidVersionId,

    // The request lost a race, or can be retried.
    /// The condition of the write did not hold at the moment the write was decided. Nothing was written.
    #[error("the precondition did not hold")]
    PreconditionFailed,
    /// Another conditional write on the same key is in progress. Whether this one took effect is not known.
    #[error("a conflicting conditional operation is in progress")]
    ConditionalConflict,
    /// The store could not learn whether the write took effect before its deadline.
    #[error("the outcome of the write is unknown")]
    OutcomeUnknown,
    /// The store is overloaded, and did not start the operation.
    #[error("the store is busy")]
    SlowDown,
    /// Too few nodes or disks can be reached. Nothing was acknowledged.
    #[error("the store is unavailable: {0}")]
    Unavailable(String),

    // The operator has to act.
    /// Only the reserved disk space is left. Reads and deletes still work.
    #[error("no space is left for new data")]
    StorageFull,

    // The operator or the bucket owner has to act.
    /// The write would exceed the bucket's quota. Reads, deletes and writes that do not increase its usage still work.
    #[error("bucket quota exceeded: {0}")]
    QuotaExceeded(#[from] ExceededQuota),

    // The body does not match its headers.
    /// The incoming body ended early or did not match its digests; nothing was stored.
    #[error(transparent)]
    Body(#[from] BodyError),

    // A bug.
    /// An invariant of the store is broken. The text goes to the log, not to the client.
    #[error("internal error: {0}")]
    Internal(String),
}

/// The reason why a request body was not received intact. The store never keeps any part of such a body.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The body ended before its declared length.
    #[error("the body is shorter than its declared length")]
    Incomplete,
    /// The body is longer than its declared length.
    #[error("the body is longer than its declared length")]
    TooLong,
    /// The body exceeds the size limit of a request.
    #[error("the body exceeds the size limit")]
    TooLarge,
    /// The body does not match its `Content-MD5`.
    #[error("the Content-MD5 you specified did not match what we received")]
    Md5Mismatch,
    /// The body does not match its declared checksum.
    #[error("the {name} you specified did not match the calculated checksum", name = .0.name())]
    ChecksumMismatch(Algorithm),
    /// The body does not match the signed SHA-256.
    #[error("the provided 'x-amz-content-sha256' header does not match what was computed")]
    PayloadHashMismatch,
    /// In a content-addressed bucket, the key does not end in the body's SHA-256, which is given in hexadecimal.
    #[error("the key must end in the SHA-256 of the content, which is {0}")]
    AddressMismatch(String),
    /// A chunk has an incorrect signature.
    #[error("the signature of a chunk does not match")]
    ChunkSignatureMismatch,
    /// The chunk framing or the trailers cannot be read.
    #[error("the chunked body is malformed: {0}")]
    Malformed(String),
    /// The client sent nothing for longer than the idle timeout.
    #[error("timed out waiting for the request body")]
    TimedOut,
    /// The source of a copy could not be read completely.
    #[error("cannot read the copy source: {0}")]
    Source(String),
    /// The connection was lost.
    #[error("the connection was lost: {0}")]
    Disconnected(String),
}

/// The bucket quota that a write would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ExceededQuota {
    /// The maximum number of objects.
    #[error("the limit is {0} objects")]
    Objects(u64),
    /// The maximum total size, in bytes.
    #[error("the limit is {0} bytes")]
    Bytes(u64),
}
