//! The ordered index that maps each row's key to its location in the commit log.
//!
//! It is a log-structured merge tree. Changes go to the *memtable*. A *checkpoint* writes the memtable as a *run* of
//! sorted tables, and records in the *manifest* which log position the runs cover, so that only the rest of the log is
//! replayed at startup. A lookup searches the memtable, and then the runs from newest to oldest. Runs are merged in the
//! background.
//!
//! The index can always be rebuilt from the log, and is rebuilt if its files are corrupt. It also stores metadata,
//! so that a listing reads one ordered structure instead of one log location per row.

mod cache;
mod cursor;
mod entry;
mod filter;
mod manifest;
mod memtable;
mod merge;
mod page;
mod run;
mod scan;
mod table;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fmt, io};

use bytes::Bytes;

use crate::files::{Files, is_temporary};
use crate::log::RecordLocation;
use crate::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use cache::Cache;
use entry::Slot;
pub(crate) use entry::{Entry, METADATA_MAX_BYTES, SMALL_VALUE_MAX_BYTES};
use filter::KeyHash;
pub(crate) use manifest::Checkpoint;
use memtable::Memtable;
pub(crate) use merge::FullMerge;
use run::{Run, RunWriter};
use scan::Gaps;
use table::TableDir;

/// From this memtable size on, a checkpoint is no longer postponed for lack of disk space. Only a rebuild reaches it.
const MEMTABLE_MAX_BYTES: u64 = 128 << 20;

/// A failure of the index.
#[derive(Debug, thiserror::Error)]
#[error("index error: {0}")]
pub(crate) struct IndexError(#[from] pub(crate) io::Error);

impl IndexError {
    pub(crate) fn new(error: impl fmt::Display) -> Self {
        Self(io::Error::other(error.to_string()))
    }
}

/// The size limits of an index.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IndexSizes {
    /// The memtable size at which a checkpoint is due.
    pub(crate) memtable_bytes: u64,
    pub(crate) table_bytes: u64,
    pub page_bytes: usize,
    pub cache_bytes: u64,
    /// Metadata up to this size is stored in its entry.
    pub(crate) metadata_max_bytes: usize,
    /// With less free space than this the index does not grow on disk.
    pub least_free_bytes: u64,
}

/// An ordered map from keys to entries. One thread changes it and makes checkpoints, one merges, many read.
pub(crate) struct Index {
    dir: Arc<TableDir>,
    sizes: IndexSizes,
    layers: RwLock<Layers>,
    /// The checkpoint in the manifest. This lock is held while the manifest and the runs are replaced, and is acquired
    /// before `layers`.
    manifest: Mutex<Option<Checkpoint>>,
    next_table: AtomicU64,
    /// The number of stale slots (entries or removals that a newer run overrides) that scans have read since the last
    /// checkpoint.
    stale_reads: AtomicU64,
    /// The log segments with rows whose entries an earlier release may have written without their metadata.
    unconverted: Mutex<Range<u64>>,
}

/// The state of a key before a change.
pub(crate) struct Previous {
    pub(crate) entry: Option<Entry>,
    /// Whether the runs, ignoring the memtable, have an entry for the key.
    shadows: bool,
    key_hash: KeyHash,
}

struct Layers {
    memtable: Memtable,
    /// The runs, from oldest to newest.
    runs: Arc<[Run]>,
    gaps: Gaps,
}

impl Layers {
    fn new(sizes: IndexSizes) -> Self {
        Layers { memtable: Memtable::new(sizes.memtable_bytes), runs: Arc::default(), gaps: Gaps::default() }
    }
}

impl Index {
    /// Opens the index at its last checkpoint, or creates an empty one.
    pub(crate) fn open(files: Arc<dyn Files>, dir: &Path, sizes: IndexSizes) -> io::Result<Self> {
        let index = Self {
            dir: Arc::new(TableDir {
                files,
                path: dir.to_owned(),
                cache: Cache::new(sizes.cache_bytes, sizes.page_bytes),
            }),
            sizes,
            layers: RwLock::new(Layers::new(sizes)),
            manifest: Mutex::new(None),
            next_table: AtomicU64::new(1),
            stale_reads: AtomicU64::new(0),
            unconverted: Mutex::new(0..0),
        };
        index.restore()?;
        Ok(index)
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Entry>, IndexError> {
        Ok(self.find(key, KeyHash::of(key))?.0)
    }

    /// The entry of a key, and whether the runs, ignoring the memtable, have an entry for it.
    fn find(&self, key: &[u8], key_hash: KeyHash) -> Result<(Option<Entry>, bool), IndexError> {
        let runs = {
            let layers = self.layers();
            if let Some(slot) = layers.memtable.get(key, key_hash) {
                return Ok((Slot::decode(slot)?, Slot(slot).shadows()));
            }
            layers.runs.clone()
        };
        for run in runs.iter().rev() {
            if let Some(slot) = run.get(key, key_hash)? {
                return Ok((Slot::decode(&slot)?, Slot(&slot).is_live()));
            }
        }
        Ok((None, false))
    }

    /// The entry for a row with this key, log location and value.
    pub(crate) fn entry(&self, key: &[u8], location: RecordLocation, value: &Bytes) -> Entry {
        Entry::new(key, location, value, self.sizes.metadata_max_bytes)
    }

    /// Sets or removes an entry, and returns the previous one.
    pub(crate) fn set(&self, key: &[u8], entry: Option<&Entry>) -> Result<Option<Entry>, IndexError> {
        let previous = self.previous(key)?;
        self.replace(key, &previous, entry);
        Ok(previous.entry)
    }

    /// The first half of [`Self::set`], which may read the disk.
    pub(crate) fn previous(&self, key: &[u8]) -> Result<Previous, IndexError> {
        let key_hash = KeyHash::of(key);
        let (entry, shadows) = self.find(key, key_hash)?;
        Ok(Previous { entry, shadows, key_hash })
    }

    /// The second half of [`Self::set`], which only changes memory.
    pub(crate) fn replace(&self, key: &[u8], previous: &Previous, entry: Option<&Entry>) {
        let slot = (entry.is_some() || previous.shadows).then(|| Bytes::from(Slot::encode(entry, previous.shadows)));
        let mut layers = self.layers_mut();
        if entry.is_some() {
            layers.gaps.fill(key);
        }
        layers.memtable.set(key, previous.key_hash, slot);
    }

    pub(crate) fn is_memtable_full(&self) -> bool {
        self.layers().memtable.bytes() >= self.sizes.memtable_bytes
    }

    pub(crate) fn last_checkpoint(&self) -> Option<Checkpoint> {
        self.manifest().clone()
    }

    /// The segment of the last checkpoint.
    pub(crate) fn checkpoint_segment(&self) -> u64 {
        self.manifest().as_ref().map_or(0, |checkpoint| checkpoint.segment)
    }

    /// Writes the memtable, which must be complete up to the checkpoint. Returns `false` if disk space is too low; the
    /// only consequence is that the next start replays more of the log.
    pub(crate) fn checkpoint(&self, checkpoint: Checkpoint) -> Result<bool, IndexError> {
        let free = self.dir.files.free_bytes(&self.dir.path)?;
        let bytes = self.layers().memtable.bytes();
        let may_wait = bytes < MEMTABLE_MAX_BYTES;
        if may_wait && free < self.sizes.least_free_bytes + bytes {
            return Ok(false);
        }
        let added = self.add_run(checkpoint, |writer| {
            let layers = self.layers();
            let mut slots = layers.memtable.slots_from(&[]);
            Ok(slots.try_for_each(|(key, slot)| writer.add(key, Slot(slot)))?)
        });
        if may_wait { unless_postponed(added) } else { added.map(|()| true) }
    }

    /// Fills an empty index from that of an earlier release. The entries must be in key order, and complete up to the
    /// checkpoint.
    pub(crate) fn import(
        &self,
        mut entries: impl Iterator<Item = Result<(Bytes, Entry), IndexError>>,
        checkpoint: &Checkpoint,
    ) -> Result<(), IndexError> {
        self.set_unconverted(checkpoint.segments());
        self.add_run(checkpoint.clone(), |writer| {
            let mut live: BTreeMap<u64, u64> = checkpoint.live.keys().map(|segment| (*segment, 0)).collect();
            while let Some((key, entry)) = entries.next().transpose()? {
                *live.entry(entry.location.segment).or_default() += u64::from(entry.location.bytes);
                writer.add(&key, Slot(&Slot::encode(Some(&entry), false)))?;
            }
            if live == checkpoint.live { Ok(()) } else { Err(IndexError::new("its entries do not match the log")) }
        })
    }

    /// Replaces the memtable with a new run.
    fn add_run(
        &self,
        checkpoint: Checkpoint,
        write: impl FnOnce(&mut RunWriter<'_>) -> Result<(), IndexError>,
    ) -> Result<(), IndexError> {
        // Lock the manifest first. Otherwise a merge could wait for `layers` during the write, which would block all
        // readers.
        let mut manifest = self.manifest();
        let mut writer = RunWriter::new(self);
        write(&mut writer)?;
        let mut runs = self.layers().runs.to_vec();
        runs.extend(Some(Run::new(writer.finish()?, 0)).filter(|run| !run.tables.is_empty()));
        self.write_manifest(Some(&checkpoint), &runs)?;
        writer.keep();
        *manifest = Some(checkpoint);
        self.stale_reads.store(0, Ordering::Relaxed);
        let empty = Memtable::new(self.sizes.memtable_bytes);
        let mut layers = self.layers_mut();
        layers.runs = runs.into();
        let written = std::mem::replace(&mut layers.memtable, empty);
        // Release the lock first, so that readers do not wait while the old memtable is freed.
        drop(layers);
        drop(written);
        Ok(())
    }

    fn layers(&self) -> RwLockReadGuard<'_, Layers> {
        self.layers.read()
    }

    fn layers_mut(&self) -> RwLockWriteGuard<'_, Layers> {
        self.layers.write()
    }

    fn manifest(&self) -> MutexGuard<'_, Option<Checkpoint>> {
        self.manifest.lock()
    }
}

/// Converts a temporary fault, such as a full disk, into `false`, so that the operation can be retried later.
fn unless_postponed(result: Result<(), IndexError>) -> Result<bool, IndexError> {
    match result {
        Ok(()) => Ok(true),
        Err(error) if is_temporary(&error.0) => Ok(false),
        Err(error) => Err(error),
    }
}
