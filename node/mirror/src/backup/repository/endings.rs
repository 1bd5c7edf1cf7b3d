//! The runs that have recorded their own end without a snapshot.
//!
//! The next run resumes from their checkpoints, so a prune keeps their files unless the destination is full.

use std::collections::BTreeMap;

use super::names::{Ending, RECORDS, RunId, parse_ending};
use super::{Records, Repository};
use crate::error::Result;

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

    /// The last run that has failed for lack of space.
    pub(super) fn last_full(&self) -> Option<RunId> {
        let (run, _) = self.0.iter().rfind(|(_, ending)| **ending == Ending::Full)?;
        Some(*run)
    }
}

impl Repository {
    pub(super) async fn endings(&self) -> Result<Endings> {
        let files = self.destination.list(RECORDS).await?;
        Ok(Endings(files.iter().filter_map(|(name, _)| parse_ending(name)).collect()))
    }
}
