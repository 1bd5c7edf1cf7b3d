//! All changes to rows go through this type, which holds the lock of their partition.
//!
//! In the same step in which a change becomes visible, it comes into the sums that are kept of the epoch ([`Sums`]). So these
//! never lag, and the holder of the lock may tell them.

use std::collections::BTreeMap;
use std::sync::RwLockWriteGuard;

use bytes::Bytes;
use trellis_env::tags::table::{DISAGREEMENTS, FLOORS, HEADS, INLINE_BODIES, TALLIES};
use trellis_spec::digest::comparison::Summed;
use trellis_spec::local::Ledger;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Cell, Fetch};
use trellis_spec::row::{BlockName, Row, RowKey, VersionedKey};
use trellis_spec::stamp::Stamp;
use trellis_storage::{Batch, Change, Position, Room, Versioned, corrupt_key};

use super::cells::{Cells, inline_is_apart, live_mut};
use super::corrupt::Ceilings;
use super::deleted::Stretches;
use super::items::tables::ITEM_TABLES;
use super::shards::sizes::Sizes;
use super::sums::{Sum, Sums};
use super::tallies::Counted;
use super::versions::loaded::mark_of;
use crate::common::kept::Read;
use crate::common::keyspace::{CellsError, PartitionEpoch, end_of, physical};
use crate::wire::{encode, format_for};

/// Rows that are summed up at a time. Requests of clients do not wait for more.
pub(super) const READ_ROWS: usize = 100;

/// What is kept of the epochs of a partition. Most have one, and a map makes room for eleven: what is large is boxed.
#[derive(Debug, Default)]
pub struct Trees {
    /// Of those whose rows were summed up.
    sums: BTreeMap<PartitionEpoch, Box<Sums>>,
    /// What their buckets hold, as far as somebody asked; nothing for those whose rows were not counted.
    pub(super) counted: BTreeMap<PartitionEpoch, Option<Box<Counted>>>,
    /// The tombstones that listings skipped.
    pub(super) deleted: BTreeMap<PartitionEpoch, Stretches>,
    pub(super) ceilings: Ceilings,
    /// The evidence for local reads.
    pub(super) ledgers: BTreeMap<PartitionEpoch, Box<Ledger>>,
}

/// A row's key, and its state before and after a change.
type Replaced<'a> = (&'a [u8], &'a Cell<Row>, &'a Cell<Row>);

/// A change to one row of a versioned key.
pub(super) struct RowChange {
    pub(super) key: RowKey,
    pub(super) before: Cell<Row>,
    pub(super) after: Cell<Row>,
}

impl RowChange {
    pub(super) fn new(key: &[u8], before: Cell<Row>, after: Cell<Row>) -> Self {
        let key = key.to_vec();
        RowChange { key, before, after }
    }
}

/// The new state of a versioned key's [mark](super::versions::loaded).
pub(super) struct Mark<'a> {
    pub(super) key: &'a VersionedKey,
    pub(super) disagrees: bool,
}

impl<'a> Mark<'a> {
    pub(super) fn disagreeing(key: &'a VersionedKey) -> Self {
        Mark { key, disagrees: true }
    }
}

/// See the module.
pub struct Writer<'a> {
    pub(super) cells: &'a Cells,
    pub(super) trees: RwLockWriteGuard<'a, Trees>,
}

impl<'a> Writer<'a> {
    pub fn new(cells: &'a Cells, trees: RwLockWriteGuard<'a, Trees>) -> Self {
        Writer { cells, trees }
    }

    /// Replaces the row `before` by `after`.
    pub fn replace(
        &mut self,
        epoch: PartitionEpoch,
        key: &[u8],
        before: &Cell<Row>,
        mut after: Cell<Row>,
        room: Room,
    ) -> Result<Position, CellsError> {
        let mut batch: Batch = Vec::with_capacity(2);
        self.stage(epoch, key, before, &mut after, &mut batch)?;
        self.commit(epoch, &[(key, before, &after)], batch, room)
    }

    /// Replaces several rows of a versioned key, and sets or removes its mark, in one batch.
    pub(super) fn replace_all(
        &mut self,
        epoch: PartitionEpoch,
        mut changes: Vec<RowChange>,
        mark: Option<Mark<'_>>,
        room: Room,
    ) -> Result<Position, CellsError> {
        let mut batch: Batch = Vec::with_capacity(6);
        for RowChange { key, before, after } in &mut changes {
            self.stage(epoch, key, before, after, &mut batch)?;
        }
        batch.extend(mark.map(|Mark { key, disagrees }| {
            let change = if disagrees {
                Change::Put(encode(&()))
            } else {
                Change::Remove
            };
            (physical(DISAGREEMENTS, epoch, &mark_of(key)), change)
        }));
        let rows = changes
            .iter()
            .map(|change| (&change.key[..], &change.before, &change.after));
        self.commit(epoch, &rows.collect::<Vec<_>>(), batch, room)
    }

    /// Adds a row to a batch, and leaves its head in `after`.
    fn stage(
        &self,
        epoch: PartitionEpoch,
        key: &[u8],
        before: &Cell<Row>,
        after: &mut Cell<Row>,
        batch: &mut Batch,
    ) -> Result<(), CellsError> {
        if let Some(format) = live_mut(after).and_then(|row| format_for(row)) {
            self.cells.rows.enter_format(format)?;
        }
        let body = live_mut(after).and_then(Row::detach);
        let same_value = before.ballot() == after.ballot();
        match body {
            Some(body) if !same_value => {
                batch.push((
                    physical(INLINE_BODIES, epoch, key),
                    Change::Put(Bytes::copy_from_slice(&body)),
                ));
            }
            // The sole replica has lost the body. An earlier one must not take its place.
            None if !same_value && inline_is_apart(after) => {
                if body_digest(before) != body_digest(after) {
                    let body = physical(INLINE_BODIES, epoch, key);
                    batch.push((corrupt_key(&body), Change::Put(Bytes::new())));
                    batch.push((body, Change::Remove));
                }
            }
            None if !same_value && inline_is_apart(before) => {
                batch.push((physical(INLINE_BODIES, epoch, key), Change::Remove));
            }
            Some(_) | None => {}
        }
        batch.push((physical(HEADS, epoch, key), Change::Put(encode(after))));
        Ok(())
    }

    /// Applies the batch that stores these rows, and updates the stamp ceiling and the counters in the same batch.
    fn commit(
        &mut self,
        epoch: PartitionEpoch,
        rows: &[Replaced<'_>],
        mut batch: Batch,
        room: Room,
    ) -> Result<Position, CellsError> {
        let newest = rows
            .iter()
            .map(|(_, _, after)| *after)
            .max_by_key(|after| after.promised);
        let ceiling = match newest {
            Some(newest) => self.raise_ceiling(epoch.partition, newest, &mut batch)?,
            None => None,
        };
        for (key, before, after) in rows {
            self.tally(epoch, key, before, after, &mut batch)?;
        }
        let position = self.apply_counted(epoch, batch, room)?;
        for (key, before, after) in rows {
            self.stored_under(epoch, key, ceiling);
            if let Some(ledger) = self.trees.ledgers.get_mut(&epoch)
                && before.ballot() != after.ballot()
            {
                ledger.record_change(key, after.ballot());
            }
            self.sum_up(epoch, key, before, after, position);
        }
        Ok(position)
    }

    /// Applies a batch that includes changes of the counters.
    fn apply_counted(&mut self, epoch: PartitionEpoch, batch: Batch, room: Room) -> Result<Position, CellsError> {
        let applied = self.cells.rows.apply_within(batch, room);
        match &applied {
            Ok(position) => self.tallied(epoch, *position),
            // The numbers are read from the row store again, where they did not change.
            Err(_) => drop(self.trees.counted.remove(&epoch)),
        }
        Ok(applied?)
    }

    /// Removes rows that have moved to another shard, without tombstones.
    pub(super) fn remove(&mut self, epoch: PartitionEpoch, keys: &[RowKey]) -> Result<(), CellsError> {
        let (mut removed, mut changes, absent) = (Vec::with_capacity(keys.len()), Batch::new(), Cell::default());
        for key in keys {
            let (before, has_body) = match self.cells.load(epoch, key, Fetch::Head) {
                // The recount that follows corrects the digests and counters.
                Err(error) if error.is_corrupt() => {
                    self.distrust(epoch);
                    (Cell::default(), true)
                }
                loaded => loaded.map(|loaded| (loaded.value, false))?,
            };
            changes.push((physical(HEADS, epoch, key), Change::Remove));
            if has_body || inline_is_apart(&before) {
                changes.push((physical(INLINE_BODIES, epoch, key), Change::Remove));
            }
            removed.push((key, before));
        }
        for (key, before) in &removed {
            self.tally(epoch, key, before, &absent, &mut changes)?;
        }
        // Only the last value of a counter is written.
        let changes: BTreeMap<Bytes, Change> = changes.into_iter().collect();
        let position = self.apply_counted(epoch, changes.into_iter().collect(), Room::Upkeep)?;
        for (key, before) in &removed {
            self.sum_up(epoch, key, before, &absent, position);
        }
        Ok(())
    }

    /// The sizes of the shards in an epoch; `None` before its rows were read.
    pub(super) fn sizes(&self, epoch: PartitionEpoch) -> Option<Sizes> {
        self.trees.sums.get(&epoch)?.sizes()
    }

    /// Raises the floor of the epoch.
    pub(crate) fn raise(&mut self, epoch: PartitionEpoch, floor: Stamp) -> Result<Position, CellsError> {
        self.forget(epoch, &[], floor)
    }

    /// Removes these tombstones and raises the floor of the epoch, all or nothing. Tombstones have no body.
    pub fn forget<'k>(
        &mut self,
        epoch: PartitionEpoch,
        tombstones: &[&'k RowKey],
        floor: Stamp,
    ) -> Result<Position, CellsError> {
        let load = |key: &&'k RowKey| Ok((*key, self.cells.load(epoch, key, Fetch::Head)?.value));
        let before: BTreeMap<&RowKey, Cell<Row>> = tombstones.iter().map(load).collect::<Result<_, CellsError>>()?;
        let gone = |key: &&RowKey| (physical(HEADS, epoch, key), Change::Remove);
        let mut batch: Batch = tombstones.iter().map(gone).collect();
        batch.push((physical(FLOORS, epoch, &[]), Change::Put(encode(&floor))));
        let position = self.cells.rows.apply_within(batch, Room::Upkeep)?;
        for (key, before) in before {
            if let Some(ledger) = self.trees.ledgers.get_mut(&epoch) {
                ledger.record_purge(key);
            }
            self.sum_up(epoch, key, &before, &Cell::default(), position);
        }
        Ok(position)
    }

    /// Removes at most `limit` rows of a partition's epoch for good, and its floor; says how many there were. Nobody will ask for
    /// their digest.
    pub fn clear(&mut self, epoch: PartitionEpoch, limit: usize) -> Result<usize, CellsError> {
        self.trees.sums.remove(&epoch);
        self.trees.ledgers.remove(&epoch);
        self.trees.counted.remove(&epoch);
        self.trees.deleted.remove(&epoch);
        let mut removed = 0;
        for table in ITEM_TABLES
            .into_iter()
            .chain([TALLIES, DISAGREEMENTS, HEADS, INLINE_BODIES, FLOORS])
        {
            let start = physical(table, epoch, &[]);
            let found = self.cells.rows.keys(&start, &end_of(&start), limit)?.value;
            removed += found.len();
            let batch: Batch = found.into_iter().map(|key| (key, Change::Remove)).collect();
            if !batch.is_empty() {
                self.cells.rows.apply_within(batch, Room::Upkeep)?;
            }
        }
        Ok(removed)
    }

    /// Digest and totals of a partition's epoch of `me`. Nothing before they were read.
    pub fn sum(&mut self, epoch: PartitionEpoch, summed: Summed, me: NodeId, now_us: u64) -> Option<Versioned<Sum>> {
        let (sums, periods) = (self.trees.sums.get_mut(&epoch)?, self.cells.periods);
        if sums.is_of_later(periods.compared_since(now_us)) {
            self.trees.sums.remove(&epoch);
            return None;
        }
        sums.merge_old_tombstones(periods.kept_since(now_us));
        sums.sum(summed, me)
    }

    /// What is kept of a partition's epoch says nothing any more: some of its rows cannot be read.
    pub(crate) fn distrust(&mut self, epoch: PartitionEpoch) {
        self.trees.deleted.remove(&epoch);
        self.trees.sums.remove(&epoch);
        self.trees.ledgers.remove(&epoch);
    }

    /// From where on the next rows are read to sum them up.
    pub fn next(&self, epoch: PartitionEpoch) -> RowKey {
        self.trees
            .sums
            .get(&epoch)
            .map_or_else(RowKey::new, |sums| sums.next().to_vec())
    }

    /// Reads some more rows of a partition's epoch, to sum them up: for the first time, or again.
    pub fn read_on(&mut self, epoch: PartitionEpoch, now_us: u64) -> Result<Read, CellsError> {
        let (cells, periods) = (self.cells, self.cells.periods);
        let sums = self.trees.sums.entry(epoch).or_default();
        let rows = cells.scan(epoch, sums.next(), None, READ_ROWS, usize::MAX)?;
        let read = sums.take_in(rows, periods, periods.kept_since(now_us));
        if let Some(found) = sums.tallies().filter(|_| read != Read::Some) {
            // Where there is no room for a few numbers, they are counted another time.
            let counted = self.counted_again(epoch, found);
            counted.or_else(|error| if error.is_full() { Ok(()) } else { Err(error) })?;
        }
        Ok(read)
    }

    fn sum_up(&mut self, epoch: PartitionEpoch, key: &[u8], before: &Cell<Row>, after: &Cell<Row>, at: Position) {
        if let Some(deleted) = self.trees.deleted.get_mut(&epoch) {
            deleted.change(key);
        }
        if let Some(sums) = self.trees.sums.get_mut(&epoch) {
            sums.change(key, before, after, at);
        }
    }
}

fn body_digest(cell: &Cell<Row>) -> Option<BlockName> {
    cell.accepted.as_ref()?.content.live()?.body_digest()
}
