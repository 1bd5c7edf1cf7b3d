//! A validated and indexed placement problem, which `repair` solves and `check` verifies.
//!
//! A partition can be placed on any r allowed nodes that span at least k zones. These *legal sets* are the bases of a
//! matroid. Let S and T be legal, and let a be in S but not in T; then some b in T can replace a. If S without a still
//! spans k zones, any b in T but not in S will do. Otherwise it spans k - 1 zones, and T, which spans k, has a node in
//! another zone.
//!
//! A [zone limit](super::zone_limit) applies only if k is the number of all zones, so each zone then holds between one
//! replica and the limit. This is still a matroid. If T has a node outside S in the zone of a, that node replaces a.
//! Otherwise S has more nodes there than T, so at least two, and fewer than T in another zone, which can take one more.
//! The limit of an erasure code applies for any k. The legal sets are then those that a flow of r units can reach, if k
//! units must pass through distinct zones and no zone passes more than the limit. Such sets also form a matroid.
//!
//! The solver relies on two consequences (Edmonds 1971): the greedy algorithm finds a legal set of minimum weight
//! ([`Problem::cheapest`]), and a set that no single exchange improves is optimal.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::requirements::{
    AssignError, CAPACITY_MAX_BYTES, History, NODES_MAX, NodeSpec, PARTITIONS_MAX, Requirements, Role, ZoneRedundancy,
};
use crate::layout::table::Partition;
use crate::quorum::NodeId;

/// A placement problem in which storage nodes and partitions are identified by their indices. Other nodes are omitted.
#[derive(Debug)]
pub(super) struct Problem {
    pub(super) nodes: Vec<Node>,
    pub(super) partitions: Vec<Constraints>,
    pub(super) replicas: usize,
    pub(super) zones: usize,
    /// The maximum number of a partition's replicas in one zone.
    zone_limit: Option<usize>,
}

/// A storage node.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) zone: usize,
    pub(super) capacity_bytes: u64,
}

/// The current replicas of one partition, and the limits on where it can be placed.
#[derive(Debug)]
pub(super) struct Constraints {
    /// The current replicas, excluding those that are no longer storage nodes.
    pub(super) before: Vec<usize>,
    barred: Vec<usize>,
    pub(super) mobility: Mobility,
}

/// Whether a partition can move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mobility {
    /// The partition can be placed on any legal set.
    Movable,
    /// The partition stays on its current nodes.
    Fixed,
}

impl Problem {
    pub(super) fn new(
        requirements: &Requirements,
        history: &History,
        zone_limit: Option<usize>,
    ) -> Result<Self, AssignError> {
        if !requirements.partitions.is_power_of_two() || requirements.partitions > PARTITIONS_MAX {
            return Err(AssignError::Partitions(requirements.partitions));
        }
        let before = history.previous.len();
        let now = requirements.partitions;
        if before != 0 && before != now as usize {
            return Err(AssignError::PartitionsChanged { before, now });
        }
        let nodes = storage_nodes(&requirements.nodes)?;
        let (replicas, zones) = replicas_and_zones(requirements, &nodes)?;
        let mut problem = Problem { partitions: Vec::new(), nodes, replicas, zones, zone_limit };
        // Every number below `PARTITIONS_MAX` fits in a `u16`.
        for partition in (0..now).map(|number| Partition(number as u16)) {
            let constraints = problem.constraints(history, partition)?;
            problem.partitions.push(constraints);
        }
        Ok(problem)
    }

    fn constraints(&self, history: &History, partition: Partition) -> Result<Constraints, AssignError> {
        let previous = history.previous.get(usize::from(partition.0)).map_or(&[][..], Vec::as_slice);
        let mut constraints = Constraints {
            before: self.indices(previous),
            barred: history.barred.get(&partition).map_or_else(Vec::new, |nodes| self.indices(nodes)),
            mobility: Mobility::Movable,
        };
        let is_stuck = !constraints.barred.is_empty() && self.cheapest(&constraints, |_| 0).is_none();
        if is_stuck || history.pinned.contains(&partition) {
            if previous.is_empty() || constraints.before.len() != previous.len() {
                return Err(AssignError::Stuck(partition));
            }
            constraints.mobility = Mobility::Fixed;
        }
        Ok(constraints)
    }

    /// Returns the legal set of minimum weight in ascending order, or `None` if there is no legal set. Ties go to the
    /// node with the lower index.
    pub(super) fn cheapest<W: Ord>(
        &self,
        constraints: &Constraints,
        weight: impl Fn(usize) -> W,
    ) -> Option<Vec<usize>> {
        let mut nodes: Vec<usize> = (0..self.nodes.len()).filter(|node| constraints.allows(*node)).collect();
        nodes.sort_by_cached_key(|node| weight(*node));
        let mut chosen = Vec::new();
        let mut zones = Vec::new();
        for node in nodes {
            let zone = self.nodes[node].zone;
            let is_new = !zones.contains(&zone);
            let zones_missing = self.zones.saturating_sub(zones.len() + usize::from(is_new));
            if chosen.len() + 1 + zones_missing <= self.replicas && self.zone_admits(chosen.iter(), node) {
                chosen.push(node);
                zones.extend(is_new.then_some(zone));
            }
        }
        chosen.sort();
        (chosen.len() == self.replicas).then_some(chosen)
    }

    /// Whether the partition's `set` remains legal if `from` is replaced by `to`.
    pub(super) fn may_exchange(&self, constraints: &Constraints, set: &[usize], from: usize, to: usize) -> bool {
        if constraints.mobility == Mobility::Fixed
            || !set.contains(&from)
            || set.contains(&to)
            || !constraints.allows(to)
        {
            return false;
        }
        let others = set.iter().filter(|node| **node != from);
        self.zone_admits(others.clone(), to) && self.zones_of(others.chain([&to])) >= self.zones
    }

    /// Whether the zone of `node` stays within the limit if the node is added to `others`.
    pub(super) fn zone_admits<'a>(&self, others: impl Iterator<Item = &'a usize>, node: usize) -> bool {
        let neighbours = others.filter(|other| self.nodes[**other].zone == self.nodes[node].zone);
        self.zone_limit.is_none_or(|limit| neighbours.count() < limit)
    }

    /// The number of distinct zones of these nodes.
    pub(super) fn zones_of<'a>(&self, nodes: impl Iterator<Item = &'a usize> + Clone) -> usize {
        let zone = |node: &usize| self.nodes[*node].zone;
        let is_first =
            |(index, node): &(usize, &usize)| !nodes.clone().take(*index).any(|other| zone(other) == zone(node));
        nodes.clone().enumerate().filter(is_first).count()
    }

    /// The number of partitions of `size` bytes that the node can hold.
    pub(super) fn max_load(&self, node: usize, size: u64) -> u64 {
        (self.nodes[node].capacity_bytes / size).min(self.partitions.len() as u64)
    }

    /// The largest partition size at which the nodes can hold this number of replicas, or `None` if even one byte is
    /// too large.
    pub(super) fn largest_size(&self, nodes: &[usize], replicas: u64) -> Option<u64> {
        let fits = |size: u64| nodes.iter().map(|node| self.max_load(*node, size)).sum::<u64>() >= replicas;
        let mut fitting = 0;
        let mut failing = u64::MAX;
        while failing - fitting > 1 {
            let middle = fitting + (failing - fitting) / 2;
            if fits(middle) {
                fitting = middle;
            } else {
                failing = middle;
            }
        }
        (fitting > 0).then_some(fitting)
    }

    /// The distinct indices of these nodes in ascending order, skipping those that are not storage nodes.
    pub(super) fn indices<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeId>) -> Vec<usize> {
        let index = |node: &NodeId| self.nodes.binary_search_by_key(node, |node| node.id).ok();
        let indices: BTreeSet<usize> = nodes.into_iter().filter_map(index).collect();
        indices.into_iter().collect()
    }

    pub(super) fn node_ids(&self, indices: &[usize]) -> Vec<NodeId> {
        indices.iter().map(|index| self.nodes[*index].id).collect()
    }

    /// The partitions that must stay on their current nodes.
    pub(super) fn fixed_partitions(&self) -> BTreeSet<Partition> {
        let partitions = (0..).map(Partition).zip(&self.partitions);
        let fixed = partitions.filter(|(_, constraints)| constraints.mobility == Mobility::Fixed);
        fixed.map(|(partition, _)| partition).collect()
    }
}

impl Constraints {
    pub(super) fn allows(&self, node: usize) -> bool {
        !self.barred.contains(&node)
    }

    /// Whether placing a replica on the node requires a move.
    pub(super) fn is_new_to(&self, node: usize) -> bool {
        !self.before.contains(&node)
    }
}

/// Validates the nodes, and returns the storage nodes in order of ID. Zones are numbered in order of name.
fn storage_nodes(specs: &[NodeSpec]) -> Result<Vec<Node>, AssignError> {
    if specs.len() > NODES_MAX {
        return Err(AssignError::TooManyNodes(specs.len()));
    }
    let mut specs: Vec<&NodeSpec> = specs.iter().collect();
    specs.sort_by_key(|spec| spec.node);
    if let Some(pair) = specs.windows(2).find(|pair| pair[0].node == pair[1].node) {
        return Err(AssignError::NamedTwice(pair[0].node));
    }
    let mut zone_names: Vec<&str> = specs.iter().map(|spec| spec.zone.as_str()).collect();
    zone_names.sort();
    let mut nodes = Vec::new();
    let mut total = 0_u64;
    for spec in specs {
        let capacity_bytes = match spec.role {
            Role::Gateway | Role::Absent { .. } => continue,
            Role::Storage { capacity_bytes: 0 } => return Err(AssignError::NoCapacity(spec.node)),
            Role::Storage { capacity_bytes } => capacity_bytes,
        };
        total = total.saturating_add(capacity_bytes);
        nodes.push(Node {
            id: spec.node,
            zone: zone_names.partition_point(|name| *name < spec.zone.as_str()),
            capacity_bytes,
        });
    }
    if total > CAPACITY_MAX_BYTES {
        return Err(AssignError::CapacityTooLarge);
    }
    Ok(nodes)
}

/// Validates and returns the number of replicas and the minimum number of zones per partition.
fn replicas_and_zones(requirements: &Requirements, nodes: &[Node]) -> Result<(usize, usize), AssignError> {
    let replication_factor = requirements.replication_factor;
    let replicas = usize::from(replication_factor);
    if replicas == 0 {
        return Err(AssignError::NoReplicas);
    }
    if nodes.len() < replicas {
        return Err(AssignError::TooFewNodes { storage_nodes: nodes.len(), replication_factor });
    }
    let zones = nodes.iter().map(|node| node.zone).collect::<BTreeSet<_>>().len();
    let required_zones = match requirements.redundancy {
        ZoneRedundancy::Maximum => zones.min(replicas),
        ZoneRedundancy::AtLeast(zones) if zones == 0 || zones > replication_factor => {
            return Err(AssignError::Redundancy { zones, replication_factor });
        }
        ZoneRedundancy::AtLeast(zones) => usize::from(zones),
    };
    if zones < required_zones {
        return Err(AssignError::TooFewZones { zones, wanted: required_zones });
    }
    Ok((replicas, required_zones))
}
