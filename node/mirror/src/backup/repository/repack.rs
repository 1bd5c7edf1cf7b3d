//! Frees the mostly unused packs of a full destination, which no backup can do while its new data does not fit.
//!
//! Each round is an ordinary backup run whose source is the newest snapshot. Its snapshot has the same contents and time, so the
//! prune that follows deletes the original, and with it the packs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use trellis_spec::backup::Kind;

use super::compaction::sparse;
use super::names::{CATALOGUE, FileId, PACKS, RETIRED};
use super::{Extent, PruneReport, Repository, Retention, Run, RunId, Snapshot, Summary};
use crate::backup::entry::{Record, StoredVersion};
use crate::error::{Error, Result};

/// The field in the details of a start record that distinguishes such a run from a backup.
const MARKER: &str = "is_repack";

impl Repository {
    /// Continues a prune if the destination `was_full`, or if an earlier repack was interrupted. Adds the results to the report.
    pub(super) async fn repack(
        &self,
        retention: Retention,
        was_full: bool,
        dry_run: bool,
        report: &mut PruneReport,
    ) -> Result<()> {
        let Some(original) = report.kept.last().map(|newest| newest.id) else {
            return Ok(());
        };
        if !was_full && !self.later_runs(original).await?.values().any(|is_repack| *is_repack) {
            return Ok(());
        }
        // If the destination keeps deleted files, the copies would only use up the remaining space.
        if self.destination.versioning_note().await.is_some() {
            return Ok(());
        }
        if dry_run {
            let count = self.select_packs(&report.kept, u64::MAX).await?.len();
            let note =
                format!("a prune would also rewrite the newest snapshot, to free mostly unused packs (packs: {count})");
            report.notes.extend((count > 0).then_some(note));
            return Ok(());
        }
        let mut copy = None;
        let result = self.run_rounds(retention, report, &mut copy).await;
        let describe =
            |id| format!("to free mostly unused packs, the snapshot {original} was rewritten; its ID is now {id}");
        report.notes.extend(copy.map(describe));
        result
    }

    /// Each round can move more data, into the space that the previous ones have freed. Sets `copy` to the last new snapshot.
    async fn run_rounds(&self, retention: Retention, report: &mut PruneReport, copy: &mut Option<RunId>) -> Result<()> {
        let mut free_bytes = report.bytes;
        while report.problems.is_empty() {
            // The rest of the space is left for the segments and the snapshot.
            let packs = self.select_packs(&report.kept, free_bytes - free_bytes / 4).await?;
            let Some(base) = report.kept.last().filter(|_| !packs.is_empty()).map(|newest| newest.id) else {
                break;
            };
            let result = Box::pin(self.replace_packs(base, &packs)).await;
            if let Ok(Some(summary)) = &result {
                *copy = Some(summary.id);
            }
            // This also deletes the files of a run that has not fitted.
            let (pruned, _) = self.prune_once(retention, false).await?;
            report.files += pruned.files;
            report.bytes += pruned.bytes;
            (report.kept, report.notes, report.problems) = (pruned.kept, pruned.notes, pruned.problems);
            let Some(summary) = result? else { break };
            if report.kept.iter().any(|kept| kept.id == base) || pruned.bytes <= summary.added_bytes {
                break;
            }
            free_bytes += pruned.bytes - summary.added_bytes;
        }
        Ok(())
    }

    /// The sparse packs that only the newest snapshot uses: the smallest, and more while their used bytes are within a limit.
    async fn select_packs(&self, kept: &[Summary], max_bytes: u64) -> Result<BTreeSet<FileId>> {
        let Some((newest, older)) = kept.split_last() else {
            return Ok(BTreeSet::new());
        };
        let mut usages = self.snapshot(newest.id).await?.usages();
        for summary in older {
            let shared = self.snapshot(summary.id).await?.usages();
            usages.retain(|file, _| !shared.contains_key(file));
        }
        let mut packs = sparse(&usages, &self.inventory(&[CATALOGUE, PACKS, RETIRED]).await?);
        packs.sort_by_key(|pack| usages[pack].bytes);
        let mut total_bytes = 0;
        let fits = |(index, pack): &(usize, FileId)| {
            total_bytes += u64::from(usages[pack].bytes);
            *index == 0 || total_bytes <= max_bytes
        };
        Ok(packs
            .into_iter()
            .enumerate()
            .take_while(fits)
            .map(|(_, pack)| pack)
            .collect())
    }

    /// Writes a copy of the snapshot `base` that does not use these packs. Returns `None` if it does not fit, or if a backup
    /// may be running.
    async fn replace_packs(&self, base: RunId, packs: &BTreeSet<FileId>) -> Result<Option<Summary>> {
        if !self.is_last_backup(base).await? {
            return Ok(None);
        }
        let (run, bases) = match self.start_with(&json!({ MARKER: true })).await {
            Err(Error::Full(_)) => return Ok(None),
            started => started?,
        };
        let result = match bases.snapshot.filter(|snapshot| snapshot.summary.id == base) {
            Some(snapshot) => self.write_copy(&run, snapshot, packs).await,
            None => Ok(None),
        };
        if !matches!(result, Ok(Some(_))) {
            run.end().await;
        }
        if run.is_full() { Ok(None) } else { result }
    }

    async fn write_copy(&self, run: &Run, mut snapshot: Snapshot, packs: &BTreeSet<FileId>) -> Result<Option<Summary>> {
        // Versions with equal content share their extents, and must keep doing so.
        let mut moved = BTreeMap::new();
        for segment in &mut snapshot.segments {
            if !segment.files().any(|file| packs.contains(&file)) {
                continue;
            }
            assert_eq!(segment.label.kind, StoredVersion::KIND, "only objects have bodies");
            let mut versions: Vec<StoredVersion> = self.entries(segment).await?;
            for version in &mut versions {
                let annotations = version
                    .annotations
                    .values_mut()
                    .flat_map(|annotation| &mut annotation.body);
                let extents: Vec<&mut Extent> = version.body.iter_mut().chain(annotations).collect();
                for extent in extents.into_iter().filter(|extent| packs.contains(&extent.0)) {
                    let address = (extent.0, extent.1, extent.2);
                    *extent = match moved.get(&address) {
                        Some(copy) => *copy,
                        None => run.copy_extent(*extent).await?,
                    };
                    moved.insert(address, *extent);
                }
            }
            let extents: Vec<Extent> = versions.iter().flat_map(Record::extents).collect();
            *segment = run.segment(segment.label.clone(), &versions, &extents).await?;
        }
        // The copy has old contents, so it must not take the place of a backup that has started meanwhile. One that starts
        // after this check follows it in the order of runs.
        if !self.is_last_backup(snapshot.summary.id).await? {
            return Ok(None);
        }
        run.finish(snapshot).await.map(Some)
    }

    /// Whether `base` is the newest snapshot, and no later backup may be running. Another repack has nothing new, so it does not
    /// matter which of the two supersedes the other.
    async fn is_last_backup(&self, base: RunId) -> Result<bool> {
        // A backup that finishes in between shows in the second listing.
        let has_only_repacks = self.later_runs(base).await?.values().all(|is_repack| *is_repack);
        Ok(has_only_repacks && self.records().await?.snapshots().last() == Some(&base))
    }

    /// The runs after `base` that may still be active, and whether each is known to be a repack.
    async fn later_runs(&self, base: RunId) -> Result<BTreeMap<RunId, bool>> {
        let endings = self.endings().await?;
        let records = self.records().await?;
        let may_be_running = |run| records.is_unfinished(run) && !endings.contains(run);
        let mut runs = BTreeMap::new();
        for record @ (run, _) in records.select(|run, kind| run > base && kind == Kind::Start && may_be_running(run)) {
            let start = self.listed_record(record).await?.and_then(|content| content.ok());
            runs.insert(run, start.is_some_and(|start| start.details[MARKER] == true));
        }
        Ok(runs)
    }
}
