//! The addressing of a bucket's index: the rows of its objects, uploads and annotations, and the gate that guards them.
//!
//! No other part of the store knows how the keys of index rows are encoded. Addresses name the bucket, and the
//! coordinator routes them to its range shards. For a scan of this node's own rows, the index is created from the ID of
//! a shard instead.

use trellis_cluster::{Span, Target};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::ObjectKey;
use trellis_spec::gate::GateState;
use trellis_spec::peer::KeyRange;
use trellis_spec::row::{Address, BucketId, Placement, RowKey, UploadId, VersionId, VersionedKey, successor};

use super::ids::bucket_id;

/// The hash shard in addresses, which is unrelated to range shards. Stored addresses have this field, but only one
/// value has ever been used.
const SHARD: u16 = 0;

/// Maps object keys and key ranges of one bucket to row addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BucketIndex {
    bucket: BucketId,
}

impl BucketIndex {
    /// The number of hash shards, as the bucket's row records it and as usage queries expect it.
    pub(crate) const SHARDS: u16 = 1;

    pub fn of(bucket: &BucketInfo) -> Self {
        BucketIndex::from_id(bucket_id(bucket))
    }

    pub(crate) fn from_id(bucket: BucketId) -> Self {
        BucketIndex { bucket }
    }

    pub(crate) fn id(self) -> BucketId {
        self.bucket
    }

    /// The placement, which selects the partition that stores the index.
    pub fn placement(self) -> Placement {
        Placement::Index(self.bucket, SHARD)
    }

    /// The gate row.
    pub fn gate(self) -> Address {
        Address::gate(self.bucket, SHARD)
    }

    /// The row of an object.
    pub fn object(self, key: &ObjectKey) -> Target {
        self.object_named(key.as_str())
    }

    /// The row of an object whose key was validated before it was stored as a string.
    pub(crate) fn object_named(self, key: &str) -> Target {
        Target::of(Address::object(self.bucket, Self::SHARDS, key.as_bytes()))
    }

    /// The rows of a key in a versioned bucket.
    pub fn versioned(self, key: &ObjectKey) -> VersionedKey {
        self.versioned_named(key.as_str())
    }

    /// Like [`Self::versioned`], for a key that was validated before it was stored as a string.
    pub(crate) fn versioned_named(self, key: &str) -> VersionedKey {
        let bucket = self.bucket;
        let shard = SHARD;
        let key = key.as_bytes().to_vec();
        VersionedKey { bucket, shard, key }
    }

    /// A request for about `limit` keys of a versioned bucket, which start with `prefix` and are not below `from`.
    pub fn keys(self, gate: GateState, prefix: &str, from: RowKey, limit: usize) -> KeyRange {
        let prefix = prefix.as_bytes().to_vec();
        KeyRange {
            bucket: self.bucket,
            shard: SHARD,
            gate,
            from: from.max(prefix.clone()),
            prefix,
            limit: u32::try_from(limit).unwrap_or(u32::MAX),
        }
    }

    /// The lowest row key of the versions other than null versions.
    pub fn versions(self) -> RowKey {
        self.bucket.versions_from(b"")
    }

    /// The row of a multipart upload, which is in the same shard as its object.
    pub fn upload(self, key: &ObjectKey, upload: UploadId) -> Target {
        Target::of(Address::upload(self.bucket, Self::SHARDS, key.as_str().as_bytes(), upload))
    }

    /// The common prefix of the annotation rows of an object version.
    pub fn annotations(self, key: &ObjectKey, version: VersionId) -> Address {
        Address::annotations(self.bucket, Self::SHARDS, key.as_str().as_bytes(), version)
    }

    /// The common prefix of the annotation rows of all objects.
    pub(crate) fn all_annotations(self) -> RowKey {
        let version = VersionId([0; 16]);
        let mut prefix = Address::annotations(self.bucket, Self::SHARDS, b"", version).key;
        prefix.truncate(prefix.len() - version.0.len());
        prefix
    }

    /// An object or upload row that a scan returned.
    pub fn row(self, key: RowKey) -> Target {
        Target { address: Address { placement: self.placement(), key }, gate: Some(self.gate().key) }
    }

    /// A range of at most `limit` rows, whose keys start with `prefix`.
    pub fn span(self, prefix: RowKey, limit: usize) -> Span {
        Span {
            placement: self.placement(),
            to: successor(&prefix).expect("table tags are below 0xff"),
            from: prefix,
            limit,
            gate: Some(self.gate().key),
        }
    }

    /// The lowest row key of the objects whose keys start with `prefix`.
    pub fn objects_from(self, prefix: &[u8]) -> RowKey {
        self.bucket.objects_from(prefix)
    }

    /// The lowest row key of the uploads whose object keys start with `key`, or the row key of one `upload` of that
    /// object.
    pub fn uploads_from(self, key: &[u8], upload: Option<UploadId>) -> RowKey {
        self.bucket.uploads_from(key, upload)
    }

    /// The lowest row key after all uploads of an object.
    pub(crate) fn uploads_after(self, key: &[u8]) -> RowKey {
        self.bucket.uploads_after(key)
    }

    /// Decodes the key of an object row.
    pub(crate) fn object_key(self, row: &[u8]) -> Option<&[u8]> {
        self.bucket.object_key(row)
    }

    /// Decodes the object key of a version row, including that of a null version.
    pub(crate) fn version_key(self, row: &[u8]) -> Option<RowKey> {
        let (versioned, _) = VersionedKey::of_row(row, SHARD)?;
        (versioned.bucket == self.bucket).then_some(versioned.key)
    }

    /// Decodes the key of an upload row.
    pub(crate) fn upload_key(self, row: &[u8]) -> Option<(Vec<u8>, UploadId)> {
        self.bucket.upload_key(row)
    }
}
