//! Whether what is stored would fit, so that no layout is decided in which nodes fill up: it could not be taken back.
//!
//! What a node would hold in all is compared with what it offers. Single partitions tell nothing, for they are not alike:
//! all rows of a bucket, with the small objects in them, lie in one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_cluster::folder::NodeName;
use trellis_spec::layout::{Layout, Member, Partition};
use trellis_spec::quorum::NodeId;

use super::draft::Draft;
use super::stock::Stock;

/// Whether the stored data fits in a layout, based on the latest counts. An uncounted row or block partition is assumed
/// to have the average size of the counted partitions of its kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "CapacityCheck"))]
pub struct Room {
    /// The nodes whose capacity would be exceeded.
    pub too_small: Vec<TooSmall>,
    /// The total amount by which nodes currently exceed their capacity.
    pub lacking_bytes_now: u64,
    /// The number of row and block partitions that have not been counted yet.
    pub uncounted: u64,
    /// Whether at least one row partition and one block partition have been counted, which the estimate requires.
    pub is_known: bool,
}

/// A node whose capacity would be exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "CapacityShortfall"))]
pub struct TooSmall {
    /// The node ID.
    pub id: NodeName,
    /// The amount by which the data would exceed the capacity.
    pub lacking_bytes: u64,
}

/// Why a layout must not be decided: nodes might fill up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoRoom {
    /// There would be less room than now, and nobody has counted yet what is stored.
    Uncounted,
    /// Nodes would have to hold more than they offer.
    TooSmall {
        /// How much more, in all.
        lacking_bytes: u64,
        /// The nodes.
        nodes: Vec<NodeName>,
        /// Partitions of rows and of blocks whose size is a guess.
        uncounted: u64,
    },
}

impl Room {
    /// What it is like in the layout `next`, after the newest one, where there is so much of everything.
    pub fn of(newest: &Layout, next: &Layout, stock: &Stock) -> Self {
        let rows = stock.average(next.row_partitions());
        let blocks = stock.average(next.block_partitions());
        let size = |partition: Partition| {
            let guess = if next.is_of_blocks(partition) { blocks } else { rows };
            stock.bytes(partition).or(guess).unwrap_or(0)
        };
        let uncounted = next.partitions().filter(|partition| stock.bytes(*partition).is_none());
        Room {
            too_small: too_small(next, size),
            lacking_bytes_now: lacking(&too_small(newest, size)),
            uncounted: uncounted.count() as u64,
            is_known: rows.is_some() && blocks.is_some(),
        }
    }
}

/// Nodes that hold more than they offer, where partitions are of these sizes.
fn too_small(layout: &Layout, size: impl Fn(Partition) -> u64) -> Vec<TooSmall> {
    let mut held: BTreeMap<NodeId, u64> = BTreeMap::new();
    for partition in layout.partitions() {
        for node in layout.replicas(partition) {
            let bytes = held.entry(node).or_default();
            *bytes = bytes.saturating_add(size(partition));
        }
    }
    let lacks = |member: &Member| {
        let lacking_bytes = held.get(&member.id)?.saturating_sub(member.role.capacity_bytes());
        (lacking_bytes > 0).then(|| TooSmall {
            id: NodeName::of(member),
            lacking_bytes,
        })
    };
    layout.members.iter().filter_map(lacks).collect()
}

fn lacking(nodes: &[TooSmall]) -> u64 {
    nodes
        .iter()
        .fold(0, |sum: u64, node| sum.saturating_add(node.lacking_bytes))
}

impl Draft {
    /// Whether it may be decided: not if nodes would lack more room than now. Where they would lack less, it may be what is
    /// done about it.
    pub fn fits(&self, stock: &Stock) -> Result<(), NoRoom> {
        let room = Room::of(&self.newest, &self.next, stock);
        if !room.is_known && self.plan.usable_bytes_after < self.plan.usable_bytes_before {
            return Err(NoRoom::Uncounted);
        }
        let lacking_bytes = lacking(&room.too_small);
        if lacking_bytes <= room.lacking_bytes_now {
            return Ok(());
        }
        Err(NoRoom::TooSmall {
            lacking_bytes,
            nodes: room.too_small.iter().map(|node| node.id).collect(),
            uncounted: room.uncounted,
        })
    }
}
