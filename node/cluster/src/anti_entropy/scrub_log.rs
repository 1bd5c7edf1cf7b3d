//! How far the scrub came, across restarts: to read a large disk takes longer than many a node runs.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_spec::row::BlockName;
use trellis_storage::{Change, Room};

use crate::common::keyspace::{CellsError, SCRUB};
use crate::replica::Replica;
use crate::wire::{decode, encode};

/// What is remembered. Times are microseconds by this node's clock.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubLog {
    /// The pass that is under way.
    pub pass: Option<PassSoFar>,
    /// The last one that is over.
    pub(super) last_ended_us: Option<u64>,
    /// Every block was read and compared with its name since then, when this was written.
    pub all_read_since_us: Option<u64>,
}

/// A pass over all blocks, in the order of their names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassSoFar {
    pub(super) began_us: u64,
    /// The last one that was read.
    pub after: Option<BlockName>,
    /// How many could not be.
    pub(super) unread: u64,
}

impl Replica {
    /// What is remembered; nothing if it cannot be read: then a pass begins again.
    pub fn scrub_log(&self) -> ScrubLog {
        let read = || -> Result<Option<ScrubLog>, CellsError> {
            let row = self.cells().rows.get(SCRUB)?.value;
            Ok(row.map(|row| decode(&row)).transpose()?)
        };
        read().ok().flatten().unwrap_or_default()
    }

    /// Remembers this. A crash may take the last of it back, and then some blocks are read twice.
    pub(super) fn note_scrub(&self, log: &ScrubLog) {
        let batch = vec![(Bytes::from_static(SCRUB), Change::Put(encode(log)))];
        if let Err(error) = self.cells().rows.apply_within(batch, Room::Upkeep) {
            tracing::warn!(%error, "cannot persist scrub progress; the scrub will start over after a restart");
        }
    }
}
