//! The storage engine for rows: a commit log, a table of dirty rows and an index.
//!
//! A batch becomes visible in the table ([`Dirty`](crate::dirty::Dirty)) and waits in its queue. Three workers process
//! it:
//!
//! - The *writer* appends the queued batches as one group, syncs it, and wakes the callers that wait for durability.
//! - The *indexer* moves durable rows from the table to the index, coalescing rapid updates of a row, and writes
//!   checkpoints.
//! - The *cleaner* performs compaction: it merges the sorted runs of the index, which is an LSM tree. It also copies
//!   the live rows of the oldest segment to the end of the log, and then removes that segment.
//!
//! Each worker is a step function that does a bounded amount of work and returns whether there was any.
//! [`crate::DiskRows`] runs each on a thread, [`crate::MemoryRows`] runs them as simulated tasks, and tests call them
//! directly.
//!
//! The index contains only rows that are durable in the log. At startup, the engine replays the log from the index's
//! last checkpoint.

mod clean;
mod commit;
mod compact;
mod convert;
mod corrupt;
mod gather;
mod open;
mod reclaim;
mod replay;
mod space;
mod table;

use std::fmt::Display;
use std::path::PathBuf;

use bytes::Bytes;

use trellis_env::tags::table::INLINE_BODIES;

use crate::cold;
use crate::dirty::merge;
use crate::index::{Entry, Index, IndexError, IndexSizes, METADATA_MAX_BYTES, SMALL_VALUE_MAX_BYTES};
use crate::log::{AppendedRow, Log, LogRead, Tail, reserve_step};
use crate::progress::Progress;
use crate::rows::{CORRUPT_VALUE, Position, RowsError, SpaceClass, Versioned, WriteAdmission};
use crate::sync::{Condvar, Mutex, Notify, RwLock};
use clean::Cleaning;
pub use compact::Compaction;
pub(crate) use convert::Conversion;
pub use open::{CheckCoverage, IndexStart, OpenReport, check_row_store};
pub(crate) use open::{INDEX_DIR, LOG_DIR, closed_at};
pub(crate) use replay::index_entries;
pub use table::BATCH_MAX_BYTES;
pub(crate) use table::Step;
use table::{State, Table};

/// A small `min_free_bytes` does not reduce the segment size below this, because each segment needs a file descriptor.
const SHORT_SEGMENT_BYTES: u64 = 8 << 20;
/// The limit of `segment_bytes`. The index stores offsets in 32 bits, and a segment can end with a group of any size.
const SEGMENT_MAX_BYTES: u64 = 1 << 30;
/// A lookup is retried if the cleaner moves the row between the index read and the log read. More attempts than this
/// indicate corruption.
const LOOKUPS_MAX: usize = 16;

/// The size limits of a row store.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RowsConfig {
    /// Free space below which the node [rejects new data](../operate/disks.md#full-disks).
    pub min_free_bytes: u64,
    /// Part of `storage.min_free_bytes` that deletes and maintenance may use, capped at three quarters of it. The rest
    /// is reserved for compaction and restarts.
    pub reserve_bytes: u64,
    /// Size of a commit log segment, capped at an eighth of `storage.min_free_bytes` or 8 MiB, whichever is larger.
    pub segment_bytes: u64,
    /// Amount of garbage in the commit log below which compaction does not run, unless the disk is nearly full.
    pub compaction_min_garbage_bytes: u64,
    /// Size of the index page cache. Recent index changes use up to 8 MiB more.
    pub cache_bytes: u64,
}

impl Default for RowsConfig {
    fn default() -> Self {
        Self {
            min_free_bytes: 256 << 20,
            reserve_bytes: 192 << 20,
            segment_bytes: 32 << 20,
            compaction_min_garbage_bytes: 32 << 20,
            cache_bytes: 8 << 20,
        }
    }
}

impl RowsConfig {
    /// Rejects limits with which a store cannot work.
    pub(crate) fn check(&self) -> std::io::Result<()> {
        if (1..=SEGMENT_MAX_BYTES).contains(&self.segment_bytes) {
            return Ok(());
        }
        let message = format!(
            "segment_bytes = {} is out of range; set it to a value between 1 and {SEGMENT_MAX_BYTES} (1 GiB)",
            self.segment_bytes
        );
        Err(std::io::Error::new(std::io::ErrorKind::InvalidInput, message))
    }

    /// The free space that a new store needs in order to create its first segment and accept a commit.
    pub(crate) fn first_start_bytes(&self) -> u64 {
        const SMALL_FILES_BYTES: u64 = 256 << 10;
        let files_bytes = reserve_step(self.log_segment_bytes()) + SMALL_FILES_BYTES;
        self.least_free_bytes(SpaceClass::Upkeep).saturating_add(files_bytes)
    }

    /// The free space that a write of this kind requires.
    pub fn least_free_bytes(&self, class: SpaceClass) -> u64 {
        let reserved = self.reserve_bytes.min(self.min_free_bytes / 4 * 3);
        // The cleaner may have to copy an entire segment before it can remove one.
        let needed_for_cleaning = self.cleaning_headroom_bytes() + self.log_segment_bytes();
        let lowest = (self.min_free_bytes - reserved).max(needed_for_cleaning.min(self.min_free_bytes / 2));
        let quarter = (self.min_free_bytes - lowest) / 4;
        match class {
            SpaceClass::New => self.min_free_bytes,
            SpaceClass::WriteBack => lowest + 3 * quarter,
            SpaceClass::Migration => lowest + 2 * quarter,
            SpaceClass::Deletion => lowest + quarter,
            SpaceClass::Upkeep => lowest,
        }
    }

    /// The effective segment length. Recovery from a crash rewrites the last segment, so `min_free_bytes` must hold
    /// several segments. The length is below 8 MiB only if it is configured that way.
    pub(crate) fn log_segment_bytes(&self) -> u64 {
        self.segment_bytes.min((self.min_free_bytes / 8).max(SHORT_SEGMENT_BYTES))
    }

    /// The space that a restart after a crash needs: a copy of the last segment, which can end with a batch of any
    /// size.
    fn restart_bytes(&self) -> u64 {
        self.log_segment_bytes() + 2 * reserve_step(self.log_segment_bytes())
    }

    /// The space that the cleaner leaves free, so that the index can still record its copies.
    fn cleaning_headroom_bytes(&self) -> u64 {
        self.restart_bytes() + 2 * reserve_step(self.log_segment_bytes())
    }

    /// The free space that the cleaner's copies require.
    fn cleaning_free_bytes(&self) -> u64 {
        let upkeep = self.least_free_bytes(SpaceClass::Upkeep);
        (upkeep / 2).max(self.cleaning_headroom_bytes().min(upkeep / 4 * 3))
    }

    /// The free space that the index requires in order to grow.
    fn index_free_bytes(&self) -> u64 {
        let upkeep = self.least_free_bytes(SpaceClass::Upkeep);
        (upkeep / 4).max(self.restart_bytes().min(upkeep / 2))
    }

    /// Derives the index sizes from the segment length. The defaults are an 8 MiB memtable, 4 MiB tables and 4 KiB
    /// pages.
    pub(crate) fn index_sizes(&self) -> IndexSizes {
        let memtable_bytes = (self.log_segment_bytes() / 4).clamp(1 << 10, 8 << 20);
        IndexSizes {
            memtable_bytes,
            table_bytes: memtable_bytes / 2,
            page_bytes: (memtable_bytes / 8).min(4 << 10) as usize,
            cache_bytes: self.cache_bytes,
            metadata_max_bytes: (memtable_bytes as usize / 64).clamp(SMALL_VALUE_MAX_BYTES, METADATA_MAX_BYTES),
            least_free_bytes: self.index_free_bytes(),
        }
    }
}

/// An open row store, without the threads that drive it.
pub(crate) struct Engine {
    /// The number of times that the store has been opened, including this time.
    pub starts: u64,
    dir: PathBuf,
    config: RowsConfig,
    /// Whether the file system has no disk, so that reads never wait.
    is_in_memory: bool,
    log: Log,
    tail: Mutex<Tail>,
    index: Index,
    /// Scans hold this for reading, so that the indexer does not change the index during a scan.
    scan_lock: RwLock<()>,
    table: Mutex<Table>,
    /// Each step of the cleaner or of a [`Compaction`] holds this, and acquires it before all other locks.
    cleaning: Mutex<Cleaning>,
    /// Wake the writer, the indexer and the cleaner, respectively.
    to_write: Condvar,
    to_index: Condvar,
    to_clean: Condvar,
    capacity_changed: Condvar,
    /// Wakes the tasks that wait for the indexer, which frees memory. Threads wait on `capacity_changed`.
    memory_freed: Notify,
    progress: Progress,
}

impl Engine {
    pub(crate) fn get(&self, key: &[u8]) -> Result<Versioned<Option<Bytes>>, RowsError> {
        self.read(|| {
            let row = self.find(key)?;
            if row.value.as_deref() == Some(CORRUPT_VALUE) && key.first() != Some(&INLINE_BODIES) {
                Err(self.report_corrupt(key, "its value was lost"))
            } else {
                Ok(row)
            }
        })
    }

    /// Runs `work`, which may read the files while it holds locks. It may run several times: see [`cold`].
    fn read<T>(&self, work: impl FnMut() -> T) -> T {
        if self.is_in_memory { cold::without_misses(work) } else { cold::complete(work) }
    }

    /// The error for a failed read. It closes the store, unless the data only has to be loaded.
    fn read_error(&self, error: impl Display) -> RowsError {
        cold::check().err().unwrap_or_else(|| self.fail(error))
    }

    fn find(&self, key: &[u8]) -> Result<Versioned<Option<Bytes>>, RowsError> {
        for _ in 0..LOOKUPS_MAX {
            if let Some(change) = self.open_table()?.dirty.get(key) {
                return Ok(Versioned { value: change.value.into_value(), written_at: change.written_at });
            }
            let entry = self.with_index(|index| index.get(key))?;
            let Some(entry) = entry else {
                return Ok(already_durable(None));
            };
            if let Some(value) = self.load(key, &entry)? {
                return Ok(already_durable(Some(value)));
            }
        }
        Err(self.fail("the index points to a missing segment"))
    }

    pub(crate) fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Versioned<Vec<(Bytes, Bytes)>>, RowsError> {
        self.read(|| self.find_range(from, to, limit))
    }

    fn find_range(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<(Bytes, Bytes)>>, RowsError> {
        for _ in 0..LOOKUPS_MAX {
            let snapshot = self.snapshot(from, to, limit)?;
            if let Some(value) = self.load_all(snapshot.value)? {
                return Ok(Versioned { value, written_at: snapshot.written_at });
            }
        }
        Err(self.fail("the index points to missing segments"))
    }

    pub(crate) fn keys(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<Bytes>>, RowsError> {
        let Versioned { value, written_at } = self.read(|| self.snapshot(from, to, limit))?;
        let value = value.into_iter().map(|(key, _)| key).collect();
        Ok(Versioned { value, written_at })
    }

    /// A consistent snapshot of a range. No row may move from the table to the index between the two reads.
    fn snapshot(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<(Bytes, Row)>>, RowsError> {
        let scan_guard = self.scan_lock.read();
        let dirty = self.open_table()?.dirty.range(from, to, limit);
        let budget = self.index.merge_budget();
        let indexed = self.with_index(|index| index.range(from, to, limit.saturating_add(dirty.len())))?;
        drop(scan_guard);
        if self.index.merge_budget() != budget {
            // Hold the lock, so that the notification cannot fall between the cleaner's check and its wait.
            let _table = self.table.lock();
            self.to_clean.notify_one();
        }
        let indexed = indexed.into_iter().map(|(key, entry)| (key, Row::Indexed(entry))).collect();
        Ok(merge(indexed, dirty, limit, Row::Dirty))
    }

    /// Loads the values of the rows. Returns `None` if the cleaner has moved one in the meantime.
    fn load_all(&self, rows: Vec<(Bytes, Row)>) -> Result<Option<Vec<(Bytes, Bytes)>>, RowsError> {
        let mut loaded = Vec::with_capacity(rows.len());
        for (key, row) in rows {
            let value = match row {
                Row::Dirty(value) => Some(value),
                Row::Indexed(entry) => match self.load(&key, &entry) {
                    Err(RowsError::Corrupt) => Some(Bytes::from_static(CORRUPT_VALUE)),
                    // The remaining rows are visited too, so that one attempt finds all misses.
                    Err(_) if cold::has_missed() => continue,
                    loaded => loaded?,
                },
            };
            let Some(value) = value else { return Ok(None) };
            loaded.push((key, value));
        }
        cold::check().map(|()| Some(loaded))
    }

    /// Loads the value of an index entry. Returns `None` if the cleaner has moved the row in the meantime.
    fn load(&self, key: &[u8], entry: &Entry) -> Result<Option<Bytes>, RowsError> {
        if let Some(value) = &entry.value {
            return Ok(Some(value.clone()));
        }
        match self.log.read(entry.location, key) {
            Ok(LogRead::Moved) => Ok(None),
            Ok(LogRead::Value(value) | LogRead::Rebuilt(value)) => Ok(Some(value)),
            Ok(LogRead::Corrupt(reason)) => Err(self.report_corrupt(key, &reason)),
            Err(error) => Err(self.read_error(error)),
        }
    }

    pub(crate) fn with_index<T>(&self, read: impl FnOnce(&Index) -> Result<T, IndexError>) -> Result<T, RowsError> {
        read(&self.index).map_err(|error| self.read_error(error))
    }
}

/// A row of a snapshot: its value, or its index entry.
enum Row {
    Dirty(Bytes),
    Indexed(Entry),
}

fn already_durable<T>(value: T) -> Versioned<T> {
    Versioned { value, written_at: Position::default() }
}
