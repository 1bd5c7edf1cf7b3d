//! This node's records of the data that forced layouts have lost.
//!
//! The evidence does not last, because garbage collection drops the references of lost rows, and shards move. The
//! records serve only reports, so a failure to read or write them is logged and otherwise ignored.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trellis_env::tags::layout_record;
use trellis_env::tags::table::LAYOUTS;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::row::{BucketId, RowKey, VersionedKey, successor};
use trellis_storage::{Batch, Change, Rows, SpaceClass};

use super::Layouts;
use crate::wire::{decode, encode};

/// The key prefix of damaged ranges. It is followed by a bucket's ID and a layout version. The row with only this
/// prefix has the newest layout whose ranges are recorded.
const RANGES: &[u8] = &[LAYOUTS, layout_record::DAMAGED_RANGES];
/// The key prefix of missing keys. It is followed by a bucket's ID and an object key.
const KEYS: &[u8] = &[LAYOUTS, layout_record::MISSING_KEYS];

/// The parts of one bucket whose partitions lost their majority in one forced layout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketDamage {
    pub bucket: BucketId,
    pub layout: LayoutVersion,
    pub objects: Vec<DamagedKeys>,
    /// Whether a partition of its K2V items is affected.
    pub affects_items: bool,
}

/// A range of object keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedKeys {
    pub from: RowKey,
    /// Exclusive; `None` if the range is unbounded.
    pub to: Option<RowKey>,
    pub has_surviving_replica: bool,
}

/// The records in a node's row store.
#[derive(Clone, Copy)]
pub struct LossRecords<'a> {
    rows: &'a dyn Rows,
}

impl<'a> LossRecords<'a> {
    pub fn of(layouts: &'a Layouts) -> Self {
        LossRecords { rows: &*layouts.rows }
    }

    /// The newest forced layout whose damage is recorded; zero if there is none.
    pub fn recorded_layout(self) -> LayoutVersion {
        let stored = self.rows.get(RANGES).ok().and_then(|stored| stored.value);
        stored.and_then(|bytes| decode(&bytes).ok()).unwrap_or_default()
    }

    /// Records all damage of the forced layouts up to `newest`.
    pub fn record_damage(self, newest: LayoutVersion, damage: &[BucketDamage]) {
        let is_stored = damage.iter().all(|damage| {
            let key = [RANGES, &damage.bucket.0[..], &damage.layout.0.to_be_bytes()[..]].concat();
            self.apply(key, Change::Put(encode(damage)))
        });
        if is_stored {
            self.apply(RANGES.to_vec(), Change::Put(encode(&newest)));
        }
    }

    /// The damage of all buckets.
    pub fn damage(self) -> Vec<BucketDamage> {
        self.scan(RANGES, &[RANGES, &[0][..]].concat(), usize::MAX)
    }

    /// Whether the partition of the key has lost its majority in any forced layout.
    pub fn may_have_lost(self, key: &VersionedKey) -> bool {
        let prefix = [RANGES, &key.bucket.0[..]].concat();
        let damage: Vec<BucketDamage> = self.scan(&prefix, &prefix, usize::MAX);
        let mut ranges = damage.iter().flat_map(|damage| &damage.objects);
        ranges.any(|range| range.from <= key.key && range.to.as_ref().is_none_or(|to| key.key < *to))
    }

    pub(crate) fn add_missing_key(self, key: &VersionedKey) {
        self.apply(row_of(key), Change::Put(encode(key)));
    }

    pub(crate) fn remove_missing_key(self, key: &VersionedKey) {
        self.apply(row_of(key), Change::Remove);
    }

    /// The first `limit` keys that follow `after`.
    pub fn missing_keys(self, after: Option<&VersionedKey>, limit: usize) -> Vec<VersionedKey> {
        let from = after.map_or_else(|| KEYS.to_vec(), |after| [row_of(after), vec![0]].concat());
        self.scan(KEYS, &from, limit)
    }

    fn scan<T: DeserializeOwned>(self, prefix: &[u8], from: &[u8], limit: usize) -> Vec<T> {
        match self.rows.scan(from, &successor(prefix).unwrap_or_default(), limit) {
            Ok(rows) => rows.value.iter().filter_map(|(_, value)| decode(value).ok()).collect(),
            Err(error) => {
                tracing::debug!(%error, "cannot read the recorded losses of forced layouts");
                Vec::new()
            }
        }
    }

    /// Writes one record, and returns whether that succeeded.
    fn apply(self, key: Vec<u8>, change: Change) -> bool {
        let batch: Batch = vec![(Bytes::from(key), change)];
        let applied = self.rows.apply_within(batch, SpaceClass::Upkeep);
        if let Err(error) = &applied {
            tracing::warn!(%error, "cannot record a loss; `trellis repair lost` may be incomplete");
        }
        applied.is_ok()
    }
}

fn row_of(key: &VersionedKey) -> Vec<u8> {
    [KEYS, &key.bucket.0[..], &key.key[..]].concat()
}
