//! Reading what remains of a row store that does not open, and writing a new one.
//!
//! The damaged store is never changed. Its index is copied to a scratch directory and brought up to date from every
//! readable commit. The index holds the keys of all rows and the small values, so an intact index shows which rows the
//! lost segments held.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use trellis_env::Random;
use trellis_env::tags::table::INLINE_BODIES;

use crate::data_dir::OpenError;
use crate::dirty::content_bytes;
use crate::engine::{Engine, INDEX_DIR, LOG_DIR, RowsConfig, Step, index_entries};
use crate::files::{Files, OpenFor, ReadOnlyFiles, RealFiles, read_file};
use crate::index::{Checkpoint, Entry, Index, IndexError};
use crate::log::extent::Extent;
use crate::log::recovery::{Commit, Scan, recover_remains};
use crate::log::{LogRead, Segment};
use crate::rows::{Batch, CORRUPT_VALUE, Change, KEYS_END, RowsError};

/// The number of commit numbers that the new log skips after the last known commit, so that it continues after every
/// lost commit. Peers reject a log whose commit counter is lower than one that it reported before.
const COMMITS_SKIPPED: u64 = 1 << 32;
/// The bytes of keys and values in one batch of the new store.
const BATCH_BYTES: usize = 1 << 20;

/// The readable part of a damaged row store.
pub struct Remains {
    dir: PathBuf,
    index: Index,
    segments: BTreeMap<u64, Arc<Segment>>,
    /// Descriptions of the parts of the log that are lost.
    pub losses: Vec<String>,
    /// Whether the index has every row that was changed in those parts.
    pub are_all_rows_known: bool,
    starts: u64,
    last: u64,
}

/// A row of a damaged store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remnant {
    Value(Bytes),
    /// The row exists and its value is lost.
    Lost,
}

/// The row store that is being written.
pub struct Replacement {
    engine: Engine,
    batch: Batch,
    batch_bytes: usize,
}

impl Remains {
    /// Reads the store in `dir`. `scratch` is an empty directory.
    pub fn read(dir: &Path, scratch: &Path) -> Result<Self, OpenError> {
        let files = ReadOnlyFiles;
        let log = dir.join(LOG_DIR);
        let extent = Extent::read(&files, dir).map_err(OpenError::io(dir))?;
        let index = copy_index(&dir.join(INDEX_DIR), scratch).map_err(OpenError::io(scratch))?;
        let oldest = oldest_useful_segment(&log, extent.as_ref())?;
        let (chain, _) = recover_remains(&files, &log, oldest, Scan::LastSegment, &mut |_| Ok(()))?;
        // The index's checkpoint is unusable if compaction has removed segments after it, because the row removals in
        // those segments can no longer be replayed.
        let is_usable = |checkpoint: &Checkpoint| match (chain.segments.get(&checkpoint.segment), extent) {
            (Some(segment), _) => segment.header.salt == checkpoint.salt,
            (None, Some(extent)) if extent.is_current(&chain) => checkpoint.segment >= extent.oldest,
            (None, _) => chain.segments.keys().next().is_none_or(|first| *first < checkpoint.segment),
        };
        let checkpoint = index.last_checkpoint().filter(is_usable);
        if checkpoint.is_none() {
            index.clear().map_err(OpenError::io(scratch))?;
        }
        let Checkpoint { segment, position: indexed, .. } = checkpoint.unwrap_or_default();
        let mut replay = |commit: Commit| {
            if commit.first > indexed {
                add_to_index(&index, commit).map_err(|error| OpenError::io(scratch)(error.0))
            } else {
                Ok(())
            }
        };
        let scan = Scan::From { segment, indexed };
        let (recovered, mut losses) = recover_remains(&files, &log, oldest, scan, &mut replay)?;
        if let Some(extent) = &extent {
            let first = recovered.segments.keys().next().copied().unwrap_or(1);
            losses.extend(extent.missing_oldest(&recovered).map(|description| (first - 1, description)));
            let tail = extent.missing_newest(&recovered).map_err(OpenError::io(dir))?;
            losses.extend(tail.map(|description| (u64::MAX, description)));
        } else if recovered.last < indexed || recovered.segments.is_empty() {
            losses.push((u64::MAX, format!("the log ends early, at commit {}", recovered.last)));
        }
        losses.sort();
        let extent = extent.unwrap_or_default();
        Ok(Remains {
            dir: dir.to_owned(),
            index,
            are_all_rows_known: losses.iter().all(|(last_affected, _)| *last_affected < segment),
            losses: losses.into_iter().map(|(_, description)| description).collect(),
            starts: recovered.starts.max(extent.starts),
            last: recovered.last.max(extent.durable).max(indexed),
            segments: recovered.segments,
        })
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Remnant>, OpenError> {
        let entry = self.index.get(key).map_err(|error| self.index_failed(&error))?;
        entry.map(|entry| self.load(key, entry)).transpose()
    }

    /// At most `limit` keys from `from` on.
    pub fn keys(&self, from: &[u8], limit: usize) -> Result<Vec<Bytes>, OpenError> {
        let entries = self.index.range(from, &KEYS_END, limit);
        let entries = entries.map_err(|error| self.index_failed(&error))?;
        Ok(entries.into_iter().map(|(key, _)| key).collect())
    }

    /// Creates the store that replaces this one, in the empty directory `dir`.
    pub fn replacement(&self, dir: &Path, random: Arc<dyn Random>) -> Result<Replacement, OpenError> {
        // Salvaging may use the free space that is normally reserved. The node's configured limits apply again when it
        // starts.
        let config = RowsConfig { min_free_bytes: 0, ..RowsConfig::default() };
        let counters = (self.starts, self.last + COMMITS_SKIPPED);
        let (engine, _) = Engine::open_after(Arc::new(RealFiles), dir, config, random, counters)?;
        Ok(Replacement { engine, batch: Batch::new(), batch_bytes: 0 })
    }

    fn load(&self, key: &[u8], entry: Entry) -> Result<Remnant, OpenError> {
        let read = match (entry.value, self.segments.get(&entry.location.segment)) {
            (Some(value), _) => LogRead::Value(value),
            (None, Some(segment)) => segment.read(entry.location, key).map_err(OpenError::io(&self.dir))?,
            (None, None) => LogRead::Moved,
        };
        Ok(match read {
            LogRead::Value(value) if value == CORRUPT_VALUE && key.first() != Some(&INLINE_BODIES) => Remnant::Lost,
            LogRead::Value(value) | LogRead::Rebuilt(value) => Remnant::Value(value),
            LogRead::Moved | LogRead::Corrupt(_) => Remnant::Lost,
        })
    }

    fn index_failed(&self, error: &IndexError) -> OpenError {
        let advice = format!("{error}; move this directory away and run the command again");
        OpenError::io(&self.dir.join(INDEX_DIR))(io::Error::other(advice))
    }
}

impl Replacement {
    pub fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), RowsError> {
        let row = vec![(key, Change::Put(value))];
        self.batch_bytes += content_bytes(&row);
        self.batch.extend(row);
        if self.batch_bytes >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    /// Makes all rows durable and closes the store.
    pub fn close(mut self) -> Result<(), RowsError> {
        self.flush()?;
        self.engine.begin_close();
        self.engine.finish_close()
    }

    fn flush(&mut self) -> Result<(), RowsError> {
        self.batch_bytes = 0;
        self.engine.apply(std::mem::take(&mut self.batch))?;
        if self.engine.write_step() == Step::Stalled {
            return Err(self.engine.fail("the disk is full"));
        }
        while [self.engine.index_step(), self.engine.clean_step()].contains(&Step::Worked) {}
        self.engine.check()
    }
}

/// The segment at which a salvage starts. Cleaned segments could bring back deleted rows, so they are read only if the
/// end of the log is lost, which may have held the copies of their rows.
fn oldest_useful_segment(log: &Path, extent: Option<&Extent>) -> Result<u64, OpenError> {
    let Some(extent) = extent else { return Ok(0) };
    let (chain, _) = recover_remains(&ReadOnlyFiles, log, extent.oldest, Scan::LastSegment, &mut |_| Ok(()))?;
    let is_end_lost = chain.last < extent.durable;
    Ok(if is_end_lost { 0 } else { extent.oldest })
}

fn copy_index(from: &Path, to: &Path) -> io::Result<Index> {
    let names = RealFiles.size(from)?.map(|_| RealFiles.list(from)).transpose()?;
    for name in names.unwrap_or_default() {
        // The index is discarded if a file that it needs is unreadable.
        if let Ok(Some(data)) = read_file(&RealFiles, &from.join(&name)) {
            RealFiles.open(&to.join(name), OpenFor::Create)?.write_at(0, &data)?;
        }
    }
    Index::open(Arc::new(RealFiles), to, RowsConfig::default().index_sizes())
}

fn add_to_index(index: &Index, commit: Commit) -> Result<(), IndexError> {
    if index.is_memtable_full() {
        index.checkpoint(Checkpoint::default())?;
        while index.merge_step()? {}
    }
    for (key, entry) in index_entries(index, commit)? {
        index.set(&key, entry.as_ref())?;
    }
    Ok(())
}
