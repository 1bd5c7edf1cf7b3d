//! From visible to durable to settled.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;

use super::gather::GATHER_MAX;
use super::{Engine, Placed, Position, State, Step, Table, locked};
use crate::dirty::Group;
use crate::fault::StorageFault;
use crate::index::{Checkpoint, Entry, Index, IndexError};
use crate::log::{AppendError, Log, LogPosition};
use crate::rows::RowsError;
use crate::sync::PoisonError;

/// Keys and values in one group: large enough that the disk's latency does not matter, small enough that nobody waits
/// long for the one before.
const GROUP_MAX_BYTES: usize = 4 << 20;
/// Rows that are brought into the index between two looks at what else there is.
const SETTLE_MAX_ROWS: usize = 4096;
/// Rows that are brought into the index while scans wait.
const SETTLE_CHUNK_ROWS: usize = 64;
/// A checkpoint is made when the log has grown by so many segments, however few rows these hold: a start reads them.
const CHECKPOINT_SEGMENTS: u64 = 4;

impl Engine {
    /// Writes everything that comes, until nothing more can.
    pub(crate) fn keep_writing(&self) {
        while self.await_write() {
            if self.write_step() == Step::Stalled {
                self.await_room();
            }
        }
    }

    /// Settles everything that is written, until nothing more will be.
    pub(crate) fn keep_settling(&self) {
        while self.await_settle() {
            self.settle_step();
        }
    }

    /// Appends what waits as one group and syncs it.
    pub(crate) fn write_step(&self) -> Step {
        self.next_group().map_or(Step::Idle, |group| self.write(group))
    }

    /// What the next write takes with it, if anything waits. It must be written, before any other group.
    pub(crate) fn next_group(&self) -> Option<Group> {
        let mut table = locked(&self.table);
        if matches!(table.state, State::Closed(_)) {
            return None;
        }
        Some(table.dirty.take_group(GROUP_MAX_BYTES)).filter(|group| !group.is_empty())
    }

    /// Appends a group and syncs it.
    pub fn write(&self, group: Group) -> Step {
        let Some(&(last, _)) = group.last() else {
            return Step::Idle;
        };
        let appended = locked(&self.tail).append(&self.log, &group);
        match appended {
            Ok(placed) => {
                if self.find_log().is_ok() {
                    self.flushed(last, group.len(), placed);
                }
            }
            Err(AppendError::Temporary(error)) => return self.stall(group, &error),
            // What is on disk now is unknown, and nobody was told about it.
            Err(AppendError::Failed(error)) => {
                self.fail(format!("a commit could not be written: {error}"));
            }
        }
        self.seal_when_idle();
        Step::Worked
    }

    /// Whether it still answers, and its log is there.
    pub fn check(&self) -> Result<(), RowsError> {
        drop(self.open_table()?);
        self.find_log()
    }

    /// Closes the store if its log was removed: the files are still open, and gone with the process.
    fn find_log(&self) -> Result<(), RowsError> {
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
        table.dirty.put_back(group);
        table.is_stalled = true;
        self.note_fault(&mut table, StorageFault::temporary(error));
        self.judge(&mut table, 0);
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

    fn flushed(&self, last: Position, batches: usize, placed: Vec<Placed>) {
        let free = self.free_bytes();
        let mut table = locked(&self.table);
        let Table { dirty, gather, .. } = &mut *table;
        dirty.flushed(last);
        gather.synced(batches, dirty);
        table.to_settle.push_back((last, placed));
        table.is_stalled = false;
        if let Ok(free) = free {
            self.judge(&mut table, free);
        }
        self.note_fault(&mut table, None);
        drop(table);
        self.progress.durable(last);
        self.to_settle.notify_one();
    }

    /// Brings durable rows into the index and out of the table.
    pub(crate) fn settle_step(&self) -> Step {
        let Some((upto, rows)) = locked(&self.table).take_to_settle() else {
            return Step::Idle;
        };
        if let Err(error) = self.bring_in(&rows).and_then(|()| self.checkpoint_if_due(upto, &rows)) {
            self.fail(error);
            return Step::Idle;
        }
        locked(&self.table).dirty.settle(upto, rows.keys());
        self.room.notify_all();
        self.settled_some.notify_waiters();
        self.to_clean.notify_one();
        Step::Worked
    }

    /// The index has everything up to `upto`, these rows last.
    fn checkpoint_if_due(&self, upto: Position, rows: &Rows) -> Result<(), IndexError> {
        let due = self.index.checkpoint_segment() + CHECKPOINT_SEGMENTS;
        if self.index.is_memtable_full() || rows.values().flatten().any(|(place, _)| place.segment >= due) {
            self.index.checkpoint(self.checkpoint_at(upto))?;
        }
        Ok(())
    }

    /// For the settler, between two of its steps: only then are the counts of the segments those of a position.
    pub(super) fn checkpoint_at(&self, settled: Position) -> Checkpoint {
        let segments = self.log.segments();
        let live = segments.iter().map(|segment| (segment.header.segment, segment.live()));
        let next = segments.iter().rfind(|segment| segment.header.first <= settled.0 + 1);
        let next = next.expect("a segment is removed only when the index is past it");
        Checkpoint::new(settled.0, &next.header, live.collect())
    }

    fn bring_in(&self, rows: &Rows) -> Result<(), IndexError> {
        let mut rows = rows.iter();
        while rows.len() > 0 {
            let _scans_wait = self.gate.write().unwrap_or_else(PoisonError::into_inner);
            for (key, row) in rows.by_ref().take(SETTLE_CHUNK_ROWS) {
                set(&self.index, &self.log, key, row.as_ref())?;
            }
        }
        Ok(())
    }

    /// Waits for something to write. Says whether there may be.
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

    /// Waits for something to settle. Says whether there may be.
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

/// Rows to settle, each in its last version: in key order, which an index likes.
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

/// Points the index to the row, and keeps count of what each segment is still needed for.
fn set(index: &Index, log: &Log, key: &Bytes, row: Option<&(LogPosition, Bytes)>) -> Result<(), IndexError> {
    let entry = row.map(|(place, value)| Entry::new(key, *place, value));
    let old = index.set(key, entry.as_ref())?;
    if let Some(entry) = entry {
        log.gained(entry.place);
    }
    if let Some(old) = old {
        log.lost(old.place);
    }
    Ok(())
}
