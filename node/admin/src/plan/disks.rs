//! Compares the data that a layout moves with the real free space of the nodes that receive it.
//!
//! The limit is that of [automatic re-replication](trellis_spec::healing). Partitions that a node loses are not
//! subtracted, because it keeps them until the migration has finished.

use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_cluster::{DiskContents, DiskReport, DiskState};
use trellis_spec::healing::USED_PERCENT_MAX;

use super::draft::Draft;
use super::footprint::Footprint;
use super::sizes::PartitionSizes;

/// Whether the data to copy fits in the free disk space of the nodes that receive it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DiskCheck {
    /// The disks that would be at least 85% full. Other files and reserved space count as used.
    pub low: Vec<LowDisk>,
    /// The nodes that receive data, but have not reported their free space.
    pub unknown: Vec<NodeName>,
}

/// The data directory of a node, or all its block directories together, if a migration would leave little space there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LowDisk {
    /// The node ID.
    pub id: NodeName,
    /// The kind of directory.
    pub holds: DiskContents,
    /// The estimated amount of data to copy there. It does not fit if it exceeds `free_bytes`.
    pub needed_bytes: u64,
    /// The current free space, excluding the reserve.
    pub free_bytes: u64,
}

impl LowDisk {
    /// Whether the data exceeds the free space.
    pub fn overflows(&self) -> bool {
        self.needed_bytes > self.free_bytes
    }
}

impl DiskCheck {
    /// Checks the disks of every node that gains partitions in the draft.
    pub(crate) fn of(draft: &Draft, sizes: &PartitionSizes) -> Self {
        let mut check = DiskCheck::default();
        let size = sizes.estimator(&draft.next);
        let footprint = Footprint::new(&draft.newest, &draft.next, sizes);
        for member in draft.receivers() {
            let id = NodeName::of(member);
            let disks = sizes.disks(member.id);
            let is_unmeasured = |disk: &DiskReport| disk.state == DiskState::InUse && disk.free_bytes.is_none();
            if disks.is_empty() || disks.iter().any(is_unmeasured) {
                check.unknown.push(id);
                continue;
            }
            let has_block_disks = disks.iter().any(|disk| disk.holds == DiskContents::Blocks);
            let destination = |partition| {
                if has_block_disks && draft.next.is_block_partition(partition) {
                    DiskContents::Blocks
                } else {
                    DiskContents::Data
                }
            };
            for holds in [DiskContents::Data, DiskContents::Blocks] {
                let missing = draft.missing(member.id, sizes).filter(|partition| destination(*partition) == holds);
                let needed_bytes =
                    total(missing.map(|partition| footprint.added(member.id, partition, size(partition))));
                let usable = disks.iter().filter(|disk| disk.holds == holds && disk.state == DiskState::InUse);
                let free_bytes = total(usable.clone().filter_map(|disk| disk.free_bytes));
                let margin_bytes = total(usable.filter_map(|disk| disk.size_bytes)) / 100 * (100 - USED_PERCENT_MAX);
                if needed_bytes > 0 && free_bytes.saturating_sub(needed_bytes) <= margin_bytes {
                    check.low.push(LowDisk { id, holds, needed_bytes, free_bytes });
                }
            }
        }
        check
    }

    /// Whether the data exceeds the free space of any disk.
    pub fn overflows(&self) -> bool {
        self.low.iter().any(LowDisk::overflows)
    }
}

fn total(bytes: impl Iterator<Item = u64>) -> u64 {
    bytes.fold(0, u64::saturating_add)
}
