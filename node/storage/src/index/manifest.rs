//! The manifest, which lists the tables of the index and the log position that they cover.
//!
//! It is replaced atomically, after new tables are durable and before obsolete ones are removed. Any table file that
//! the manifest does not list was left behind by a crash.
//!
//! It ends with the log segments that remain to be converted (`engine/convert.rs`). Earlier releases ignore and omit
//! that field, so the conversion starts again after a rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::run::Run;
use super::table::{Summary, Table};
use super::{Index, IndexError, Layers, unless_postponed};
use crate::files::{Files, force_dir_sync, read_file, remove_leftover, replace_file};
use crate::log::format::{SegmentHeader, decode_small_file, encode_small_file};

const MANIFEST_FILE: &str = "manifest";
/// The temporary file from which [`replace_file`] creates the manifest.
const TEMP_MANIFEST_FILE: &str = "manifest.new";
/// The format of the manifest and its tables. An index of another format is rebuilt.
const INDEX_FORMAT: u8 = 1;

/// The part of the log that the tables cover.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// The tables contain all changes up to this position, which is durable and the end of a group.
    pub position: u64,
    /// All later changes are in this segment or after it.
    pub segment: u64,
    /// The random salt in that segment's header, which distinguishes this log from others.
    pub salt: [u8; 16],
    /// The live bytes of each segment at that position.
    pub live: BTreeMap<u64, u64>,
}

impl Checkpoint {
    /// The checkpoint of the index in `dir`, if its manifest is readable.
    pub(crate) fn read(files: &dyn Files, dir: &Path) -> Option<Self> {
        let data = read_file(files, &dir.join(MANIFEST_FILE)).ok()??;
        decode_small_file::<(Option<Checkpoint>, Vec<Run<Summary>>)>(INDEX_FORMAT, &data)?.0
    }

    /// The log segments to which the tables can point.
    pub(super) fn segments(&self) -> Range<u64> {
        0..self.segment + 1
    }

    pub(crate) fn new(position: u64, segment: &SegmentHeader, live: BTreeMap<u64, u64>) -> Self {
        Self { position, segment: segment.segment, salt: segment.salt, live }
    }
}

/// The numbers of all tables.
pub(super) fn table_numbers(runs: &[Run]) -> BTreeSet<u64> {
    let tables = runs.iter().flat_map(|run| &run.tables);
    tables.map(|table| table.summary.number).collect()
}

impl Index {
    /// Loads the last checkpoint into a new index. If there is none, or its files are corrupt, the index stays empty.
    pub(super) fn restore(&self) -> io::Result<()> {
        let files = self.dir.files.as_ref();
        force_dir_sync(files, &self.dir.path.join(TEMP_MANIFEST_FILE))?;
        let manifest = self.read_manifest().or_else(|error| {
            // These errors do not indicate corrupt files.
            if let Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM) = Errno::from_io_error(&error) {
                return Err(error);
            }
            tracing::warn!(%error, "the index is unusable; rebuilding it");
            Ok(None)
        })?;
        let Some((checkpoint, runs)) = manifest else {
            return self.clear();
        };
        let numbers = table_numbers(&runs);
        let mut listed_paths: BTreeSet<_> = numbers.iter().map(|number| self.dir.table(*number)).collect();
        listed_paths.insert(self.dir.path.join(MANIFEST_FILE));
        // The sync above has made this manifest durable, so no crash can bring back one that lists the other files.
        for name in files.list(&self.dir.path)? {
            let path = self.dir.path.join(name);
            if !listed_paths.contains(&path) {
                remove_leftover(files, &path)?;
            }
        }
        self.next_table.store(numbers.last().map_or(1, |last| last + 1), Ordering::Relaxed);
        *self.manifest() = Some(checkpoint);
        self.layers_mut().runs = runs.into();
        Ok(())
    }

    /// Empties the index, and removes its files. Their order does not matter, because a manifest with a missing table
    /// causes a rebuild too.
    pub(crate) fn clear(&self) -> io::Result<()> {
        *self.manifest() = None;
        self.set_unconverted(0..0);
        *self.layers_mut() = Layers::new(self.sizes);
        let files = &self.dir.files;
        let dir = &self.dir.path;
        for name in files.list(dir)? {
            remove_leftover(files.as_ref(), &dir.join(name))?;
        }
        files.sync_dir(dir)
    }

    fn read_manifest(&self) -> io::Result<Option<(Checkpoint, Vec<Run>)>> {
        let Some(data) = read_file(self.dir.files.as_ref(), &self.dir.path.join(MANIFEST_FILE))? else {
            return Ok(None);
        };
        let (checkpoint, runs): (Option<Checkpoint>, Vec<Run<Summary>>) = decode_small_file(INDEX_FORMAT, &data)
            .ok_or_else(|| io::Error::other("its manifest is corrupt or from another version"))?;
        let extended = decode_small_file::<(Option<Checkpoint>, Vec<Run<Summary>>, Range<u64>)>(INDEX_FORMAT, &data);
        let unconverted = extended.map(|(.., unconverted)| unconverted);
        self.set_unconverted(unconverted.or(checkpoint.as_ref().map(Checkpoint::segments)).unwrap_or_default());
        let open = |run: &Run<Summary>| {
            let tables = run.tables.iter().map(|table| Table::open(&self.dir, table.clone()));
            Ok(run.with_tables(tables.collect::<io::Result<Vec<Arc<Table>>>>()?))
        };
        let runs = runs.iter().map(open).collect::<io::Result<_>>()?;
        Ok(checkpoint.map(|checkpoint| (checkpoint, runs)))
    }

    /// The log segments with rows whose entries may lack their metadata.
    pub(crate) fn unconverted(&self) -> Range<u64> {
        self.unconverted.lock().clone()
    }

    pub(super) fn set_unconverted(&self, segments: Range<u64>) {
        *self.unconverted.lock() = segments;
    }

    /// Records that the segments before `next` are converted. On a full disk, a later manifest persists that.
    pub(crate) fn record_conversion(&self, next: u64) -> Result<(), IndexError> {
        let checkpoint = self.manifest();
        self.set_unconverted(next..self.unconverted().end);
        let runs = self.layers().runs.clone();
        unless_postponed(self.write_manifest(checkpoint.as_ref(), &runs).map_err(IndexError)).map(drop)
    }

    /// Rewrites the manifest as an earlier release would.
    #[cfg(test)]
    pub(crate) fn write_earlier_manifest(&self) -> io::Result<()> {
        let files = self.dir.files.as_ref();
        let path = self.dir.path.join(MANIFEST_FILE);
        let data = read_file(files, &path)?.ok_or(io::ErrorKind::NotFound)?;
        let fields: (Option<Checkpoint>, Vec<Run<Summary>>) =
            decode_small_file(INDEX_FORMAT, &data).ok_or(io::ErrorKind::InvalidData)?;
        replace_file(files, &path, &encode_small_file(INDEX_FORMAT, &fields))
    }

    pub(super) fn write_manifest(&self, checkpoint: Option<&Checkpoint>, runs: &[Run]) -> io::Result<()> {
        let runs: Vec<Run<&Summary>> =
            runs.iter().map(|run| run.with_tables(run.tables.iter().map(|table| &table.summary).collect())).collect();
        let data = encode_small_file(INDEX_FORMAT, &(checkpoint, runs, self.unconverted()));
        replace_file(self.dir.files.as_ref(), &self.dir.path.join(MANIFEST_FILE), &data)
    }
}
