//! The inputs of the decision.

use alloc::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Timers;
use crate::layout::{AnnouncementSet, Knowledge, LayoutVersion, Partition};
use crate::quorum::NodeId;

/// A node's report on itself and on its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// Its timers.
    pub timers: Timers,
    /// The members to which it is connected.
    pub connected: BTreeSet<NodeId>,
    /// Whether it serves requests. If not, it counts towards no majority.
    pub is_serving: bool,
    /// Whether it has yet to [reconcile](crate::recovery) its buckets after a forced layout.
    pub is_reconciling: bool,
    /// The space of the disk for its rows. `None` unless all its disks accept writes and their space is known.
    pub row_disk: Option<DiskSpace>,
    /// The total space of the disks for its blocks. `None` if the disk for its rows also holds the blocks.
    pub block_disks: Option<DiskSpace>,
    /// The sizes of the partitions that it has counted, in bytes.
    pub partition_bytes: BTreeMap<Partition, u64>,
}

/// The size and the usage of one or more file systems.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpace {
    /// The size, in bytes.
    pub size_bytes: u64,
    /// The space that is available for new data, in bytes.
    pub free_bytes: u64,
}

/// Everything that [`decide`](super::decide) depends on.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// The time for which a node must be offline or online before its role changes, in milliseconds.
    pub period_ms: u64,
    /// The time until which an operator has suspended healing, in microseconds since the Unix epoch.
    pub hold_until_us: u64,
    /// The [date](crate::date) by which deadlines are due. A wrong clock cannot advance it, and so cannot end a hold.
    pub due_us: u64,
    /// The known layouts.
    pub knowledge: Knowledge,
    /// The known announcements of completed syncs.
    pub announcements: AnnouncementSet,
    /// When each layout was elected, if that is known, in milliseconds since the Unix epoch.
    pub elected_ms: BTreeMap<LayoutVersion, u64>,
    /// The observations of the reachable members, including the deciding node.
    pub observations: BTreeMap<NodeId, Observation>,
    /// The members that have been revoked.
    pub revoked: BTreeSet<NodeId>,
}

impl Evidence {
    /// Whether a node has replied.
    pub(super) fn is_online(&self, node: NodeId) -> bool {
        self.observations.contains_key(&node)
    }

    /// The observation of a node that is online and serves requests.
    pub(super) fn serving(&self, node: NodeId) -> Option<&Observation> {
        let observation = self.observations.get(&node);
        observation.filter(|observation| observation.is_serving)
    }

    /// The largest count of each partition that any node has counted.
    pub fn partition_bytes(&self) -> BTreeMap<Partition, u64> {
        let mut largest = BTreeMap::new();
        let observations = self.observations.values();
        for (partition, bytes) in observations.flat_map(|observation| &observation.partition_bytes) {
            let entry = largest.entry(*partition).or_insert(0);
            *entry = u64::max(*entry, *bytes);
        }
        largest
    }
}
