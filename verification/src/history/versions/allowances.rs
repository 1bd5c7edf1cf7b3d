//! Finds the [allowances](Allowance) on which the verdict about a versioned key depends.

use trellis_s3api::settings::versioning::Versioning;

use super::evidence::{Evidence, null_content};
use super::{Action, Content, Id, KeyHistory, Operation, Outcome, Source, rules};
use crate::allowances::Allowance;

/// The allowances that a valid history has used.
pub(super) fn used(evidence: &Evidence<'_>) -> Vec<Allowance> {
    let mut versions = evidence.versions.values();
    let uses = [
        (Allowance::FailedWriteTookEffect, versions.any(|version| version.acknowledged.is_none())),
        (Allowance::LateVersion, evidence.has_late_version()),
        (Allowance::WriteFromBeforeVersioning, evidence.has_late_null_version()),
        (Allowance::ReplacedSourceMissing, evidence.has_missed_null_source()),
        (Allowance::DeadlineByWrongClock, needs_clock_error(evidence.history)),
        (Allowance::RestoredTagsUnchecked, evidence.has_read_restored_version()),
        (Allowance::NullExpiryUnchecked, evidence.has_expirable_null_version()),
    ];
    let used = uses.into_iter().filter(|(_, is_used)| *is_used);
    used.map(|(allowance, _)| allowance).collect()
}

/// Whether the history would be invalid with correct clocks.
fn needs_clock_error(history: &KeyHistory) -> bool {
    if history.clock_error == 0 && !history.has_wrong_clocks {
        return false;
    }
    let with_correct_clocks = KeyHistory { clock_error: 0, has_wrong_clocks: false, ..history.clone() };
    !rules::violations(&Evidence::of(&with_correct_clocks)).is_empty()
}

impl Evidence<'_> {
    fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.history.operations.iter()
    }

    /// Whether a listing showed a newer version, but not yet one that no response had named.
    fn has_late_version(&self) -> bool {
        let mut unacknowledged = (self.versions.iter()).filter(|(_, version)| version.acknowledged.is_none());
        unacknowledged.any(|(stamp, version)| {
            let id = Id::Stamped(*stamp);
            self.operations().any(|listing| match (&listing.action, &listing.outcome) {
                (Action::ListVersions(window), Outcome::Versions(listed)) => {
                    window.contains(*stamp)
                        && listing.span.end < version.last_seen.0
                        && listed.iter().any(|(other, ..)| *other > id)
                        && listed.iter().all(|(other, ..)| *other != id)
                }
                _ => false,
            })
        })
    }

    /// Whether a failed upload became the null version only after the upload had ended, and another version existed.
    fn has_late_null_version(&self) -> bool {
        let Some(versioned_by) = self.versions.values().map(|version| version.created_by.0).min() else {
            return false;
        };
        self.writes().filter(|write| write.is_unknown()).any(|write| {
            let Action::Write(Source::Upload(etag, _), _, None | Some(Versioning::Unversioned)) = &write.action else {
                return false;
            };
            let content = Some(Content::Object(etag.clone()));
            let sightings = (self.operations()).filter(|read| null_content(read).is_some_and(|found| found == content));
            let last_seen = sightings.map(|read| read.span.start).max().unwrap_or(0);
            self.operations().any(|read| {
                let is_between = read.span.start > versioned_by.max(write.span.end) && read.span.end < last_seen;
                is_between && null_content(read).is_some_and(|found| found != content)
            })
        })
    }

    fn has_missed_null_source(&self) -> bool {
        self.operations().any(|restore| {
            matches!(restore.action, Action::Write(Source::Restore(Id::Null), ..))
                && restore.outcome == Outcome::Missing
                && !self.null.may_hold(restore.span, Option::is_none)
        })
    }

    fn has_read_restored_version(&self) -> bool {
        self.operations().any(|read| {
            let Outcome::Found(Id::Stamped(stamp), _, Some(_)) = read.outcome else {
                return false;
            };
            let write = self.versions[&stamp].acknowledged;
            write.is_some_and(|write| matches!(write.action, Action::Write(Source::Restore(_), ..)))
        })
    }

    fn has_expirable_null_version(&self) -> bool {
        let mut writes = self.writes();
        self.history.noncurrent_expiry.is_some()
            && writes.any(|write| matches!(write.outcome, Outcome::Written(Id::Null, _)))
    }
}
