//! [Trace](super) records of a node's [knowledge](Knowledge) of layouts.
//!
//! Changes are rare, so all are recorded, and replay has the node's knowledge at every step.

use serde::{Deserialize, Serialize};

use crate::layout::{AnnouncementSet, Knowledge, LayoutDelta, LayoutUpdate, LayoutVersion, Partition};

/// A snapshot of a node's knowledge of layouts. It is recorded when the process starts, at the start of each later part
/// of the trace, and after each gap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutsKnown {
    /// The log position of the last change; zero if that was before the process started.
    pub at: u64,
    /// The layouts, and which of them are active.
    pub knowledge: Knowledge,
    /// The nodes that have announced that they are synced.
    pub heard: AnnouncementSet,
}

/// The record of a node receiving new information about layouts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutsStep {
    /// The update that the node received, without the parts that it already had.
    pub told: LayoutUpdate,
    /// The resulting change to the node's knowledge.
    pub news: LayoutDelta,
    /// The log position at which the change was written.
    pub written_at: u64,
}

/// The record of a node deciding to delete its copy of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClearedStep {
    /// The partition.
    pub partition: Partition,
    /// The deleted rows are those stored after the node entered the partition at this layout. `None` if block
    /// references are deleted instead.
    pub entered: Option<LayoutVersion>,
    /// The log position of the last change to the node's knowledge of layouts.
    pub known_at: u64,
    /// For blocks, the partition's [cleared version](crate::block::retains_blocks).
    #[serde(default)]
    pub cleared: LayoutVersion,
}
