//! The ordered index behind the commit log: which rows there are, and where in the log each lies.
//!
//! It is a log-structured merge tree. Changes go to the *memtable*. A *checkpoint* writes that as a *run* of sorted tables, and
//! notes in the *manifest* how far in the log the runs reach; a start reads only the rest of the log. A key is looked for in the
//! memtable, then in the runs from the newest on. Runs are merged in the background.
//!
//! It can be rebuilt from the log at any time, and is whenever its files are not right. Small values are kept in it as well: a
//! listing then reads one ordered structure instead of a place in the log for every row.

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
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fmt, io};

use bytes::Bytes;

use crate::files::{Files, is_temporary};
use crate::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use cache::Cache;
pub(crate) use entry::Entry;
use entry::Slot;
use filter::Hashed;
pub(crate) use manifest::Checkpoint;
use memtable::Memtable;
use run::{Run, RunWriter};
use scan::Gaps;
use table::Folder;

/// A memtable that waits for room on the disk does not grow beyond this; only a rebuild gets so far.
const MEMTABLE_MAX_BYTES: u64 = 128 << 20;

/// The index cannot go on; what it said.
#[derive(Debug, thiserror::Error)]
#[error("index error: {0}")]
pub(crate) struct IndexError(#[from] pub(crate) io::Error);

impl IndexError {
    pub fn new(error: impl fmt::Display) -> Self {
        Self(io::Error::other(error.to_string()))
    }
}

/// Sizes of an index.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IndexSizes {
    /// From this size of the memtable on it should be written.
    pub(crate) memtable_bytes: u64,
    pub(crate) table_bytes: u64,
    pub page_bytes: usize,
    pub cache_bytes: u64,
    /// With less free space than this the index does not grow on disk.
    pub least_free_bytes: u64,
}

/// An ordered map from keys to entries. One thread changes it and makes checkpoints, one merges, many read.
pub(crate) struct Index {
    folder: Arc<Folder>,
    sizes: IndexSizes,
    layers: RwLock<Layers>,
    /// What the manifest says. Held while it and the runs are replaced, and taken before `layers`.
    manifest: Mutex<Option<Checkpoint>>,
    next_table: AtomicU64,
    /// The number of stale slots that scans have read since the last checkpoint.
    stale_reads: AtomicU64,
}

struct Layers {
    memtable: Memtable,
    /// The oldest first.
    runs: Arc<[Run]>,
    gaps: Gaps,
}

impl Layers {
    fn new(sizes: IndexSizes) -> Self {
        Layers {
            memtable: Memtable::new(sizes.memtable_bytes),
            runs: Arc::default(),
            gaps: Gaps::default(),
        }
    }
}

impl Index {
    /// The index in this folder as of its last checkpoint, or an empty one.
    pub fn open(files: Arc<dyn Files>, folder: &Path, sizes: IndexSizes) -> io::Result<Self> {
        let index = Self {
            folder: Arc::new(Folder {
                files,
                path: folder.to_owned(),
                cache: Cache::new(sizes.cache_bytes / sizes.page_bytes as u64),
            }),
            sizes,
            layers: RwLock::new(Layers::new(sizes)),
            manifest: Mutex::new(None),
            next_table: AtomicU64::new(1),
            stale_reads: AtomicU64::new(0),
        };
        index.restore()?;
        Ok(index)
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Entry>, IndexError> {
        Ok(self.find(key, Hashed::of(key))?.0)
    }

    /// The entry of a key, and whether the runs alone have one.
    fn find(&self, key: &[u8], hashed: Hashed) -> Result<(Option<Entry>, bool), IndexError> {
        let runs = {
            let layers = self.layers();
            if let Some(slot) = layers.memtable.get(key, hashed) {
                return Ok((Slot::decode(slot)?, Slot(slot).hides()));
            }
            layers.runs.clone()
        };
        for run in runs.iter().rev() {
            if let Some(slot) = run.get(key, hashed)? {
                return Ok((Slot::decode(&slot)?, Slot(&slot).is_live()));
            }
        }
        Ok((None, false))
    }

    /// Sets or removes; returns what was there.
    pub fn set(&self, key: &[u8], entry: Option<&Entry>) -> Result<Option<Entry>, IndexError> {
        let hashed = Hashed::of(key);
        let (old, hides) = self.find(key, hashed)?;
        let slot = (entry.is_some() || hides).then(|| Bytes::from(Slot::encode(entry, hides)));
        let mut layers = self.layers_mut();
        if entry.is_some() {
            layers.gaps.fill(key);
        }
        layers.memtable.set(key, hashed, slot);
        Ok(old)
    }

    pub(crate) fn is_memtable_full(&self) -> bool {
        self.layers().memtable.bytes() >= self.sizes.memtable_bytes
    }

    pub(crate) fn last_checkpoint(&self) -> Option<Checkpoint> {
        self.manifest().clone()
    }

    /// The segment of that checkpoint.
    pub(crate) fn checkpoint_segment(&self) -> u64 {
        self.manifest().as_ref().map_or(0, |checkpoint| checkpoint.segment)
    }

    /// Writes the memtable, which has everything up to the checkpoint. Where there is no room it says false, and nothing is
    /// lost: the next start reads more of the log.
    pub(crate) fn checkpoint(&self, checkpoint: Checkpoint) -> Result<bool, IndexError> {
        let free = self.folder.files.free_bytes(&self.folder.path)?;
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
        if may_wait {
            unless_postponed(added)
        } else {
            added.map(|()| true)
        }
    }

    /// Fills an empty index with entries in the order of their keys, which are everything up to the checkpoint.
    pub fn import(
        &self,
        mut entries: impl Iterator<Item = Result<(Bytes, Entry), IndexError>>,
        checkpoint: &Checkpoint,
    ) -> Result<(), IndexError> {
        self.add_run(checkpoint.clone(), |writer| {
            let mut live: BTreeMap<u64, u64> = checkpoint.live.keys().map(|segment| (*segment, 0)).collect();
            while let Some((key, entry)) = entries.next().transpose()? {
                *live.entry(entry.place.segment).or_default() += u64::from(entry.place.bytes);
                writer.add(&key, Slot(&Slot::encode(Some(&entry), false)))?;
            }
            match live == checkpoint.live {
                true => Ok(()),
                false => Err(IndexError::new("its entries do not match the log")),
            }
        })
    }

    /// Puts a run in the place of the memtable.
    fn add_run(
        &self,
        checkpoint: Checkpoint,
        write: impl FnOnce(&mut RunWriter<'_>) -> Result<(), IndexError>,
    ) -> Result<(), IndexError> {
        // From the beginning: a merge that waited for the layers meanwhile would keep all readers waiting.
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
        // Readers need not wait until its memory is freed.
        drop(layers);
        drop(written);
        Ok(())
    }

    fn layers(&self) -> RwLockReadGuard<'_, Layers> {
        self.layers.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn layers_mut(&self) -> RwLockWriteGuard<'_, Layers> {
        self.layers.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn manifest(&self) -> MutexGuard<'_, Option<Checkpoint>> {
        self.manifest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether something was done that may wait until a temporary fault, such as a full disk, has ended.
fn unless_postponed(result: Result<(), IndexError>) -> Result<bool, IndexError> {
    match result {
        Ok(()) => Ok(true),
        Err(error) if is_temporary(&error.0) => Ok(false),
        Err(error) => Err(error),
    }
}
