//! The rows of the object store, which are the values of the registers.
//!
//! There are rows for objects, versions, annotations, uploads, parts, buckets, bucket names, access keys and
//! [gates](crate::gate). Each row is a separate register, and no update is proportional to the size of an object. A
//! row's [`Address`] determines its location.

mod address;
mod annotation;
pub mod attribute;
mod blob;
mod control;
mod extended;
mod object;
mod summary;
mod swap;
mod upload;
mod versioned;

use serde::{Deserialize, Serialize};

use crate::register::Value;
use crate::shard::Fence;
use crate::version::attempts::AttemptLog;
use crate::version::{self, Version};

pub use address::{
    Address, BucketId, ITEM_SHARDS, ObjectKey, PURGEABLE_TABLES, Placement, RowKey, UploadId, bucket_of,
    gate_and_fence_keys, gate_of, is_purgeable, split_terminated_key, successor, terminate_key,
};
pub use annotation::Annotation;
pub use blob::Blob;
pub use control::{AccessKey, Bucket, BucketName, BucketState, Entry, Gate, Grant, KeyRights};
pub use extended::{Base, Document, Extended};
pub use object::{
    Block, BlockName, BlockReference, Body, Inline, Manifest, NeededBy, Object, Page, PageRef, PartRef, VersionId,
};
pub use summary::Summary;
pub use swap::{Condition, Guard, Match, Swap};
pub use upload::{Completion, Part, Upload, UploadState};
pub use versioned::{ObjectChange, VersionedKey};

/// The value of a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Row {
    /// The current version of an object.
    Object(Object),
    /// A multipart upload.
    Upload(Upload),
    /// One uploaded part. Immutable.
    Part(Part),
    /// A manifest page in the original format. It does not record its owner, so it is never collected.
    Manifest(Manifest),
    /// The gate of a bucket's index shard.
    Gate(Gate),
    /// A bucket.
    Bucket(Bucket),
    /// The name of a bucket.
    Name(BucketName),
    /// An access key.
    AccessKey(AccessKey),
    /// A page of the manifest of a large object or part. Immutable.
    Page(Page),
    /// A row of one of the original kinds, with additional data. Releases before format 4 cannot read it.
    Extended(Extended),
    /// A named cluster-wide document. Releases before format 5 cannot read it.
    Entry(Entry),
    /// A text attached to an object. Releases before format 6 cannot read it.
    Annotation(Annotation),
    /// A version of a key, or its copy in the current row. Releases before format 8 cannot read it.
    Version(Version<Object>),
    /// The [log](crate::version::attempts) that owns a versioned object's blocks. Releases before format 8 cannot read
    /// it.
    AttemptLog(AttemptLog),
    /// The fence of a [shard](crate::shard): its key range and its version of the shard map. Releases before format 10
    /// cannot read it.
    Fence(Fence),
}

impl Row {
    /// The object in a plain, extended or version row.
    pub fn object(&self) -> Option<&Object> {
        let (Row::Object(object)
        | Row::Extended(Extended { base: Base::Object(object), .. })
        | Row::Version(Version { body: version::Body::Object(object), .. })) = self
        else {
            return None;
        };
        Some(object)
    }

    /// Like [`object`](Self::object), but mutable.
    pub fn object_mut(&mut self) -> Option<&mut Object> {
        let (Row::Object(object)
        | Row::Extended(Extended { base: Base::Object(object), .. })
        | Row::Version(Version { body: version::Body::Object(object), .. })) = self
        else {
            return None;
        };
        Some(object)
    }

    /// The version, if the row was written with versioning. An object from before versioning is not stored as one.
    pub fn version(&self) -> Option<&Version<Object>> {
        let Row::Version(version) = self else { return None };
        Some(version)
    }

    /// The version in a row of a versioned key. An object that is not stored as a version is from before versioning.
    pub fn into_version(self) -> Option<Version<Object>> {
        if let Row::Version(version) = self {
            Some(version)
        } else if let Row::Object(object) = self {
            Some(Version::legacy(object))
        } else {
            self.object().cloned().map(Version::legacy)
        }
    }

    /// The inverse of [`into_version`](Self::into_version). An object from before versioning keeps the encoding that
    /// `object_row` gives it until it is changed, so that a repair does not alter its row.
    pub fn from_version(version: Version<Object>, object_row: impl FnOnce(Object) -> Row) -> Row {
        let is_plain = version.is_legacy() && version.is_live() && version.revision == 0;
        match version.body {
            version::Body::Object(object) if is_plain => object_row(object),
            version::Body::Object(_) | version::Body::DeleteMarker => Row::Version(version),
        }
    }

    /// The attempt log, if the row is one.
    pub fn attempt_log(&self) -> Option<&AttemptLog> {
        let Row::AttemptLog(log) = self else { return None };
        Some(log)
    }

    /// The fence, if the row is one.
    pub fn fence(&self) -> Option<&Fence> {
        let Row::Fence(fence) = self else { return None };
        Some(fence)
    }

    /// The upload, if the row is one.
    pub fn upload(&self) -> Option<&Upload> {
        let (Row::Upload(upload) | Row::Extended(Extended { base: Base::Upload(upload), .. })) = self else {
            return None;
        };
        Some(upload)
    }

    /// The part, if the row is one.
    pub fn part(&self) -> Option<&Part> {
        let (Row::Part(part) | Row::Extended(Extended { base: Base::Part(part), .. })) = self else {
            return None;
        };
        Some(part)
    }

    /// The gate, if the row is one.
    pub fn gate(&self) -> Option<&Gate> {
        let (Row::Gate(gate) | Row::Extended(Extended { base: Base::Gate(gate), .. })) = self else {
            return None;
        };
        Some(gate)
    }

    /// The bucket, if the row is one.
    pub fn bucket(&self) -> Option<&Bucket> {
        let (Row::Bucket(bucket) | Row::Extended(Extended { base: Base::Bucket(bucket), .. })) = self else {
            return None;
        };
        Some(bucket)
    }

    /// The access key, if the row is one.
    pub fn access_key(&self) -> Option<&AccessKey> {
        let (Row::AccessKey(access_key) | Row::Extended(Extended { base: Base::AccessKey(access_key), .. })) = self
        else {
            return None;
        };
        Some(access_key)
    }

    /// The annotation, if the row is one.
    pub fn annotation(&self) -> Option<&Annotation> {
        let Row::Annotation(annotation) = self else {
            return None;
        };
        Some(annotation)
    }

    /// The extended row, if the row is one.
    pub fn extended(&self) -> Option<&Extended> {
        let Row::Extended(extended) = self else {
            return None;
        };
        Some(extended)
    }

    /// The row's inline data and its size in bytes: the inline body of an object, annotation or part, or a document. It
    /// is stored separately from the rest of the row.
    fn inline_data(&self) -> Option<(&Inline, u64)> {
        let object = self.object().or(self.annotation().map(|annotation| &annotation.text));
        let body = object.map(|object| (&object.body, object.size));
        let body = body.or_else(|| self.part().map(|part| (&part.body, part.size)));
        match body {
            Some((Body::Inline(inline), size)) => Some((inline, size)),
            Some((Body::Blocks(_) | Body::Paged(_), _)) => None,
            None => {
                let document = self.extended()?.document.as_ref()?;
                Some((&document.text, document.size))
            }
        }
    }

    fn inline_data_mut(&mut self) -> Option<&mut Inline> {
        let body = match self {
            Row::Object(object) => &mut object.body,
            Row::Part(part) => &mut part.body,
            Row::Annotation(annotation) => &mut annotation.text.body,
            Row::Version(version) => match &mut version.body {
                version::Body::Object(object) => &mut object.body,
                version::Body::DeleteMarker => return None,
            },
            Row::Extended(extended) => match &mut extended.base {
                Base::Object(object) => &mut object.body,
                Base::Part(part) => &mut part.body,
                Base::Upload(_) | Base::Gate(_) | Base::Bucket(_) | Base::AccessKey(_) => {
                    return Some(&mut extended.document.as_mut()?.text);
                }
            },
            Row::Upload(_) | Row::Manifest(_) | Row::Page(_) | Row::Gate(_) | Row::AttemptLog(_) => return None,
            Row::Bucket(_) | Row::Name(_) | Row::AccessKey(_) | Row::Entry(_) | Row::Fence(_) => return None,
        };
        match body {
            Body::Inline(inline) => Some(inline),
            Body::Blocks(_) | Body::Paged(_) => None,
        }
    }

    /// The owner of a manifest page, an annotation or a part. The row is collected once its owner is
    /// [dead](crate::block::Dead), which means that it can never be current again.
    pub fn needed_by(&self) -> Option<NeededBy> {
        if let Row::Page(page) = self {
            return Some(page.needed_by.clone());
        }
        if let Row::Annotation(annotation) = self {
            return Some(annotation.needed_by.clone());
        }
        Some(NeededBy::Upload(self.part()?.upload.clone()))
    }

    /// The size of the row's inline body or document in bytes, whether or not it is present.
    pub fn inline_bytes(&self) -> u64 {
        self.inline_data().map_or(0, |(_, bytes)| bytes)
    }

    /// Removes and returns the inline body or document, so that it can be stored under a separate key.
    pub fn detach(&mut self) -> Option<Blob> {
        self.inline_data_mut()?.bytes.take()
    }

    /// The digest of the inline body, if the row has one.
    pub fn body_digest(&self) -> Option<BlockName> {
        self.inline_data().map(|(inline, _)| inline.digest)
    }

    /// Whether the row has an inline body or document that is present.
    pub(crate) fn has_body(&self) -> bool {
        self.inline_data().is_some_and(|(inline, _)| inline.bytes.is_some())
    }

    /// Whether the rows are equal, ignoring whether their inline bodies and documents are present.
    pub fn has_same_head(&self, other: &Row) -> bool {
        match (self, other) {
            (Row::Object(this), Row::Object(other)) => this.has_same_head(other),
            (Row::Part(this), Row::Part(other)) => this.has_same_head(other),
            (Row::Extended(this), Row::Extended(other)) => this.has_same_head(other),
            (Row::Annotation(this), Row::Annotation(other)) => this.has_same_head(other),
            (Row::Version(this), Row::Version(other)) => this.stamp == other.stamp && this.head() == other.head(),
            (this, other) => this == other,
        }
    }

    /// Restores the inline body or document that [`detach`](Self::detach) removed.
    pub fn attach(&mut self, bytes: Blob) {
        if let Some(inline) = self.inline_data_mut() {
            inline.bytes = Some(bytes);
        }
    }
}

impl Value for Row {
    fn head(&self) -> Self {
        let mut head = self.clone();
        head.detach();
        head
    }

    fn into_head(mut self) -> Self {
        self.detach();
        self
    }

    fn is_whole(&self) -> bool {
        self.inline_data().is_none_or(|(inline, _)| inline.bytes.is_some())
    }

    fn keeps_stamp(&self) -> bool {
        self.gate().is_some() || self.fence().is_some()
    }

    fn is_versioned(&self) -> bool {
        self.version().is_some_and(Value::is_versioned)
    }

    fn is_listed(&self) -> bool {
        self.upload().is_none_or(Upload::is_unfinished)
            && self.bucket().is_none_or(|bucket| bucket.state != BucketState::Deleted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::KeySpan;

    #[test]
    fn only_gates_and_fences_keep_their_stamps() {
        let bucket = BucketId([1; 16]);
        let fence = Fence { bucket, shard: bucket, version: 1, stable: KeySpan::EMPTY, end: None };
        assert!(Row::Gate(Gate::Closed).keeps_stamp() && Row::Fence(fence).keeps_stamp());
        assert!(!Row::Name(BucketName { bucket }).keeps_stamp());
    }
}
