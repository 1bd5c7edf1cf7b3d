//! Usage counters for each bucket whose index is on this node: objects, their bytes, and unfinished uploads.
//!
//! Counters change in the same batch as their rows, so they match the rows after any crash. An epoch that has no
//! counters, because an older release wrote it, gets them from a full scan. That scan runs after each start and once a
//! day ([`super::totals`]), and also verifies existing counters.
//!
//! Older releases do not update the counters. This release therefore records every start of the node, and discards the
//! counters if it finds that a start was not recorded.
//!
//! A partition's *epoch* is the layout in which this node last became its replica; its rows are stored under that
//! epoch.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::tags::table::{HEADS, TALLIES};
use trellis_spec::register::{Accepted, Cell};
use trellis_spec::row::{BucketId, Row, UploadState, bucket_of};
use trellis_storage::{Batch, Change, Position, Rows, RowsError, SpaceClass, Versioned};

use super::Cells;
use super::writer::Writer;
use crate::common::keyspace::{CellsError, PREFIX_BYTES, PartitionEpoch, end_of, physical};
use crate::common::reader;
use crate::wire::{decode, encode};

/// The key of the row that holds the number of the last start that maintained the counters.
pub(crate) const COUNTED_AT: &[u8] = &[trellis_env::tags::table::COUNTED_AT];

/// The maximum number of rows in one batch.
const BATCH_ROWS: usize = 10_000;

/// The usage counters of one bucket on one replica.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UsageCounters {
    pub objects: u64,
    /// The size of the objects and their annotations.
    pub bytes: u64,
    /// The number of multipart uploads that are neither complete nor aborted.
    pub uploads: u64,
    /// The sum of the IDs of the operations that wrote the counted rows. Replicas that agree on it hold the same rows.
    pub written_by: u64,
}

pub(crate) type BucketCounters = BTreeMap<BucketId, UsageCounters>;

impl UsageCounters {
    /// What a row adds to the usage of its bucket. A current row is only a copy of a version.
    pub fn of(key: &[u8], accepted: Option<&Accepted<Row>>) -> Self {
        let accepted = accepted.filter(|_| !key.starts_with(b"c"));
        let Some((accepted, row)) = accepted.and_then(|accepted| Some((accepted, accepted.content.live()?))) else {
            return UsageCounters::default();
        };
        let is_unfinished = |state: &UploadState| matches!(state, UploadState::Open | UploadState::Completing(_));
        let (objects, bytes, uploads) = match (row.object(), row.annotation(), row.upload()) {
            _ if row.version().is_some_and(|version| !version.is_live()) => return UsageCounters::default(),
            (Some(object), ..) => (1, object.size, 0),
            // A delete marker.
            _ if row.version().is_some() => (1, 0, 0),
            (None, Some(annotation), _) => (0, annotation.text.size, 0),
            (None, None, Some(upload)) if is_unfinished(&upload.state) => (0, 0, 1),
            (None, None, _) => return UsageCounters::default(),
        };
        let [a, b, c, d, e, f, g, h, ..] = accepted.op.0;
        UsageCounters { objects, bytes, uploads, written_by: u64::from_le_bytes([a, b, c, d, e, f, g, h]) }
    }

    pub fn plus(self, other: Self) -> Self {
        self.combine(other, u64::wrapping_add)
    }

    fn minus(self, other: Self) -> Self {
        self.combine(other, u64::wrapping_sub)
    }

    fn combine(self, other: Self, operation: impl Fn(u64, u64) -> u64) -> Self {
        UsageCounters {
            objects: operation(self.objects, other.objects),
            bytes: operation(self.bytes, other.bytes),
            uploads: operation(self.uploads, other.uploads),
            written_by: operation(self.written_by, other.written_by),
        }
    }
}

/// Applies the change of a row to its bucket's counters. Returns the new counters, or `None` if they are unchanged.
pub(in crate::replica) fn count(
    counters: &mut BucketCounters,
    key: &[u8],
    before: &Cell<Row>,
    after: &Cell<Row>,
) -> Option<(BucketId, UsageCounters)> {
    let bucket = bucket_of(key)?;
    let [before, after] = [before, after].map(|cell| UsageCounters::of(key, cell.accepted.as_ref()));
    if before == after {
        return None;
    }
    let usage = counters.get(&bucket).copied().unwrap_or_default();
    let usage = usage.plus(after).minus(before);
    if usage == UsageCounters::default() {
        counters.remove(&bucket)
    } else {
        counters.insert(bucket, usage)
    };
    Some((bucket, usage))
}

/// The in-memory copy of an epoch's stored counters.
#[derive(Debug, Default)]
pub(crate) struct EpochCounters {
    counters: BucketCounters,
    /// Whether the row store has the mark that declares the counters complete. It is written with the epoch's first
    /// row.
    is_marked: bool,
    /// The log position that must be durable before the counters are reported.
    written_at: Position,
}

impl EpochCounters {
    /// Loads the counters of an epoch. Returns `None` if its rows must be counted first.
    fn load(cells: &Cells, epoch: PartitionEpoch) -> Result<Option<Self>, CellsError> {
        if !cells.has_counters {
            return Ok(None);
        }
        let start = physical(TALLIES, epoch, &[]);
        let Versioned { value, written_at } = cells.rows.scan(&start, &end_of(&start), usize::MAX)?;
        let mut rows = value.into_iter();
        if rows.next().is_none_or(|(key, _)| key.len() != PREFIX_BYTES) {
            let heads = physical(HEADS, epoch, &[]);
            let first_head = cells.rows.scan(&heads, &end_of(&heads), 1)?;
            return Ok(first_head.value.is_empty().then(EpochCounters::default));
        }
        let parse = |(key, value): (Bytes, Bytes)| {
            let bucket = key[PREFIX_BYTES..].try_into().map(BucketId).unwrap_or_default();
            Ok((bucket, decode(&value)?))
        };
        Ok(Some(EpochCounters {
            counters: rows.map(parse).collect::<Result<_, CellsError>>()?,
            is_marked: true,
            written_at,
        }))
    }
}

/// The change that stores the counters of a bucket.
fn counters_change(epoch: PartitionEpoch, bucket: BucketId, usage: UsageCounters) -> (Bytes, Change) {
    let change = if usage == UsageCounters::default() { Change::Remove } else { Change::Put(encode(&usage)) };
    (physical(TALLIES, epoch, &bucket.0), change)
}

fn completeness_mark(epoch: PartitionEpoch) -> (Bytes, Change) {
    (physical(TALLIES, epoch, &[]), Change::Put(encode(&())))
}

impl Cells {
    /// The buckets and shards that have unfinished uploads in an epoch; `None` if its counters are unavailable.
    pub async fn shards_with_uploads(&self, epoch: PartitionEpoch) -> Option<Vec<BucketId>> {
        let read = || {
            let mut rows = self.lock(epoch.partition);
            let counters = rows.counted(epoch).ok()??.counters.iter();
            Some(counters.filter(|(_, usage)| usage.uploads > 0).map(|(id, _)| *id).collect())
        };
        reader::read(self.rows.as_ref(), read).await
    }
}

impl Writer<'_> {
    /// The counters of an epoch; `None` until its rows have been counted.
    fn counted(&mut self, epoch: PartitionEpoch) -> Result<Option<&mut EpochCounters>, CellsError> {
        let counted = match self.state.counted.entry(epoch) {
            Entry::Occupied(occupied) => occupied.into_mut(),
            Entry::Vacant(vacant) => vacant.insert(EpochCounters::load(self.cells, epoch)?.map(Box::new)),
        };
        Ok(counted.as_deref_mut())
    }

    /// Adds the counter updates for a changed row to that row's batch.
    pub(super) fn stage_counters(
        &mut self,
        epoch: PartitionEpoch,
        key: &[u8],
        before: &Cell<Row>,
        after: &Cell<Row>,
        batch: &mut Batch,
    ) -> Result<(), CellsError> {
        let Some(counted) = self.counted(epoch)? else {
            return Ok(());
        };
        if !std::mem::replace(&mut counted.is_marked, true) {
            batch.push(completeness_mark(epoch));
        }
        let changed = count(&mut counted.counters, key, before, after);
        batch.extend(changed.map(|(bucket, usage)| counters_change(epoch, bucket, usage)));
        Ok(())
    }

    /// Discards the counters of an epoch, so that its rows are counted again.
    pub(in crate::replica) fn discard_counters(&mut self, epoch: PartitionEpoch) -> Result<(), CellsError> {
        self.state.counted.remove(&epoch);
        self.discard_totals(epoch);
        // The mark that declares the counters complete is removed first, because without it the other rows are ignored.
        let start = physical(TALLIES, epoch, &[]);
        let keys = self.cells.rows.keys(&start, &end_of(&start), usize::MAX)?.value;
        for keys in keys.chunks(BATCH_ROWS) {
            let removals = keys.iter().map(|key| (key.clone(), Change::Remove));
            self.cells.rows.apply_within(removals.collect(), SpaceClass::Upkeep)?;
        }
        Ok(())
    }

    /// Records the log position of a batch that updated the counters.
    pub(super) fn counters_written(&mut self, epoch: PartitionEpoch, position: Position) {
        if let Some(Some(counted)) = self.state.counted.get_mut(&epoch) {
            counted.written_at = counted.written_at.max(position);
        }
    }

    /// Replaces the counters of an epoch with the result of a full scan, if they differ.
    pub(super) fn apply_recount(&mut self, epoch: PartitionEpoch, recounted: BucketCounters) -> Result<(), CellsError> {
        let old_counters = match self.counted(epoch)? {
            Some(counted) if counted.counters == recounted => return Ok(()),
            Some(counted) => {
                tracing::warn!(partition = epoch.partition.0, "bucket usage counters differ from a recount");
                std::mem::take(&mut counted.counters)
            }
            None => BucketCounters::default(),
        };
        // If the update fails halfway, the counters are loaded from the row store again.
        self.state.counted.remove(&epoch);
        let removals = old_counters.keys().filter(|bucket| !recounted.contains_key(bucket));
        let removals = removals.map(|bucket| counters_change(epoch, *bucket, UsageCounters::default()));
        let updates = recounted.iter().map(|(bucket, usage)| counters_change(epoch, *bucket, *usage));
        // The mark that declares the counters complete is written last, because until then the other rows are ignored.
        let rows: Batch = removals.chain(updates).chain([completeness_mark(epoch)]).collect();
        let mut written_at = Position::default();
        for rows in rows.chunks(BATCH_ROWS) {
            written_at = self.cells.rows.apply_within(rows.to_vec(), SpaceClass::Upkeep)?;
        }
        let counted = EpochCounters { counters: recounted, is_marked: true, written_at };
        self.state.counted.insert(epoch, Some(Box::new(counted)));
        Ok(())
    }

    /// The counters of these buckets, with the log position that must be durable before they are reported. `None` until
    /// the rows have been counted.
    pub fn counters(
        &mut self,
        epoch: PartitionEpoch,
        buckets: &[BucketId],
    ) -> Result<Option<Versioned<Vec<UsageCounters>>>, CellsError> {
        let counted = self.counted(epoch)?;
        Ok(counted.map(|counted| Versioned {
            value: buckets.iter().map(|bucket| counted.counters.get(bucket).copied().unwrap_or_default()).collect(),
            written_at: counted.written_at,
        }))
    }
}

/// Records a start that maintains the counters, and discards them if the previous start did not. Returns whether the
/// stored counters are usable: on a completely full disk, invalid ones cannot be removed.
pub(crate) fn record_start(rows: &dyn Rows) -> Result<bool, RowsError> {
    match store_start_number(rows) {
        Err(RowsError::Full { .. }) => Ok(false),
        result => result.map(|()| true),
    }
}

fn store_start_number(rows: &dyn Rows) -> Result<(), RowsError> {
    let current_start = rows.starts();
    let last = match rows.get(COUNTED_AT) {
        Err(RowsError::Corrupt) => None,
        result => result?.value.and_then(|encoded| decode::<u64>(&encoded).ok()),
    };
    let is_up_to_date = last.is_some_and(|last| last == current_start || last.checked_add(1) == Some(current_start));
    if !is_up_to_date {
        discard_all(rows)?;
    }
    let row = (Bytes::from_static(COUNTED_AT), Change::Put(encode(&current_start)));
    rows.apply_within(vec![row], SpaceClass::Upkeep).map(drop)
}

fn discard_all(rows: &dyn Rows) -> Result<(), RowsError> {
    loop {
        let page = rows.scan(&[TALLIES], &[TALLIES + 1], BATCH_ROWS)?.value;
        if page.is_empty() {
            return Ok(());
        }
        let removals = page.into_iter().map(|(key, _)| (key, Change::Remove));
        rows.apply_within(removals.collect(), SpaceClass::Upkeep)?;
    }
}
