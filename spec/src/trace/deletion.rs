//! The [trace](super) record of a [bucket deletion](crate::gate).

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Record, RecordsInput, Run};
use crate::gate::{Deletion, DeletionInput, DeletionStep};
use crate::row::BucketId;

/// The record of one bucket deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionRun {
    /// The bucket.
    pub bucket: BucketId,
    /// Each input, with the action that it produced. The list can end at any point.
    pub events: Vec<(DeletionInput, DeletionStep)>,
}

impl Run<Deletion> for DeletionRun {
    fn record(self, _: &Deletion) -> Record {
        Record::Deletion(self)
    }
}

impl RecordsInput<Deletion, DeletionInput> for DeletionRun {
    type Heard = DeletionInput;

    fn receive(&mut self, input: &DeletionInput) -> DeletionInput {
        *input
    }

    fn note(&mut self, recorded: DeletionInput, output: &DeletionStep) {
        self.events.push((recorded, *output));
    }
}
