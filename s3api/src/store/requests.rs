//! The arguments and results of [`ObjectStore`](super::ObjectStore) methods.

use super::annotations::AnnotationDirective;
use super::multipart::{Completion, PartInfo};
use super::scan::{UploadId, UploadInfo};
use crate::bucket::AccessKey;
use crate::checksum::{Algorithm, ChecksumKind};
use crate::encryption::{BodyKey, CustomerKey};
use crate::object::condition::WriteCondition;
use crate::object::{Metadata, ObjectKey};

/// Who asks for a change, and which attempt of theirs it is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// The key that signed the request.
    pub caller: AccessKey,
    /// `amz-sdk-invocation-id`: the same for all attempts of one call of an SDK. Chosen by the client: a store derives
    /// an operation id from it together with caller, bucket, key, condition and digests, never from it alone.
    pub invocation: Option<String>,
}

/// An object in one piece, as a client wants it written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PutObject {
    /// What the client says about it.
    pub metadata: Metadata,
    /// When it may be written.
    pub condition: WriteCondition,
}

/// A copy, as a client wants it made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyObject {
    /// The metadata of the copy; the front door has resolved `COPY` and `REPLACE`.
    pub metadata: Metadata,
    /// When the destination may be written.
    pub condition: WriteCondition,
    /// The checksum the copy is to have; `None` keeps that of the source if the bytes are not read again.
    pub checksum: Option<Algorithm>,
    /// The key that the copy is encrypted with. What is stored can be reused only if the source has the same, or neither has one.
    pub key: Option<BodyKey>,
    /// Whether the copy has the annotations of its source.
    pub annotations: AnnotationDirective,
}

/// An upload in parts, as a client wants it begun.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewUpload {
    /// The metadata of the object it will become.
    pub metadata: Metadata,
    /// The checksum that its parts will carry.
    pub checksum: Option<(Algorithm, ChecksumKind)>,
}

/// A part of an upload, as a client names it.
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
    /// When the object may be written.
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

/// Whether a listing goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rest {
    /// This was all.
    End,
    /// There is more.
    More,
}
