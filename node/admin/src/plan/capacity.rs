//! Checks that the stored data fits in a layout. A layout that fills up nodes must not be committed, because it could
//! not be undone.
//!
//! The total that each node would store is compared with its capacity. The size of a single partition proves nothing,
//! because partitions are uneven: all rows of a shard (a range of a bucket's keys), including its small objects, are in
//! one partition.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_spec::layout::{Layout, Member, Partition};
use trellis_spec::quorum::NodeId;

use super::draft::Draft;
use super::footprint::Footprint;
use super::sizes::PartitionSizes;

/// Whether the stored data fits in a layout, based on the latest counts. An uncounted row or block partition is assumed
/// to have the average size of the counted partitions of its kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CapacityCheck {
    /// The nodes whose capacity would be exceeded.
    pub too_small: Vec<CapacityShortfall>,
    /// The total amount by which nodes currently exceed their capacity.
    pub lacking_bytes_now: u64,
    /// The number of row and block partitions that have not been counted yet.
    pub uncounted: u64,
    /// Whether at least one row partition and one block partition have been counted, which the estimate requires.
    pub is_known: bool,
}

/// A node whose capacity would be exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CapacityShortfall {
    /// The node ID.
    pub id: NodeName,
    /// The amount by which the data would exceed the capacity.
    pub lacking_bytes: u64,
}

/// The reason why a layout is rejected: nodes might run out of space.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CapacityError {
    /// The layout has less capacity than the current one or replaces its code, and the stored data has not been counted yet.
    Uncounted,
    /// Some nodes would exceed their capacity.
    TooSmall {
        /// The total amount by which they would exceed it.
        lacking_bytes: u64,
        /// The affected nodes.
        nodes: Vec<NodeName>,
        /// The number of row and block partitions whose size is an estimate.
        uncounted: u64,
    },
}

impl CapacityCheck {
    /// Checks the capacity of `next`, the successor of `newest`, given the sizes of the partitions.
    pub fn of(newest: &Layout, next: &Layout, sizes: &PartitionSizes) -> Self {
        let rows = sizes.average(next.row_partitions());
        let blocks = sizes.average(next.block_partitions());
        let size = sizes.estimator(next);
        let footprint = Footprint::new(newest, next, sizes);
        let uncounted = next.partitions().filter(|partition| sizes.bytes(*partition).is_none());
        CapacityCheck {
            too_small: shortfalls(next, |partition| footprint.stored(partition, size(partition))),
            lacking_bytes_now: total_shortfall(&shortfalls(newest, &size)),
            uncounted: uncounted.count() as u64,
            is_known: rows.is_some() && blocks.is_some(),
        }
    }
}

/// The nodes that exceed their capacity in a layout, given the size of each partition.
fn shortfalls(layout: &Layout, size: impl Fn(Partition) -> u64) -> Vec<CapacityShortfall> {
    let mut stored_bytes: BTreeMap<NodeId, u64> = BTreeMap::new();
    for partition in layout.partitions() {
        for node in layout.replicas(partition) {
            let bytes = stored_bytes.entry(node).or_default();
            *bytes = bytes.saturating_add(size(partition));
        }
    }
    let shortfall = |member: &Member| {
        let excess_bytes = stored_bytes.get(&member.id)?.saturating_sub(member.role.capacity_bytes());
        (excess_bytes > 0).then(|| CapacityShortfall { id: NodeName::of(member), lacking_bytes: excess_bytes })
    };
    // A witness has no capacity: only its free disk space is checked.
    let members = layout.members.iter().filter(|member| !member.is_witness());
    members.filter_map(shortfall).collect()
}

fn total_shortfall(nodes: &[CapacityShortfall]) -> u64 {
    nodes.iter().fold(0, |sum: u64, node| sum.saturating_add(node.lacking_bytes))
}

impl Draft {
    /// Fails if nodes would exceed their capacity by more than they do now. A smaller excess is accepted, because the
    /// layout may be the operator's remedy for it.
    pub fn fits(&self, sizes: &PartitionSizes) -> Result<(), CapacityError> {
        let check = CapacityCheck::of(&self.newest, &self.next, sizes);
        if !check.is_known && self.plan.usable_bytes_after < self.plan.usable_bytes_before {
            return Err(CapacityError::Uncounted);
        }
        let replaces_fragments = self.newest.code().is_some_and(|code| self.next.code() != Some(code));
        if replaces_fragments && sizes.average(self.next.block_partitions()).is_none() {
            return Err(CapacityError::Uncounted);
        }
        let excess_bytes = total_shortfall(&check.too_small);
        if excess_bytes <= check.lacking_bytes_now {
            return Ok(());
        }
        Err(CapacityError::TooSmall {
            lacking_bytes: excess_bytes,
            nodes: check.too_small.iter().map(|node| node.id).collect(),
            uncounted: check.uncounted,
        })
    }
}
