//! All changes to rows, which are made under the lock of their partition.
//!
//! A change updates the epoch's running totals ([`EpochTotals`]) in the same step in which it becomes visible. The
//! totals are therefore never stale, and the holder of the lock may report them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use trellis_env::tags::table::{DISAGREEMENTS, HEADS, INLINE_BODIES, WATERMARKS};
use trellis_spec::block::usage::is_relocation;
use trellis_spec::digest::comparison::DigestScope;
use trellis_spec::local::Ledger;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Cell, Fetch};
use trellis_spec::row::{BlockName, BucketId, Row, RowKey, VersionedKey};
use trellis_spec::stamp::Stamp;
use trellis_storage::{Batch, Change, Position, SpaceClass, Versioned, cold, corrupt_key};

use super::counters::EpochCounters;
use super::object_counts::{ObjectCounts, ShadowChanges};
use super::substitutes::unmatched_row;
use super::totals::{EpochTotals, RowSum};
use super::{Cells, body_digest, has_separate_body, live_mut, loss_marker};
use crate::blocks::dependents;
use crate::common::keyspace::{CellsError, PartitionEpoch, physical};
use crate::common::running_total::{ExclusiveGuard, ScanProgress};
use crate::replica::rows::corrupt::Ceilings;
use crate::replica::rows::tombstone_runs::RunCache;
use crate::replica::shards::sizes::Sizes;
use crate::replica::versions::mark_of;
use crate::wire::{encode, format_for};

/// The number of rows in one step of a scan, which bounds the delay for clients.
const SCAN_STEP_ROWS: usize = 100;

/// The in-memory state of the epochs under one lock. Large values are boxed, because there is usually one epoch and a
/// map node has space for eleven.
#[derive(Debug, Default)]
pub(crate) struct PartitionState {
    /// The running totals of the epochs whose scan has started.
    totals: BTreeMap<PartitionEpoch, Box<EpochTotals>>,
    /// The usage counters, loaded on demand; `None` for an epoch whose rows have not been counted.
    pub(in crate::replica) counted: BTreeMap<PartitionEpoch, Option<Box<EpochCounters>>>,
    /// The tombstones that listings skipped.
    pub(in crate::replica) tombstone_runs: BTreeMap<PartitionEpoch, RunCache>,
    pub(in crate::replica) ceilings: Ceilings,
    /// The evidence for local reads.
    pub(in crate::replica) ledgers: BTreeMap<PartitionEpoch, Box<Ledger>>,
}

/// A row's key, and its state before and after a change.
pub(super) type RowTransition<'a> = (&'a [u8], &'a Cell<Row>, &'a Cell<Row>);

/// A change to one row of a versioned key.
pub(in crate::replica) struct RowChange {
    pub(in crate::replica) key: RowKey,
    pub(in crate::replica) before: Cell<Row>,
    pub(in crate::replica) after: Cell<Row>,
}

impl RowChange {
    pub(in crate::replica) fn new(key: &[u8], before: Cell<Row>, after: Cell<Row>) -> Self {
        let key = key.to_vec();
        RowChange { key, before, after }
    }
}

/// The new state of a versioned key's [mark](trellis_spec::replica#marks).
pub(in crate::replica) struct Mark<'a> {
    pub(in crate::replica) key: &'a VersionedKey,
    pub(in crate::replica) disagrees: bool,
}

impl<'a> Mark<'a> {
    pub(in crate::replica) fn disagreeing(key: &'a VersionedKey) -> Self {
        Mark { key, disagrees: true }
    }
}

/// Exclusive access to the rows of a partition.
pub struct Writer<'a> {
    pub(in crate::replica) cells: &'a Cells,
    pub(in crate::replica) state: ExclusiveGuard<'a, PartitionState>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(cells: &'a Cells, state: ExclusiveGuard<'a, PartitionState>) -> Self {
        Writer { cells, state }
    }

    /// Replaces the row `before` by `after`.
    pub fn replace(
        &mut self,
        epoch: PartitionEpoch,
        key: &[u8],
        before: &Cell<Row>,
        mut after: Cell<Row>,
        space_class: SpaceClass,
    ) -> Result<Position, CellsError> {
        let mut batch: Batch = Vec::with_capacity(2);
        self.stage(epoch, key, before, &mut after, &mut batch)?;
        self.commit(epoch, &[(key, before, &after)], batch, space_class)
    }

    /// Replaces several rows of a versioned key, and sets or removes its mark, in one batch.
    pub(in crate::replica) fn replace_all(
        &mut self,
        epoch: PartitionEpoch,
        mut changes: Vec<RowChange>,
        mark: Option<Mark<'_>>,
        space_class: SpaceClass,
    ) -> Result<Position, CellsError> {
        let mut batch: Batch = Vec::with_capacity(6);
        for RowChange { key, before, after } in &mut changes {
            self.stage(epoch, key, before, after, &mut batch)?;
        }
        batch.extend(mark.map(|Mark { key, disagrees }| {
            let change = if disagrees { Change::Put(encode(&())) } else { Change::Remove };
            (physical(DISAGREEMENTS, epoch, &mark_of(key)), change)
        }));
        let rows = changes.iter().map(|change| (&change.key[..], &change.before, &change.after));
        self.commit(epoch, &rows.collect::<Vec<_>>(), batch, space_class)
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
            Some(body) if !same_value && !self.has_body_of(epoch, key, before, after)? => {
                let body_key = physical(INLINE_BODIES, epoch, key);
                // The new body supersedes this removal, whose only effect is that a compaction becomes due.
                if has_separate_body(before) && body_digest(before) != body_digest(after) {
                    batch.push((body_key.clone(), Change::Remove));
                }
                batch.push((body_key, Change::Put(Bytes::copy_from_slice(&body))));
            }
            // The new value comes without its body, because that has been declared lost. The body of an earlier value
            // must not take its place.
            None if !same_value && has_separate_body(after) => {
                if body_digest(before) != body_digest(after) {
                    let body = physical(INLINE_BODIES, epoch, key);
                    batch.push((corrupt_key(&body), Change::Put(loss_marker(after))));
                    batch.push((body, Change::Remove));
                }
            }
            None if !same_value && has_separate_body(before) => {
                batch.push((physical(INLINE_BODIES, epoch, key), Change::Remove));
            }
            Some(_) | None => {}
        }
        batch.push((physical(HEADS, epoch, key), Change::Put(encode(after))));
        Ok(())
    }

    /// Whether `after` only settles a value whose body is stored intact. Rewriting the body would use up the reserve of
    /// a full disk.
    fn has_body_of(
        &self,
        epoch: PartitionEpoch,
        key: &[u8],
        before: &Cell<Row>,
        after: &Cell<Row>,
    ) -> Result<bool, CellsError> {
        let identity = |cell: &Cell<Row>| Some((cell.accepted.as_ref()?.op, body_digest(cell)));
        if identity(before) != identity(after) {
            return Ok(false);
        }
        let stored = self.cells.rows.get(&physical(INLINE_BODIES, epoch, key));
        cold::check()?;
        Ok(stored.is_ok_and(|stored| stored.value.map(|body| BlockName::of(&body)) == body_digest(after)))
    }

    /// Applies the batch that stores these rows, and updates the stamp ceiling, the counters and the hints for garbage
    /// collection in the same batch.
    fn commit(
        &mut self,
        epoch: PartitionEpoch,
        rows: &[RowTransition<'_>],
        mut batch: Batch,
        space_class: SpaceClass,
    ) -> Result<Position, CellsError> {
        let shadow_changes = self.shadow_changes(epoch, rows)?;
        let newest = rows.iter().map(|(_, _, after)| *after).max_by_key(|after| after.promised);
        let ceiling = match newest {
            Some(newest) => self.raise_ceiling(epoch.partition, newest, &mut batch)?,
            None => None,
        };
        for (key, before, after) in rows {
            self.stage_counters(epoch, key, before, after, &mut batch)?;
            dependents::stage_change(epoch.partition, key, before, after, &mut batch);
            if dependents::live(after).is_some_and(is_relocation) && dependents::live(before) != dependents::live(after)
            {
                self.cells.relocations.fetch_add(1, Ordering::SeqCst);
            }
        }
        let position = self.apply_counted(epoch, batch, space_class)?;
        for (key, before, after) in rows {
            self.record_ceiling(epoch, key, ceiling);
            self.cells.inline_drops.record(before, after);
            if let Some(ledger) = self.state.ledgers.get_mut(&epoch)
                && before.ballot() != after.ballot()
            {
                ledger.record_change(key, after.ballot());
            }
            self.update_totals(epoch, key, before, after, position);
        }
        self.update_shadowed(epoch, &shadow_changes, position);
        Ok(position)
    }

    /// The effect of a batch that has not been applied yet on [shadowed](super::object_counts) null versions.
    fn shadow_changes(&self, epoch: PartitionEpoch, rows: &[RowTransition<'_>]) -> Result<ShadowChanges, CellsError> {
        let Some(totals) = self.state.totals.get(&epoch) else {
            return Ok(ShadowChanges::new());
        };
        self.cells.shadow_changes(epoch, rows, |key| totals.may_have_counterpart(key))
    }

    fn update_shadowed(&mut self, epoch: PartitionEpoch, changes: &ShadowChanges, position: Position) {
        if let Some(totals) = self.state.totals.get_mut(&epoch) {
            totals.change_shadowed(changes, position);
        }
    }

    /// The objects of a bucket or shard by kind; `None` before the epoch's rows were read.
    pub(in crate::replica) fn object_counts(&self, epoch: PartitionEpoch, bucket: BucketId) -> Option<ObjectCounts> {
        self.state.totals.get(&epoch)?.object_counts(bucket)
    }

    /// Applies a batch that includes changes of the counters.
    fn apply_counted(
        &mut self,
        epoch: PartitionEpoch,
        batch: Batch,
        space_class: SpaceClass,
    ) -> Result<Position, CellsError> {
        let applied = self.cells.rows.apply_within(batch, space_class);
        match &applied {
            Ok(position) => self.counters_written(epoch, *position),
            // The stored counters are unchanged, so load them again.
            Err(_) => drop(self.state.counted.remove(&epoch)),
        }
        Ok(applied?)
    }

    /// Removes rows that have moved to another shard, without tombstones.
    pub(in crate::replica) fn remove(&mut self, epoch: PartitionEpoch, keys: &[RowKey]) -> Result<(), CellsError> {
        let mut removed = Vec::with_capacity(keys.len());
        let mut changes = Batch::new();
        let absent = Cell::default();
        for key in keys {
            let (before, has_body) = match self.cells.load(epoch, key, Fetch::Metadata) {
                // The totals are discarded, so that a recount corrects the digests and counters.
                Err(error) if error.is_corrupt() => {
                    self.discard_totals(epoch);
                    (Cell::default(), true)
                }
                loaded => loaded.map(|loaded| (loaded.value, false))?,
            };
            changes.push((physical(HEADS, epoch, key), Change::Remove));
            if has_body || has_separate_body(&before) {
                changes.push((physical(INLINE_BODIES, epoch, key), Change::Remove));
            }
            removed.push((key, before));
        }
        let transitions: Vec<RowTransition<'_>> =
            removed.iter().map(|(key, before)| (&key[..], before, &absent)).collect();
        let shadow_changes = self.shadow_changes(epoch, &transitions)?;
        for (key, before) in &removed {
            self.stage_counters(epoch, key, before, &absent, &mut changes)?;
        }
        // A counter can have several changes, and the map keeps only the last one.
        let changes: BTreeMap<Bytes, Change> = changes.into_iter().collect();
        let position = self.apply_counted(epoch, changes.into_iter().collect(), SpaceClass::Upkeep)?;
        for (key, before) in &removed {
            self.update_totals(epoch, key, before, &absent, position);
        }
        self.update_shadowed(epoch, &shadow_changes, position);
        Ok(())
    }

    /// The sizes of the shards in an epoch; `None` before its rows were read.
    pub(in crate::replica) fn sizes(&self, epoch: PartitionEpoch) -> Option<Sizes> {
        self.state.totals.get(&epoch)?.sizes()
    }

    /// Raises the purge watermark of the epoch.
    pub(crate) fn raise(&mut self, epoch: PartitionEpoch, watermark: Stamp) -> Result<Position, CellsError> {
        self.purge(epoch, &[], watermark)
    }

    /// Atomically removes these tombstones and raises the purge watermark of the epoch. Tombstones have no body.
    pub fn purge<'k>(
        &mut self,
        epoch: PartitionEpoch,
        tombstones: &[&'k RowKey],
        watermark: Stamp,
    ) -> Result<Position, CellsError> {
        let load = |key: &&'k RowKey| Ok((*key, self.cells.load(epoch, key, Fetch::Metadata)?.value));
        let before: BTreeMap<&RowKey, Cell<Row>> = tombstones.iter().map(load).collect::<Result<_, CellsError>>()?;
        let removal = |key: &&RowKey| (physical(HEADS, epoch, key), Change::Remove);
        let mut batch: Batch = tombstones.iter().map(removal).collect();
        batch.push((physical(WATERMARKS, epoch, &[]), Change::Put(encode(&watermark))));
        let position = self.cells.rows.apply_within(batch, SpaceClass::Upkeep)?;
        for (key, before) in before {
            if let Some(ledger) = self.state.ledgers.get_mut(&epoch) {
                ledger.record_purge(key);
            }
            self.update_totals(epoch, key, &before, &Cell::default(), position);
        }
        Ok(position)
    }

    /// Discards everything that is cached about an epoch whose rows are about to be cleared.
    pub fn discard_cached_state(&mut self, epoch: PartitionEpoch) {
        self.state.totals.remove(&epoch);
        self.state.ledgers.remove(&epoch);
        self.state.counted.remove(&epoch);
        self.state.tombstone_runs.remove(&epoch);
    }

    /// The digest and size that the node `me` reports for an epoch. `None` until the first scan has finished.
    pub fn sum(
        &mut self,
        epoch: PartitionEpoch,
        scope: DigestScope,
        me: NodeId,
        now_us: u64,
    ) -> Option<Versioned<RowSum>> {
        let totals = self.state.totals.get_mut(&epoch)?;
        let periods = self.cells.periods;
        if totals.has_merged_since(periods.compared_since(now_us)) {
            self.state.totals.remove(&epoch);
            return None;
        }
        totals.merge_old_tombstones(periods.kept_since(now_us));
        totals.sum(scope, me)
    }

    /// Discards the cached state of an epoch, because some of its rows are unreadable.
    pub(crate) fn discard_totals(&mut self, epoch: PartitionEpoch) {
        self.state.tombstone_runs.remove(&epoch);
        self.state.totals.remove(&epoch);
        self.state.ledgers.remove(&epoch);
    }

    /// Advances the scan that computes or verifies an epoch's totals by one step.
    pub fn advance_scan(&mut self, epoch: PartitionEpoch, now_us: u64) -> Result<ScanProgress, CellsError> {
        let cells = self.cells;
        let periods = self.cells.periods;
        // The last step cannot be repeated, so the counters that it needs are loaded first. It reports their errors.
        let _ = self.counters(epoch, &[]);
        cold::check()?;
        let totals = self.state.totals.entry(epoch).or_default();
        let rows =
            cells.scan_substituting(epoch, (totals.next(), None), (SCAN_STEP_ROWS, usize::MAX), &unmatched_row())?;
        let shadowed = cells.shadowed_among(epoch, &rows.value.cells, |key| totals.may_have_counterpart(key))?;
        let progress = totals.add_step(rows, &shadowed, periods, periods.kept_since(now_us));
        if let Some(recounted) = totals.counters().filter(|_| progress != ScanProgress::More) {
            // If the disk is too full even for the counters, a later scan stores them.
            let result = self.apply_recount(epoch, recounted);
            result.or_else(|error| if error.is_full() { Ok(()) } else { Err(error) })?;
        }
        Ok(progress)
    }

    fn update_totals(
        &mut self,
        epoch: PartitionEpoch,
        key: &[u8],
        before: &Cell<Row>,
        after: &Cell<Row>,
        position: Position,
    ) {
        self.cells.track_tombstones(epoch.partition, key, before, after);
        if let Some(tombstone_runs) = self.state.tombstone_runs.get_mut(&epoch) {
            tombstone_runs.change(key);
        }
        if let Some(totals) = self.state.totals.get_mut(&epoch) {
            totals.change(key, before, after, position);
        }
    }
}
