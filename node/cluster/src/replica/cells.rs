//! Rows of the protocols in the row store.
//!
//! A row's head and its inline body lie under separate keys of one batch, so that a scan or a read of heads never
//! touches bodies. Physical keys begin with the partition and with the layout at which this node entered it: a *partition epoch*.
//! So a node that left a partition and comes back sees none of its old rows, from the very moment in which it learns the
//! layout that brings it back.
//!
//! The floor of a partition lies on the epoch of its rows. A tombstone goes, and the floor rises, in one batch. So a reader
//! that finds no row and looks at the floor *afterwards* sees one that stands for every tombstone that it did not see.
//!
//! Anybody may read. Who changes rows has the lock of their partition ([`Writer`]).

use std::sync::Arc;

use trellis_env::tags::table::{FLOORS, HEADS, INLINE_BODIES};
use trellis_spec::layout::Partition;
use trellis_spec::register::{Cell, Fetch};
use trellis_spec::row::{Blob, Row, RowKey};
use trellis_spec::stamp::Stamp;
use trellis_spec::tombstone::Periods;
use trellis_storage::{Position, Rows, Versioned};

use super::items::tables::ITEM_TABLES;
use super::summary::Listable;
use super::writer::{Trees, Writer};
use crate::common::kept::{PartitionLocks, Shared};
use crate::common::keyspace::{CellsError, PREFIX_BYTES, PartitionEpoch, end_of, epoch_of, physical};
use crate::wire::decode;

/// The rows of the node's partitions.
pub struct Cells {
    pub rows: Arc<dyn Rows>,
    /// Those in which tombstones are compared.
    pub periods: Periods,
    /// Whether the row store knows what buckets hold.
    pub(super) has_tallies: bool,
    /// The locks of all partitions, and what is kept up to date under them.
    partitions: PartitionLocks<Trees>,
}

/// The rows of a range.
pub struct Range<V = Row> {
    pub cells: Vec<(RowKey, Cell<V>)>,
    /// The first key that was not looked at, if the range goes on.
    pub bound: Option<RowKey>,
}

impl Cells {
    pub fn new(rows: Arc<dyn Rows>, periods: Periods) -> Self {
        Cells {
            rows,
            periods,
            has_tallies: true,
            partitions: PartitionLocks::new(),
        }
    }

    /// The same, if the row store knows what buckets hold or else must be told.
    pub(super) fn with_tallies(self, has_tallies: bool) -> Self {
        Cells { has_tallies, ..self }
    }

    /// Rows of one partition are changed one request at a time, so that an object's row and the gate it must pass are seen
    /// together.
    pub fn lock(&self, partition: Partition) -> Writer<'_> {
        Writer::new(self, self.partitions.lock(partition))
    }

    /// Readers see row and gate together too, and do not wait for each other's disk.
    pub(super) fn share(&self, partition: Partition) -> Shared<'_, Trees> {
        self.partitions.share(partition)
    }

    /// Can rows be had at all?
    pub fn check(&self) -> Result<(), CellsError> {
        Ok(self.rows.check()?)
    }

    /// The row, with its inline body if that is asked for.
    pub fn load(&self, epoch: PartitionEpoch, key: &[u8], fetch: Fetch) -> Result<Versioned<Cell<Row>>, CellsError> {
        let found = self.rows.get(&physical(HEADS, epoch, key))?;
        let written_at = found.written_at;
        let Some(head) = found.value else {
            return Ok(Versioned {
                value: Cell::default(),
                written_at,
            });
        };
        let mut cell: Cell<Row> = decode(&head)?;
        if fetch == Fetch::Full && inline_is_apart(&cell) {
            let body = self.rows.get(&physical(INLINE_BODIES, epoch, key))?.value;
            let body = body.ok_or(CellsError::NoBody)?;
            if let Some(row) = live_mut(&mut cell) {
                row.attach(Blob::from(&body[..]));
            }
        }
        Ok(Versioned {
            value: cell,
            written_at,
        })
    }

    /// The floor of the epoch; nothing: it was never raised.
    pub fn floor(&self, epoch: PartitionEpoch) -> Result<Versioned<Option<Stamp>>, CellsError> {
        let found = self.rows.get(&physical(FLOORS, epoch, &[]))?;
        Ok(Versioned {
            value: found.value.as_deref().map(decode).transpose()?,
            written_at: found.written_at,
        })
    }

    /// Heads of at most `limit` rows of a range and about `max_bytes` bytes, from one snapshot; one row at least. Nothing
    /// for `to` is the end of the epoch.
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

    /// The same without the corrupt rows, for background work that treats each row separately.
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
            match self.load(epoch, &key, Fetch::Head) {
                Err(error) if error.is_corrupt() => {}
                loaded => cells.push((key, loaded?.value)),
            }
        }
        let bound = keys.next();
        Ok(Range { cells, bound })
    }

    /// The same as a listing wants them. Where rows are passed over that do not count, those behind them may be of a later
    /// snapshot.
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
        let (step, most) = (limit.saturating_add(1), limit.saturating_add(V::UNCOUNTED_MAX_ROWS));
        let (mut cells, mut written_at) = (Vec::new(), Position::default());
        let (mut counted, mut bytes) = (0_usize, 0_usize);
        loop {
            let found = self.rows.scan(&start, &end, step)?;
            written_at = written_at.max(found.written_at);
            let next = found.value.last().map(|(last, _)| [&last[..], &[0]].concat().into());
            let next = next.filter(|_| found.value.len() == step);
            cells.reserve(found.value.len());
            for (key, value) in found.value {
                let key = key[PREFIX_BYTES..].to_vec();
                let cell = V::read(&value)?;
                bytes += key.len() + V::bytes(&cell, &value);
                let is_full = counted == limit || cells.len() == most;
                if is_full || (bytes > max_bytes && !cells.is_empty()) {
                    let value = Range {
                        cells,
                        bound: Some(key),
                    };
                    return Ok(Versioned { value, written_at });
                }
                counted += usize::from(V::counts(&cell));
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
        let (from, to) = (physical(HEADS, epoch, from), physical(HEADS, epoch, to));
        let keys = self.rows.keys(&from, &to, limit)?.value;
        Ok(keys.iter().map(|key| key[PREFIX_BYTES..].to_vec()).collect())
    }

    /// The first epoch at or after `from` on which there is anything.
    pub fn next_epoch(&self, from: PartitionEpoch) -> Result<Option<PartitionEpoch>, CellsError> {
        let mut next = None;
        for table in [HEADS, FLOORS].into_iter().chain(ITEM_TABLES) {
            let found = self.rows.keys(&physical(table, from, &[]), &[table + 1], 1)?.value;
            let epoch = found.first().and_then(|key| epoch_of(key));
            next = next.into_iter().chain(epoch).min();
        }
        Ok(next)
    }

    /// Returns when a change would not have to wait for memory, which it would do with a thread and a lock in its hands.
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

/// Does the row have an inline body that lies under its own key?
pub(super) fn inline_is_apart(cell: &Cell<Row>) -> bool {
    cell.accepted
        .as_ref()
        .is_some_and(|accepted| !accepted.content.is_whole())
}
