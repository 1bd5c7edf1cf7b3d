//! The arguments and results of [`ObjectStore`](super::ObjectStore) methods.

use super::annotations::AnnotationDirective;
use super::multipart::{Completion, PartInfo};
use super::scan::{UploadId, UploadInfo};
use crate::bucket::BucketInfo;
use crate::checksum::{Algorithm, ChecksumKind};
use crate::encryption::{BodyKey, CustomerKey};
use crate::object::condition::WriteCondition;
use crate::object::version::VersionId;
use crate::object::{Metadata, ObjectInfo, ObjectKey};
use crate::reads::{Guarantee, SessionToken};

/// One version of an object.
#[derive(Debug, Clone, Copy)]
pub struct ObjectAddress<'a> {
    /// The bucket.
    pub bucket: &'a BucketInfo,
    /// The key.
    pub key: &'a ObjectKey,
    /// The version ID; `None` for the current version.
    pub version: Option<&'a VersionId>,
}

impl<'a> ObjectAddress<'a> {
    /// The current version of a key.
    pub fn current(bucket: &'a BucketInfo, key: &'a ObjectKey) -> Self {
        let version = None;
        ObjectAddress { bucket, key, version }
    }

    /// The version with this ID.
    pub fn by_id(bucket: &'a BucketInfo, key: &'a ObjectKey, id: &'a VersionId) -> Self {
        let version = Some(id);
        ObjectAddress { bucket, key, version }
    }
}

/// A request to open an object.
#[derive(Debug, Clone, Copy)]
pub struct GetObject<'a> {
    /// The version.
    pub object: ObjectAddress<'a>,
    /// The guarantee of a read of the current version, in a bucket that allows [local reads](crate::reads). Any other
    /// read is linearizable, and its token is [`SessionToken::Quorum`].
    pub guarantee: Option<Guarantee>,
    /// Whether the object is going to be copied. A store can read whatever else the copy needs at the same time.
    pub is_copy_source: bool,
    /// As in [`HeadObject::needs_parts`].
    pub needs_parts: bool,
}

impl<'a> GetObject<'a> {
    /// A linearizable read of a version.
    pub fn new(object: ObjectAddress<'a>) -> Self {
        GetObject { object, guarantee: None, is_copy_source: false, needs_parts: false }
    }

    /// A linearizable read of the current version.
    pub fn current(bucket: &'a BucketInfo, key: &'a ObjectKey) -> Self {
        GetObject::new(ObjectAddress::current(bucket, key))
    }

    /// Sets the guarantee.
    #[must_use]
    pub fn with_guarantee(self, guarantee: Option<Guarantee>) -> Self {
        GetObject { guarantee, ..self }
    }
}

/// A request for the attributes of an object.
#[derive(Debug, Clone, Copy)]
pub struct HeadObject<'a> {
    /// The version.
    pub object: ObjectAddress<'a>,
    /// As in [`GetObject::guarantee`].
    pub guarantee: Option<Guarantee>,
    /// Whether the result must include the checksums that are stored encrypted, if the object's key can be unwrapped.
    pub needs_checksums: bool,
    /// The customer key (SSE-C) that decrypts those checksums. A wrong or missing key is not an error.
    pub customer_key: Option<&'a CustomerKey>,
    /// Whether the result must include the [list of parts](ObjectInfo::parts), which can have 10,000 entries.
    pub needs_parts: bool,
}

impl<'a> HeadObject<'a> {
    /// A linearizable read of a version.
    pub fn new(object: ObjectAddress<'a>) -> Self {
        HeadObject { object, guarantee: None, needs_checksums: false, customer_key: None, needs_parts: false }
    }

    /// A linearizable read of the current version.
    pub fn current(bucket: &'a BucketInfo, key: &'a ObjectKey) -> Self {
        HeadObject::new(ObjectAddress::current(bucket, key))
    }

    /// Sets the guarantee.
    #[must_use]
    pub fn with_guarantee(self, guarantee: Option<Guarantee>) -> Self {
        HeadObject { guarantee, ..self }
    }

    /// Also requests the checksums that are stored encrypted.
    #[must_use]
    pub fn with_checksums(self, customer_key: Option<&'a CustomerKey>) -> Self {
        HeadObject { needs_checksums: true, customer_key, ..self }
    }
}

/// The result of a write to an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// The attributes of the object.
    pub info: ObjectInfo,
    /// The session token with which the client's later reads are sure to see the write.
    pub token: SessionToken,
    /// The [change token](super::versions::ListedVersion::token) of the new version, if a PUT has
    /// [requested](PutObject::needs_change_token) it and the store knows it.
    pub change_token: Option<u128>,
}

impl Written {
    /// A result without a change token.
    pub fn new(info: ObjectInfo, token: SessionToken) -> Self {
        Written { info, token, change_token: None }
    }
}

/// A request to write a single-part object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PutObject {
    /// The metadata of the object.
    pub metadata: Metadata,
    /// The precondition.
    pub condition: WriteCondition,
    /// Whether this is a browser form upload, which has its own event type.
    pub is_form: bool,
    /// Whether the result should have a [change token](Written::change_token).
    pub needs_change_token: bool,
}

/// A request to copy an object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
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

impl CompleteUpload {
    /// A request without a customer key.
    pub fn new(upload: &UploadId, completion: Completion, condition: WriteCondition) -> Self {
        CompleteUpload { upload: upload.clone(), completion, condition, customer_key: None }
    }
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
