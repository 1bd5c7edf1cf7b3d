//! Finds the missing and corrupt files of a repository, and the snapshots that they affect.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::Serialize;
use trellis_spec::backup::Kind;

use super::format::{Usage, Usages};
use super::inventory::Inventory;
use super::names::{CATALOGUE, FileId, PACKS, RETIRED, record_name};
use super::sample::{Sample, select_due};
use super::{Repository, RunId, split_damage};
use crate::error::Result;

const READS_MAX: usize = 4;

/// The result of a check.
#[derive(Debug, Default, Serialize)]
pub struct CheckReport {
    pub snapshots: u64,
    /// The packs and segments that the snapshots use.
    pub files: u64,
    pub bytes_read: u64,
    pub problems: Vec<Problem>,
    /// Whether there is a snapshot, and the problems affect only those before the newest.
    pub newest_is_whole: bool,
    pub notes: Vec<String>,
}

/// A damaged file, and the snapshots and buckets that use it.
#[derive(Debug, Default, Serialize)]
pub struct Problem {
    pub detail: String,
    pub snapshots: BTreeSet<RunId>,
    pub buckets: BTreeSet<String>,
}

impl CheckReport {
    /// The problems in one line; `None` if there are none.
    pub fn damage(&self) -> Option<String> {
        let (first, others) = self.problems.split_first()?;
        Some(match others.len() {
            0 => first.detail.clone(),
            count => format!("{} (further problems: {count})", first.detail),
        })
    }
}

impl Problem {
    pub(super) fn new(detail: String, snapshot: Option<RunId>) -> Problem {
        Problem {
            detail,
            snapshots: snapshot.into_iter().collect(),
            buckets: BTreeSet::new(),
        }
    }
}

impl Repository {
    /// Reads all snapshots and segments, checks the sizes of all packs, and reads a random share of the packs.
    pub async fn check(&self, read_percent: u8) -> Result<CheckReport> {
        self.check_files(Sample::Random(read_percent)).await
    }

    /// Reads all snapshots, checks the sizes of all files, and reads those that are due at the next run.
    pub(crate) async fn check_due(&self, max_bytes: u64) -> Result<CheckReport> {
        self.check_files(Sample::Due(max_bytes)).await
    }

    async fn check_files(&self, sample: Sample) -> Result<CheckReport> {
        // The check before a backup needs no snapshot, and no advice to run one.
        let precedes_backup = matches!(sample, Sample::Due(_));
        let (mut report, mut usages) = (CheckReport::default(), Usages::new());
        if let Err(error) = self.require_header() {
            report.problems.push(Problem::new(error.to_string(), None));
        }
        let records = self.records().await?;
        let mut is_restorable = false;
        let mut newest_segments = Vec::new();
        for run in records.snapshots() {
            match self.listed_record((run, Kind::Snapshot)).await? {
                Some(Ok(snapshot)) => {
                    snapshot.merge_usages(&mut usages);
                    newest_segments = Vec::from_iter(snapshot.segments.iter().map(|segment| segment.file));
                    is_restorable |= snapshot.summary.buckets > 0 || snapshot.summary.failures == 0;
                }
                Some(Err(detail)) => {
                    let detail = format!(
                        "{detail}; replace that file from a copy, or delete it to give up that snapshot permanently"
                    );
                    report.problems.push(Problem::new(detail, Some(run)));
                }
                None => continue,
            }
            report.snapshots += 1;
        }
        if !is_restorable && !precedes_backup {
            let detail = "nothing can be restored, because no backup has completed, or its files are lost; run `trellis \
                          backup create`";
            report.problems.push(Problem::new(detail.to_owned(), None));
        }
        report.files = usages.len() as u64;
        let inventory = self.inventory(&[CATALOGUE, PACKS, RETIRED]).await?;
        for run in self.lost_runs(&inventory).await? {
            let path = self.destination.path(&record_name((run, Kind::Snapshot)));
            let detail = format!("{path} is missing; replace that file from a copy, or run `trellis backup create`");
            report.problems.push(Problem::new(detail, Some(run)));
        }
        let mut damaged = BTreeMap::new();
        let mut add_damage = |file: FileId, usage: Usage, state: &str| {
            let detail = self.destination.damage(&file.name(usage.area()), state).to_string();
            damaged.insert(file, Problem::new(detail, None));
        };
        usages.retain(|file, usage| {
            let defect = inventory.defect(*file, *usage);
            defect.inspect(|defect| add_damage(*file, *usage, defect)).is_none()
        });

        match sample {
            Sample::Random(percent) => self.keep_random(&mut usages, &inventory, percent),
            Sample::Due(max_bytes) => {
                let sequence = self.next_sequence(&records, &inventory).await?;
                let sizes = usages
                    .iter()
                    .filter_map(|(file, usage)| Some((*file, inventory.size(usage.area(), *file)?)));
                let sizes = BTreeMap::from_iter(sizes);
                let (due, note) = select_due(sizes.iter().map(|(file, size)| (*file, *size)), sequence, max_bytes);
                let mut due = BTreeSet::from_iter(due);
                // A segment is small, and its loss costs a range of keys, so the newest ones get the rest of the limit.
                let mut rest = max_bytes - due.iter().map(|file| sizes[file]).sum::<u64>();
                for file in newest_segments {
                    if let Some(size) = sizes.get(&file)
                        && *size <= rest
                        && due.insert(file)
                    {
                        rest -= size;
                    }
                }
                report.notes.extend(note);
                usages.retain(|file, usage| {
                    let is_due = due.contains(file);
                    if !is_due && inventory.is_known_damaged(*file) {
                        add_damage(*file, *usage, "damaged, according to an earlier check");
                    }
                    is_due
                });
            }
        }
        report.bytes_read = self.read_files(usages, &inventory, &mut damaged).await?;

        if !damaged.is_empty() {
            self.attribute(&mut damaged).await?;
        }
        if !damaged.is_empty() {
            match self.retire_damaged(damaged.keys().copied().collect(), &inventory).await {
                Ok(()) if precedes_backup => {}
                Ok(()) => report.notes.push(self.advice(&damaged).await?),
                Err(error) => {
                    self.unmarked_damage.lock().extend(damaged.keys());
                    let note = format!("new snapshots may use the damaged files, which could not be marked: {error}");
                    report.notes.push(note);
                }
            }
        }
        report.problems.extend(damaged.into_values());
        let newest = records.snapshots().pop();
        let is_older = |problem: &Problem| problem.snapshots.last().is_some_and(|run| Some(*run) < newest);
        report.newest_is_whole = newest.is_some() && report.problems.iter().all(is_older);
        Ok(report)
    }

    /// Reads files, adds those that are damaged, and returns their total size.
    async fn read_files(
        &self,
        usages: Usages,
        inventory: &Inventory,
        damaged: &mut BTreeMap<FileId, Problem>,
    ) -> Result<u64> {
        let session = &self.destination.session;
        self.start_progress(usages.len());
        let reads = stream::iter(usages).map(|(file, usage)| async move {
            let size = inventory.size(usage.area(), file).unwrap_or(0);
            let _permit = session.stream_permit(size).await;
            (file, size, self.read(&file.name(usage.area())).await.map(drop))
        });
        let mut reads = reads.buffer_unordered(READS_MAX);
        let mut bytes = 0;
        let mut repaired = Vec::new();
        while let Some((file, size, result)) = reads.next().await {
            match split_damage(result)? {
                Ok(()) => repaired.extend(inventory.is_known_damaged(file).then_some(file)),
                Err(detail) => drop(damaged.insert(file, Problem::new(detail, None))),
            }
            bytes += size;
            session.progress().done += 1;
        }
        for file in repaired {
            // The file has been replaced from a copy, and stays retired. If this fails, it is only reported again.
            let _ = self.destination.put(&file.name(RETIRED), Bytes::new()).await;
        }
        Ok(bytes)
    }

    /// The next step for damaged files that new snapshots no longer use.
    async fn advice(&self, damaged: &BTreeMap<FileId, Problem>) -> Result<String> {
        let affected: BTreeSet<RunId> = damaged.values().flat_map(|problem| problem.snapshots.clone()).collect();
        let newest = self.records().await?.snapshots().pop();
        if newest.is_none_or(|newest| affected.contains(&newest)) {
            return Ok("run `trellis backup create`: a new snapshot does not use the damaged files".to_owned());
        }
        let path = |run| self.destination.path(&record_name((run, Kind::Snapshot))).to_string();
        Ok(format!(
            "the newest snapshot does not use the damaged files; replace them from a copy, or give up the affected snapshots \
             permanently by deleting {}",
            Vec::from_iter(affected.into_iter().map(path)).join(", ")
        ))
    }

    /// Adds the users of each file, and removes the files whose snapshots a concurrent prune has deleted.
    pub(super) async fn attribute(&self, damaged: &mut BTreeMap<FileId, Problem>) -> Result<()> {
        for run in self.records().await?.snapshots() {
            for segment in split_damage(self.snapshot(run).await)?.unwrap_or_default().segments {
                for file in segment.files() {
                    if let Some(problem) = damaged.get_mut(&file) {
                        problem.snapshots.insert(run);
                        problem.buckets.insert(segment.label.bucket.clone());
                    }
                }
            }
        }
        damaged.retain(|_, problem| !problem.snapshots.is_empty());
        Ok(())
    }
}
