//! [Trace](super) records of [tombstone purging](crate::tombstone): the reports, the decisions, the purged rows and the
//! watermarks.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::flaw::Rules;
use crate::layout::{LayoutVersion, Partition, View};
use crate::quorum::{NodeId, ReplicaSets};
use crate::row::RowKey;
use crate::stamp::Stamp;
use crate::tombstone::{Reports, SyncActivity};

/// The state on the basis of which a replica reports tombstones or purges them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeContext {
    /// The view of the request.
    pub view: View,
    /// The log position of the last change to the node's knowledge of layouts.
    pub known_at: u64,
    /// Whether a sync was in progress.
    pub syncs: SyncActivity,
}

/// The record of a replica reporting the ballots of rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportStep {
    /// The partition of the rows.
    pub partition: Partition,
    /// The layout at which the node entered the partition.
    pub entered: LayoutVersion,
    /// The state that allowed the report.
    pub grounds: PurgeContext,
    /// The reported ballot of each row.
    pub held: Vec<(RowKey, Stamp)>,
}

/// The record of the garbage collector deciding from the reports which tombstones to purge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeDecisionStep {
    /// The partition of the rows.
    pub partition: Partition,
    /// The view of the reports.
    pub view: View,
    /// The replicas under that view.
    pub sets: ReplicaSets,
    /// The decision for each row.
    pub rows: Vec<PurgeDecision>,
}

/// The decision whether to purge the tombstone of one row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeDecision {
    /// The row's key.
    pub key: RowKey,
    /// The ballot of its tombstone.
    pub tombstone: Stamp,
    /// The ballot that each replica reported.
    pub reports: Vec<(NodeId, Stamp)>,
    /// Whether the tombstone is to be purged.
    pub goes: bool,
}

impl PurgeDecision {
    /// Decides from the replicas' reports whether the tombstone of a row may be purged.
    pub fn decide<R: Rules>(sets: &ReplicaSets, key: RowKey, tombstone: Stamp, reports: Vec<(NodeId, Stamp)>) -> Self {
        let mut collected = Reports::new(sets.clone());
        reports.iter().for_each(|(from, ballot)| collected.insert(*from, *ballot));
        PurgeDecision { key, tombstone, goes: collected.allow::<R>(tombstone), reports }
    }
}

/// The record of a replica purging the tombstone of a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgedRow {
    /// The partition of the row.
    pub partition: Partition,
    /// The layout at which the node entered the partition.
    pub entered: LayoutVersion,
    /// The state that allowed the purge.
    pub grounds: PurgeContext,
    /// The row's key.
    pub key: RowKey,
    /// The ballot of the tombstone.
    pub tombstone: Stamp,
    /// The partition's purge watermark after the purge.
    pub watermark: Stamp,
    /// The log position at which the change was written.
    pub position: u64,
}

/// The record of a sync raising the purge watermark to that of its sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaisedWatermark {
    /// The partition.
    pub partition: Partition,
    /// The layout at which the node entered the partition.
    pub entered: LayoutVersion,
    /// The new purge watermark.
    pub watermark: Stamp,
    /// The log position at which the change was written.
    pub position: u64,
}
