//! Stores the registers of the protocols in the row store.
//!
//! A row's *head* (everything but its inline body) and its body are written in one batch under separate keys, so that
//! scans and reads of heads never touch bodies. Physical keys start with the *partition epoch*: the partition, and the
//! layout in which this node became its replica. A node that rejoins a partition therefore sees none of its old rows,
//! from the moment it learns the new layout.
//!
//! The purge watermark is stored under the same epoch, and is raised in the batch that purges a tombstone. A
//! reader that finds no row, and reads the watermark *afterwards*, therefore sees one that covers every tombstone it
//! missed.
//!
//! Reads need no lock. Changes hold the lock of their partition (see [`Cells::lock`]).
//!
//! See `docs/concepts/glossary.md` for the terms.

pub mod counters;
mod garbage;
mod leaving;
pub mod object_counts;
pub(super) mod reserve;
pub(super) mod substitutes;
pub mod summary;
pub mod totals;
pub(crate) mod writer;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use trellis_env::tags::table::{HEADS, INLINE_BODIES, WATERMARKS};
use trellis_spec::layout::Partition;
use trellis_spec::register::{Cell, Fetch};
use trellis_spec::row::{Blob, BlockName, Row, RowKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::Periods;
use trellis_storage::{Position, Rows, RowsError, Versioned, corrupt_key};

use super::items::tables::ITEM_TABLES;
use crate::blocks::dependents::InlineDrops;
use crate::common::keyspace::{CellsError, PREFIX_BYTES, PartitionEpoch, end_of, epoch_of, physical};
use crate::common::running_total::{PartitionLocks, SharedGuard};
use crate::common::tombstone_ranges::TombstoneRanges;
use crate::wire::decode;
use summary::Listable;
use writer::{PartitionState, Writer};

/// The rows of the node's partitions.
pub struct Cells {
    pub rows: Arc<dyn Rows>,
    /// The time periods by which tombstones are grouped in digests.
    pub periods: Periods,
    /// Whether the usage counters in the row store are valid.
    pub(super) has_counters: bool,
    pub(crate) inline_drops: InlineDrops,
    /// The number of [relocations](trellis_spec::block::usage) since the process started.
    pub(crate) relocations: AtomicU64,
    /// The rows that may have to be purged, with times in microseconds.
    pub(crate) row_tombstones: TombstoneRanges,
    /// The K2V items that may have to be purged, pruned or discarded, with times in milliseconds.
    pub(crate) item_tombstones: TombstoneRanges,
    /// The locks of all partitions, and the in-memory state that they protect.
    partitions: PartitionLocks<PartitionState>,
}

/// The rows of a range.
pub struct Range<V = Row> {
    pub cells: Vec<(RowKey, Cell<V>)>,
    /// The first key that was not examined; `None` at the end of the range.
    pub bound: Option<RowKey>,
}

impl Cells {
    pub fn new(rows: Arc<dyn Rows>, periods: Periods) -> Self {
        Cells {
            rows,
            periods,
            has_counters: true,
            inline_drops: InlineDrops::default(),
            relocations: AtomicU64::default(),
            row_tombstones: TombstoneRanges::default(),
            item_tombstones: TombstoneRanges::default(),
            partitions: PartitionLocks::new(),
        }
    }

    /// Sets whether the stored usage counters are valid. If they are not, the rows must be counted again.
    pub(super) fn with_counters(self, has_counters: bool) -> Self {
        Cells { has_counters, ..self }
    }

    /// Locks a partition for writing. Changes are serialised, so that a row and its gate are read consistently.
    pub fn lock(&self, partition: Partition) -> Writer<'_> {
        Writer::new(self, self.partitions.lock(partition))
    }

    /// Locks a partition for reading. Readers also see a row and its gate consistently, but do not wait for each
    /// other.
    pub(super) fn lock_shared(&self, partition: Partition) -> SharedGuard<'_, PartitionState> {
        self.partitions.lock_shared(partition)
    }

    /// Fails if the row store is unusable.
    pub fn check(&self) -> Result<(), CellsError> {
        Ok(self.rows.check()?)
    }

    /// Reads a row, with its inline body if `fetch` requests it.
    pub fn load(&self, epoch: PartitionEpoch, key: &[u8], fetch: Fetch) -> Result<Versioned<Cell<Row>>, CellsError> {
        let stored = self.rows.get(&physical(HEADS, epoch, key))?;
        let written_at = stored.written_at;
        let Some(head) = stored.value else {
            return Ok(Versioned { value: Cell::default(), written_at });
        };
        let mut cell: Cell<Row> = decode(&head)?;
        if fetch == Fetch::Full && has_separate_body(&cell) {
            let body = self.load_body(&physical(INLINE_BODIES, epoch, key), &cell)?;
            if let Some(row) = live_mut(&mut cell) {
                row.attach(Blob::from(&body[..]));
            }
        }
        Ok(Versioned { value: cell, written_at })
    }

    fn load_body(&self, body_key: &[u8], cell: &Cell<Row>) -> Result<Bytes, CellsError> {
        let error = match self.rows.get(body_key).map(|body| body.value) {
            Ok(Some(body)) => return Ok(body),
            // Compaction removes a corrupt body.
            Ok(None) => CellsError::NoBody,
            Err(RowsError::Corrupt) => RowsError::Corrupt.into(),
            Err(error) => return Err(error.into()),
        };
        let is_lost = self.rows.get(&corrupt_key(body_key))?.value == Some(loss_marker(cell));
        Err(if is_lost { CellsError::LostBody } else { error })
    }

    /// The purge watermark of the epoch; `None` if it was never raised.
    pub fn watermark(&self, epoch: PartitionEpoch) -> Result<Versioned<Option<Stamp>>, CellsError> {
        let stored = self.rows.get(&physical(WATERMARKS, epoch, &[]))?;
        Ok(Versioned { value: stored.value.as_deref().map(decode).transpose()?, written_at: stored.written_at })
    }

    /// Reads the heads of a range from one snapshot: at most `limit` rows and about `max_bytes` bytes, but at least one
    /// row. If `to` is `None`, the range extends to the end of the epoch.
    pub fn scan(
        &self,
        epoch: PartitionEpoch,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
        max_bytes: usize,
    ) -> Result<Versioned<Range>, CellsError> {
        self.scan_as(epoch, from, to, limit, max_bytes)
    }

    /// Like [`Self::scan`], but skips corrupt rows. For background work that treats each row separately.
    pub(crate) fn scan_intact(
        &self,
        epoch: PartitionEpoch,
        from: &[u8],
        to: &[u8],
        limit: usize,
        max_bytes: usize,
    ) -> Result<Range, CellsError> {
        match self.scan(epoch, from, Some(to), limit, max_bytes) {
            Err(error) if error.is_corrupt() => {}
            scanned => return Ok(scanned?.value),
        }
        let mut keys = self.keys(epoch, from, to, limit + 1)?.into_iter();
        let mut cells = Vec::new();
        for key in keys.by_ref().take(limit) {
            match self.load(epoch, &key, Fetch::Metadata) {
                Err(error) if error.is_corrupt() => {}
                loaded => cells.push((key, loaded?.value)),
            }
        }
        let bound = keys.next();
        Ok(Range { cells, bound })
    }

    /// Like [`Self::scan`], in the form that a listing needs. Rows that follow uncounted rows, such as tombstones, may
    /// be from a later snapshot.
    pub(super) fn scan_as<V: Listable>(
        &self,
        epoch: PartitionEpoch,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
        max_bytes: usize,
    ) -> Result<Versioned<Range<V>>, CellsError> {
        let mut start = physical(HEADS, epoch, from);
        let end = match to {
            Some(to) => physical(HEADS, epoch, to),
            None => end_of(&physical(HEADS, epoch, &[])),
        };
        let step = limit.saturating_add(1);
        let max_rows = limit.saturating_add(V::UNCOUNTED_MAX_ROWS);
        let mut cells = Vec::new();
        let mut written_at = Position::default();
        let mut counted = 0_usize;
        let mut bytes = 0_usize;
        loop {
            let page = self.rows.scan(&start, &end, step)?;
            written_at = written_at.max(page.written_at);
            let next = page.value.last().map(|(last, _)| [&last[..], &[0]].concat().into());
            let next = next.filter(|_| page.value.len() == step);
            cells.reserve(page.value.len());
            for (key, value) in page.value {
                let key = key[PREFIX_BYTES..].to_vec();
                let cell = V::decode_stored(&value)?;
                bytes += key.len() + V::bytes(&cell, &value);
                let is_full = counted == limit || cells.len() == max_rows;
                if is_full || (bytes > max_bytes && !cells.is_empty()) {
                    let value = Range { cells, bound: Some(key) };
                    return Ok(Versioned { value, written_at });
                }
                counted += usize::from(V::counts_toward_limit(&cell));
                cells.push((key, cell));
            }
            let Some(next) = next else {
                let value = Range { cells, bound: None };
                return Ok(Versioned { value, written_at });
            };
            start = next;
        }
    }

    /// The keys of at most `limit` rows of a range, including corrupt rows.
    pub fn keys(&self, epoch: PartitionEpoch, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<RowKey>, CellsError> {
        let from = physical(HEADS, epoch, from);
        let to = physical(HEADS, epoch, to);
        let keys = self.rows.keys(&from, &to, limit)?.value;
        Ok(keys.iter().map(|key| key[PREFIX_BYTES..].to_vec()).collect())
    }

    /// The first epoch at or after `from` that has any data.
    pub fn next_epoch(&self, from: PartitionEpoch) -> Result<Option<PartitionEpoch>, CellsError> {
        let mut next = None;
        for table in [HEADS, WATERMARKS].into_iter().chain(ITEM_TABLES) {
            let keys = self.rows.keys(&physical(table, from, &[]), &[table + 1], 1)?.value;
            let epoch = keys.first().and_then(|key| epoch_of(key));
            next = next.into_iter().chain(epoch).min();
        }
        Ok(next)
    }

    /// Waits until the row store has memory for a change. Otherwise the change would block a thread while holding a
    /// lock.
    pub async fn ready(&self) -> Result<(), CellsError> {
        Ok(self.rows.ready().await?)
    }

    /// Returns when everything up to `position` is on disk.
    pub async fn durable(&self, position: Position) -> Result<(), CellsError> {
        Ok(self.rows.durable(position).await?)
    }
}

pub(crate) fn live_mut(cell: &mut Cell<Row>) -> Option<&mut Row> {
    match &mut cell.accepted.as_mut()?.content {
        trellis_spec::register::Content::Value(row) => Some(row),
        trellis_spec::register::Content::Tombstone => None,
    }
}

/// The digest of the row's inline body, if it has one.
pub(super) fn body_digest(cell: &Cell<Row>) -> Option<BlockName> {
    cell.accepted.as_ref()?.content.live()?.body_digest()
}

/// The value under which an inline body is listed as corrupt once it has been declared lost: its digest. Other entries
/// of that list are empty, and earlier releases ignore the value.
pub(super) fn loss_marker(cell: &Cell<Row>) -> Bytes {
    Bytes::copy_from_slice(&body_digest(cell).unwrap_or_default().0)
}

/// Whether the row has an inline body that is stored under a separate key.
pub(super) fn has_separate_body(cell: &Cell<Row>) -> bool {
    cell.accepted.as_ref().is_some_and(|accepted| !accepted.content.is_whole())
}
