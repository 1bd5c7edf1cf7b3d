//! Finds the missing and corrupt files of a repository, and the snapshots that they affect.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use serde::Serialize;
use trellis_spec::backup::Kind;

use super::format::Usages;
use super::inventory::Inventory;
use super::names::{CATALOGUE, FileId, PACKS, RETIRED, record_name};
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
    pub notes: Vec<String>,
}

/// A damaged file, and the snapshots and buckets that use it.
#[derive(Debug, Default, Serialize)]
pub struct Problem {
    pub detail: String,
    pub snapshots: BTreeSet<RunId>,
    pub buckets: BTreeSet<String>,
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
        let (mut report, mut usages) = (CheckReport::default(), Usages::new());
        if let Err(error) = self.require_header() {
            report.problems.push(Problem::new(error.to_string(), None));
        }
        for run in self.records().await?.snapshots() {
            match self.listed_record((run, Kind::Snapshot)).await? {
                Some(Ok(snapshot)) => snapshot.merge_usages(&mut usages),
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
        if report.snapshots == 0 {
            report.notes.push("the repository has no snapshots".to_owned());
        }
        report.files = usages.len() as u64;
        let inventory = self.inventory(&[CATALOGUE, PACKS, RETIRED]).await?;
        for run in self.lost_runs(&inventory).await? {
            let path = self.destination.path(&record_name((run, Kind::Snapshot)));
            let detail = format!("{path} is missing; replace that file from a copy, or run `trellis backup create`");
            report.problems.push(Problem::new(detail, Some(run)));
        }
        let mut damaged = BTreeMap::new();
        usages.retain(|file, usage| {
            let Some(defect) = inventory.defect(*file, *usage) else {
                return true;
            };
            let detail = self.destination.damage(&file.name(usage.area()), defect).to_string();
            damaged.insert(*file, Problem::new(detail, None));
            false
        });

        self.sample(&mut usages, &inventory, read_percent);
        self.start_progress(usages.len());
        let reads = stream::iter(usages)
            .map(|(file, usage)| async move { (file, usage, self.read(&file.name(usage.area())).await.map(drop)) });
        let mut reads = reads.buffer_unordered(READS_MAX);
        while let Some((file, usage, result)) = reads.next().await {
            damaged.extend(
                split_damage(result)?
                    .err()
                    .map(|detail| (file, Problem::new(detail, None))),
            );
            report.bytes_read += inventory.size(usage.area(), file).unwrap_or(0);
            self.destination.session.progress().done += 1;
        }

        if !damaged.is_empty() {
            self.attribute(&mut damaged).await?;
        }
        if !damaged.is_empty() {
            let files = damaged.keys().copied().collect();
            report.notes.push(match self.retire_damaged(files, &inventory).await {
                Ok(()) => self.advice(&damaged).await?,
                Err(error) => format!("new snapshots may use the damaged files, which could not be marked: {error}"),
            });
        }
        report.problems.extend(damaged.into_values());
        Ok(report)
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

    /// Removes the packs that are not to be read. Retired packs remain, so that known corruption is reported again.
    fn sample(&self, usages: &mut Usages, inventory: &Inventory, percent: u8) {
        let packs = usages
            .iter()
            .filter(|(file, usage)| usage.is_pack && !inventory.is_retired(**file));
        let mut packs: Vec<FileId> = packs.map(|(file, _)| *file).collect();
        packs.sort_by_cached_key(|_| self.env().random_u64());
        for pack in packs.iter().skip((packs.len() * usize::from(percent)).div_ceil(100)) {
            usages.remove(pack);
        }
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
