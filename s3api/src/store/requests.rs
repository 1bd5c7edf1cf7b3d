//! The arguments and results of [`ObjectStore`](super::ObjectStore) methods.

use super::annotations::AnnotationDirective;
use super::multipart::{Completion, PartInfo};
use super::scan::{UploadId, UploadInfo};
use crate::bucket::AccessKey;
use crate::checksum::{Algorithm, ChecksumKind};
use crate::encryption::{BodyKey, CustomerKey};
use crate::object::condition::WriteCondition;
use crate::object::{Metadata, ObjectKey};

/// The caller of a modifying request, and the ID by which retries are recognised.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// The key that signed the request.
    pub caller: AccessKey,
    /// `amz-sdk-invocation-id`, which is the same for all attempts of one SDK call. Because the client chooses it, a
    /// store must combine it with the caller, bucket, key, condition and digests to derive an operation ID.
    pub invocation: Option<String>,
}

/// A request to write a single-part object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PutObject {
    /// The metadata of the object.
    pub metadata: Metadata,
    /// The precondition.
    pub condition: WriteCondition,
}

/// A request to copy an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyObject {
    /// The metadata of the copy. The S3 server has already applied the `COPY` or `REPLACE` directive.
    pub metadata: Metadata,
    /// The precondition on the destination.
    pub condition: WriteCondition,
    /// The checksum algorithm of the copy. With `None`, the copy keeps the source's checksum if the data is reused.
    pub checksum: Option<Algorithm>,
    /// The encryption key of the copy. The stored data can be reused only if the source has the same key, or if neither
    /// is encrypted.
    pub key: Option<BodyKey>,
    /// Whether the copy has the annotations of its source.
    pub annotations: AnnotationDirective,
}

/// A request to initiate a multipart upload.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewUpload {
    /// The metadata of the resulting object.
    pub metadata: Metadata,
    /// The checksum algorithm of the parts, and the checksum type of the object.
    pub checksum: Option<(Algorithm, ChecksumKind)>,
}

/// Identifies a part of a multipart upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartTarget {
    /// The key of the upload.
    pub key: ObjectKey,
    /// The upload.
    pub upload: UploadId,
    /// The number of the part: 1 to [`PART_NUMBER_MAX`](crate::store::multipart::PART_NUMBER_MAX).
    pub number: u16,
}

/// A request to complete a multipart upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompleteUpload {
    /// The upload.
    pub upload: UploadId,
    /// The parts and checksums that the client lists.
    pub completion: Completion,
    /// The precondition.
    pub condition: WriteCondition,
    /// The customer key (SSE-C) of the request.
    pub customer_key: Option<CustomerKey>,
}

/// The stored parts of an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartPage {
    /// The upload.
    pub upload: UploadInfo,
    /// Its parts in ascending order.
    pub parts: Vec<PartInfo>,
    /// Whether parts with higher numbers exist.
    pub rest: Rest,
}

/// Whether more entries follow a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rest {
    /// This is the last page.
    End,
    /// Another page follows.
    More,
}
