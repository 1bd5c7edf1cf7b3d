//! Counts the current objects of each bucket separately from its other versions.
//!
//! The [usage counters](super::counters) count every version and delete marker as an object, as quotas do. These counts
//! divide that figure. They are part of the [running totals](super::totals), so they are kept only in memory.
//!
//! A key's *current row* is a copy of its current version. A key without one has at most a *null version*, which is how
//! a bucket without versioning stores an object. A null version is *shadowed* if its key also has a current row. Only a
//! bucket with both kinds of row needs a lookup to find that out.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_spec::register::{Cell, Fetch};
use trellis_spec::row::{BucketId, Row, RowKey, bucket_of};

use super::Cells;
use super::writer::RowTransition;
use crate::common::keyspace::{CellsError, PartitionEpoch};

/// The first bytes of the keys of current rows, null versions and all other versions.
const CURRENT: u8 = b'c';
const NULL: u8 = b'o';
const STAMPED: u8 = b'v';

/// The objects of a bucket's usage, by kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ObjectCounts {
    /// The number of objects that a listing returns.
    pub current_objects: u64,
    /// The number of older versions, without delete markers.
    pub noncurrent_versions: u64,
    /// The number of delete markers.
    pub delete_markers: u64,
    /// The number of K2V items that have a value.
    pub items: u64,
}

impl ObjectCounts {
    /// The sum of two shards.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        ObjectCounts {
            current_objects: self.current_objects.saturating_add(other.current_objects),
            noncurrent_versions: self.noncurrent_versions.saturating_add(other.noncurrent_versions),
            delete_markers: self.delete_markers.saturating_add(other.delete_markers),
            items: self.items.saturating_add(other.items),
        }
    }
}

/// The live rows of one bucket or shard, by kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct RowCounts {
    current_rows: i64,
    /// The current rows that hold an object instead of a delete marker.
    current_row_objects: i64,
    /// The null versions that are objects.
    null_objects: i64,
    shadowed_null_objects: i64,
    /// The versions that are objects, including null versions.
    versions: i64,
    delete_markers: i64,
}

impl RowCounts {
    fn of(key: &[u8], cell: &Cell<Row>) -> RowCounts {
        let Some(row) = cell.accepted.as_ref().and_then(|accepted| accepted.content.live()) else {
            return RowCounts::default();
        };
        let object = i64::from(row.object().is_some());
        match key.first() {
            Some(&CURRENT) => RowCounts { current_rows: 1, current_row_objects: object, ..RowCounts::default() },
            Some(&table @ (NULL | STAMPED)) if row.version().is_none_or(|version| version.is_live()) => RowCounts {
                null_objects: if table == NULL { object } else { 0 },
                versions: object,
                delete_markers: 1 - object,
                ..RowCounts::default()
            },
            _ => RowCounts::default(),
        }
    }

    fn add(&mut self, other: RowCounts, sign: i64) {
        self.current_rows += sign * other.current_rows;
        self.current_row_objects += sign * other.current_row_objects;
        self.null_objects += sign * other.null_objects;
        self.shadowed_null_objects += sign * other.shadowed_null_objects;
        self.versions += sign * other.versions;
        self.delete_markers += sign * other.delete_markers;
    }

    pub(super) fn object_counts(self) -> ObjectCounts {
        // A current row can be written before its version becomes live, and can outlast a deleted version.
        let current = (self.current_row_objects + self.null_objects - self.shadowed_null_objects).min(self.versions);
        let count = |value: i64| u64::try_from(value).unwrap_or(0);
        ObjectCounts {
            current_objects: count(current),
            noncurrent_versions: count(self.versions - current),
            delete_markers: count(self.delete_markers),
            items: 0,
        }
    }

    /// Whether a row of the other table may exist for the object key of this current row or null version.
    pub(super) fn may_have_counterpart(self, key: &[u8]) -> bool {
        match key.first() {
            Some(&CURRENT) => self.null_objects > 0,
            _ => self.current_rows > 0,
        }
    }
}

/// The counts of all buckets and shards of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct BucketRowCounts(BTreeMap<BucketId, RowCounts>);

impl BucketRowCounts {
    pub(super) fn of(&self, bucket: BucketId) -> RowCounts {
        self.0.get(&bucket).copied().unwrap_or_default()
    }

    /// Applies the change of a row.
    pub(super) fn change(&mut self, key: &[u8], before: &Cell<Row>, after: &Cell<Row>) {
        let mut difference = RowCounts::of(key, after);
        difference.add(RowCounts::of(key, before), -1);
        self.add(key, difference);
    }

    /// Records that the null version with this key has become shadowed (1) or is no longer shadowed (-1).
    pub(super) fn change_shadowed(&mut self, key: &[u8], shadowed_null_objects: i64) {
        let difference = RowCounts { shadowed_null_objects, ..RowCounts::default() };
        self.add(key, difference);
    }

    fn add(&mut self, key: &[u8], difference: RowCounts) {
        let Some(bucket) = bucket_of(key).filter(|_| difference != RowCounts::default()) else {
            return;
        };
        let counts = self.0.entry(bucket).or_default();
        counts.add(difference, 1);
        if *counts == RowCounts::default() {
            self.0.remove(&bucket);
        }
    }
}

/// The keys of null versions, each with the argument for [`BucketRowCounts::change_shadowed`].
pub(super) type ShadowChanges = Vec<(RowKey, i64)>;

/// Whether a row is a live current row or a null version with an object. Shadowing needs one of each.
fn is_pairable(key: &[u8], cell: &Cell<Row>) -> bool {
    let counts = RowCounts::of(key, cell);
    counts.current_rows + counts.null_objects > 0
}

/// The key of the null version for that of a current row, and the reverse.
fn counterpart_of(key: &[u8]) -> RowKey {
    let table = if key[0] == CURRENT { NULL } else { CURRENT };
    [&[table][..], &key[1..]].concat()
}

impl Cells {
    /// The effect of a batch on shadowing. It must be called before the batch is applied. `may_have_counterpart`
    /// avoids lookups that cannot find a row.
    pub(super) fn shadow_changes(
        &self,
        epoch: PartitionEpoch,
        rows: &[RowTransition<'_>],
        may_have_counterpart: impl Fn(&[u8]) -> bool,
    ) -> Result<ShadowChanges, CellsError> {
        let mut changes = ShadowChanges::new();
        // The rows are treated as if they changed one after another.
        for (index, (key, before, after)) in rows.iter().enumerate() {
            let difference = i64::from(is_pairable(key, after)) - i64::from(is_pairable(key, before));
            if difference == 0 {
                continue;
            }
            let is_counterpart = |other: &[u8]| matches!(other[0], CURRENT | NULL) && other[1..] == key[1..];
            let mut others = rows.iter().enumerate();
            let is_paired = match others.find(|(position, (other, ..))| *position != index && is_counterpart(other)) {
                Some((position, (other, _, other_after))) if position < index => is_pairable(other, other_after),
                Some((_, (other, other_before, _))) => is_pairable(other, other_before),
                None => may_have_counterpart(key) && self.has_counterpart(epoch, key)?,
            };
            if is_paired {
                changes.push(([&[NULL][..], &key[1..]].concat(), difference));
            }
        }
        Ok(changes)
    }

    /// The shadowed null versions in one step of a scan. `may_have_counterpart` covers the earlier steps.
    pub(super) fn shadowed_among(
        &self,
        epoch: PartitionEpoch,
        rows: &[(RowKey, Cell<Row>)],
        may_have_counterpart: impl Fn(&[u8]) -> bool,
    ) -> Result<Vec<RowKey>, CellsError> {
        let has_current_rows = rows.iter().any(|(key, _)| key.first() == Some(&CURRENT));
        let mut shadowed = Vec::new();
        for (key, cell) in rows {
            if key.first() == Some(&NULL)
                && is_pairable(key, cell)
                && (has_current_rows || may_have_counterpart(key))
                && self.has_counterpart(epoch, key)?
            {
                shadowed.push(key.clone());
            }
        }
        Ok(shadowed)
    }

    fn has_counterpart(&self, epoch: PartitionEpoch, key: &[u8]) -> Result<bool, CellsError> {
        let counterpart = counterpart_of(key);
        match self.load(epoch, &counterpart, Fetch::Metadata) {
            // The repair of the row discards the totals.
            Err(error) if error.is_corrupt() => Ok(false),
            loaded => Ok(is_pairable(&counterpart, &loaded?.value)),
        }
    }
}
