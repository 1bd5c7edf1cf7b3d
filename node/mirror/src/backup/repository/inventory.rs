//! The data files that a repository has, and those that new snapshots should avoid.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::endings::Endings;
use super::format::{Snapshot, Usage};
use super::key::stored_bytes;
use super::names::{CATALOGUE, FileId, PACKS, RETIRED, RunId, parse_temporary};
use super::{Records, Repository};
use crate::error::Result;

/// The content of the marker that retires a damaged file.
const DAMAGED: &str = "damaged\n";

/// A listing of some top-level directories.
#[derive(Default)]
pub(super) struct Inventory {
    /// The sizes of the files in each directory.
    pub(super) areas: BTreeMap<&'static str, BTreeMap<FileId, u64>>,
    /// The writers, names and sizes of temporary files.
    pub(super) temporary: Vec<(RunId, String, u64)>,
}

impl Usage {
    pub(super) fn area(self) -> &'static str {
        if self.is_pack { PACKS } else { CATALOGUE }
    }
}

impl Inventory {
    pub(super) fn size(&self, area: &str, file: FileId) -> Option<u64> {
        self.areas.get(area)?.get(&file).copied()
    }

    pub(super) fn total_bytes(&self) -> u64 {
        let files = self.areas.values().flat_map(BTreeMap::values);
        files.chain(self.temporary.iter().map(|(_, _, size)| size)).sum()
    }

    /// The runs that have written segments.
    pub(super) fn runs(&self) -> BTreeSet<RunId> {
        let files = self.areas.get(CATALOGUE).into_iter().flat_map(BTreeMap::keys);
        files.map(|file| file.run).collect()
    }

    /// The runs after the newest snapshot that have segments but neither a record nor an ending. No prune leaves this
    /// state, so their snapshots were lost. The records and the endings must have been listed after the files.
    fn lost_runs(&self, records: &Records, endings: &Endings) -> BTreeSet<RunId> {
        let mut runs = self.runs();
        let newest = records.snapshots().pop();
        runs.retain(|run| Some(*run) > newest && records.select(|other, _| other == *run).is_empty());
        runs.retain(|run| !endings.contains(*run));
        runs
    }

    pub(super) fn is_retired(&self, file: FileId) -> bool {
        self.size(RETIRED, file).is_some()
    }

    /// Whether a check or a prune has reported a file as damaged.
    pub(super) fn is_known_damaged(&self, file: FileId) -> bool {
        self.size(RETIRED, file).is_some_and(|size| size > 0)
    }

    /// Whether a snapshot uses a file that has been reported as damaged, or whose listing shows a defect.
    pub(super) fn shows_damage(&self, snapshot: &Snapshot) -> bool {
        let mut usages = snapshot.usages().into_iter();
        usages.any(|(file, usage)| self.is_known_damaged(file) || self.defect(file, usage).is_some())
    }

    /// The defect of a file, if its directory was listed and shows one.
    pub(super) fn defect(&self, file: FileId, usage: Usage) -> Option<&'static str> {
        match self.areas.get(usage.area())?.get(&file) {
            None => Some("missing"),
            Some(size) => (*size < stored_bytes(usage.end as usize) as u64).then_some("truncated"),
        }
    }
}

impl Repository {
    pub(super) async fn inventory(&self, areas: &[&'static str]) -> Result<Inventory> {
        let mut inventory = Inventory::default();
        for &area in areas {
            let files = inventory.areas.entry(area).or_default();
            for (name, size) in self.destination.list(area).await? {
                files.extend(FileId::from_name(&name).map(|file| (file, size)));
                inventory.temporary.extend(parse_temporary(&name).map(|run| (run, name, size)));
            }
        }
        Ok(inventory)
    }

    /// The runs whose snapshots were lost.
    pub(super) async fn lost_runs(&self, inventory: &Inventory) -> Result<BTreeSet<RunId>> {
        // A prune deletes the records of a run only after its ending exists, so the endings are listed last.
        let records = self.records().await?;
        Ok(inventory.lost_runs(&records, &self.endings().await?))
    }

    /// Makes the next backup store the contents of a mostly unused file again.
    pub(super) async fn retire(&self, file: FileId, inventory: &Inventory) -> Result<()> {
        if !inventory.is_retired(file) {
            self.destination.put(&file.name(RETIRED), Bytes::new()).await?;
        }
        Ok(())
    }

    /// Makes the next backup store the contents of these damaged files again.
    pub(super) async fn retire_damaged(&self, files: Vec<FileId>, inventory: &Inventory) -> Result<()> {
        for file in files.into_iter().filter(|file| !inventory.is_known_damaged(*file)) {
            self.destination.put(&file.name(RETIRED), DAMAGED.into()).await?;
        }
        Ok(())
    }
}
