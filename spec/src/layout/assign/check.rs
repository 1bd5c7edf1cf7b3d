//! Verifying that a placement is valid and optimal, without solving the problem again.
//!
//! *The bottleneck proves that partitions cannot be larger.* With a price of one on each node of the bottleneck,
//! [`Problem::cheapest`] gives the minimum number of a partition's replicas on those nodes. If the sum over all
//! partitions exceeds what these nodes could hold if partitions were one byte larger, no placement of that size exists.
//!
//! *The prices prove that no placement has fewer moves.* Define a partition's cost on a set of nodes as its moves plus
//! the prices of those nodes. The total cost is the number of moves plus, for each node, its price times its load. In
//! this placement, every partition has its minimum cost, and every node with a price is full. In any other placement,
//! each partition costs at least as much and no load exceeds a full one, so there are at least as many moves.
//!
//! The prices are the dual solution of the linear program, and the check is complementary slackness. Such prices exist
//! for every optimal placement by Frank's weight-splitting theorem (*Journal of Algorithms* 2, 1981).
//!
//! A *move* is a replica that must be copied to a new node. The *bottleneck* and the *prices* are the two parts of the
//! placement's [`Proof`](super::Proof).

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::Placement;
use super::problem::{Constraints, Mobility, Problem};
use super::requirements::{AssignError, History, Requirements, zone_limit};
use crate::layout::table::Partition;
use crate::quorum::NodeId;

/// Proof that a placement is valid and optimal. Only [`check`] creates one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verified<'a> {
    placement: &'a Placement,
    moves: u64,
}

/// The reason why a placement is invalid, or not proven to be optimal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Violation {
    /// The requirements themselves are invalid or cannot be met.
    Demand(AssignError),
    /// The placement has this number of partitions, which is not the required one.
    Partitions(usize),
    /// The proof lists the wrong partitions as unchanged, or a partition that must stay unchanged has moved.
    Left,
    /// The partition's replicas are not the required number of distinct storage nodes in order of ID.
    Replicas(Partition),
    /// The partition is on a node that must not receive it during the current transition.
    Barred(Partition),
    /// The partition is in too few zones, or has too many replicas in one.
    Zones(Partition),
    /// The node is assigned more than its capacity.
    TooMuch(NodeId),
    /// The bottleneck does not prove that the partition size is maximal.
    Size,
    /// The moves are not proven to be minimal, because the partition has a cheaper set of nodes at the given prices.
    Moves(Partition),
    /// The moves are not proven to be minimal, because the node has a price but is not full.
    Price(NodeId),
}

impl<'a> Verified<'a> {
    /// The placement that was verified.
    pub fn placement(&self) -> &'a Placement {
        self.placement
    }

    /// The number of replicas that must be copied to a new node. No placement with the same partition size has fewer.
    pub fn moves(&self) -> u64 {
        self.moves
    }
}

/// Verifies that a placement is valid and optimal for these inputs of [`assign`](super::assign()).
///
/// A placement that is optimal without the [`zone_limit`] is accepted too. Initial layouts and those of earlier releases
/// have such placements.
pub fn check<'a>(
    requirements: &Requirements,
    history: &History,
    placement: &'a Placement,
) -> Result<Verified<'a>, Violation> {
    check_preferring(requirements, history, placement, zone_limit(requirements))
}

/// Verifies that a placement is optimal, either within `limit` replicas per zone or without a limit.
pub(in crate::layout) fn check_preferring<'a>(
    requirements: &Requirements,
    history: &History,
    placement: &'a Placement,
    limit: Option<usize>,
) -> Result<Verified<'a>, Violation> {
    let limited = limit.and_then(|limit| check_within(requirements, history, placement, Some(limit)).ok());
    limited.map_or_else(|| check_within(requirements, history, placement, None), Ok)
}

fn check_within<'a>(
    requirements: &Requirements,
    history: &History,
    placement: &'a Placement,
    limit: Option<usize>,
) -> Result<Verified<'a>, Violation> {
    let problem = Problem::new(requirements, history, limit).map_err(Violation::Demand)?;
    let sets = legal_sets(&problem, placement)?;
    let load = loads(&problem, &sets);
    let max_load = |node, size| problem.max_load(node, size);
    let size = placement.proof.partition_bytes;
    let fits = |node: &usize| size > 0 && load[*node] <= max_load(*node, size);
    if let Some(node) = (0..load.len()).find(|node| !fits(node)) {
        return Err(Violation::TooMuch(problem.nodes[node].id));
    }
    check_size_is_maximal(&problem, placement)?;
    let moves = check_moves_are_minimal(&problem, placement, &sets, |node| load[node] == max_load(node, size))?;
    Ok(Verified { placement, moves })
}

/// Returns the node indices of each partition, or an error if one of these sets is not legal.
fn legal_sets(problem: &Problem, placement: &Placement) -> Result<Vec<Vec<usize>>, Violation> {
    if placement.replicas.len() != problem.partitions.len() {
        return Err(Violation::Partitions(placement.replicas.len()));
    }
    if placement.proof.left != problem.fixed_partitions() {
        return Err(Violation::Left);
    }
    let sets = (0..).map(Partition).zip(&problem.partitions).zip(&placement.replicas);
    sets.map(|((partition, constraints), nodes)| legal_set(problem, constraints, partition, nodes)).collect()
}

fn legal_set(
    problem: &Problem,
    constraints: &Constraints,
    partition: Partition,
    nodes: &[NodeId],
) -> Result<Vec<usize>, Violation> {
    let set = problem.indices(nodes);
    let is_canonical = problem.node_ids(&set) == nodes;
    let is_within_limit = (0..set.len()).all(|index| problem.zone_admits(set[..index].iter(), set[index]));
    match constraints.mobility {
        Mobility::Fixed if is_canonical && set == constraints.before => Ok(set),
        Mobility::Fixed => Err(Violation::Left),
        Mobility::Movable if !is_canonical || set.len() != problem.replicas => Err(Violation::Replicas(partition)),
        Mobility::Movable if !set.iter().all(|node| constraints.allows(*node)) => Err(Violation::Barred(partition)),
        Mobility::Movable if problem.zones_of(set.iter()) < problem.zones => Err(Violation::Zones(partition)),
        Mobility::Movable if !is_within_limit => Err(Violation::Zones(partition)),
        Mobility::Movable => Ok(set),
    }
}

fn loads(problem: &Problem, sets: &[Vec<usize>]) -> Vec<u64> {
    let mut loads = vec![0; problem.nodes.len()];
    sets.iter().flatten().for_each(|node| loads[*node] += 1);
    loads
}

fn check_size_is_maximal(problem: &Problem, placement: &Placement) -> Result<(), Violation> {
    let bottleneck = problem.indices(&placement.proof.bottleneck);
    let max_load = |node: &usize| problem.max_load(*node, placement.proof.partition_bytes.saturating_add(1));
    if min_replicas(problem, &bottleneck) <= bottleneck.iter().map(max_load).sum() {
        return Err(Violation::Size);
    }
    Ok(())
}

fn check_moves_are_minimal(
    problem: &Problem,
    placement: &Placement,
    sets: &[Vec<usize>],
    is_full: impl Fn(usize) -> bool,
) -> Result<u64, Violation> {
    let price_of = |node: &NodeId| placement.proof.prices.get(node).map_or(0, |price| u64::from(*price));
    let prices: Vec<u64> = problem.nodes.iter().map(|node| price_of(&node.id)).collect();
    if let Some(node) = (0..prices.len()).find(|node| prices[*node] > 0 && !is_full(*node)) {
        return Err(Violation::Price(problem.nodes[node].id));
    }
    let mut moves = 0;
    for ((partition, constraints), set) in (0..).map(Partition).zip(&problem.partitions).zip(sets) {
        let cost = |node: usize| prices[node] + u64::from(constraints.is_new_to(node));
        if set.iter().map(|node| cost(*node)).sum::<u64>() > min_cost(problem, constraints, cost) {
            return Err(Violation::Moves(partition));
        }
        moves += set.iter().map(|node| u64::from(constraints.is_new_to(*node))).sum::<u64>();
    }
    Ok(moves)
}

/// The minimum total number of replicas that these nodes hold in any placement.
pub(super) fn min_replicas(problem: &Problem, nodes: &[usize]) -> u64 {
    let mut prices = vec![0; problem.nodes.len()];
    nodes.iter().for_each(|node| prices[*node] = 1);
    let min_cost = |constraints| min_cost(problem, constraints, |node| prices[node]);
    problem.partitions.iter().map(min_cost).sum()
}

/// The cost of the partition's cheapest set of nodes.
fn min_cost(problem: &Problem, constraints: &Constraints, cost: impl Fn(usize) -> u64) -> u64 {
    let cheapest = match constraints.mobility {
        Mobility::Fixed => None,
        Mobility::Movable => problem.cheapest(constraints, &cost),
    };
    let set = cheapest.as_ref().unwrap_or(&constraints.before);
    set.iter().map(|node| cost(*node)).sum()
}

impl core::error::Error for Violation {}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Violation::Demand(error) => write!(f, "the placement requirements cannot be met: {error}"),
            Violation::Partitions(partitions) => {
                write!(f, "the assignment has the wrong number of partitions ({partitions})")
            }
            Violation::Left => f.write_str("partitions that must stay unchanged were changed"),
            Violation::Replicas(partition) => write!(f, "partition {} has the wrong number of replicas", partition.0),
            Violation::Barred(partition) => {
                write!(f, "partition {} is assigned to a node that is not eligible for it", partition.0)
            }
            Violation::Zones(partition) => write!(f, "partition {} is in too few zones", partition.0),
            Violation::TooMuch(node) => write!(f, "node {:016x} is assigned more than its capacity", node.0),
            Violation::Size => f.write_str("the assignment does not prove that the partition size is maximal"),
            Violation::Moves(partition) => write!(f, "partition {} could be placed with fewer moves", partition.0),
            Violation::Price(node) => write!(f, "node {:016x} has a price, but is not full", node.0),
        }
    }
}
