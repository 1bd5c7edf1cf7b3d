//! The locations of rows.
//!
//! An address consists of a *placement*, whose hash selects the partition, and a key within it. The keys of one
//! placement sort in listing order. The first byte of a key identifies its table.
//!
//! | table | row | placement | key after the table byte |
//! |---|---|---|---|
//! | `b` | bucket | system | bucket id |
//! | `n` | bucket name | system | name |
//! | `k` | access key | system | access key id |
//! | `e` | [entry](super::Entry) | system | kind, end, name |
//! | `f` | [fence](crate::shard::Fence) | index shard | shard id |
//! | `g` | [gate](crate::gate) | index shard | bucket id |
//! | `g` | gate of K2V items | item shard | bucket id, `k` |
//! | `o` | object, its null version | index shard | bucket id, key |
//! | `c` | current version of a versioned key | index shard | bucket id, key |
//! | `v` | version | index shard | bucket id, key, end, inverted stamp |
//! | `l` | [attempt log](crate::version::attempts) | index shard | bucket id, key, end, version id |
//! | `u` | upload | index shard | bucket id, key, end, upload id |
//! | `a` | annotation | index shard | bucket id, shard, version id of its object, name |
//! | `p` | part | upload | upload id, number, operation |
//! | `m` | page of a manifest | manifest | version id, page |
//! | `r` | reference to a block | block | block name, version id |
//!
//! *End* is a terminator ([`terminate_key`] for object keys). Addresses always name the bucket. If it has
//! [shards](crate::shard), the coordinator replaces the bucket's ID with that of a shard when it sends a request.

use alloc::vec::Vec;
use core::ops::Range;

use blake2::{Blake2b, Digest, digest::consts::U32};
use serde::{Deserialize, Serialize};

use super::object::{BlockName, VersionId};
use crate::layout::{Layout, Partition};
use crate::register::OpId;

/// The ID of a bucket, chosen at random when it is created. A bucket that reuses a name has a different ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BucketId(pub [u8; 16]);

/// The ID of a multipart upload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UploadId(pub [u8; 16]);

/// The name of an object within its bucket: UTF-8, at most 1024 bytes.
pub type ObjectKey = [u8];

/// A key within a placement.
pub type RowKey = Vec<u8>;

/// A group of rows that are stored in the same partition. Its hash selects that partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Placement {
    /// Buckets, bucket names, access keys and entries. They share one partition, so that each table is a single range.
    System,
    /// One shard of a bucket's index.
    Index(BucketId, u16),
    /// The parts of an upload.
    Upload(UploadId),
    /// The manifest of one version.
    Manifest(VersionId),
    /// A block and its references.
    Block(BlockName),
    /// One shard of a bucket's K2V items.
    Items(BucketId, u16),
}

/// The location of one row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Address {
    /// The placement, which selects the row's partition.
    pub placement: Placement,
    /// The row's key within the placement.
    pub key: RowKey,
}

/// The number of shards of a bucket's K2V items. It is part of the stored format.
pub const ITEM_SHARDS: u16 = 64;

impl Placement {
    /// The shard of the K2V items with this partition key.
    pub fn of_items(bucket: BucketId, partition_key: &[u8]) -> Self {
        Placement::Items(bucket, shard_of(ITEM_SHARDS, partition_key))
    }

    /// The partition in this layout.
    pub fn partition(&self, layout: &Layout) -> Partition {
        match self {
            Placement::System => layout.partition_of(b"system"),
            Placement::Index(BucketId(bucket), shard) => {
                layout.partition_of(&join(&[b"index", bucket, &shard.to_be_bytes()]))
            }
            Placement::Upload(UploadId(upload)) => layout.partition_of(&join(&[b"upload", upload])),
            Placement::Manifest(VersionId(version)) => layout.partition_of(&join(&[b"manifest", version])),
            Placement::Block(name) => layout.block_partition_of(&name.0),
            // The shards of a bucket are consecutive, so they share a partition only if there are too few.
            Placement::Items(BucketId(bucket), shard) => {
                let Partition(first) = layout.partition_of(&join(&[b"items", bucket]));
                Partition(first.wrapping_add(*shard) % layout.entry_count())
            }
        }
    }
}

impl Address {
    /// A bucket's row.
    pub fn bucket(bucket: BucketId) -> Self {
        Address { placement: Placement::System, key: join(&[b"b", &bucket.0]) }
    }

    /// A bucket name's row.
    pub fn name(name: &str) -> Self {
        Address { placement: Placement::System, key: join(&[b"n", name.as_bytes()]) }
    }

    /// An access key's row.
    pub fn access_key(id: &str) -> Self {
        Address { placement: Placement::System, key: join(&[b"k", id.as_bytes()]) }
    }

    /// An entry's row.
    pub fn entry(kind: &str, name: &str) -> Self {
        Address { placement: Placement::System, key: join(&[&Self::entries(kind), name.as_bytes()]) }
    }

    /// The common key prefix of all entries of one kind.
    pub fn entries(kind: &str) -> RowKey {
        join(&[b"e", kind.as_bytes(), &[0]])
    }

    /// The gate of a shard.
    pub fn gate(bucket: BucketId, shard: u16) -> Self {
        Address { placement: Placement::Index(bucket, shard), key: join(&[b"g", &bucket.0]) }
    }

    /// The gate of a shard of K2V items. Shards in the same partition share it.
    pub fn item_gate(bucket: BucketId, shard: u16) -> Self {
        Address { placement: Placement::Items(bucket, shard), key: join(&[b"g", &bucket.0, b"k"]) }
    }

    /// An object's row in a bucket whose index has `shards` shards.
    pub fn object(bucket: BucketId, shards: u16, key: &ObjectKey) -> Self {
        Address { placement: Placement::Index(bucket, shard_of(shards, key)), key: join(&[b"o", &bucket.0, key]) }
    }

    /// An upload's row, in the shard of its object.
    pub fn upload(bucket: BucketId, shards: u16, key: &ObjectKey, upload: UploadId) -> Self {
        let row_key = join(&[b"u", &bucket.0, &terminate_key(key), &upload.0]);
        Address { placement: Placement::Index(bucket, shard_of(shards, key)), key: row_key }
    }

    /// If this is the address of an upload, returns the address of the object that it will create, and the upload's ID.
    pub fn uploaded_object(&self) -> Option<(Self, UploadId)> {
        let Placement::Index(bucket, _) = self.placement else {
            return None;
        };
        let (key, upload) = bucket.upload_key(&self.key)?;
        let object = Address { placement: self.placement, key: join(&[b"o", &bucket.0, &key]) };
        Some((object, upload))
    }

    /// A part's row.
    pub fn part(upload: UploadId, number: u16, op: OpId) -> Self {
        let key = join(&[b"p", &upload.0, &number.to_be_bytes(), &op.0]);
        Address { placement: Placement::Upload(upload), key }
    }

    /// The lowest row key of the upload's parts whose numbers are `number` or higher.
    pub fn parts_from(upload: UploadId, number: u16) -> RowKey {
        if number == 0 { join(&[b"p", &upload.0]) } else { join(&[b"p", &upload.0, &number.to_be_bytes()]) }
    }

    /// A page of a manifest.
    pub fn manifest(version: VersionId, page: u32) -> Self {
        let key = join(&[b"m", &version.0, &page.to_be_bytes()]);
        Address { placement: Placement::Manifest(version), key }
    }

    /// The placement and common key prefix of all annotations of one object version.
    pub fn annotations(bucket: BucketId, shards: u16, key: &ObjectKey, version: VersionId) -> Self {
        let shard = shard_of(shards, key);
        Address {
            placement: Placement::Index(bucket, shard),
            key: join(&[b"a", &bucket.0, &shard.to_be_bytes(), &version.0]),
        }
    }

    /// The row of the annotation `name`, given the prefix from [`annotations`](Self::annotations).
    pub fn annotation(annotations: &Address, name: &str) -> Self {
        Address { placement: annotations.placement, key: join(&[&annotations.key, name.as_bytes()]) }
    }

    /// Reconstructs the address of a part, a manifest page or an annotation, whose keys include their placements.
    /// Returns `None` for other rows.
    pub fn of_key(key: RowKey) -> Option<Self> {
        let (table, rest) = key.split_first()?;
        let id = rest.get(..16)?.try_into().ok()?;
        let placement = match table {
            b'p' => Placement::Upload(UploadId(id)),
            b'm' => Placement::Manifest(VersionId(id)),
            b'a' => Placement::Index(BucketId(id), u16::from_be_bytes(rest.get(16..18)?.try_into().ok()?)),
            _ => return None,
        };
        Some(Address { placement, key })
    }

    /// A reference from a version to a block.
    pub fn reference(block: BlockName, version: VersionId) -> Self {
        Address { placement: Placement::Block(block), key: join(&[b"r", &block.0, &version.0]) }
    }
}

/// The prefix of all object rows of a bucket.
fn objects_prefix(bucket: BucketId) -> RowKey {
    join(&[b"o", &bucket.0])
}

/// The prefix of all upload rows of a bucket.
fn uploads_prefix(bucket: BucketId) -> RowKey {
    join(&[b"u", &bucket.0])
}

/// Encodes `key` so that more bytes can follow it without changing the sort order. Each 0x00 becomes 0x00 0xff, and the
/// terminator is 0x00 0x00.
pub fn terminate_key(key: &ObjectKey) -> RowKey {
    let mut encoded = Vec::with_capacity(key.len() + 2);
    for byte in key {
        encoded.push(*byte);
        if *byte == 0 {
            encoded.push(0xff);
        }
    }
    encoded.extend([0, 0]);
    encoded
}

/// Splits bytes that start with a [terminated key](terminate_key) into the decoded key and the rest.
pub fn split_terminated_key(bytes: &[u8]) -> Option<(RowKey, &[u8])> {
    let mut key = Vec::with_capacity(bytes.len());
    let mut at = 0;
    loop {
        match (*bytes.get(at)?, bytes.get(at + 1)) {
            (0, Some(0)) => return Some((key, &bytes[at + 2..])),
            (0, Some(0xff)) => {
                key.push(0);
                at += 2;
            }
            (0, _) => return None,
            (byte, _) => {
                key.push(byte);
                at += 1;
            }
        }
    }
}

impl BucketId {
    /// The lowest row key of the bucket's objects whose keys are at or after `from`.
    pub fn objects_from(self, from: &ObjectKey) -> RowKey {
        join(&[&objects_prefix(self), from])
    }

    /// Extracts the object key from the key of an object's row.
    pub fn object_key(self, row: &[u8]) -> Option<&ObjectKey> {
        row.strip_prefix(&objects_prefix(self)[..])
    }

    /// The lowest row key of the bucket's uploads whose object keys are at or after `from`. With an upload ID, it is
    /// the key of that upload's row.
    pub fn uploads_from(self, from: &ObjectKey, upload: Option<UploadId>) -> RowKey {
        match upload {
            Some(upload) => join(&[&uploads_prefix(self), &terminate_key(from), &upload.0]),
            None => {
                let mut start = join(&[&uploads_prefix(self), &terminate_key(from)]);
                // Without its terminator, the encoded key sorts before the rows of this object key and of all later
                // ones.
                start.truncate(start.len() - 2);
                start
            }
        }
    }

    /// The lowest row key of the bucket's uploads whose object keys are after `key`.
    pub fn uploads_after(self, key: &ObjectKey) -> RowKey {
        let mut start = join(&[&uploads_prefix(self), &terminate_key(key)]);
        // The terminator plus one sorts above every upload of this key, and below every longer key.
        if let Some(last) = start.last_mut() {
            *last = 1;
        }
        start
    }

    /// Extracts the object key and the upload ID from the key of an upload's row.
    pub fn upload_key(self, row: &[u8]) -> Option<(RowKey, UploadId)> {
        let (key, upload) = split_terminated_key(row.strip_prefix(&uploads_prefix(self)[..])?)?;
        Some((key, UploadId(upload.try_into().ok()?)))
    }
}

/// The gate that a row with this key must pass: objects, versions and uploads have one.
pub fn gate_of(key: &[u8]) -> Option<RowKey> {
    // Annotations and attempt logs do not make a bucket non-empty.
    let bucket = bucket_of(key).filter(|_| !matches!(key.first(), Some(b'a' | b'l')))?;
    Some(Address::gate(bucket, 0).key)
}

/// The keys of all fences and gates. Their tables are adjacent, and no other row is between them.
pub fn gate_and_fence_keys() -> Range<RowKey> {
    b"f".to_vec()..b"h".to_vec()
}

/// The bucket that a row with this key is in, if the row is part of a bucket's index and not its gate.
pub fn bucket_of(key: &[u8]) -> Option<BucketId> {
    match key.split_first()? {
        (b'o' | b'u' | b'a' | b'c' | b'v' | b'l', rest) => Some(BucketId(rest.get(..16)?.try_into().ok()?)),
        _ => None,
    }
}

/// Whether the tombstone of the row with this key may be purged. This is true of objects, versions, current rows,
/// attempt logs, annotations, parts and manifest pages. Uploads are kept because the collection of their parts depends
/// on them, and gates because their stamps have a meaning beyond their order. The few rows of buckets, bucket names and
/// access keys are also kept.
pub fn is_purgeable(key: &[u8]) -> bool {
    PURGEABLE_TABLES.iter().any(|table| key.starts_with(table))
}

/// The key prefixes of the rows whose tombstones may be purged.
pub const PURGEABLE_TABLES: [&[u8]; 7] = [b"o", b"p", b"m", b"a", b"l", b"v", b"c"];

/// The smallest key above every key that starts with `prefix`; `None` if there is no such key.
pub fn successor(prefix: &[u8]) -> Option<RowKey> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff)?;
    let mut next = prefix[..=last].to_vec();
    next[last] += 1;
    Some(next)
}

fn shard_of(shards: u16, key: &ObjectKey) -> u16 {
    if shards <= 1 {
        return 0;
    }
    let mut hash = Blake2b::<U32>::new();
    hash.update(key);
    let hash = hash.finalize();
    u16::from_be_bytes([hash[0], hash[1]]) % shards
}

pub(super) fn join(parts: &[&[u8]]) -> RowKey {
    parts.concat()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::*;

    const BUCKET: BucketId = BucketId([7; 16]);

    proptest! {
        #[test]
        fn upload_row_keys_sort_by_object_key_and_round_trip(a in any::<Vec<u8>>(), b in any::<Vec<u8>>()) {
            let row = |key: &[u8]| Address::upload(BUCKET, 1, key, UploadId([3; 16])).key;
            prop_assert_eq!(row(&a).cmp(&row(&b)), a.cmp(&b));
            prop_assert_eq!(BUCKET.upload_key(&row(&a)), Some((a.clone(), UploadId([3; 16]))));
            let object = Address::upload(BUCKET, 1, &a, UploadId([3; 16])).uploaded_object();
            prop_assert_eq!(object, Some((Address::object(BUCKET, 1, &a), UploadId([3; 16]))));
            prop_assert!(BUCKET.uploads_from(&a, None) <= row(&a));
            prop_assert_eq!(BUCKET.uploads_after(&a) <= row(&b), a < b);
        }

        #[test]
        fn successor_is_above_every_key_with_the_prefix(prefix in any::<Vec<u8>>(), rest in any::<Vec<u8>>()) {
            if let Some(next) = successor(&prefix) {
                prop_assert!(next > [prefix.clone(), rest].concat());
                prop_assert!(next > prefix);
            }
        }

        #[test]
        fn rows_of_a_bucket_have_its_gate(key in any::<Vec<u8>>()) {
            let gate = Some(Address::gate(BUCKET, 3).key);
            prop_assert_eq!(gate_of(&Address::object(BUCKET, 1, &key).key), gate.clone());
            prop_assert_eq!(gate_of(&Address::upload(BUCKET, 1, &key, UploadId([3; 16])).key), gate);
            prop_assert_eq!(gate_of(&Address::part(UploadId([3; 16]), 1, OpId([4; 16])).key), None);
            prop_assert_eq!(gate_of(&Address::gate(BUCKET, 0).key), None);
            let annotations = Address::annotations(BUCKET, 1, &key, VersionId([4; 16])).key;
            prop_assert_eq!((gate_of(&annotations), bucket_of(&annotations)), (None, Some(BUCKET)));
            gate_of(&key);
            let gates = [Address::gate(BUCKET, 0).key, Address::item_gate(BUCKET, 0).key, crate::shard::Fence::key(BUCKET)];
            prop_assert!(gates.iter().all(|gate| gate_and_fence_keys().contains(gate)));
        }

        #[test]
        fn only_objects_and_their_dependent_rows_are_purgeable(key in any::<Vec<u8>>()) {
            let upload = UploadId([3; 16]);
            let object = Address::object(BUCKET, 1, &key);
            prop_assert!(is_purgeable(&object.key) && Address::of_key(object.key).is_none());
            let annotations = Address::annotations(BUCKET, 9, &key, VersionId([4; 16]));
            let annotation = Address::annotation(&annotations, "name");
            let others = [Address::part(upload, 1, OpId([4; 16])), Address::manifest(VersionId([4; 16]), 1)];
            for dependent in others.into_iter().chain([annotation]) {
                prop_assert!(is_purgeable(&dependent.key));
                prop_assert_eq!(Address::of_key(dependent.key.clone()), Some(dependent));
            }
            let permanent = [Address::upload(BUCKET, 1, &key, upload), Address::gate(BUCKET, 0), Address::bucket(BUCKET)];
            for address in permanent.into_iter().chain([Address::name("name"), Address::access_key("id"), Address::entry("kind", "name")]) {
                prop_assert!(!is_purgeable(&address.key));
            }
        }

        #[test]
        fn object_row_keys_round_trip(key in any::<Vec<u8>>()) {
            let address = Address::object(BUCKET, 1, &key);
            prop_assert_eq!(BUCKET.object_key(&address.key), Some(&key[..]));
        }

        #[test]
        fn splitting_arbitrary_bytes_does_not_panic(bytes in any::<Vec<u8>>()) {
            let _ = BUCKET.upload_key(&bytes);
            let _ = split_terminated_key(&bytes);
        }
    }
}
