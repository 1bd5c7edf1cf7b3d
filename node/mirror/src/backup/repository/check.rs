//! Finds the missing and corrupt files of a repository, and the snapshots that they affect.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::Serialize;
use trellis_spec::backup::Kind;

use super::format::{Usage, Usages};
use super::inventory::Inventory;
use super::names::{CATALOGUE, FileId, PACKS, RETIRED, record_name};
use super::sample::{Sample, due_files};
use super::{Records, Repository, RunId, Summary, split_damage};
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
    /// Whether every file of the newest snapshot has been read and found intact, or written by the run of this check.
    pub newest_is_whole: bool,
    pub notes: Vec<String>,
    #[serde(skip)]
    found: Damage,
    /// The files that were read and found intact.
    #[serde(skip)]
    verified: BTreeSet<FileId>,
}

/// The damage of a repository, in the order of its severity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Damage {
    #[default]
    None,
    /// It was reported before, and affects only the snapshots before the newest.
    Old,
    /// No check has found the newest snapshot intact since it appeared. A failing disk rarely damages only one file, so
    /// any file that has not been read since then may be affected.
    Recent,
}

/// The newest snapshot, which the next run builds on.
#[derive(Default)]
struct Newest {
    run: Option<RunId>,
    /// The files of the newest readable snapshot.
    usages: Usages,
}

impl Newest {
    fn is_spared_by(&self, problem: &Problem) -> bool {
        problem.snapshots.last().is_some_and(|run| Some(*run) < self.run)
    }

    /// Classifies the damaged files and the other problems of a check.
    fn classify(&self, problems: &[Problem], damaged: &BTreeMap<FileId, Problem>, inventory: &Inventory) -> Damage {
        let is_recent = |file: &FileId| !inventory.is_known_damaged(*file) || self.usages.contains_key(file);
        if damaged.keys().any(is_recent) || !problems.iter().all(|problem| self.is_spared_by(problem)) {
            Damage::Recent
        } else if damaged.is_empty() && problems.is_empty() {
            Damage::None
        } else {
            Damage::Old
        }
    }

    /// The files that a check has found neither intact nor damaged.
    fn unread(&self, report: &CheckReport, damaged: &BTreeMap<FileId, Problem>) -> Usages {
        let mut unread = self.usages.clone();
        unread.retain(|file, _| !report.verified.contains(file) && !damaged.contains_key(file));
        unread
    }
}

/// A damaged file, and the snapshots and buckets that use it.
#[derive(Debug, Default, Serialize)]
pub struct Problem {
    pub detail: String,
    pub snapshots: BTreeSet<RunId>,
    pub buckets: BTreeSet<String>,
}

impl CheckReport {
    /// Whether the newest snapshot is damaged, or must be read entirely to exclude that. `earlier` is the result of the
    /// previous checks.
    pub fn is_newest_in_doubt(&self, earlier: Damage) -> bool {
        !self.newest_is_whole && (self.found.max(earlier) == Damage::Recent || self.found > earlier)
    }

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
        Problem { detail, snapshots: snapshot.into_iter().collect(), buckets: BTreeSet::new() }
    }
}

impl Repository {
    /// Reads all snapshots and segments, checks the sizes of all packs, and reads a random share of the packs.
    pub async fn check(&self, read_percent: u8) -> Result<CheckReport> {
        self.check_files(Sample::Random(read_percent)).await
    }

    /// Reads all snapshots, checks the sizes of all files, and reads those that are due at the next run.
    pub(crate) async fn check_due(&self, max_bytes: u64, earlier: Damage) -> Result<CheckReport> {
        self.check_files(Sample::Due { max_bytes, earlier }).await
    }

    /// Makes a report describe the snapshot that was created after its check.
    pub(crate) async fn extend_check(&self, report: &mut CheckReport, created: &Summary) {
        // The run can also reuse the files of a checkpoint, or of a concurrent run, which the check has not read.
        let is_intact = |file: &FileId| file.run == created.id || report.verified.contains(file);
        let snapshot = self.snapshot(created.id).await;
        let is_verified = snapshot.is_ok_and(|snapshot| snapshot.usages().keys().all(is_intact));
        // An incomplete snapshot may lack the objects that were damaged.
        report.newest_is_whole = is_verified && (created.failures == 0 || report.newest_is_whole);
    }

    async fn check_files(&self, sample: Sample) -> Result<CheckReport> {
        let precedes_backup = matches!(sample, Sample::Due { .. });
        let mut report = CheckReport::default();
        if let Err(error) = self.require_header() {
            report.problems.push(Problem::new(error.to_string(), None));
        }
        let records = self.records().await?;
        let (mut usages, newest) = self.read_snapshots(&records, precedes_backup, &mut report).await?;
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
            Sample::Due { max_bytes, .. } => {
                let sequence = self.next_sequence(&records, &inventory).await?;
                let (due, note) = due_files(&usages, &newest.usages, &inventory, sequence, max_bytes);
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
        let mut reading = self.read_files(usages, &inventory, &mut damaged, &mut report).await;
        report.found = newest.classify(&report.problems, &damaged, &inventory);
        if let Sample::Due { max_bytes, earlier } = sample
            && reading.is_ok()
            && report.is_newest_in_doubt(earlier)
        {
            let mut rest = newest.unread(&report, &damaged);
            self.keep_within(&mut rest, &inventory, max_bytes - report.bytes_read);
            reading = self.read_files(rest, &inventory, &mut damaged, &mut report).await;
        }

        if !damaged.is_empty() {
            self.attribute(&mut damaged).await?;
        }
        report.found = newest.classify(&report.problems, &damaged, &inventory);
        match reading {
            // An error must not discard the damage that was found before it.
            Err(error) if report.found == Damage::Recent => {
                report.notes.push(format!("the check ended early: {error}"))
            }
            reading => reading?,
        }
        if !damaged.is_empty() {
            match self.retire_damaged(damaged.keys().copied().collect(), &inventory).await {
                Ok(()) if precedes_backup => {}
                Ok(()) => report.notes.push(self.advice(&report, &damaged, &newest)),
                Err(error) => {
                    self.unmarked_damage.lock().extend(damaged.keys());
                    let note = format!("new snapshots may use the damaged files, which could not be marked: {error}");
                    report.notes.push(note);
                }
            }
        }
        report.newest_is_whole = newest.run.is_some()
            && report.problems.iter().all(|problem| newest.is_spared_by(problem))
            && newest.usages.keys().all(|file| report.verified.contains(file));
        report.problems.extend(damaged.into_values());
        Ok(report)
    }

    /// Reads and counts the snapshots, and returns the files that they use.
    async fn read_snapshots(
        &self,
        records: &Records,
        precedes_backup: bool,
        report: &mut CheckReport,
    ) -> Result<(Usages, Newest)> {
        let mut usages = Usages::new();
        let mut newest = Newest::default();
        let mut is_restorable = false;
        let mut is_incomplete = false;
        for run in records.snapshots() {
            match self.listed_record((run, Kind::Snapshot)).await? {
                Some(Ok(snapshot)) => {
                    snapshot.merge_usages(&mut usages);
                    newest.usages = snapshot.usages();
                    is_incomplete = snapshot.summary.failures > 0;
                    is_restorable |= snapshot.summary.buckets > 0 || !is_incomplete;
                }
                Some(Err(detail)) => {
                    let detail = format!(
                        "{detail}; replace that file from a copy, or delete it to give up that snapshot permanently"
                    );
                    report.problems.push(Problem::new(detail, Some(run)));
                }
                None => continue,
            }
            newest.run = Some(run);
            report.snapshots += 1;
        }
        report.files = usages.len() as u64;
        // The check before a backup needs no snapshot, and no advice to run one.
        if !precedes_backup && !is_restorable {
            let detail = "nothing can be restored, because no backup has completed, or its files are lost; run `trellis \
                          backup create`";
            report.problems.push(Problem::new(detail.to_owned(), None));
        } else if !precedes_backup && is_incomplete {
            let note = "the newest snapshot is incomplete, so it lacks data of the source; run `trellis backup create`";
            report.notes.push(note.to_owned());
        }
        Ok((usages, newest))
    }

    /// Reads files, and adds each one to the damaged or the verified ones.
    async fn read_files(
        &self,
        usages: Usages,
        inventory: &Inventory,
        damaged: &mut BTreeMap<FileId, Problem>,
        report: &mut CheckReport,
    ) -> Result<()> {
        let session = &self.destination.session;
        self.start_progress(usages.len());
        let reads = stream::iter(usages).map(|(file, usage)| async move {
            let size = inventory.size(usage.area(), file).unwrap_or(0);
            let _permit = session.stream_permit(size).await;
            let name = file.name(usage.area());
            self.destination.evict(&name).await;
            (file, size, self.read(&name).await.map(drop))
        });
        let mut reads = reads.buffer_unordered(READS_MAX);
        let mut repaired = Vec::new();
        while let Some((file, size, result)) = reads.next().await {
            match split_damage(result)? {
                Ok(()) => {
                    report.verified.insert(file);
                    repaired.extend(inventory.is_known_damaged(file).then_some(file));
                }
                Err(detail) => drop(damaged.insert(file, Problem::new(detail, None))),
            }
            report.bytes_read += size;
            session.progress().done += 1;
        }
        for file in repaired {
            // The file has been replaced from a copy, and stays retired. If this fails, it is only reported again.
            let _ = self.destination.put(&file.name(RETIRED), Bytes::new()).await;
        }
        Ok(())
    }

    /// The next step for damaged files that new snapshots no longer use.
    fn advice(&self, report: &CheckReport, damaged: &BTreeMap<FileId, Problem>, newest: &Newest) -> String {
        // Neither a new snapshot nor the deletion of old ones is safe while the unread files may be damaged too.
        if !newest.unread(report, damaged).is_empty() {
            return "the files that were not read may be damaged too; run this command with --read-data 100".to_owned();
        }
        let mut problems = report.problems.iter().chain(damaged.values());
        if !problems.all(|problem| newest.is_spared_by(problem)) {
            return "run `trellis backup create`: a new snapshot does not use the damaged files".to_owned();
        }
        let affected: BTreeSet<RunId> = damaged.values().flat_map(|problem| problem.snapshots.clone()).collect();
        let path = |run| self.destination.path(&record_name((run, Kind::Snapshot))).to_string();
        format!(
            "the newest snapshot does not use the damaged files; replace them from a copy, or give up the affected snapshots \
             permanently by deleting {}",
            Vec::from_iter(affected.into_iter().map(path)).join(", ")
        )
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
