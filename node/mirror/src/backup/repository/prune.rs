//! Deletes old snapshots, and then unused files, in the steps that [`trellis_spec::backup`] prescribes.
//!
//! None of its writes has to succeed, so it also works on a full disk.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::Serialize;
use trellis_spec::backup::{Dated, Kind, retained};
use trellis_spec::flaw::Sound;

use super::endings::Endings;
use super::format::Usages;
use super::inventory::Inventory;
use super::names::{CATALOGUE, FileId, PACKS, RECORDS, RETIRED, ending_name, record_name};
use super::{ATTEMPTS_MAX, Problem, Records, Repository, RunId, Summary, split_damage};
use crate::error::{Error, Result};
use crate::xml::format_time;

const DELETIONS_MAX: usize = 8;
/// A prune ends once this many deletions have exhausted their retries.
const OUTAGES_MAX: usize = 16;
/// The number of damaged or undeletable files that a report names.
const PROBLEMS_MAX: usize = 100;

/// The number of days and of months, in UTC, whose last snapshots are kept. Periods without a snapshot do not count.
/// The oldest snapshot is kept too, until there are that many periods.
#[derive(Debug, Clone, Copy)]
pub struct Retention {
    pub daily: u32,
    pub monthly: u32,
}

/// The result of a prune, or of its dry run.
#[derive(Debug, Default, Serialize)]
pub struct PruneReport {
    pub kept: Vec<Summary>,
    pub removed: Vec<Summary>,
    /// The kept and removed snapshots that use a file that is known to be damaged.
    pub damaged: BTreeSet<RunId>,
    /// The number and the size of the deleted data files.
    pub files: u64,
    pub bytes: u64,
    pub notes: Vec<String>,
    /// The damage that was found, and the first files that could not be deleted. The prune has failed if there are any.
    pub problems: Vec<String>,
}

impl PruneReport {
    fn add_problem(&mut self, problem: String) {
        self.problems.extend((self.problems.len() < PROBLEMS_MAX).then_some(problem));
    }
}

impl Retention {
    /// The snapshots to keep.
    pub(super) fn select(self, snapshots: &[Summary], damaged: &BTreeSet<RunId>) -> BTreeSet<RunId> {
        let mut kept = BTreeSet::new();
        for (count, pattern) in [(self.daily.max(1), "YYYY-MM-DD"), (self.monthly, "YYYY-MM")] {
            let dated = snapshots.iter().map(|snapshot| Dated {
                id: snapshot.id,
                period: format_time(snapshot.time_ms)[..pattern.len()].to_owned(),
                is_complete: snapshot.failures == 0,
                is_damaged: damaged.contains(&snapshot.id),
            });
            kept.extend(retained::<Sound, _, _>(&Vec::from_iter(dated), count as usize));
        }
        kept
    }
}

/// The records whose files must be kept.
#[derive(Default)]
struct Roots {
    /// The files that the readable ones use.
    usages: Usages,
    /// The runs of the others, each with the cause.
    unreadable: Vec<(RunId, String)>,
}

impl Roots {
    fn may_use(&self, file: FileId) -> bool {
        let mut unreadable = self.unreadable.iter();
        self.usages.contains_key(&file) || unreadable.any(|(root, _)| Records::may_use(*root, file.run))
    }
}

impl Repository {
    /// Deletes the snapshots that the retention does not keep, and the files that no snapshot or running backup uses.
    /// Without a retention, all snapshots are kept.
    pub async fn prune(&self, retention: Option<Retention>, dry_run: bool) -> Result<PruneReport> {
        self.require_header()?;
        let records = self.records().await?;
        // The files are listed before the records that decide about them. A backup writes its start record before its
        // first file, so every listed file of a running backup is then protected.
        let inventory = self.inventory(&[CATALOGUE, PACKS, RETIRED, RECORDS]).await?;
        let list = self.summaries(&records, &inventory).await?;
        let unreadable = Vec::from_iter(list.unreadable.iter().map(|(run, _)| *run));
        let newest = list.snapshots.last().map(|snapshot| snapshot.id);
        if !self.lost_runs(&inventory).await?.is_empty() {
            let message = "nothing was deleted, because the newest snapshot is missing; run `trellis backup check`";
            return Err(Error::Other(message.to_owned()));
        }
        let current = match newest {
            Some(newest) => self.snapshot(newest).await?.usages(),
            None => Usages::new(),
        };
        let mut report = PruneReport::default();
        let is_damaged = unreadable.last().copied() > newest || self.is_damaged(&current, &inventory).await?;
        if is_damaged {
            let problem = "all snapshots are kept, because the newest one is damaged; run `trellis backup create`";
            report.add_problem(problem.to_owned());
        }
        let kept = retention.map(|retention| retention.select(&list.snapshots, &list.damaged));
        report.damaged = list.damaged;
        (report.kept, report.removed) = list
            .snapshots
            .into_iter()
            .partition(|snapshot| is_damaged || kept.as_ref().is_none_or(|kept| kept.contains(&snapshot.id)));
        assert!(
            report.removed.iter().all(|snapshot| Some(snapshot.id) != newest),
            "every retention keeps the newest snapshot"
        );

        // Records are deleted before files, so that an interrupted prune leaves no snapshot without its data. The roots
        // are listed in between: a backup either finds that its base is gone, or its start record is in this listing.
        let endings = self.endings().await?;
        let is_full = endings.is_full(&records);
        let is_abandoned = |run| is_full && endings.contains(run);
        let (records, roots) = if dry_run {
            let records = predict(&records, &report.removed, is_abandoned);
            let roots = self.read_roots(&records).await?.ok_or_else(|| self.busy())?;
            (records, roots)
        } else {
            self.remove_records(&records, is_abandoned, &mut report).await?;
            self.list_roots().await?
        };
        // Otherwise, a store that omits files from a listing would cause the loss of their data.
        let mut remaining = report.kept.iter().map(|snapshot| snapshot.id).chain(unreadable);
        if !remaining.all(|run| records.confirms((run, Kind::Snapshot))) {
            return Err(self.busy());
        }
        assert!(
            current.keys().all(|file| roots.may_use(*file)),
            "the newest snapshot is a root, so none of its files is garbage"
        );
        let garbage = garbage(&inventory, &records, &roots, newest, &endings);
        let damaged = self.report_damage(&roots.usages, &inventory, &mut report).await?;
        for (_, detail) in &roots.unreadable {
            report.notes.push(format!(
                "{detail}, so the files of its run and of all earlier ones are kept; replace that file from a copy, or \
                 delete it while no backup is running. Without the file, the next prune permanently deletes the data that \
                 only its backup uses"
            ));
        }
        if records.snapshots().is_empty() && garbage.is_empty() {
            let note = "the repository has no snapshots, so nothing was deleted";
            report.notes.push(note.to_owned());
        }
        if is_full {
            self.explain_unfinished(&records, &endings, &mut report);
        }
        if dry_run {
            report.files = garbage.len() as u64;
            report.bytes = garbage.iter().map(|(_, size)| size).sum();
        } else {
            self.delete_files(garbage, &mut report).await?;
            self.delete_endings(&endings, newest).await;
            if let Err(error) = self.retire_damaged(damaged, &inventory).await {
                report.add_problem(format!("the damaged files could not be marked: {error}"));
            }
            match self.plan_compaction(&current, &inventory, &endings, report.bytes, is_full).await {
                Ok(note) => report.notes.extend(note),
                Err(error) => {
                    report.notes.push(format!("the marks of mostly unused packs could not be updated: {error}"))
                }
            }
        }
        report.notes.extend(self.destination.versioning_note().await);
        if is_full {
            let advice = match report.kept.len() {
                0 | 1 => {
                    "the destination is too small, because no further snapshot can be deleted; enlarge it, or back up less"
                }
                _ => "enlarge the destination, or keep fewer snapshots with --keep-daily and --keep-monthly",
            };
            report.notes.push(format!("if the next backup also runs out of space, {advice}"));
        }
        Ok(report)
    }

    /// Whether the listing or an earlier check shows that one of these files is damaged.
    async fn is_damaged(&self, usages: &Usages, inventory: &Inventory) -> Result<bool> {
        for (&file, &usage) in usages {
            if inventory.defect(file, usage).is_some()
                || (inventory.is_retired(file) && split_damage(self.read(&file.name(usage.area())).await)?.is_err())
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reports and returns the missing and truncated files of snapshots, unless they were reported before.
    async fn report_damage(
        &self,
        usages: &Usages,
        inventory: &Inventory,
        report: &mut PruneReport,
    ) -> Result<Vec<FileId>> {
        let mut damaged = BTreeMap::new();
        for (&file, &usage) in usages {
            // A running backup may have written the file after the listing, so only a read is evidence.
            if inventory.defect(file, usage).is_some()
                && !inventory.is_known_damaged(file)
                && let Err(detail) = split_damage(self.read(&file.name(usage.area())).await)?
            {
                damaged.insert(file, Problem::new(detail, None));
            }
        }
        if !damaged.is_empty() {
            self.attribute(&mut damaged).await?;
        }
        for Problem { detail, .. } in damaged.values() {
            report.add_problem(format!("{detail}; `trellis backup check` lists the affected snapshots"));
        }
        Ok(damaged.into_keys().collect())
    }

    /// Explains how to free the space of runs that were killed, which cannot be distinguished from running ones.
    fn explain_unfinished(&self, records: &Records, endings: &Endings, report: &mut PruneReport) {
        let may_be_running = |run| records.is_unfinished(run) && !endings.contains(run);
        for (run, _) in records.select(|run, kind| kind == Kind::Start && may_be_running(run)) {
            let path = self.destination.path(&record_name((run, Kind::Cancellation)));
            report.notes.push(format!(
                "the files of the run {run} are kept, because it may be in progress; if no backup is running, create the \
                 empty file {path}, and prune again"
            ));
        }
    }

    async fn remove_records(
        &self,
        records: &Records,
        is_abandoned: impl Fn(RunId) -> bool,
        report: &mut PruneReport,
    ) -> Result<()> {
        for run in records.superseded() {
            if let Err(error) = self.destination.put(&record_name((run, Kind::Cancellation)), Bytes::new()).await {
                report
                    .notes
                    .push(format!("the files of the interrupted backup {run} are kept until the next prune: {error}"));
            }
        }
        // This listing follows the cancellations, so a run's records become obsolete only if its cancellation exists.
        // They are deleted before the old snapshots, because a start record without its snapshot is a running backup.
        let records = self.records().await?;
        let mut obsolete = records.obsolete();
        obsolete.extend(records.abandoned(is_abandoned));
        obsolete.extend(report.removed.iter().map(|snapshot| (snapshot.id, Kind::Snapshot)));
        let mut undeletable = BTreeSet::new();
        for record @ (run, kind) in obsolete {
            assert_ne!(kind, Kind::Cancellation, "a cancelled backup may still write its snapshot");
            // A record that stays is still a root, and so keeps its files.
            if !undeletable.contains(&run)
                && let Err(error) = self.destination.delete(&record_name(record)).await
            {
                self.destination.require_presence().await?;
                report.add_problem(error.to_string());
                undeletable.insert(run);
            }
        }
        let remaining = report.removed.extract_if(.., |snapshot| undeletable.contains(&snapshot.id));
        report.kept.extend(remaining);
        report.kept.sort_by_key(|snapshot| snapshot.id);
        Ok(())
    }

    /// Deletes files, and continues past those that cannot be deleted.
    async fn delete_files(&self, garbage: Vec<(String, u64)>, report: &mut PruneReport) -> Result<()> {
        self.start_progress(garbage.len());
        let delete = async |(name, size): (String, u64)| self.destination.delete(&name).await.map(|()| size);
        let mut deletions = stream::iter(garbage).map(delete).buffer_unordered(DELETIONS_MAX);
        let mut outages = 0;
        while let Some(result) = deletions.next().await {
            self.destination.session.progress().done += 1;
            match result {
                Ok(size) => {
                    report.files += 1;
                    report.bytes += size;
                }
                Err(error) => {
                    outages += usize::from(matches!(error, Error::Unavailable(_)));
                    if outages == OUTAGES_MAX {
                        return Err(error);
                    }
                    report.add_problem(error.to_string());
                }
            }
        }
        Ok(())
    }

    /// Deletes the endings that a later snapshot has made irrelevant, except the one that limits
    /// [compaction](super::compaction). One that stays does no harm.
    async fn delete_endings(&self, endings: &Endings, newest: Option<RunId>) {
        let is_obsolete = |run: RunId| Some(run) < newest && Some(run) != endings.last_full();
        for (&run, &ending) in endings.0.iter().filter(|(run, _)| is_obsolete(**run)) {
            let _ = self.destination.delete(&ending_name(run, ending)).await;
        }
    }

    async fn list_roots(&self) -> Result<(Records, Roots)> {
        for _ in 0..ATTEMPTS_MAX {
            let records = self.records().await?;
            if let Some(roots) = self.read_roots(&records).await? {
                return Ok((records, roots));
            }
        }
        Err(self.busy())
    }

    /// Returns `None` if a root has been removed, because an unlisted record may have replaced it.
    async fn read_roots(&self, records: &Records) -> Result<Option<Roots>> {
        let mut roots = Roots::default();
        // The records of running backups change soonest, so they are read first.
        for root in records.roots().into_iter().rev() {
            match self.listed_record(root).await? {
                Some(Ok(content)) => content.merge_usages(&mut roots.usages),
                Some(Err(detail)) => roots.unreadable.push((root.0, detail)),
                None => return Ok(None),
            }
        }
        Ok(Some(roots))
    }
}

/// The records that would remain after [`Repository::remove_records`].
fn predict(records: &Records, removed: &[Summary], is_abandoned: impl Fn(RunId) -> bool) -> Records {
    let obsolete = [records.obsolete(), records.abandoned(is_abandoned)].concat();
    let mut runs = records.superseded();
    runs.extend(removed.iter().map(|snapshot| snapshot.id));
    Records::from_iter(records.select(|run, kind| !runs.contains(&run) && !obsolete.contains(&(run, kind))))
}

/// The names and sizes of the files to delete.
fn garbage(
    inventory: &Inventory,
    records: &Records,
    roots: &Roots,
    newest: Option<RunId>,
    endings: &Endings,
) -> Vec<(String, u64)> {
    let has_failed = |run| {
        endings.contains(run) || !records.select(|other, kind| (other, kind) == (run, Kind::Cancellation)).is_empty()
    };
    // Without any snapshot, the files of other runs may be all that is left of lost snapshots.
    let is_garbage = |run, is_used| records.is_garbage(run, is_used) && (newest.is_some() || has_failed(run));
    let mut garbage = Vec::new();
    for (area, files) in &inventory.areas {
        let unused = files.iter().filter(|(file, _)| is_garbage(file.run, roots.may_use(**file)));
        garbage.extend(unused.map(|(file, size)| (file.name(area), *size)));
    }
    for (run, name, size) in &inventory.temporary {
        // A later run may be writing its start record.
        let has_started = newest.is_some_and(|newest| run.sequence <= newest.sequence) || has_failed(*run);
        if has_started && is_garbage(*run, false) {
            garbage.push((name.clone(), *size));
        }
    }
    garbage
}
