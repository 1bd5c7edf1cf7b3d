//! The persistent progress of the scrub. A pass over a large disk can take longer than a node's uptime.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_spec::row::BlockName;
use trellis_storage::{Change, SpaceClass, WalkPosition};

use crate::common::keyspace::SCRUB;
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

/// A pass in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassProgress {
    /// When the pass started.
    pub(super) began_us: u64,
    /// The last block that was read by an earlier release, which visits blocks in the order of their hashes. This
    /// version leaves it empty, so such a release starts the pass over.
    pub after: Option<BlockName>,
    /// The number of read failures.
    pub(super) read_failures: u64,
}

/// The point at which a pass continues. It is stored after the [`ScrubLog`], where earlier releases ignore it. The
/// default is the start of a pass.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ResumePoint {
    /// The first segment of the commit log that has not been verified.
    pub log_segment: u64,
    pub is_log_finished: bool,
    pub blocks: WalkPosition,
    /// The number of blocks before that position.
    pub blocks_done: u64,
}

impl ScrubLog {
    /// The stored progress. If it cannot be read, the default is returned, which starts a new pass.
    pub(super) fn load(replica: &Replica) -> (ScrubLog, ResumePoint) {
        let row = replica.cells().rows.get(SCRUB).ok().and_then(|row| row.value);
        let row = row.unwrap_or_default();
        decode(&row).unwrap_or_else(|_| (decode(&row).unwrap_or_default(), ResumePoint::default()))
    }

    /// The stored progress and the last log segment of its compaction, if one is due.
    pub(super) fn load_compaction(replica: &Replica) -> Option<(ScrubLog, u64)> {
        let row = replica.cells().rows.get(SCRUB).ok()?.value?;
        let (log, _, last_segment): (ScrubLog, ResumePoint, Option<u64>) = decode(&row).ok()?;
        Some((log, last_segment?))
    }

    /// Stores the progress without waiting for the disk. After a crash, some blocks may therefore be read twice.
    ///
    /// `compaction` is the last log segment of a compaction that is due. It comes last, where earlier releases ignore it.
    pub(super) fn store(&self, point: &ResumePoint, compaction: Option<u64>, replica: &Replica) {
        let batch = vec![(Bytes::from_static(SCRUB), Change::Put(encode(&(self, point, compaction))))];
        if let Err(error) = replica.cells().rows.apply_within(batch, SpaceClass::Upkeep) {
            tracing::warn!(%error, "cannot persist scrub progress; the scrub will start over after a restart");
        }
    }
}
