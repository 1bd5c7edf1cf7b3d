//! The row store on disk: commit log, table of dirty rows, index.
//!
//! A batch becomes visible in the table ([`Dirty`]) and waits in its queue. The *writer* appends what waits as one
//! group and syncs it; from then on the rows are durable and those who wait are told. The *settler* brings durable rows
//! into the index and out of the table, several versions of a row at once if they come fast, and makes its checkpoints.
//! The *cleaner* merges the runs of the index; and it copies what still counts from the oldest segment to the end of the
//! log and removes the segment.
//!
//! Each of the three is a step that does a bounded amount of work and says whether there was any. [`crate::DiskRows`]
//! runs each in a thread, [`crate::MemoryRows`] as a task of a simulated node; tests run them one after the other.
//!
//! The index never holds anything that is not durable in the log. A start gives it what followed its last checkpoint.

mod clean;
mod commit;
mod corrupt;
mod gather;
mod open;
mod replay;
mod room;
mod table;

use std::path::PathBuf;

use bytes::Bytes;
use trellis_env::tags::table::INLINE_BODIES;

use crate::dirty::merge;
use crate::index::{Entry, Index, IndexError, IndexSizes};
use crate::log::{Log, LogRead, Placed, Tail, reserve_step};
use crate::progress::Progress;
use crate::rows::{CORRUPT_VALUE, Position, Room, RowsError, Taking, Versioned};
use crate::sync::{Condvar, Mutex, Notify, PoisonError, RwLock};
use clean::Cleaning;
pub use open::Looked;
pub use open::{INDEX_FOLDER, LOG_FOLDER, closed_at, look};
pub use open::{IndexStart, Opened};
pub(crate) use replay::entries;
pub use table::BATCH_MAX_BYTES;
pub(crate) use table::Step;
use table::{State, Table, locked};

/// Segments are not made shorter than this for want of room: each is an open file.
const SHORT_SEGMENT_BYTES: u64 = 8 << 20;
/// A row that is cleaned away between index and log is looked up again; more often than this is damage.
const LOOKUPS_MAX: usize = 16;

/// Sizes of a row store.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RowsConfig {
    /// Free space on the disk under which new data is refused.
    pub min_free_bytes: u64,
    /// So much of `min_free_bytes` is for deletes and other upkeep, but at most three quarters; the rest is for cleaning
    /// the log and for a start.
    pub reserve_bytes: u64,
    /// Length of a log segment from which on a new one is begun. At most 1 GiB, and an eighth of `min_free_bytes`: see
    /// [`RowsConfig::log_segment_bytes`].
    pub segment_bytes: u64,
    /// Garbage in the log that is not worth cleaning, however little else there is.
    #[serde(rename = "compaction_min_garbage_bytes", alias = "waste_bytes")]
    pub waste_bytes: u64,
    /// Memory for pages of the index.
    pub cache_bytes: u64,
}

impl Default for RowsConfig {
    fn default() -> Self {
        Self {
            min_free_bytes: 256 << 20,
            reserve_bytes: 192 << 20,
            segment_bytes: 32 << 20,
            waste_bytes: 32 << 20,
            cache_bytes: 8 << 20,
        }
    }
}

impl RowsConfig {
    /// What must be free for a batch.
    pub fn least_free_bytes(&self, room: Room) -> u64 {
        match room {
            Room::New => self.min_free_bytes,
            Room::Upkeep => {
                let reserved = self.reserve_bytes.min(self.min_free_bytes / 4 * 3);
                // The cleaner may have to copy a whole segment before one goes.
                let cleaned = self.cleaning_least_bytes() + self.log_segment_bytes();
                (self.min_free_bytes - reserved).max(cleaned.min(self.min_free_bytes / 2))
            }
        }
    }

    /// The length from which on a new segment is begun. A start after a crash writes the last segment again, so that
    /// `min_free_bytes` must have room for it several times over; segments under 8 MiB are only made where they are wanted.
    pub(crate) fn log_segment_bytes(&self) -> u64 {
        self.segment_bytes
            .min((self.min_free_bytes / 8).max(SHORT_SEGMENT_BYTES))
    }

    /// What a start after a crash takes: a copy of the last segment, which ends with a batch of any size.
    fn start_bytes(&self) -> u64 {
        self.log_segment_bytes() + 2 * reserve_step(self.log_segment_bytes())
    }

    /// What the cleaner leaves free, so that the index can still take in what it copied.
    fn cleaning_least_bytes(&self) -> u64 {
        self.start_bytes() + 2 * reserve_step(self.log_segment_bytes())
    }

    /// What must be free for copies that make room in the end.
    fn cleaning_free_bytes(&self) -> u64 {
        let upkeep = self.least_free_bytes(Room::Upkeep);
        (upkeep / 2).max(self.cleaning_least_bytes().min(upkeep / 4 * 3))
    }

    /// What must be free for the index to grow on disk.
    fn index_free_bytes(&self) -> u64 {
        let upkeep = self.least_free_bytes(Room::Upkeep);
        (upkeep / 4).max(self.start_bytes().min(upkeep / 2))
    }

    /// They follow the segments: by default a memtable of 8 MiB, tables of 4 MiB and pages of 4 KiB; less on a small disk.
    pub(crate) fn index_sizes(&self) -> IndexSizes {
        let memtable_bytes = (self.log_segment_bytes() / 4).clamp(1 << 10, 8 << 20);
        IndexSizes {
            memtable_bytes,
            table_bytes: memtable_bytes / 2,
            page_bytes: (memtable_bytes / 8).min(4 << 10) as usize,
            cache_bytes: self.cache_bytes,
            least_free_bytes: self.index_free_bytes(),
        }
    }
}

/// See the module.
pub(crate) struct Engine {
    /// How often the store was opened, this time included.
    pub starts: u64,
    folder: PathBuf,
    config: RowsConfig,
    log: Log,
    tail: Mutex<Tail>,
    index: Index,
    /// Held by scans, so that the index stands still under them.
    gate: RwLock<()>,
    table: Mutex<Table>,
    cleaning: Mutex<Cleaning>,
    to_write: Condvar,
    to_settle: Condvar,
    to_clean: Condvar,
    room: Condvar,
    /// The same for tasks.
    settled_some: Notify,
    progress: Progress,
}

impl Engine {
    pub fn get(&self, key: &[u8]) -> Result<Versioned<Option<Bytes>>, RowsError> {
        let found = self.find(key)?;
        match found.value.as_deref() == Some(CORRUPT_VALUE) && key.first() != Some(&INLINE_BODIES) {
            true => Err(self.corrupt(key, "its value was lost")),
            false => Ok(found),
        }
    }

    fn find(&self, key: &[u8]) -> Result<Versioned<Option<Bytes>>, RowsError> {
        for _ in 0..LOOKUPS_MAX {
            if let Some(found) = self.open_table()?.dirty.get(key) {
                return Ok(Versioned {
                    value: found.value.into_value(),
                    written_at: found.written_at,
                });
            }
            let entry = self.with_index(|index| index.get(key))?;
            let Some(entry) = entry else { return Ok(settled(None)) };
            if let Some(value) = self.load(key, &entry)? {
                return Ok(settled(Some(value)));
            }
        }
        Err(self.fail("the index points to a missing segment"))
    }

    pub fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<(Bytes, Bytes)>>, RowsError> {
        for _ in 0..LOOKUPS_MAX {
            let found = self.snapshot(from, to, limit)?;
            if let Some(value) = self.load_all(found.value)? {
                return Ok(Versioned {
                    value,
                    written_at: found.written_at,
                });
            }
        }
        Err(self.fail("the index points to missing segments"))
    }

    pub fn keys(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<Bytes>>, RowsError> {
        let Versioned { value, written_at } = self.snapshot(from, to, limit)?;
        let value = value.into_iter().map(|(key, _)| key).collect();
        Ok(Versioned { value, written_at })
    }

    /// The rows of a range at one moment: the table's and the index's, which must not move between the two looks.
    fn snapshot(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Versioned<Vec<(Bytes, Row)>>, RowsError> {
        let still = self.gate.read().unwrap_or_else(PoisonError::into_inner);
        let dirty = self.open_table()?.dirty.range(from, to, limit);
        let budget = self.index.merge_budget();
        let settled = self.with_index(|index| index.range(from, to, limit.saturating_add(dirty.len())))?;
        drop(still);
        if self.index.merge_budget() != budget {
            // With the lock, the cleaner cannot be between its check and its wait.
            let _table = locked(&self.table);
            self.to_clean.notify_one();
        }
        let settled = settled
            .into_iter()
            .map(|(key, entry)| (key, Row::Settled(entry)))
            .collect();
        Ok(merge(settled, dirty, limit, Row::Dirty))
    }

    /// The values of the rows, or nothing when one was moved in the log meanwhile.
    fn load_all(&self, rows: Vec<(Bytes, Row)>) -> Result<Option<Vec<(Bytes, Bytes)>>, RowsError> {
        let mut loaded = Vec::with_capacity(rows.len());
        for (key, row) in rows {
            let value = match row {
                Row::Dirty(value) => Some(value),
                Row::Settled(entry) => match self.load(&key, &entry) {
                    Err(RowsError::Corrupt) => Some(Bytes::from_static(CORRUPT_VALUE)),
                    loaded => loaded?,
                },
            };
            let Some(value) = value else { return Ok(None) };
            loaded.push((key, value));
        }
        Ok(Some(loaded))
    }

    /// The value of an index entry, or nothing when the row was moved in the log meanwhile.
    fn load(&self, key: &[u8], entry: &Entry) -> Result<Option<Bytes>, RowsError> {
        if let Some(value) = &entry.value {
            return Ok(Some(value.clone()));
        }
        match self.log.read(entry.place, key) {
            Ok(LogRead::Moved) => Ok(None),
            Ok(LogRead::Value(value) | LogRead::Rebuilt(value)) => Ok(Some(value)),
            Ok(LogRead::Corrupt(why)) => Err(self.corrupt(key, &why)),
            Err(error) => Err(self.fail(error)),
        }
    }

    pub(crate) fn with_index<T>(&self, read: impl FnOnce(&Index) -> Result<T, IndexError>) -> Result<T, RowsError> {
        read(&self.index).map_err(|error| self.fail(error))
    }
}

/// A row of a snapshot: its value, or where that is.
enum Row {
    Dirty(Bytes),
    Settled(Entry),
}

fn settled<T>(value: T) -> Versioned<T> {
    Versioned {
        value,
        written_at: Position::default(),
    }
}
