//! The manifest: which tables make up the index, and how far in the log they reach.
//!
//! It is replaced as a whole, after its tables are on disk and before others are removed. Files that it does not name were left
//! by a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use super::run::Run;
use super::table::{Summary, Table};
use super::{Index, Layers};
use crate::files::{Files, read_file, renew_folder, replace_file};
use crate::log::format::{SegmentHeader, decode_note, encode_note};

const MANIFEST_FILE: &str = "manifest";
/// What [`replace_file`] writes before it is that.
const FRESH_MANIFEST_FILE: &str = "manifest.new";
/// Of the manifest and its tables. An index of another format is rebuilt.
const INDEX_FORMAT: u8 = 1;

/// How far in the log the tables reach.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// They have everything up to here, which is durable and the end of a group.
    pub position: u64,
    /// No segment before this one has anything later.
    pub segment: u64,
    /// Of that segment; another log has another one.
    pub salt: [u8; 16],
    /// How many bytes of each segment they point to.
    pub live: BTreeMap<u64, u64>,
}

impl Checkpoint {
    /// The checkpoint of the index in `folder`, if its manifest is readable.
    pub fn read(files: &dyn Files, folder: &Path) -> Option<Self> {
        let data = read_file(files, &folder.join(MANIFEST_FILE)).ok()??;
        decode_note::<(Option<Checkpoint>, Vec<Run<Summary>>)>(INDEX_FORMAT, &data)?.0
    }

    pub fn new(position: u64, segment: &SegmentHeader, live: BTreeMap<u64, u64>) -> Self {
        Self {
            position,
            segment: segment.segment,
            salt: segment.salt,
            live,
        }
    }
}

/// The numbers of all tables.
pub(super) fn numbers(runs: &[Run]) -> BTreeSet<u64> {
    let tables = runs.iter().flat_map(|run| &run.tables);
    tables.map(|table| table.summary.number).collect()
}

impl Index {
    /// Makes a new index what it was at its last checkpoint. Without one, or where files are not right, it stays empty.
    pub(super) fn restore(&self) -> io::Result<()> {
        let files = self.folder.files.as_ref();
        renew_folder(files, &self.folder.path.join(FRESH_MANIFEST_FILE))?;
        let found = self.read_manifest().or_else(|error| {
            // These say nothing about its files.
            if let Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM) = Errno::from_io_error(&error) {
                return Err(error);
            }
            tracing::warn!(%error, "the index is unusable; rebuilding it");
            Ok(None)
        })?;
        let Some((checkpoint, runs)) = found else {
            return self.clear();
        };
        let numbers = numbers(&runs);
        let mut named: BTreeSet<_> = numbers.iter().map(|number| self.folder.table(*number)).collect();
        named.insert(self.folder.path.join(MANIFEST_FILE));
        for name in files.list(&self.folder.path)? {
            let path = self.folder.path.join(name);
            if !named.contains(&path) {
                files.remove(&path)?;
            }
        }
        self.next_table
            .store(numbers.last().map_or(1, |last| last + 1), Ordering::Relaxed);
        *self.manifest() = Some(checkpoint);
        self.layers_mut().runs = runs.into();
        Ok(())
    }

    /// Forgets everything, on disk too.
    pub fn clear(&self) -> io::Result<()> {
        *self.manifest() = None;
        *self.layers_mut() = Layers::new(self.sizes);
        let (files, folder) = (&self.folder.files, &self.folder.path);
        for name in files.list(folder)? {
            files.remove(&folder.join(name))?;
        }
        files.sync_folder(folder)
    }

    fn read_manifest(&self) -> io::Result<Option<(Checkpoint, Vec<Run>)>> {
        let Some(data) = read_file(self.folder.files.as_ref(), &self.folder.path.join(MANIFEST_FILE))? else {
            return Ok(None);
        };
        let (checkpoint, runs): (Option<Checkpoint>, Vec<Run<Summary>>) = decode_note(INDEX_FORMAT, &data)
            .ok_or_else(|| io::Error::other("its manifest is corrupt or from another version"))?;
        let open = |run: &Run<Summary>| {
            let tables = run.tables.iter().map(|table| Table::open(&self.folder, table.clone()));
            Ok(run.with(tables.collect::<io::Result<Vec<Arc<Table>>>>()?))
        };
        let runs = runs.iter().map(open).collect::<io::Result<_>>()?;
        Ok(checkpoint.map(|checkpoint| (checkpoint, runs)))
    }

    pub(super) fn write_manifest(&self, checkpoint: Option<&Checkpoint>, runs: &[Run]) -> io::Result<()> {
        let runs: Vec<Run<&Summary>> = runs
            .iter()
            .map(|run| run.with(run.tables.iter().map(|table| &table.summary).collect()))
            .collect();
        let data = encode_note(INDEX_FORMAT, &(checkpoint, runs));
        replace_file(self.folder.files.as_ref(), &self.folder.path.join(MANIFEST_FILE), &data)
    }
}
