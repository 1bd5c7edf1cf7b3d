//! The rows of a key in a versioned bucket: their addresses, and the conditions on their objects.
//!
//! The [versioning protocol](crate::version) defines the *current row* of a key, and the rows of its versions.

use alloc::collections::BTreeMap;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::address::{Address, BucketId, ObjectKey, Placement, RowKey, join, split_terminated_key, terminate_key};
use super::object::{self, Object};
use super::swap::Condition;
use crate::register::Value;
use crate::stamp::Stamp;
use crate::version::{self, RowId, VersionId};

/// An object key in a bucket's index. All its rows have the same placement.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VersionedKey {
    /// The bucket.
    pub bucket: BucketId,
    /// The shard of the bucket's index.
    pub shard: u16,
    /// The object key.
    pub key: RowKey,
}

impl VersionedKey {
    /// Selects the partition of the key's rows.
    pub fn placement(&self) -> Placement {
        Placement::Index(self.bucket, self.shard)
    }

    /// The current row, or a version's row.
    pub fn row(&self, row: RowId) -> Address {
        self.address(match row {
            RowId::Current => self.bucket.currents_from(&self.key),
            RowId::Version(VersionId::Null) => self.bucket.objects_from(&self.key),
            RowId::Version(VersionId::Stamped(stamp)) => {
                let time = (!stamp.time).to_be_bytes();
                let by = (!stamp.by.0).to_be_bytes();
                join(&[&self.versions(), &time, &by])
            }
        })
    }

    /// A version's row.
    pub fn version(&self, id: VersionId) -> Address {
        self.row(RowId::Version(id))
    }

    /// The common prefix of the key's stamped version rows, which sort newest first.
    pub fn versions(&self) -> RowKey {
        join(&[b"v", &self.bucket.0, &terminate_key(&self.key)])
    }

    /// The [attempt log](crate::version::attempts) of an object.
    pub fn attempt_log(&self, object: object::VersionId) -> Address {
        self.address(join(&[b"l", &self.bucket.0, &terminate_key(&self.key), &object.0]))
    }

    fn address(&self, key: RowKey) -> Address {
        let placement = self.placement();
        Address { placement, key }
    }

    /// Decodes the key of a current row or a version row in this shard.
    pub fn of_row(row: &[u8], shard: u16) -> Option<(Self, RowId)> {
        let (table, rest) = row.split_first()?;
        let (bucket, rest) = rest.split_first_chunk()?;
        let (key, id) = match table {
            b'c' => (rest.to_vec(), RowId::Current),
            b'o' => (rest.to_vec(), RowId::Version(VersionId::Null)),
            b'v' => {
                let (key, stamp) = split_terminated_key(rest)?;
                let inverted = !u128::from_be_bytes(stamp.try_into().ok()?);
                let stamp = Stamp::new((inverted >> 64) as u64, inverted as u64);
                (key, RowId::Version(VersionId::Stamped(stamp)))
            }
            _ => return None,
        };
        let bucket = BucketId(*bucket);
        Some((VersionedKey { bucket, shard, key }, id))
    }

    /// Decodes the key of an attempt log in this shard.
    pub fn of_attempt_log(row: &[u8], shard: u16) -> Option<Self> {
        let (bucket, rest) = row.strip_prefix(b"l")?.split_first_chunk()?;
        let bucket = BucketId(*bucket);
        let (key, _) = split_terminated_key(rest)?;
        Some(VersionedKey { bucket, shard, key })
    }
}

impl Address {
    /// The object key that a current row, a version row or an attempt log belongs to.
    pub fn versioned_key(&self) -> Option<VersionedKey> {
        let Placement::Index(_, shard) = self.placement else {
            return None;
        };
        let row = VersionedKey::of_row(&self.key, shard).map(|(key, _)| key);
        row.or_else(|| VersionedKey::of_attempt_log(&self.key, shard))
    }
}

impl BucketId {
    /// The lowest row key of the current rows whose object keys are at or after `from`.
    pub fn currents_from(self, from: &ObjectKey) -> RowKey {
        join(&[b"c", &self.0, from])
    }

    /// The lowest row key of the stamped version rows whose object keys are at or after `from`.
    pub fn versions_from(self, from: &ObjectKey) -> RowKey {
        let encoded = terminate_key(from);
        join(&[b"v", &self.0, &encoded[..encoded.len() - 2]])
    }
}

/// A condition on the object in a version, and optionally a change to its headers.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectChange {
    /// The client's conditions.
    pub condition: Condition,
    /// If set, the version must hold exactly this object, apart from its inline body. `Some(None)` requires a delete
    /// marker or a missing key.
    pub expected: Option<Option<Object>>,
    /// The headers to set or, if `None`, to remove.
    pub headers: BTreeMap<String, Option<String>>,
}

impl version::Condition<Object> for ObjectChange {
    fn holds(&self, current: Option<&Object>) -> bool {
        let is_expected = |expected: &Option<Object>| match (expected, current) {
            (Some(expected), Some(current)) => expected.has_same_head(current),
            (expected, current) => expected.is_none() && current.is_none(),
        };
        self.condition.holds(current.map(|object| object.etag.as_str()))
            && self.expected.as_ref().is_none_or(is_expected)
    }

    fn amend(&self, object: &Object) -> Option<Object> {
        let mut changed = self.holds(Some(object)).then(|| object.clone())?;
        self.change_headers(&mut changed);
        Some(changed)
    }
}

impl ObjectChange {
    /// Sets and removes the headers, whatever the conditions.
    pub(super) fn change_headers(&self, object: &mut Object) {
        for (name, value) in &self.headers {
            match value {
                Some(value) => object.headers.insert(name.clone(), value.clone()),
                None => object.headers.remove(name),
            };
        }
    }
}

impl Value for Object {
    fn head(&self) -> Self {
        self.clone().into_head()
    }

    fn into_head(mut self) -> Self {
        if let object::Body::Inline(inline) = &mut self.body {
            inline.bytes = None;
        }
        self
    }

    fn is_whole(&self) -> bool {
        !matches!(&self.body, object::Body::Inline(inline) if inline.bytes.is_none())
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::*;
    use crate::row::{bucket_of, gate_of, is_purgeable};

    const BUCKET: BucketId = BucketId([7; 16]);

    fn key(key: &[u8]) -> VersionedKey {
        let bucket = BUCKET;
        let key = key.to_vec();
        VersionedKey { bucket, shard: 0, key }
    }

    proptest! {
        #[test]
        fn version_rows_sort_by_key_and_then_newest_first(
            a in any::<(Vec<u8>, u64, u64)>(),
            b in any::<(Vec<u8>, u64, u64)>(),
            same_key in any::<bool>(),
        ) {
            let b = (if same_key { a.0.clone() } else { b.0 }, b.1, b.2);
            let row = |(name, time, by): &(Vec<u8>, u64, u64)| key(name).version(VersionId::Stamped(Stamp::new(*time, *by))).key;
            prop_assert_eq!(row(&a).cmp(&row(&b)), a.0.cmp(&b.0).then((b.1, b.2).cmp(&(a.1, a.2))));
            prop_assert_eq!(BUCKET.versions_from(&a.0) <= row(&b), a.0 <= b.0);
        }

        #[test]
        fn rows_of_a_key_are_decoded_gated_and_purgeable(name in any::<Vec<u8>>(), time in any::<u64>()) {
            let stamped = VersionId::Stamped(Stamp::new(time, 3));
            for id in [RowId::Current, RowId::Version(VersionId::Null), RowId::Version(stamped)] {
                let row = key(&name).row(id).key;
                prop_assert_eq!(VersionedKey::of_row(&row, 0), Some((key(&name), id)));
                prop_assert_eq!(gate_of(&row), Some(Address::gate(BUCKET, 0).key));
                prop_assert!(is_purgeable(&row));
            }
            let log = key(&name).attempt_log(object::VersionId([1; 16]));
            prop_assert_eq!(log.versioned_key(), Some(key(&name)));
            prop_assert_eq!((bucket_of(&log.key), gate_of(&log.key)), (Some(BUCKET), None));
            prop_assert!(is_purgeable(&log.key));
        }
    }
}
