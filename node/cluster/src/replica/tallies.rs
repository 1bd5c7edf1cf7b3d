//! How much each bucket holds whose index is here: objects, their bytes, and unfinished uploads.
//!
//! The numbers of a bucket change in the batch that changes its rows, so that they are those of the rows after any crash. An
//! epoch that has no numbers yet, for an older program wrote its rows, gets them when its rows were all read: that happens
//! after each start and once a day ([`super::sums`]), and finds out as well whether the numbers are still right.
//!
//! An older program does not keep the numbers up to date. So every start is noted, and one that was not makes them void.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::tags::table::{HEADS, TALLIES};
use trellis_spec::register::{Accepted, Cell};
use trellis_spec::row::{BucketId, Row, UploadState, bucket_of};
use trellis_storage::{Batch, Change, Position, Room, Rows, RowsError, Versioned};

use super::cells::Cells;
use super::writer::Writer;
use crate::common::keyspace::{CellsError, PREFIX_BYTES, PartitionEpoch, end_of, physical};
use crate::wire::{decode, encode};

/// The row that has the number of the last start of a program that keeps them.
pub(crate) const COUNTED_AT: &[u8] = &[trellis_env::tags::table::COUNTED_AT];

/// Rows of one batch.
const BATCH_ROWS: usize = 10_000;

/// What a replica holds of a bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tally {
    pub objects: u64,
    /// Of the objects and their annotations.
    pub bytes: u64,
    /// Uploads in parts that are neither complete nor aborted.
    pub uploads: u64,
    /// The sum of the ids of the operations that wrote all of them: replicas that agree on it hold the same ones.
    pub written_by: u64,
}

pub(crate) type Tallies = BTreeMap<BucketId, Tally>;

impl Tally {
    /// What a row adds to the usage of its bucket. A current row is only a copy of a version.
    pub fn of(key: &[u8], held: Option<&Accepted<Row>>) -> Self {
        let held = held.filter(|_| !key.starts_with(b"c"));
        let Some((held, row)) = held.and_then(|held| Some((held, held.content.live()?))) else {
            return Tally::default();
        };
        let is_unfinished = |state: &UploadState| matches!(state, UploadState::Open | UploadState::Completing(_));
        let (objects, bytes, uploads) = match (row.object(), row.annotation(), row.upload()) {
            _ if row.version().is_some_and(|version| !version.is_live()) => return Tally::default(),
            (Some(object), ..) => (1, object.size, 0),
            // A delete marker.
            _ if row.version().is_some() => (1, 0, 0),
            (None, Some(annotation), _) => (0, annotation.text.size, 0),
            (None, None, Some(upload)) if is_unfinished(&upload.state) => (0, 0, 1),
            (None, None, _) => return Tally::default(),
        };
        let [a, b, c, d, e, f, g, h, ..] = held.op.0;
        Tally {
            objects,
            bytes,
            uploads,
            written_by: u64::from_le_bytes([a, b, c, d, e, f, g, h]),
        }
    }

    pub fn plus(self, other: Self) -> Self {
        self.by(other, u64::wrapping_add)
    }

    fn less(self, other: Self) -> Self {
        self.by(other, u64::wrapping_sub)
    }

    fn by(self, other: Self, join: impl Fn(u64, u64) -> u64) -> Self {
        Tally {
            objects: join(self.objects, other.objects),
            bytes: join(self.bytes, other.bytes),
            uploads: join(self.uploads, other.uploads),
            written_by: join(self.written_by, other.written_by),
        }
    }
}

/// Brings a changed row into the numbers of its bucket, and says what they are now; nothing if they are as before.
pub(super) fn count(
    tallies: &mut Tallies,
    key: &[u8],
    before: &Cell<Row>,
    after: &Cell<Row>,
) -> Option<(BucketId, Tally)> {
    let bucket = bucket_of(key)?;
    let [before, after] = [before, after].map(|cell| Tally::of(key, cell.accepted.as_ref()));
    if before == after {
        return None;
    }
    let now = tallies.get(&bucket).copied().unwrap_or_default();
    let now = now.plus(after).less(before);
    match now == Tally::default() {
        true => tallies.remove(&bucket),
        false => tallies.insert(bucket, now),
    };
    Some((bucket, now))
}

/// The numbers of an epoch, as they are in the row store too.
#[derive(Debug, Default)]
pub(crate) struct Counted {
    tallies: Tallies,
    /// Does the row store say that they are all? It does when it has any row of the epoch.
    is_marked: bool,
    /// How far the log must be durable before they may be told.
    written_at: Position,
}

impl Counted {
    /// Of an epoch whose rows were counted; nothing if they have to be.
    fn load(cells: &Cells, epoch: PartitionEpoch) -> Result<Option<Self>, CellsError> {
        if !cells.has_tallies {
            return Ok(None);
        }
        let start = physical(TALLIES, epoch, &[]);
        let Versioned { value, written_at } = cells.rows.scan(&start, &end_of(&start), usize::MAX)?;
        let mut rows = value.into_iter();
        if rows.next().is_none_or(|(key, _)| key.len() != PREFIX_BYTES) {
            let heads = physical(HEADS, epoch, &[]);
            let found = cells.rows.scan(&heads, &end_of(&heads), 1)?;
            return Ok(found.value.is_empty().then(Counted::default));
        }
        let read = |(key, value): (Bytes, Bytes)| {
            let bucket = key[PREFIX_BYTES..].try_into().map(BucketId).unwrap_or_default();
            Ok((bucket, decode(&value)?))
        };
        Ok(Some(Counted {
            tallies: rows.map(read).collect::<Result<_, CellsError>>()?,
            is_marked: true,
            written_at,
        }))
    }
}

/// The change of the row store that says this of a bucket.
fn told(epoch: PartitionEpoch, bucket: BucketId, tally: Tally) -> (Bytes, Change) {
    let change = match tally == Tally::default() {
        true => Change::Remove,
        false => Change::Put(encode(&tally)),
    };
    (physical(TALLIES, epoch, &bucket.0), change)
}

fn mark(epoch: PartitionEpoch) -> (Bytes, Change) {
    (physical(TALLIES, epoch, &[]), Change::Put(encode(&())))
}

impl Writer<'_> {
    /// The numbers of an epoch; nothing before its rows were counted.
    fn counted(&mut self, epoch: PartitionEpoch) -> Result<Option<&mut Counted>, CellsError> {
        let counted = match self.trees.counted.entry(epoch) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(Counted::load(self.cells, epoch)?.map(Box::new)),
        };
        Ok(counted.as_deref_mut())
    }

    /// Adds to the batch that changes a row what it changes in the numbers.
    pub(super) fn tally(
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
            batch.push(mark(epoch));
        }
        let changed = count(&mut counted.tallies, key, before, after);
        batch.extend(changed.map(|(bucket, tally)| told(epoch, bucket, tally)));
        Ok(())
    }

    /// Discards the counters of an epoch, so that its rows are counted again.
    pub(super) fn forget_tallies(&mut self, epoch: PartitionEpoch) -> Result<(), CellsError> {
        self.trees.counted.remove(&epoch);
        self.distrust(epoch);
        // The mark comes first: without it, the other rows are ignored.
        let start = physical(TALLIES, epoch, &[]);
        let keys = self.cells.rows.keys(&start, &end_of(&start), usize::MAX)?.value;
        for keys in keys.chunks(BATCH_ROWS) {
            let removals = keys.iter().map(|key| (key.clone(), Change::Remove));
            self.cells.rows.apply_within(removals.collect(), Room::Upkeep)?;
        }
        Ok(())
    }

    /// The batch is written.
    pub(super) fn tallied(&mut self, epoch: PartitionEpoch, at: Position) {
        if let Some(Some(counted)) = self.trees.counted.get_mut(&epoch) {
            counted.written_at = counted.written_at.max(at);
        }
    }

    /// All rows of an epoch were read, and this is their sum.
    pub(super) fn counted_again(&mut self, epoch: PartitionEpoch, found: Tallies) -> Result<(), CellsError> {
        let before = match self.counted(epoch)? {
            Some(counted) if counted.tallies == found => return Ok(()),
            Some(counted) => {
                tracing::warn!(
                    partition = epoch.partition.0,
                    "bucket usage counters differ from a recount"
                );
                std::mem::take(&mut counted.tallies)
            }
            None => Tallies::default(),
        };
        // Should it end half way, they are read from the row store again.
        self.trees.counted.remove(&epoch);
        let gone = before.keys().filter(|bucket| !found.contains_key(bucket));
        let gone = gone.map(|bucket| told(epoch, *bucket, Tally::default()));
        let there = found.iter().map(|(bucket, tally)| told(epoch, *bucket, *tally));
        // The mark comes last: without it the others say nothing.
        let rows: Batch = gone.chain(there).chain([mark(epoch)]).collect();
        let mut written_at = Position::default();
        for rows in rows.chunks(BATCH_ROWS) {
            written_at = self.cells.rows.apply_within(rows.to_vec(), Room::Upkeep)?;
        }
        let counted = Counted {
            tallies: found,
            is_marked: true,
            written_at,
        };
        self.trees.counted.insert(epoch, Some(Box::new(counted)));
        Ok(())
    }

    /// What these buckets hold here, and how far the log must be durable before it may be told. Nothing before it was
    /// counted.
    pub fn tallies(
        &mut self,
        epoch: PartitionEpoch,
        buckets: &[BucketId],
    ) -> Result<Option<Versioned<Vec<Tally>>>, CellsError> {
        let counted = self.counted(epoch)?;
        Ok(counted.map(|counted| Versioned {
            value: buckets
                .iter()
                .map(|bucket| counted.tallies.get(bucket).copied().unwrap_or_default())
                .collect(),
            written_at: counted.written_at,
        }))
    }
}

/// A program starts that keeps the numbers. If the last one did not, they are void. Says whether those that are there now can
/// be used: on a disk without any room the void ones stay.
pub(crate) fn begin(rows: &dyn Rows) -> Result<bool, RowsError> {
    match note_start(rows) {
        Err(RowsError::Full { .. }) => Ok(false),
        noted => noted.map(|()| true),
    }
}

fn note_start(rows: &dyn Rows) -> Result<(), RowsError> {
    let this = rows.starts();
    let last = match rows.get(COUNTED_AT) {
        Err(RowsError::Corrupt) => None,
        found => found?.value.and_then(|at| decode::<u64>(&at).ok()),
    };
    let is_kept = last.is_some_and(|last| last == this || last.checked_add(1) == Some(this));
    if !is_kept {
        forget_all(rows)?;
    }
    let note = (Bytes::from_static(COUNTED_AT), Change::Put(encode(&this)));
    rows.apply_within(vec![note], Room::Upkeep).map(drop)
}

fn forget_all(rows: &dyn Rows) -> Result<(), RowsError> {
    loop {
        let found = rows.scan(&[TALLIES], &[TALLIES + 1], BATCH_ROWS)?.value;
        if found.is_empty() {
            return Ok(());
        }
        let gone = found.into_iter().map(|(key, _)| (key, Change::Remove));
        rows.apply_within(gone.collect(), Room::Upkeep)?;
    }
}
