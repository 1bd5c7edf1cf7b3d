//! The candidates whose last check has failed, such as new objects whose rows cannot be written back to a full replica.
//!
//! They can stay undecided for months, so their checks follow the rule for [retries](crate::inventory::retries).

use std::collections::BTreeSet;
use std::time::Duration;

use trellis_spec::row::VersionId;

use crate::inventory::retries::{Attempt, Backoff, Cause};

/// Limits the memory to a few megabytes. Further candidates are checked in every round.
const VERSIONS_MAX: usize = 1 << 17;

#[derive(Default)]
pub(super) struct Undecided {
    versions: BTreeSet<VersionId>,
    backoff: Option<Backoff>,
    /// The attempt of the current round, if that checks the versions again.
    retry: Option<Attempt>,
}

impl Undecided {
    pub(super) fn start_round(&mut self, attempt: impl FnOnce() -> Attempt) {
        let attempt = (!self.versions.is_empty()).then(attempt);
        self.retry = attempt.filter(|attempt| self.backoff.as_ref().is_none_or(|backoff| backoff.allows(attempt)));
    }

    /// Whether the current round skips this candidate.
    pub(super) fn is_deferred(&self, version: VersionId) -> bool {
        self.retry.is_none() && self.versions.contains(&version)
    }

    pub(super) fn record_failure(&mut self, version: VersionId) {
        let is_new = self.versions.len() < VERSIONS_MAX && self.versions.insert(version);
        // The cause of this failure may be a brief one.
        if let Some(backoff) = self.backoff.as_mut().filter(|_| is_new) {
            backoff.hasten();
        }
    }

    /// Records that a check has succeeded, or that something about the version has changed.
    pub(super) fn remove(&mut self, version: VersionId) {
        self.versions.remove(&version);
    }

    pub(super) fn end_round(&mut self, now: Duration) {
        if self.versions.is_empty() {
            self.backoff = None;
        } else if let Some(attempt) = self.retry.take() {
            self.backoff = Some(attempt.failed(self.backoff.as_ref(), Cause::Unknown, now));
        }
    }
}
