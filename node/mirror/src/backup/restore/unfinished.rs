//! Keeps the rerun of an unfinished restore from switching to another snapshot.
//!
//! A backup that runs in between takes a snapshot of the partly restored store. A restore of that one would find nothing
//! missing, and report success.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Restore, Selector};
use crate::backup::repository::Address;
use crate::backup::{Backup, Journal, Mark, RunId};
use crate::error::{Error, Result};
use crate::loss::Loss;
use crate::profile::Profile;
use crate::xml::format_time;

/// Where a restore writes.
#[derive(Clone, Copy)]
pub enum Place<'a> {
    Store(&'a Profile),
    Directory(&'a Path),
}

/// The snapshots of the unfinished restores of one repository and scope into one place.
pub struct Unfinished {
    journal: Journal,
    /// The snapshots of earlier runs, and that of this one.
    earlier: Vec<RunId>,
    current: RunId,
}

/// The same path however a directory is named, and whether or not it has been created yet.
fn resolve(directory: &Path) -> PathBuf {
    let in_parent = || Some(directory.parent()?.canonicalize().ok()?.join(directory.file_name()?));
    let resolved = directory.canonicalize().ok().or_else(in_parent);
    resolved.unwrap_or_else(|| directory.to_owned())
}

impl Backup {
    /// Fails if a restore of the same scope into this place is unfinished, and has used another snapshot, unless the
    /// selector is an ID.
    pub async fn check_unfinished(
        &self,
        restore: &Restore,
        selector: &Selector,
        place: Place<'_>,
    ) -> Result<Unfinished> {
        // The address counts instead of the repository's ID, so that the exchange of a rotating disk is noticed too.
        let repository = match (&self.address, &self.location) {
            (Address::Bucket { prefix, .. }, Some((endpoint, bucket))) => {
                format!("{}/{bucket}/{prefix}", endpoint.authority)
            }
            (Address::Directory(path), _) => resolve(path).display().to_string(),
            (address, None) => address.to_string(),
        };
        let target = match place {
            Place::Store(profile) => profile.s3_endpoint().authority.to_string(),
            Place::Directory(path) => resolve(path).display().to_string(),
        };
        let bucket = restore.scope.bucket.as_deref().unwrap_or_default();
        let path = restore.scope.prefix.trim_end_matches('/');
        let identity = format!("{repository:?} {target:?} {bucket}/{path}");
        let journal = Journal::open(Arc::clone(&self.session), &identity);
        let earlier: Vec<RunId> = journal.snapshots().into_iter().flat_map(RunId::try_from).collect();
        let current = restore.summary.id;

        if !matches!(selector, Selector::Id(_))
            && let Some(other) = earlier.iter().find(|other| **other != current)
        {
            let list = self.repository.snapshots_with_damage().await?;
            let switch = format!(
                "--at {current} to restore the snapshot of {}, which may lack the objects that are still missing",
                format_time(restore.summary.time_ms)
            );
            let choices = match list.snapshots.iter().find(|summary| summary.id == *other) {
                Some(_) if list.damaged.contains(other) => {
                    format!(", which is damaged; add {switch}, or --at {other} to try the damaged one again")
                }
                Some(summary) => {
                    format!(" of {}; add --at {other} to continue it, or {switch}", format_time(summary.time_ms))
                }
                None => format!(
                    ", which was pruned, is unreadable, or is on another disk; choose another one from `trellis backup \
                     snapshots`, or add {switch}"
                ),
            };
            return Err(Error::Other(format!(
                "nothing was restored, because an unfinished run of this restore used the snapshot {other}{choices}"
            )));
        }
        Ok(Unfinished { journal, earlier, current })
    }
}

impl Unfinished {
    /// Records the snapshot of this run. It must precede the first write.
    pub fn start(&self) {
        self.journal.insert(Mark::Snapshot(&self.current.to_string()));
    }

    /// Keeps the snapshot that a rerun must use, if there is one. `has_failed` means an error that the report omits.
    pub fn end(self, backup: &Backup, has_failed: bool) {
        let report = backup.report();
        // A conflict leaves nothing missing, and is the lasting result of a restore that does not overwrite.
        let has_gaps = report.losses.iter().any(|loss| !loss.accepted && loss.name != Loss::Conflicts);
        if !has_failed && !has_gaps && report.failure_count == 0 {
            return self.journal.close();
        }
        // A run that has failed at once, as with a mistyped key, leaves the state of the earlier ones.
        let counts = report.counts;
        let was_stopped = backup.session.stop.is_cancelled();
        let has_started = was_stopped || counts.versions + counts.unchanged + counts.items > 0;
        let is_kept = |run: &RunId| if has_started { *run == self.current } else { self.earlier.contains(run) };
        for run in self.earlier.iter().chain([&self.current]).filter(|run| !is_kept(run)) {
            self.journal.remove(Mark::Snapshot(&run.to_string()));
        }
        if self.journal.snapshots().is_empty() {
            self.journal.close();
        }
    }
}
