//! The writer, which makes visible batches durable, and the indexer, which adds durable rows to the index.
//!
//! The [parent module](super) describes the stages of a batch, and [`crate::log::format`] defines segments and groups.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;

use super::gather::GATHER_MAX;
use super::{AppendedRow, Engine, Position, State, Step, Table};
use crate::dirty::Group;
use crate::fault::StorageFault;
use crate::index::{Checkpoint, Index, IndexError, Previous};
use crate::log::{AppendError, Log, RecordLocation};
use crate::rows::RowsError;

/// The maximum bytes of keys and values in a group. This amortises the disk's latency without delaying the next group
/// much.
const GROUP_MAX_BYTES: usize = 4 << 20;
/// One step of the indexer takes groups until it has this many rows.
const INDEX_STEP_MAX_ROWS: usize = 4096;
/// The maximum number of rows that are added to the index while scans are locked out.
const INDEX_CHUNK_ROWS: usize = 64;
/// A checkpoint is due when the log has grown by this many segments, however few rows they hold, because the store must
/// replay those segments when it restarts.
const CHECKPOINT_SEGMENTS: u64 = 4;

impl Engine {
    /// Runs the writer until the store closes.
    pub(crate) fn run_writer(&self) {
        while self.await_batches() {
            if self.write_step() == Step::Stalled {
                self.await_space();
            }
        }
    }

    /// Runs the indexer until the store closes.
    pub(crate) fn run_indexer(&self) {
        while self.await_durable_groups() {
            self.index_step();
        }
    }

    /// Appends the queued batches as one group and syncs it.
    pub(crate) fn write_step(&self) -> Step {
        self.next_group().map_or(Step::Idle, |group| self.write(group))
    }

    /// Dequeues the next group, if any. The caller must write it before any other group.
    pub(crate) fn next_group(&self) -> Option<Group> {
        let mut table = self.table.lock();
        if matches!(table.state, State::Closed(_)) {
            return None;
        }
        // The space that is kept free for the cleaner assumes that no group is much larger than a segment.
        let max_bytes = self.config.log_segment_bytes().min(GROUP_MAX_BYTES as u64) as usize;
        Some(table.dirty.take_group(max_bytes)).filter(|group| !group.is_empty())
    }

    /// Appends a group and syncs it.
    pub(crate) fn write(&self, group: Group) -> Step {
        let Some(&(last, _)) = group.last() else {
            return Step::Idle;
        };
        let appended = self.tail.lock().append(&self.log, &group);
        match appended {
            Ok(appended_rows) => {
                if self.check_log_exists().is_ok() {
                    self.record_durable(last, group.len(), appended_rows);
                }
            }
            Err(AppendError::Temporary(error)) => return self.stall(group, &error),
            // The state of the disk is now unknown. The group has not been acknowledged.
            Err(AppendError::Failed(error)) => {
                self.fail(format!("a commit could not be written: {error}"));
            }
        }
        self.seal_when_idle();
        Step::Worked
    }

    /// Checks that the store is open and that its log still exists.
    pub(crate) fn check(&self) -> Result<(), RowsError> {
        drop(self.open_table()?);
        self.check_log_exists()
    }

    /// Closes the store if its log was removed. Writes to the open files would succeed, but be lost when the process
    /// exits.
    fn check_log_exists(&self) -> Result<(), RowsError> {
        if self.log.is_removed() { Err(self.fail("the commit log was removed")) } else { Ok(()) }
    }

    /// Puts the group back until it can be written.
    fn stall(&self, group: Group, error: &io::Error) -> Step {
        let mut table = self.table.lock();
        if table.state != State::Open {
            drop(table);
            self.fail(format!("a commit could not be written: {error}"));
            return Step::Idle;
        }
        table.dirty.requeue(group);
        table.is_stalled = true;
        self.record_fault(&mut table, StorageFault::temporary(error));
        self.update_admission(&mut table, 0);
        Step::Stalled
    }

    /// Marks the last group as durable with a [seal](crate::log::format::GroupKind::Seal), unless another group
    /// follows.
    fn seal_when_idle(&self) {
        let is_idle = {
            let table = self.table.lock();
            !table.dirty.is_due() && !matches!(table.state, State::Closed(_))
        };
        if is_idle && let Err(error) = self.tail.lock().seal(&self.log) {
            self.fail(error);
        }
    }

    fn record_durable(&self, last: Position, batches: usize, appended_rows: Vec<AppendedRow>) {
        let free = self.free_bytes();
        let mut table = self.table.lock();
        let Table { dirty, gather, .. } = &mut *table;
        dirty.mark_durable(last);
        gather.record_sync(batches, dirty);
        table.to_index.push_back((last, appended_rows));
        table.is_stalled = false;
        if let Ok(free) = free {
            self.update_admission(&mut table, free);
        }
        self.record_fault(&mut table, None);
        drop(table);
        self.progress.record_durable(last);
        self.to_index.notify_one();
    }

    /// Moves durable rows from the table to the index.
    pub(crate) fn index_step(&self) -> Step {
        let mut table = self.table.lock();
        let Some((last_position, rows)) = table.take_rows_to_index() else {
            return Step::Idle;
        };
        let is_requested = table.checkpoint_due.take_if(|due| *due <= last_position).is_some();
        drop(table);
        let indexed = self.add_to_index(&rows);
        if let Err(error) = indexed.and_then(|()| self.checkpoint_if_due(last_position, &rows, is_requested)) {
            self.fail(error);
            return Step::Idle;
        }
        self.table.lock().dirty.mark_indexed(last_position, rows.keys());
        self.capacity_changed.notify_all();
        self.memory_freed.notify_waiters();
        self.to_clean.notify_one();
        Step::Worked
    }

    /// Writes a checkpoint if one is due. The index must be complete up to `last_position`, and `rows` are its latest
    /// additions.
    fn checkpoint_if_due(
        &self,
        last_position: Position,
        rows: &RowsToIndex,
        is_requested: bool,
    ) -> Result<(), IndexError> {
        let due_segment = self.index.checkpoint_segment() + CHECKPOINT_SEGMENTS;
        let has_grown = || rows.values().flatten().any(|(location, _)| location.segment >= due_segment);
        if is_requested || self.index.is_memtable_full() || has_grown() {
            self.index.checkpoint(self.checkpoint_at(last_position))?;
        }
        Ok(())
    }

    /// Builds a checkpoint. Call this only between steps of the indexer, because only then do the segments' counts of
    /// live bytes correspond exactly to the position `indexed`.
    pub(super) fn checkpoint_at(&self, indexed: Position) -> Checkpoint {
        let segments = self.log.segments();
        let live = segments.iter().map(|segment| (segment.header.segment, segment.live()));
        let next = segments.iter().rfind(|segment| segment.header.first <= indexed.0 + 1);
        let next = next.expect("a segment is removed only when the index is past it");
        Checkpoint::new(indexed.0, &next.header, live.collect())
    }

    fn add_to_index(&self, rows: &RowsToIndex) -> Result<(), IndexError> {
        let mut rows = rows.iter();
        while rows.len() > 0 {
            // The lookups may wait for the disk, so they precede the lock. Only this thread changes entries.
            let chunk = rows.by_ref().take(INDEX_CHUNK_ROWS);
            let chunk = chunk.map(|(key, row)| Ok((key, row, self.index.previous(key)?)));
            let chunk = chunk.collect::<Result<Vec<_>, IndexError>>()?;
            let _scan_guard = self.scan_lock.write();
            for (key, row, previous) in chunk {
                update_entry(&self.index, &self.log, key, previous, row.as_ref());
            }
        }
        Ok(())
    }

    /// Waits for batches to write. Returns `false` if there will be no more.
    fn await_batches(&self) -> bool {
        let mut table = self.table.lock();
        while table.state == State::Open && !table.dirty.is_due() {
            table = self.to_write.wait(table);
        }
        let needs_more_batches =
            |table: &mut Table| table.state == State::Open && !table.gather.is_enough(&table.dirty);
        let mut table = self.to_write.wait_timeout_while(table, GATHER_MAX, needs_more_batches);
        let Table { dirty, gather, .. } = &mut *table;
        gather.record_wait(dirty);
        match table.state {
            State::Open => true,
            State::Closing => !table.dirty.is_idle(),
            State::Closed(_) => false,
        }
    }

    /// Waits for durable groups to index. Returns `false` if there will be no more.
    fn await_durable_groups(&self) -> bool {
        let mut table = self.table.lock();
        while table.to_index.is_empty() {
            let is_finished = match table.state {
                State::Open => false,
                State::Closing => table.dirty.indexed() == table.dirty.visible(),
                State::Closed(_) => true,
            };
            if is_finished {
                return false;
            }
            table = self.to_index.wait(table);
        }
        !matches!(table.state, State::Closed(_))
    }
}

/// The latest version of each row to index, in key order, which is efficient for the index.
type RowsToIndex = BTreeMap<Bytes, Option<(RecordLocation, Bytes)>>;

impl Table {
    fn take_rows_to_index(&mut self) -> Option<(Position, RowsToIndex)> {
        let mut last_position = None;
        let mut rows = RowsToIndex::new();
        while rows.len() < INDEX_STEP_MAX_ROWS {
            let Some((position, appended_rows)) = self.to_index.pop_front() else {
                break;
            };
            last_position = Some(position);
            rows.extend(appended_rows.into_iter().map(|appended| (appended.key, appended.row)));
        }
        Some((last_position?, rows))
    }
}

/// Points the index to the row, and updates the segments' counts of live bytes.
fn update_entry(index: &Index, log: &Log, key: &Bytes, previous: Previous, row: Option<&(RecordLocation, Bytes)>) {
    let entry = row.map(|(location, value)| index.entry(key, *location, value));
    index.replace(key, &previous, entry.as_ref());
    if let Some(entry) = entry {
        log.add_live(entry.location);
    }
    if let Some(old) = previous.entry {
        log.remove_live(old.location);
    }
}
