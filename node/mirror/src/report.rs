//! The result and the progress of a run.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::loss::Loss;

/// The number of failures, of changes, and of examples of each loss, that a report keeps.
const FINDINGS_MAX: usize = 100;
/// The number of buckets that a note names.
const NAMED_BUCKETS_MAX: usize = 10;

/// The result of a run. In a dry run, the counts are those that a real run would have.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Report {
    /// Whether nothing failed, and every loss was accepted.
    pub complete: bool,
    pub dry_run: bool,
    pub duration_ms: u64,
    /// The source buckets of the run.
    pub buckets: Vec<String>,
    pub counts: Counts,
    /// The first changes to objects that the dry run of a restore has found.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<Finding>,
    pub losses: Vec<LossReport>,
    pub failure_count: u64,
    /// The first failures.
    pub failures: Vec<Finding>,
    /// Differences that are not losses, and limits of the run.
    pub notes: Vec<String>,
    /// All buckets of each note that concerns particular ones, by the note's text without their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub note_buckets: BTreeMap<String, BTreeSet<String>>,
}

/// The work of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// Buckets that were processed to the end.
    pub buckets: u64,
    /// Copied objects and versions.
    pub versions: u64,
    /// Copied delete markers.
    pub delete_markers: u64,
    /// The size of the copied objects and versions.
    pub bytes: u64,
    /// Existing versions whose tags, ACL, lock or annotations were updated.
    pub updated: u64,
    /// Versions and delete markers that the destination already had.
    pub unchanged: u64,
    /// Versions, delete markers and K2V items that were deleted from the destination.
    pub deleted: u64,
    /// Versions, delete markers and K2V items that only the destination has, and that were kept.
    pub extra: u64,
    /// Versions whose content was compared, and is equal.
    pub verified: u64,
    /// Copied K2V items.
    pub items: u64,
    /// Changed bucket settings.
    pub settings: u64,
}

/// All occurrences of one loss.
#[derive(Debug, Clone, Serialize)]
pub struct LossReport {
    pub name: Loss,
    pub accepted: bool,
    pub count: u64,
    pub description: &'static str,
    /// The first occurrences.
    pub examples: Vec<Finding>,
}

/// One loss, failure or change.
#[derive(Debug, Clone, Serialize)]
pub struct Finding {
    /// The source bucket; empty if the entire run is affected.
    pub bucket: String,
    /// The object key or the K2V partition key; `None` if the entire bucket is affected.
    pub key: Option<String>,
    pub detail: String,
}

impl Finding {
    pub(crate) fn new(bucket: &str, key: Option<&str>, detail: String) -> Finding {
        Finding { bucket: bucket.to_owned(), key: key.map(str::to_owned), detail }
    }
}

impl Report {
    pub(crate) fn add_loss(&mut self, loss: Loss, accepted: bool, finding: Finding) {
        let index = self.losses.partition_point(|existing| existing.name < loss);
        if self.losses.get(index).is_none_or(|existing| existing.name != loss) {
            let entry =
                LossReport { name: loss, accepted, count: 0, description: loss.description(), examples: Vec::new() };
            self.losses.insert(index, entry);
        }
        let entry = &mut self.losses[index];
        entry.count += 1;
        if entry.examples.len() < FINDINGS_MAX {
            entry.examples.push(finding);
        }
    }

    pub(crate) fn add_failure(&mut self, finding: Finding) {
        self.failure_count += 1;
        // The failure of a bucket or of the run usually explains the others, so it is always kept.
        if self.failures.len() < FINDINGS_MAX || finding.key.is_none() {
            self.failures.push(finding);
        }
    }

    pub(crate) fn add_change(&mut self, finding: Finding) {
        if self.changes.len() < FINDINGS_MAX {
            self.changes.push(finding);
        }
    }

    pub(crate) fn add_note(&mut self, note: &str) {
        if !self.notes.iter().any(|existing| existing == note) {
            self.notes.push(note.to_owned());
        }
    }

    /// Adds a bucket to a note, which appears once however many buckets it concerns.
    pub(crate) fn add_bucket_note(&mut self, note: &str, bucket: &str) {
        let buckets = self.note_buckets.entry(note.to_owned()).or_default();
        buckets.insert(bucket.to_owned());
        let names: Vec<&str> = buckets.iter().take(NAMED_BUCKETS_MAX).map(String::as_str).collect();
        let names = names.join(", ");
        let start = format!("{note} This concerns ");
        let text = match buckets.len() {
            1 => format!("{start}bucket {names}."),
            count @ ..=NAMED_BUCKETS_MAX => format!("{start}{count} buckets: {names}."),
            count => format!("{start}{count} buckets, which --json lists. The first are {names}."),
        };
        match self.notes.iter_mut().find(|existing| existing.starts_with(&start)) {
            Some(existing) => *existing = text,
            None => self.notes.push(text),
        }
    }
}

/// The progress within the current bucket.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    pub bucket: String,
    pub phase: Phase,
    /// The versions or items that this phase has listed or processed.
    pub done: u64,
    /// The number of versions in the source; 0 if the phase has no known end.
    pub total: u64,
    /// The bytes that the entire run has received.
    pub bytes: u64,
}

/// A step of the mirror of a bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Listing,
    Objects,
    Items,
    /// The check that precedes a backup.
    Check,
}
