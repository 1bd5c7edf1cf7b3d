//! The data that this node still has of partitions that it has left, and the reasons.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use trellis_locks::Mutex;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;

use crate::common::keyspace::PartitionEpoch;

/// Why a node still has data that it no longer serves. The default is that it has none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HandoverReport {
    /// Whether some data has not been checked yet, including marked blocks that the garbage collector has yet to delete.
    pub is_checking: bool,
    /// Whether some owner has not finished its sync.
    pub awaits_sync: bool,
    /// Whether some data is kept, because a forced layout may have lost it.
    pub is_retained: bool,
    /// The owners whose evidence is missing, because they are offline or fail.
    pub silent: BTreeSet<NodeId>,
    /// The number of block references, inline bodies and K2V values whose content the owners do not have intact.
    pub needed: u64,
    /// The number of rows and K2V values whose metadata the owners have lost.
    pub unidentified: u64,
    /// Describes the first of the needed or unidentified data.
    pub example: Option<String>,
    /// The error of the last check.
    pub error: Option<String>,
}

impl HandoverReport {
    /// Whether the node has handed over all its rows and blocks.
    pub fn is_complete(&self) -> bool {
        *self == HandoverReport::default()
    }

    /// The report about data that has not been checked.
    pub(crate) fn checking() -> Self {
        HandoverReport { is_checking: true, ..HandoverReport::default() }
    }

    pub(crate) fn add(&mut self, other: &HandoverReport) {
        self.is_checking |= other.is_checking;
        self.awaits_sync |= other.awaits_sync;
        self.is_retained |= other.is_retained;
        self.silent.extend(&other.silent);
        self.needed += other.needed;
        self.unidentified += other.unidentified;
        self.example = self.example.take().or_else(|| other.example.clone());
        self.error = self.error.take().or_else(|| other.error.clone());
    }
}

/// The state that the handover shares with the other jobs and with the status.
#[derive(Debug, Default)]
pub(crate) struct HandoverState {
    reports: Mutex<Reports>,
    /// The last count of each retained partition.
    pub retained: Mutex<BTreeMap<Partition, RetainedCount>>,
    /// Starts a round of the handover.
    pub wakeup: Notify,
}

/// The size of the block files that a partition keeps only because of a forced layout.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RetainedCount {
    pub bytes: u64,
    /// The newest layout at the time of the count; `None` if the partition has changed since.
    pub layout: Option<LayoutVersion>,
}

#[derive(Debug, Default)]
struct Reports {
    /// The newest layout under which the epochs were listed.
    layout: LayoutVersion,
    epochs: BTreeMap<PartitionEpoch, HandoverReport>,
    /// The members that were offline when the last pass found no quorum.
    offline: BTreeSet<NodeId>,
}

impl HandoverState {
    /// Replaces all reports.
    pub(crate) fn set_all(&self, layout: LayoutVersion, epochs: BTreeMap<PartitionEpoch, HandoverReport>) {
        let mut reports = self.reports.lock();
        reports.layout = layout;
        reports.epochs = epochs;
    }

    pub(crate) fn set(&self, epoch: PartitionEpoch, report: HandoverReport) {
        self.reports.lock().epochs.insert(epoch, report);
    }

    /// Records the members whose absence has prevented the last pass, if any.
    pub(crate) fn set_offline(&self, offline: BTreeSet<NodeId>) {
        self.reports.lock().offline = offline;
    }

    /// The sum of all reports. It is not complete unless the epochs were listed under the `newest` layout.
    pub(crate) fn report(&self, newest: LayoutVersion) -> HandoverReport {
        let reports = self.reports.lock();
        let mut total = HandoverReport { is_checking: reports.layout != newest, ..HandoverReport::default() };
        reports.epochs.values().for_each(|report| total.add(report));
        if total.is_checking && !reports.offline.is_empty() {
            total.is_checking = false;
            total.silent.extend(&reports.offline);
        }
        total
    }
}
