//! All changes to K2V items, which are made under the lock of their partition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use trellis_env::seeded::NodeRules;
use trellis_env::tags::table::{ITEM_VECTORS, ITEMS};
use trellis_spec::causal::{self, Dot, ItemChange, Run, VersionVector};
use trellis_spec::row::{Blob, RowKey};
use trellis_spec::trace::items::{Redact, ReplicaEvent};
use trellis_storage::{Batch, CORRUPT_VALUE, Change, Position, SpaceClass, corrupt_key};

use super::audit::Audit;
use super::change_logs::ChangeLogs;
use super::rejections::RejectedWrites;
use super::sums::{Sums, digest};
use super::tables::{StoredItem, Tables};
use super::traced::Tracer;
use super::watches::Watches;
use crate::common::keyspace::{CellsError, PartitionEpoch, end_of};
use crate::common::tombstone_ranges::TombstoneRanges;
use crate::wire::{SINCE_ITEMS, encode};

/// The maximum number of rows in a batch whose changes need not be atomic.
const CHUNK_ROWS: usize = 2_000;

/// What a replica keeps in memory about the items of a partition.
#[derive(Debug)]
pub(super) struct PartitionItems {
    pub(super) epoch: PartitionEpoch,
    pub(super) replica: causal::Replica<RowKey>,
    /// The position of the last batch.
    pub(super) written_at: Position,
    pub(super) audit: Audit,
    /// When a sync last read from this replica, on the monotonic clock.
    pub(super) pulled_at: Option<Duration>,
    /// Whether the rows may differ from those of other replicas in a way that the vectors do not show.
    pub(super) needs_sync: bool,
    pub(super) rejected_writes: RejectedWrites,
}

impl PartitionItems {
    pub(super) fn load(tables: Tables<'_>) -> Result<Self, CellsError> {
        let replica = tables.replica()?;
        Ok(PartitionItems {
            epoch: tables.epoch,
            replica: replica.value,
            written_at: replica.written_at,
            audit: Audit::default(),
            pulled_at: None,
            needs_sync: false,
            rejected_writes: RejectedWrites::default(),
        })
    }
}

/// The holder of a partition's lock.
pub(super) struct ItemWriter<'a> {
    pub(super) tables: Tables<'a>,
    pub(super) state: &'a mut PartitionItems,
    pub(super) watches: &'a Watches,
    pub(super) change_logs: &'a ChangeLogs,
    pub(super) tombstones: &'a TombstoneRanges,
    pub(super) tracer: Tracer<'a>,
}

/// The rows of a batch's items and of their sums, and how each item's sums change.
pub(super) struct StagedItems {
    changes: Batch,
    deltas: Vec<Sums>,
}

impl ItemWriter<'_> {
    /// Writes the items, their sums and the vector in one batch, and notifies the watches of the items.
    pub(super) fn commit(
        &mut self,
        batch: &causal::Batch<RowKey, Blob>,
        space_class: SpaceClass,
    ) -> Result<(), CellsError> {
        self.commit_staged(batch, self.stage(batch), space_class)
    }

    /// Does everything that a commit of this batch needs the disk for, and so can [miss](trellis_storage::cold).
    pub(super) fn stage(&self, batch: &causal::Batch<RowKey, Blob>) -> Result<StagedItems, CellsError> {
        let mut changes = Batch::new();
        let mut deltas = Vec::with_capacity(batch.items.len());
        if !batch.is_empty() {
            changes.reserve(8);
            for (key, change) in &batch.items {
                deltas.push(self.stage_item(key, change, &mut changes)?);
            }
            self.stage_sums(batch, &deltas, &mut changes)?;
            self.tables.rows.enter_format(SINCE_ITEMS)?;
        }
        Ok(StagedItems { changes, deltas })
    }

    /// Like [`Self::commit`], given the result of [`Self::stage`].
    pub(super) fn commit_staged(
        &mut self,
        batch: &causal::Batch<RowKey, Blob>,
        staged: Result<StagedItems, CellsError>,
        space_class: SpaceClass,
    ) -> Result<(), CellsError> {
        if batch.is_empty() {
            return Ok(());
        }
        let previous = self.state.written_at;
        let result = staged.and_then(|staged| self.write_batch(batch, staged, space_class));
        let position = Some(self.state.written_at).filter(|position| result.is_ok() || *position != previous);
        (self.tracer).record(|| ReplicaEvent::Committed(batch.redact(), position.map(|position| position.0)));
        result
    }

    fn write_batch(
        &mut self,
        batch: &causal::Batch<RowKey, Blob>,
        StagedItems { mut changes, deltas }: StagedItems,
        space_class: SpaceClass,
    ) -> Result<(), CellsError> {
        let mut absorbed = self.stage_vector(&batch.received, &mut changes);
        let generation = batch.generation.map(|generation| Change::Put(encode(&generation)));
        changes.extend(generation.map(|change| (self.tables.key(ITEM_VECTORS, &[]), change)));
        // The end of a sync can absorb more runs than a batch holds. Any that remain are subsets of other runs, and
        // harmless.
        let remaining = absorbed.split_off(absorbed.len().min(CHUNK_ROWS));
        changes.append(&mut absorbed);
        self.apply(changes, space_class)?;
        self.state.replica.commit::<_, NodeRules>(batch);
        self.change_logs.record(self.tables.epoch, batch);
        for ((key, ItemChange { item, .. }), delta) in batch.items.iter().zip(deltas) {
            let deletions = item.entries.values().filter(|entry| entry.length.is_none());
            // Early dots are pruned regardless of their age.
            let times_ms = deletions.map(|entry| entry.time_ms).chain((!item.early.is_empty()).then_some(0));
            self.tombstones.record(self.tables.epoch.partition, key, times_ms.min());
            self.state.audit.record(key, delta);
            self.watches.fire(key);
        }
        self.apply_in_chunks(&remaining)
    }

    /// Writes the vector and the generation again, from memory.
    pub(super) fn rewrite_vector(&mut self) -> Result<(), CellsError> {
        let replica = &self.state.replica;
        let tables = self.tables;
        let runs = replica.vector().runs().iter();
        let mut changes: Batch = runs.map(|run| put_run(tables, run)).collect();
        changes.push((tables.key(ITEM_VECTORS, &[]), Change::Put(encode(&replica.generation()))));
        self.apply_in_chunks(&changes)
    }

    /// Removes dots from the vector. This raises the generation, and so restarts the syncs to and from this replica.
    pub(super) fn remove_from_vector(&mut self, dots: &[Dot]) -> Result<(), CellsError> {
        let mut vector = self.state.replica.vector().clone();
        let generation = self.state.replica.generation() + 1;
        dots.iter().for_each(|dot| vector.remove(*dot));
        let mut changes = BTreeMap::from([(self.tables.key(ITEM_VECTORS, &[]), Change::Put(encode(&generation)))]);
        for by in dots.iter().map(|dot| dot.by) {
            let start = self.tables.key(ITEM_VECTORS, &by.0.to_be_bytes());
            let stored = self.tables.rows.keys(&start, &end_of(&start), usize::MAX)?.value;
            changes.extend(stored.into_iter().map(|key| (key, Change::Remove)));
            let runs = vector.runs().iter().filter(|run| run.by == by);
            changes.extend(runs.map(|run| put_run(self.tables, run)));
        }
        self.apply(changes.into_iter().collect(), SpaceClass::Upkeep)?;
        self.state.replica = causal::Replica::new(vector, generation);
        self.change_logs.discard(self.tables.epoch.partition);
        Ok(())
    }

    /// Applies maintenance changes that need not be atomic.
    pub(super) fn apply_in_chunks(&mut self, changes: &[(Bytes, Change)]) -> Result<(), CellsError> {
        (changes.chunks(CHUNK_ROWS)).try_for_each(|chunk| self.apply(chunk.to_vec(), SpaceClass::Upkeep))
    }

    fn apply(&mut self, changes: Batch, space_class: SpaceClass) -> Result<(), CellsError> {
        self.tables.rows.enter_format(SINCE_ITEMS)?;
        self.state.written_at = self.tables.rows.apply_within(changes, space_class)?;
        Ok(())
    }

    /// Adds the rows of an item to `changes`, and returns the change of its sums.
    fn stage_item(&self, key: &[u8], change: &ItemChange<Blob>, changes: &mut Batch) -> Result<Sums, CellsError> {
        let before = match self.tables.item(key) {
            // The repair of a corrupt row includes an audit, which corrects the sums.
            Err(error) if error.is_corrupt() => StoredItem::default(),
            result => result?.value,
        };
        let known_contents: BTreeMap<_, _> = before.item.entries.keys().zip(&before.contents).collect();
        let content = |dot| match (known_contents.get(dot), change.put.get(dot)) {
            (_, Some(Some(bytes))) => digest(&[bytes]),
            (Some(content), _) => **content,
            (None, Some(None) | None) => 0,
        };
        let after =
            StoredItem { item: change.item.clone(), contents: change.item.entries.keys().map(content).collect() };
        for (dot, entry) in &change.item.entries {
            let Some(bytes) = change.put.get(dot) else { continue };
            let value_key = self.tables.value_key(key, *dot);
            if entry.length.is_some() && bytes.is_none() {
                changes.push((corrupt_key(&value_key), Change::Put(Bytes::new())));
                changes.push((value_key, Change::Put(Bytes::from_static(CORRUPT_VALUE))));
            } else {
                changes.push((value_key, Change::Put(encode(&(entry, bytes)))));
            }
        }
        changes.extend((change.delete.iter()).map(|dot| (self.tables.value_key(key, *dot), Change::Remove)));
        let encoded = |stored: &StoredItem| (!stored.item.is_empty()).then(|| encode(stored));
        let sums = |stored, row: Option<&Bytes>| Sums::of(stored, row.map_or(0, |row| digest(&[key, row])));
        let row = encoded(&after);
        let delta = sums(&after, row.as_ref()).minus(sums(&before, encoded(&before).as_ref()));
        changes.push((self.tables.key(ITEMS, key), row.map_or(Change::Remove, Change::Put)));
        Ok(delta)
    }

    fn stage_sums(
        &self,
        batch: &causal::Batch<RowKey, Blob>,
        deltas: &[Sums],
        changes: &mut Batch,
    ) -> Result<(), CellsError> {
        let items = batch.items.iter().zip(deltas);
        let mut rows: BTreeMap<(u8, &[u8]), Sums> = BTreeMap::new();
        for (table, prefix, contribution) in items.flat_map(|((key, _), delta)| delta.shares(key)) {
            let sums = rows.entry((table, prefix)).or_default();
            *sums = sums.plus(contribution);
        }
        for ((table, prefix), delta) in rows.into_iter().filter(|(_, delta)| *delta != Sums::default()) {
            match self.tables.sums(table, prefix) {
                // The row stays corrupt until an audit replaces it.
                Err(error) if error.is_corrupt() => {}
                result => changes.push((self.tables.key(table, prefix), sums_row(result?.value.plus(delta)))),
            }
        }
        Ok(())
    }

    /// Adds the runs that are new or longer to `changes`, and returns the removals of the runs that they absorb.
    fn stage_vector(&self, received: &VersionVector, changes: &mut Batch) -> Batch {
        let runs = self.state.replica.vector().runs();
        let adjacent = |new: &Run| {
            let first = runs.partition_point(|run| (run.by, run.last.saturating_add(1)) < (new.by, new.first));
            let count =
                runs[first..].partition_point(|run| run.by == new.by && run.first <= new.last.saturating_add(1));
            runs[first..first + count].iter().copied()
        };
        let before: BTreeSet<Run> = received.runs().iter().flat_map(adjacent).collect();
        let after = VersionVector::from(Vec::from_iter(before.iter().chain(received.runs()).copied()));
        let changed = after.runs().iter().filter(|run| !before.contains(run));
        changes.extend(changed.map(|run| put_run(self.tables, run)));
        let start = |run: &Run| (run.by, run.first);
        let absorbed = (before.iter()).filter(|run| after.runs().binary_search_by_key(&start(run), start).is_err());
        absorbed.map(|run| (self.tables.run_key(run), Change::Remove)).collect()
    }
}

/// The class of space that a batch may use. `for_content` applies if it stores the content of a value. The last part of
/// the reserve is only for batches that remove a value from each of their items.
pub(super) fn space_class(batch: &causal::Batch<RowKey, Blob>, for_content: SpaceClass) -> SpaceClass {
    let changes = || batch.items.iter().map(|(_, change)| change);
    if changes().any(|change| change.put.values().any(Option::is_some)) {
        for_content
    } else if changes().any(|change| change.delete.is_empty()) {
        SpaceClass::Deletion
    } else {
        SpaceClass::Upkeep
    }
}

fn put_run(tables: Tables<'_>, run: &Run) -> (Bytes, Change) {
    (tables.run_key(run), Change::Put(encode(&run.last)))
}

/// The change that stores these sums.
pub(super) fn sums_row(sums: Sums) -> Change {
    if sums == Sums::default() { Change::Remove } else { Change::Put(encode(&sums)) }
}
