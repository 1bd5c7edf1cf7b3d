//! The persistent progress of the scrub. A pass over a large disk can take longer than a node's uptime.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_spec::row::BlockName;
use trellis_storage::{Change, SpaceClass};

use crate::common::keyspace::{CellsError, SCRUB};
use crate::replica::Replica;
use crate::wire::{decode, encode};

/// The stored progress. Times are in microseconds since the Unix epoch, by this node's clock.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubLog {
    /// The pass in progress.
    pub pass: Option<PassProgress>,
    /// When the last pass finished.
    pub(super) last_ended_us: Option<u64>,
    /// Every block has been verified since this time, as of the writing of this record.
    pub all_read_since_us: Option<u64>,
}

/// The progress of a pass, which visits all blocks in the order of their hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassProgress {
    /// When the pass started.
    pub(super) began_us: u64,
    /// The last block that was read.
    pub after: Option<BlockName>,
    /// The number of read failures.
    pub(super) read_failures: u64,
}

impl ScrubLog {
    /// The stored progress. If it cannot be read, the default is returned, which starts a new pass.
    pub fn load(replica: &Replica) -> ScrubLog {
        let read = || -> Result<Option<ScrubLog>, CellsError> {
            let row = replica.cells().rows.get(SCRUB)?.value;
            Ok(row.map(|row| decode(&row)).transpose()?)
        };
        read().ok().flatten().unwrap_or_default()
    }

    /// Stores the progress without waiting for the disk. After a crash, some blocks may therefore be read twice.
    pub(super) fn store(&self, replica: &Replica) {
        let batch = vec![(Bytes::from_static(SCRUB), Change::Put(encode(self)))];
        if let Err(error) = replica.cells().rows.apply_within(batch, SpaceClass::Upkeep) {
            tracing::warn!(%error, "cannot persist scrub progress; the scrub will start over after a restart");
        }
    }
}
