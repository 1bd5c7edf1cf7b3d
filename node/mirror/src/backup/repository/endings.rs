//! The runs that have recorded their own end without a snapshot.
//!
//! The next run resumes from their checkpoints, so a prune keeps their files unless the destination is full.

use std::collections::BTreeMap;

use super::names::{Ending, RECORDS, RunId, parse_ending};
use super::{Records, Repository};
use crate::error::Result;

/// The number of runs for which a full destination is remembered.
const FULL_MEMORY_RUNS: u32 = 30;

#[derive(Default)]
pub(super) struct Endings(pub(super) BTreeMap<RunId, Ending>);

impl Endings {
    pub(super) fn contains(&self, run: RunId) -> bool {
        self.0.contains_key(&run)
    }

    /// Whether the newest run has failed for lack of space.
    pub(super) fn is_full(&self, records: &Records) -> bool {
        let newest = records.select(|_, _| true).pop().map(|(run, _)| run);
        let last = self.0.last_key_value();
        last.is_some_and(|(run, ending)| *ending == Ending::Full && Some(*run) >= newest)
    }

    /// Whether a run has failed for lack of space, at most [`FULL_MEMORY_RUNS`] before the newest snapshot.
    pub(super) fn was_recently_full(&self, newest: Option<RunId>) -> bool {
        (self.0.iter()).any(|(&run, &ending)| is_recent_shortage(run, ending, newest))
    }

    /// The endings that the newest snapshot has made irrelevant.
    pub(super) fn obsolete(&self, newest: Option<RunId>) -> Vec<(RunId, Ending)> {
        let is_obsolete = |&(run, ending): &_| Some(run) < newest && !is_recent_shortage(run, ending, newest);
        self.0.clone().into_iter().filter(is_obsolete).collect()
    }
}

fn is_recent_shortage(run: RunId, ending: Ending, newest: Option<RunId>) -> bool {
    let later_runs = newest.map_or(0, |newest| newest.sequence.saturating_sub(run.sequence));
    ending == Ending::Full && later_runs <= FULL_MEMORY_RUNS
}

impl Repository {
    pub(super) async fn endings(&self) -> Result<Endings> {
        let files = self.destination.list(RECORDS).await?;
        Ok(Endings(
            files.iter().filter_map(|(name, _)| parse_ending(name)).collect(),
        ))
    }
}
