//! A summary of what a placement would change, for an operator to review.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::requirements::{History, NodeSpec};
use super::{Placement, Requirements};
use crate::layout::table::Partition;
use crate::quorum::NodeId;

/// The differences between the current placement and a proposed one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Plan {
    /// The current maximum size of a partition, in bytes. It is zero for a new cluster.
    pub partition_bytes_before: u64,
    /// The proposed maximum size of a partition, in bytes. A node stores up to this size times its number of replicas.
    pub partition_bytes_after: u64,
    /// The current usable capacity, in bytes before replication. It is zero for a new cluster.
    pub usable_bytes_before: u64,
    /// The proposed usable capacity, in bytes before replication.
    pub usable_bytes_after: u64,
    /// The number of replicas that must be copied to a node that does not hold the partition.
    pub moves: u64,
    /// The total size of these replicas, if every partition has its current maximum size.
    pub bytes_to_move_at_most: u64,
    /// The partitions that had to stay on their current nodes.
    pub left: BTreeSet<Partition>,
    /// The change for each node in either placement.
    pub nodes: BTreeMap<NodeId, NodeChange>,
    /// The change for each zone in either placement, summed over its nodes.
    pub zones: BTreeMap<String, Change>,
}

/// The change for one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeChange {
    /// The node's zone. If the zone changes, this is the new one.
    pub zone: String,
    /// The node's capacity and replica counts.
    pub change: Change,
}

/// The capacity and replica counts of a node or zone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Change {
    /// The capacity after the change, in bytes. It is zero for a gateway, an absent node and a removed node.
    pub capacity_bytes: u64,
    /// The number of replicas before the change.
    pub before: u64,
    /// The number of replicas after the change.
    pub after: u64,
    /// The number of replicas that are added.
    pub gains: u64,
    /// The number of replicas that are removed.
    pub loses: u64,
}

impl Plan {
    /// Compares `placement`, which was computed for `requirements`, with the previous placement on `nodes_before`.
    pub fn new(
        nodes_before: &[NodeSpec],
        history: &History,
        requirements: &Requirements,
        placement: &Placement,
    ) -> Self {
        let mut nodes: BTreeMap<NodeId, NodeChange> = BTreeMap::new();
        for (spec, capacity_bytes) in without_capacity(nodes_before).chain(with_capacity(&requirements.nodes)) {
            let node = nodes.entry(spec.node).or_default();
            node.zone.clone_from(&spec.zone);
            node.change.capacity_bytes = capacity_bytes;
        }
        let previous = &history.previous;
        let replicas = &placement.replicas;
        count(&mut nodes, pairs(previous), |change| change.before += 1);
        count(&mut nodes, pairs(replicas), |change| change.after += 1);
        count(&mut nodes, &pairs(replicas) - &pairs(previous), |change| change.gains += 1);
        count(&mut nodes, &pairs(previous) - &pairs(replicas), |change| change.loses += 1);
        let moves = nodes.values().map(|node| node.change.gains).sum();
        let size_before = largest_size(nodes_before, previous);
        Plan {
            partition_bytes_before: size_before,
            partition_bytes_after: placement.proof.partition_bytes,
            usable_bytes_before: size_before.saturating_mul(previous.len() as u64),
            usable_bytes_after: placement.usable_bytes(),
            moves,
            bytes_to_move_at_most: size_before.saturating_mul(moves),
            left: placement.proof.left.clone(),
            zones: by_zone(nodes_before, &nodes),
            nodes,
        }
    }
}

/// The maximum partition size that this placement allows on these nodes, or zero if it is empty.
fn largest_size(specs: &[NodeSpec], replicas: &[Vec<NodeId>]) -> u64 {
    let capacity: BTreeMap<NodeId, u64> = with_capacity(specs).map(|(spec, bytes)| (spec.node, bytes)).collect();
    let mut load: BTreeMap<NodeId, u64> = BTreeMap::new();
    replicas.iter().flatten().for_each(|node| *load.entry(*node).or_default() += 1);
    let size = |(node, load): (&NodeId, &u64)| capacity.get(node).map_or(0, |bytes| bytes / load);
    load.iter().map(size).min().unwrap_or(0)
}

fn with_capacity(specs: &[NodeSpec]) -> impl Iterator<Item = (&NodeSpec, u64)> {
    specs.iter().map(|spec| (spec, spec.role.capacity_bytes()))
}

fn without_capacity(specs: &[NodeSpec]) -> impl Iterator<Item = (&NodeSpec, u64)> {
    specs.iter().map(|spec| (spec, 0))
}

fn pairs(replicas: &[Vec<NodeId>]) -> BTreeSet<(usize, NodeId)> {
    let partitions = replicas.iter().enumerate();
    partitions.flat_map(|(partition, nodes)| nodes.iter().map(move |node| (partition, *node))).collect()
}

fn count(nodes: &mut BTreeMap<NodeId, NodeChange>, pairs: BTreeSet<(usize, NodeId)>, change: impl Fn(&mut Change)) {
    for (_, node) in pairs {
        change(&mut nodes.entry(node).or_default().change);
    }
}

/// Sums the changes by zone. A node can change its zone, so its previous and removed replicas count in its old zone.
fn by_zone(nodes_before: &[NodeSpec], nodes: &BTreeMap<NodeId, NodeChange>) -> BTreeMap<String, Change> {
    let zone_before: BTreeMap<NodeId, &String> = nodes_before.iter().map(|spec| (spec.node, &spec.zone)).collect();
    let mut zones: BTreeMap<String, Change> = BTreeMap::new();
    for (node, NodeChange { zone, change }) in nodes {
        let new_zone = zones.entry(zone.clone()).or_default();
        new_zone.capacity_bytes = new_zone.capacity_bytes.saturating_add(change.capacity_bytes);
        new_zone.after += change.after;
        new_zone.gains += change.gains;
        let old_zone = zones.entry(zone_before.get(node).copied().unwrap_or(zone).clone()).or_default();
        old_zone.before += change.before;
        old_zone.loses += change.loses;
    }
    zones
}
