//! Deletes old snapshots, and then unused files, in the steps that [`trellis_spec::backup`] prescribes.
//!
//! None of its writes has to succeed, so it also works on a full disk.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde::Serialize;
use trellis_spec::backup::Kind;

use super::format::Usages;
use super::inventory::Inventory;
use super::names::{CATALOGUE, PACKS, RECORDS, RETIRED, record_name};
use super::{ATTEMPTS_MAX, Records, Repository, RunId, Summary, split_damage};
use crate::error::{Error, Result};
use crate::xml::format_time;

const DELETIONS_MAX: usize = 8;
/// A smaller pack is not worth copying again.
const SPARSE_MIN_BYTES: u64 = 1 << 20;

/// The number of days and of months, in UTC, whose last snapshots are kept. Periods without a snapshot do not count.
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
    /// The number and the size of the deleted data files.
    pub files: u64,
    pub bytes: u64,
    pub notes: Vec<String>,
}

impl Retention {
    /// Selects among all snapshots, and again among the complete ones, so that an incomplete one displaces none of those.
    pub(super) fn select(self, snapshots: &[Summary]) -> BTreeSet<RunId> {
        let mut kept = BTreeSet::new();
        for (count, pattern) in [(self.daily.max(1), "YYYY-MM-DD"), (self.monthly, "YYYY-MM")] {
            for failures_max in [0, u64::MAX] {
                let mut periods = BTreeSet::new();
                let candidates = snapshots
                    .iter()
                    .rev()
                    .filter(|snapshot| snapshot.failures <= failures_max);
                let last = candidates
                    .filter(|snapshot| periods.insert(format_time(snapshot.time_ms)[..pattern.len()].to_owned()));
                kept.extend(last.take(count as usize).map(|snapshot| snapshot.id));
            }
        }
        kept
    }
}

fn unreadable(detail: &str) -> Error {
    Error::Other(format!(
        "cannot determine which data is in use, because {detail}; replace that file from a copy, or delete it while no \
         backup is running. Without the file, the next prune permanently deletes the data that only its backup uses"
    ))
}

impl Repository {
    /// Deletes the snapshots that the retention does not keep, and the files that no snapshot or running backup uses.
    pub async fn prune(&self, retention: Retention, dry_run: bool) -> Result<PruneReport> {
        self.require_header()?;
        let (records, mut report) = (self.records().await?, PruneReport::default());
        let list = self.summaries(&records).await?;
        if let Some((_, detail)) = list.unreadable.first() {
            return Err(unreadable(detail));
        }
        let Some(newest) = list.snapshots.last().map(|snapshot| snapshot.id) else {
            report
                .notes
                .push("the repository has no snapshots, so nothing was deleted".to_owned());
            return Ok(report);
        };
        // The files are listed before the records that decide about them. A backup writes its start record before its
        // first file, so every listed file of a running backup is then protected.
        let inventory = self.inventory(&[CATALOGUE, PACKS, RETIRED, RECORDS]).await?;
        if !inventory.lost_runs(&self.records().await?).is_empty() {
            let message = "nothing was deleted, because the newest snapshot is missing; run `trellis backup check`";
            return Err(Error::Other(message.to_owned()));
        }
        let current = self.snapshot(newest).await?.usages();
        let is_damaged = self.is_damaged(&current, &inventory).await?;
        if is_damaged {
            let note = "all snapshots are kept, because the newest one is damaged; run `trellis backup check`";
            report.notes.push(note.to_owned());
        }
        let kept = retention.select(&list.snapshots);
        (report.kept, report.removed) = list
            .snapshots
            .into_iter()
            .partition(|snapshot| is_damaged || kept.contains(&snapshot.id));
        assert!(
            report.removed.iter().all(|snapshot| snapshot.id != newest),
            "every retention keeps the newest snapshot"
        );

        // Records are deleted before files, so that an interrupted prune leaves no snapshot without its data. The roots
        // are listed in between: a backup either finds that its base is gone, or its start record is in this listing.
        let (records, usages) = if dry_run {
            let records = predict(&records, &report.removed);
            let usages = self.read_roots(&records).await?.ok_or_else(|| self.busy())?;
            (records, usages)
        } else {
            self.remove_records(&records, &mut report).await?;
            self.list_roots().await?
        };
        // Otherwise, a store that omits files from a listing would cause the loss of their data.
        let is_listed = |snapshot: &Summary| records.confirms((snapshot.id, Kind::Snapshot));
        if !report.kept.iter().all(is_listed) {
            return Err(self.busy());
        }
        assert!(
            current.keys().all(|file| usages.contains_key(file)),
            "the newest snapshot is a root, so none of its files is garbage"
        );
        let garbage = garbage(&inventory, &records, &usages, newest);
        (report.files, report.bytes) = (garbage.len() as u64, garbage.iter().map(|(_, size)| size).sum());
        if dry_run {
            return Ok(report);
        }
        self.start_progress(garbage.len());
        let deletions = stream::iter(garbage).map(|(name, _)| async move { self.destination.delete(&name).await });
        let mut deletions = deletions.buffer_unordered(DELETIONS_MAX);
        while let Some(result) = deletions.next().await {
            result?;
            self.destination.session.progress().done += 1;
        }

        let mut sparse: Vec<_> = current.into_keys().collect();
        sparse.retain(|file| {
            let sizes = inventory.size(PACKS, *file).zip(usages.get(file));
            sizes.is_some_and(|(size, usage)| size >= SPARSE_MIN_BYTES && u64::from(usage.bytes) < size / 2)
        });
        if let Err(error) = self.retire(sparse, &inventory).await {
            report.notes.push(format!(
                "mostly unused packs could not be marked for replacement: {error}"
            ));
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

    async fn remove_records(&self, records: &Records, report: &mut PruneReport) -> Result<()> {
        for run in records.superseded() {
            if let Err(error) = self
                .destination
                .put(&record_name((run, Kind::Cancellation)), Bytes::new())
                .await
            {
                report.notes.push(format!(
                    "the files of the interrupted backup {run} are kept until the next prune: {error}"
                ));
            }
        }
        // This listing follows the cancellations, so a run's records become obsolete only if its cancellation exists.
        // They are deleted before the old snapshots, because a start record without its snapshot is a running backup.
        let mut obsolete = self.records().await?.obsolete();
        obsolete.extend(report.removed.iter().map(|snapshot| (snapshot.id, Kind::Snapshot)));
        for record @ (_, kind) in obsolete {
            assert_ne!(
                kind,
                Kind::Cancellation,
                "a cancelled backup may still write its snapshot"
            );
            self.destination.delete(&record_name(record)).await?;
        }
        Ok(())
    }

    async fn list_roots(&self) -> Result<(Records, Usages)> {
        for _ in 0..ATTEMPTS_MAX {
            let records = self.records().await?;
            if let Some(usages) = self.read_roots(&records).await? {
                return Ok((records, usages));
            }
        }
        Err(self.busy())
    }

    /// The files that the roots use; `None` if a root has been removed, because an unlisted record may have replaced it.
    async fn read_roots(&self, records: &Records) -> Result<Option<Usages>> {
        let mut usages = Usages::new();
        // The records of running backups change soonest, so they are read first.
        for root in records.roots().into_iter().rev() {
            let Some(content) = self.listed_record(root).await? else {
                return Ok(None);
            };
            content.map_err(|detail| unreadable(&detail))?.merge_usages(&mut usages);
        }
        Ok(Some(usages))
    }
}

/// The records that would remain after [`Repository::remove_records`].
fn predict(records: &Records, removed: &[Summary]) -> Records {
    let (obsolete, mut runs) = (records.obsolete(), records.superseded());
    runs.extend(removed.iter().map(|snapshot| snapshot.id));
    Records::from_iter(records.select(|run, kind| !runs.contains(&run) && !obsolete.contains(&(run, kind))))
}

/// The names and sizes of the files to delete.
fn garbage(inventory: &Inventory, records: &Records, usages: &Usages, newest: RunId) -> Vec<(String, u64)> {
    let mut garbage = Vec::new();
    for (area, files) in &inventory.areas {
        let unused = files
            .iter()
            .filter(|(file, _)| records.is_garbage(file.run, usages.contains_key(*file)));
        garbage.extend(unused.map(|(file, size)| (file.name(area), *size)));
    }
    for (run, name, size) in &inventory.temporary {
        // A later run may be writing its start record.
        if run.sequence <= newest.sequence && records.is_garbage(*run, false) {
            garbage.push((name.clone(), *size));
        }
    }
    garbage
}
