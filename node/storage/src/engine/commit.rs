//! The writer, which makes visible batches durable, and the settler, which adds durable rows to the index.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;

use super::gather::GATHER_MAX;
use super::{AppendedRow, Engine, Position, State, Step, Table, locked};
use crate::dirty::Group;
use crate::fault::StorageFault;
use crate::index::{Checkpoint, Entry, Index, IndexError};
use crate::log::{AppendError, Log, LogPosition};
use crate::rows::RowsError;
use crate::sync::PoisonError;

/// The maximum bytes of keys and values in a group. This amortises the disk's latency without delaying the next group
/// much.
const GROUP_MAX_BYTES: usize = 4 << 20;
/// One step of the settler takes groups until it has this many rows.
const SETTLE_MAX_ROWS: usize = 4096;
/// The maximum number of rows that are added to the index while scans are locked out.
const SETTLE_CHUNK_ROWS: usize = 64;
/// A checkpoint is due when the log has grown by this many segments, however few rows they hold, because a start
/// replays them.
const CHECKPOINT_SEGMENTS: u64 = 4;

impl Engine {
    /// Runs the writer until the store closes.
    pub(crate) fn run_writer(&self) {
        while self.await_write() {
            if self.write_step() == Step::Stalled {
                self.await_space();
            }
        }
    }

    /// Runs the settler until the store closes.
    pub(crate) fn run_settler(&self) {
        while self.await_settle() {
            self.settle_step();
        }
    }

    /// Appends the queued batches as one group and syncs it.
    pub(crate) fn write_step(&self) -> Step {
        self.next_group().map_or(Step::Idle, |group| self.write(group))
    }

    /// Dequeues the next group, if any. The caller must write it before any other group.
    pub(crate) fn next_group(&self) -> Option<Group> {
        let mut table = locked(&self.table);
        if matches!(table.state, State::Closed(_)) {
            return None;
        }
        Some(table.dirty.take_group(GROUP_MAX_BYTES)).filter(|group| !group.is_empty())
    }

    /// Appends a group and syncs it.
    pub(crate) fn write(&self, group: Group) -> Step {
        let Some(&(last, _)) = group.last() else {
            return Step::Idle;
        };
        let appended = locked(&self.tail).append(&self.log, &group);
        match appended {
            Ok(placed) => {
                if self.check_log_exists().is_ok() {
                    self.flushed(last, group.len(), placed);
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
        match self.log.is_removed() {
            true => Err(self.fail("the commit log was removed")),
            false => Ok(()),
        }
    }

    /// Puts the group back until it can be written.
    fn stall(&self, group: Group, error: &io::Error) -> Step {
        let mut table = locked(&self.table);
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

    fn seal_when_idle(&self) {
        let idle = {
            let table = locked(&self.table);
            table.dirty.is_idle() && !matches!(table.state, State::Closed(_))
        };
        if idle
            && let Err(error) = locked(&self.tail).seal(&self.log)
            && StorageFault::temporary(&error).is_none()
        {
            self.fail(error);
        }
    }

    fn flushed(&self, last: Position, batches: usize, placed: Vec<AppendedRow>) {
        let free = self.free_bytes();
        let mut table = locked(&self.table);
        let Table { dirty, gather, .. } = &mut *table;
        dirty.flushed(last);
        gather.synced(batches, dirty);
        table.to_settle.push_back((last, placed));
        table.is_stalled = false;
        if let Ok(free) = free {
            self.update_admission(&mut table, free);
        }
        self.record_fault(&mut table, None);
        drop(table);
        self.progress.durable(last);
        self.to_settle.notify_one();
    }

    /// Moves durable rows from the table to the index.
    pub(crate) fn settle_step(&self) -> Step {
        let Some((upto, rows)) = locked(&self.table).take_to_settle() else {
            return Step::Idle;
        };
        if let Err(error) = self
            .add_to_index(&rows)
            .and_then(|()| self.checkpoint_if_due(upto, &rows))
        {
            self.fail(error);
            return Step::Idle;
        }
        locked(&self.table).dirty.settle(upto, rows.keys());
        self.capacity_changed.notify_all();
        self.memory_freed.notify_waiters();
        self.to_clean.notify_one();
        Step::Worked
    }

    /// Writes a checkpoint if one is due. The index must be complete up to `upto`, and `rows` are its latest additions.
    fn checkpoint_if_due(&self, upto: Position, rows: &Rows) -> Result<(), IndexError> {
        let due = self.index.checkpoint_segment() + CHECKPOINT_SEGMENTS;
        if self.index.is_memtable_full() || rows.values().flatten().any(|(place, _)| place.segment >= due) {
            self.index.checkpoint(self.checkpoint_at(upto))?;
        }
        Ok(())
    }

    /// Builds a checkpoint. Call this only between steps of the settler, when the segments' live counts match a
    /// position.
    pub(super) fn checkpoint_at(&self, settled: Position) -> Checkpoint {
        let segments = self.log.segments();
        let live = segments.iter().map(|segment| (segment.header.segment, segment.live()));
        let next = segments.iter().rfind(|segment| segment.header.first <= settled.0 + 1);
        let next = next.expect("a segment is removed only when the index is past it");
        Checkpoint::new(settled.0, &next.header, live.collect())
    }

    fn add_to_index(&self, rows: &Rows) -> Result<(), IndexError> {
        let mut rows = rows.iter();
        while rows.len() > 0 {
            let _scans_wait = self.scan_lock.write().unwrap_or_else(PoisonError::into_inner);
            for (key, row) in rows.by_ref().take(SETTLE_CHUNK_ROWS) {
                set(&self.index, &self.log, key, row.as_ref())?;
            }
        }
        Ok(())
    }

    /// Waits for batches to write. Returns `false` if there will be no more.
    fn await_write(&self) -> bool {
        let mut table = locked(&self.table);
        while table.state == State::Open && table.dirty.is_idle() {
            table = self.to_write.wait(table).unwrap_or_else(PoisonError::into_inner);
        }
        let gathers = |table: &mut Table| table.state == State::Open && !table.gather.is_enough(&table.dirty);
        let waited = self.to_write.wait_timeout_while(table, GATHER_MAX, gathers);
        let (mut table, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let Table { dirty, gather, .. } = &mut *table;
        gather.waited(dirty);
        match table.state {
            State::Open => true,
            State::Closing => !table.dirty.is_idle(),
            State::Closed(_) => false,
        }
    }

    /// Waits for groups to settle. Returns `false` if there will be no more.
    fn await_settle(&self) -> bool {
        let mut table = locked(&self.table);
        while table.to_settle.is_empty() {
            let done = match table.state {
                State::Open => false,
                State::Closing => table.dirty.settled() == table.dirty.visible(),
                State::Closed(_) => true,
            };
            if done {
                return false;
            }
            table = self.to_settle.wait(table).unwrap_or_else(PoisonError::into_inner);
        }
        !matches!(table.state, State::Closed(_))
    }
}

/// The latest version of each row to settle, in key order, which is efficient for the index.
type Rows = BTreeMap<Bytes, Option<(LogPosition, Bytes)>>;

impl Table {
    fn take_to_settle(&mut self) -> Option<(Position, Rows)> {
        let mut upto = None;
        let mut rows = Rows::new();
        while rows.len() < SETTLE_MAX_ROWS {
            let Some((position, placed)) = self.to_settle.pop_front() else {
                break;
            };
            upto = Some(position);
            rows.extend(placed.into_iter().map(|placed| (placed.key, placed.row)));
        }
        Some((upto?, rows))
    }
}

/// Points the index to the row, and updates the segments' counts of live bytes.
fn set(index: &Index, log: &Log, key: &Bytes, row: Option<&(LogPosition, Bytes)>) -> Result<(), IndexError> {
    let entry = row.map(|(place, value)| Entry::new(key, *place, value));
    let old = index.set(key, entry.as_ref())?;
    if let Some(entry) = entry {
        log.add_live(entry.place);
    }
    if let Some(old) = old {
        log.lost(old.place);
    }
    Ok(())
}
