//! Opening, closing and checking a row store.
//!
//! Each opening is a *start*, which is counted and recorded in the log. The [`Extent`] records which segments the log
//! must have.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use trellis_env::Random;

use super::clean::Cleaning;
use super::gather::Gather;
use super::replay::replay;
use super::{Engine, RowsConfig, State, Table};
use crate::data_dir::OpenError;
use crate::dirty::Dirty;
use crate::files::{Files, ReadOnlyFiles, force_dir_sync, read_file, replace_file};
use crate::index::{Checkpoint, Index};
use crate::log::extent::{Extent, ExtentFile};
use crate::log::format::{decode_small_file, encode_small_file};
use crate::log::recovery::{
    Recovered, Scan, TEMP_SEGMENT_FILE, check_end, make_end_durable, recover, remove_cleaned, segment_numbers,
};
use crate::log::{Log, Tail};
use crate::progress::Progress;
use crate::rows::{Position, RowsError, WriteAdmission};
use crate::sync::{Condvar, Mutex, Notify, RwLock};

pub(crate) const LOG_DIR: &str = "log";
pub(crate) const INDEX_DIR: &str = "index";
const CLOSED_FILE: &str = "closed";
/// The temporary file from which [`replace_file`] creates the shutdown record.
const TEMP_CLOSED_FILE: &str = "closed.new";
const CLOSED_FORMAT: u8 = 1;

/// The counters of a row store that was just opened, and how its index was recovered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenReport {
    /// The number of times that the store has been opened, including this time. No number is used twice.
    pub start_counter: u64,
    /// The newest position (batch sequence number) in the log. It never decreases, so a peer that has seen a greater
    /// one knows that this disk is a stale copy.
    pub commit_counter: u64,
    /// How the index was recovered.
    pub index: IndexStart,
}

/// How the index was recovered at a start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexStart {
    /// It was complete, as after a clean shutdown.
    Kept,
    /// The log was replayed from the last checkpoint, as after a crash.
    Resumed {
        /// Rows read from the log.
        rows: u64,
    },
    /// No usable index existed, so it was rebuilt from the entire log.
    Rebuilt {
        /// Rows read from the log.
        rows: u64,
    },
}

/// The record of a clean shutdown. It is removed before the store changes again.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct ShutdownRecord {
    /// The newest position in the log.
    last: u64,
    /// The segments and how many bytes of each the index points to.
    live: Vec<(u64, u64)>,
}

impl Engine {
    /// Opens the store in `dir`, which must exist and be locked by this process.
    pub(crate) fn open(
        files: Arc<dyn Files>,
        dir: &Path,
        config: RowsConfig,
        random: Arc<dyn Random>,
    ) -> Result<(Self, OpenReport), OpenError> {
        Self::open_after(files, dir, config, random, (0, 0))
    }

    /// Like [`Self::open`], but a new store continues after the given start count and position.
    pub(crate) fn open_after(
        files: Arc<dyn Files>,
        dir: &Path,
        config: RowsConfig,
        random: Arc<dyn Random>,
        (starts, last): (u64, u64),
    ) -> Result<(Self, OpenReport), OpenError> {
        let io = |error| OpenError::Io { directory: dir.to_owned(), error };
        config.check().map_err(io)?;
        let log_dir = dir.join(LOG_DIR);
        let index_dir = dir.join(INDEX_DIR);
        files.create_dir(&log_dir).map_err(io)?;
        files.create_dir(&index_dir).map_err(io)?;
        // Make the directory changes of an earlier process durable before relying on them.
        for scratch in [dir.join(TEMP_CLOSED_FILE), log_dir.join(TEMP_SEGMENT_FILE)] {
            force_dir_sync(files.as_ref(), &scratch).map_err(io)?;
        }
        let extent = Extent::read(files.as_ref(), dir).map_err(io)?;
        // Check before the index is modified, because `trellis salvage` needs the index to list the lost rows.
        check_oldest_segments(files.as_ref(), dir, extent.as_ref())?;
        closed_at(files.as_ref(), dir)?;
        if files.size(&dir.join(CLOSED_FILE)).map_err(io)?.is_some() {
            // The log is about to change, so the shutdown record must be durably removed first.
            files.remove(&dir.join(CLOSED_FILE)).map_err(io)?;
            files.sync_dir(dir).map_err(io)?;
        }
        let index = Index::open(files.clone(), &index_dir, config.index_sizes()).map_err(io)?;
        let (mut recovered, index_start) = replay(files.as_ref(), &log_dir, &index)?;
        check_newest_segments(dir, extent.as_ref(), &recovered)?;
        check_end(files.as_ref(), &log_dir, &recovered)?;
        // The extent does not get the last segment's number and length yet. They are recorded when this start is
        // appended to the log, after that segment has been made durable.
        let previous = extent.unwrap_or_default();
        let extent = Extent {
            oldest: recovered.segments.keys().next().copied().unwrap_or(1),
            newest: previous.newest,
            newest_bytes: 0,
            durable: previous.durable,
            starts: starts.max(recovered.starts).max(previous.starts),
        };
        let extent_file = ExtentFile::open(files.as_ref(), dir, extent).map_err(io)?;
        make_end_durable(files.as_ref(), &log_dir, &mut recovered)?;
        let log = Log::new(files.clone(), log_dir.clone(), recovered.segments.clone(), extent_file);
        let next = last.max(recovered.last) + 1;
        let mut tail = Tail::open(&log, extent.starts, next, config.log_segment_bytes(), random).map_err(io)?;
        tail.append_start(&log).map_err(|error| io(error.into()))?;
        tail.seal(&log).map_err(io)?;
        // The log has passed every check without these segments, and the record that excludes them is durable.
        remove_cleaned(files.as_ref(), &log_dir, previous.oldest).map_err(io)?;
        let report = OpenReport { start_counter: tail.starts, commit_counter: tail.next - 1, index: index_start };
        let last = Position(report.commit_counter);
        let table = Table {
            dirty: Dirty::new(last),
            gather: Gather::default(),
            to_index: VecDeque::new(),
            state: State::Open,
            admission: WriteAdmission::Everything,
            is_stalled: false,
            fault: None,
            pass_end: 0,
            // The removals of earlier processes are unknown.
            last_removal: if report.start_counter > 1 { last } else { Position::default() },
            erased_until: Position::default(),
            checkpoint_due: None,
        };
        let engine = Self {
            starts: report.start_counter,
            dir: dir.to_owned(),
            config,
            is_in_memory: files.is_in_memory(dir),
            log,
            tail: Mutex::new(tail),
            index,
            scan_lock: RwLock::new(()),
            table: Mutex::new(table),
            cleaning: Mutex::new(Cleaning::Idle),
            to_write: Condvar::new(),
            to_index: Condvar::new(),
            to_clean: Condvar::new(),
            capacity_changed: Condvar::new(),
            memory_freed: Notify::new(),
            progress: Progress::new(last),
        };
        let free = engine.log.files.free_bytes(dir).map_err(io)?;
        engine.update_admission(&mut engine.table.lock(), free);
        // Reading a row adds it to the list of corrupt keys if it is still corrupt.
        recovered.corrupt.iter().for_each(|key| drop(engine.get(key)));
        Ok((engine, report))
    }

    /// Writes a checkpoint and the shutdown record, so that the next start replays nothing. The workers must have
    /// finished.
    pub(crate) fn finish_close(&self) -> Result<(), RowsError> {
        // The step of a compaction runs on its caller's thread, and must not change the files after this record.
        let _cleaning = self.cleaning.lock();
        let last = {
            let table = self.table.lock();
            if let State::Closed(reason) = &table.state {
                return Err(RowsError::Closed(reason.to_string()));
            }
            table.dirty.indexed()
        };
        self.tail.lock().sync_seal().map_err(|error| self.fail(error))?;
        let checkpoint = self.checkpoint_at(last);
        let record = ShutdownRecord { last: last.0, live: checkpoint.live.clone().into_iter().collect() };
        self.with_index(|index| index.checkpoint(checkpoint))?;
        let path = self.dir.join(CLOSED_FILE);
        let data = encode_small_file(CLOSED_FORMAT, &record);
        replace_file(self.log.files.as_ref(), &path, &data).map_err(|error| self.fail(error))
    }
}

/// Fails if segments are missing at the old end of the log.
fn check_oldest_segments(files: &dyn Files, dir: &Path, extent: Option<&Extent>) -> Result<(), OpenError> {
    let log_dir = dir.join(LOG_DIR);
    let mut numbers = segment_numbers(files, &log_dir).map_err(OpenError::io(dir))?;
    numbers.retain(|number| extent.is_none_or(|extent| *number >= extent.oldest));
    let Some(extent) = extent.filter(|extent| numbers.first().is_some_and(|first| *first > extent.oldest)) else {
        return Ok(());
    };
    // The last segment may be empty or torn, so scan from the previous segment to find the latest start count.
    let segment = numbers[numbers.len().saturating_sub(2)];
    let indexed = u64::MAX;
    let recovered = recover(files, &log_dir, Scan::From { segment, indexed }, &mut |_| Ok(()))?;
    fail_if_missing(dir, extent.missing_oldest(&recovered))
}

/// Fails if segments or commits are missing at the new end of the log.
fn check_newest_segments(dir: &Path, extent: Option<&Extent>, recovered: &Recovered) -> Result<(), OpenError> {
    let missing = extent.map_or(Ok(None), |extent| extent.missing_newest(recovered));
    fail_if_missing(dir, missing.map_err(OpenError::io(dir))?)
}

fn fail_if_missing(dir: &Path, missing: Option<String>) -> Result<(), OpenError> {
    let dir = dir.join(LOG_DIR);
    missing.map_or(Ok(()), |description| Err(OpenError::Damaged { directory: dir, what: description }))
}

/// The position at which the store in `dir` was closed, or `None` after a crash. Fails if the log has changed since.
pub(crate) fn closed_at(files: &dyn Files, dir: &Path) -> Result<Option<Checkpoint>, OpenError> {
    let Some(record) = ShutdownRecord::read(files, dir)? else {
        return Ok(None);
    };
    let recovered = recover(files, &dir.join(LOG_DIR), Scan::LastSegment, &mut |_| Ok(()))?;
    if let Some(description) = record.describe_mismatch(&recovered) {
        let dir = dir.to_owned();
        return Err(OpenError::Damaged { directory: dir, what: description });
    }
    let last = recovered.segments.values().next_back();
    Ok(last.map(|last| Checkpoint::new(record.last, &last.header, record.live.into_iter().collect())))
}

/// How much of a log was checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckCoverage {
    /// Everything that a start would read.
    Complete,
    /// Only the part up to the limit.
    Partial,
}

/// Checks whether a start would reject the row store in `dir` as damaged, without changing it. A start after a crash
/// may read all rows, but this check stops after `rows_max_bytes`.
pub fn check_row_store(dir: &Path, rows_max_bytes: u64) -> Result<CheckCoverage, OpenError> {
    let files = ReadOnlyFiles;
    let log_dir = dir.join(LOG_DIR);
    if files.size(&log_dir).map_err(OpenError::io(dir))?.is_none() {
        return Ok(CheckCoverage::Complete);
    }
    let record = ShutdownRecord::read(&files, dir)?;
    let extent = Extent::read(&files, dir).map_err(OpenError::io(dir))?;
    check_oldest_segments(&files, dir, extent.as_ref())?;
    let scan = match record {
        Some(_) => Scan::LastSegment,
        None => Scan::From {
            segment: 0,
            indexed: Checkpoint::read(&files, &dir.join(INDEX_DIR)).map_or(0, |checkpoint| checkpoint.position),
        },
    };
    let mut bytes_left = Some(rows_max_bytes);
    let recovered = recover(&files, &log_dir, scan, &mut |commit| {
        let bytes: u64 = commit.rows.iter().map(|row| u64::from(row.bytes)).sum();
        bytes_left = bytes_left.and_then(|bytes_left| bytes_left.checked_sub(bytes));
        // This error only stops the scan, and is not returned.
        bytes_left.map(drop).ok_or_else(|| OpenError::io(dir)(io::ErrorKind::Interrupted.into()))
    });
    if bytes_left.is_none() {
        return Ok(CheckCoverage::Partial);
    }
    let recovered = recovered?;
    if let Some(description) = record.and_then(|record| record.describe_mismatch(&recovered)) {
        let dir = dir.to_owned();
        return Err(OpenError::Damaged { directory: dir, what: description });
    }
    check_newest_segments(dir, extent.as_ref(), &recovered)?;
    check_end(&files, &log_dir, &recovered)?;
    Ok(CheckCoverage::Complete)
}

impl ShutdownRecord {
    /// Reads the shutdown record. Returns `None` after a crash.
    fn read(files: &dyn Files, dir: &Path) -> Result<Option<Self>, OpenError> {
        let data = read_file(files, &dir.join(CLOSED_FILE)).map_err(OpenError::io(dir))?;
        // A corrupt record only causes an ordinary crash recovery.
        let Some(mut record) = data.and_then(|data| decode_small_file::<Self>(CLOSED_FORMAT, &data)) else {
            return Ok(None);
        };
        // The record still lists a cleaned segment if a temporary fault had postponed its removal.
        let oldest = Extent::read_oldest(files, dir).map_err(OpenError::io(dir))?;
        record.live.retain(|(segment, live)| *segment >= oldest || *live > 0);
        Ok(Some(record))
    }

    /// Describes how the log differs from the one that was closed, if it does. Nothing is written while the shutdown
    /// record exists, so they must match exactly.
    fn describe_mismatch(&self, recovered: &Recovered) -> Option<String> {
        if recovered.last != self.last {
            return Some(format!("the log ends at commit {}, but was closed at {}", recovered.last, self.last));
        }
        let has_same_segments = self.live.iter().map(|(segment, _)| segment).eq(recovered.segments.keys());
        (!has_same_segments).then(|| {
            format!(
                "the log has the segments {:?}, which differ from those at the last shutdown",
                recovered.segments.keys()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use trellis_strategies::any_value;

    use super::*;

    proptest! {
        #[test]
        fn shutdown_record_round_trips(record in any_value::<ShutdownRecord>(), cut in any::<usize>()) {
            let written = encode_small_file(CLOSED_FORMAT, &record);
            prop_assert_eq!(decode_small_file::<ShutdownRecord>(CLOSED_FORMAT, &written), Some(record));
            prop_assert_eq!(decode_small_file::<ShutdownRecord>(CLOSED_FORMAT, &written[..cut % written.len()]), None);
        }
    }
}
