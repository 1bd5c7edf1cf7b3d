//! Turning the partitions' preferred sets into a placement that fits the nodes' capacities.
//!
//! Each partition starts on its cheapest legal set, which overloads some nodes. Replicas are then moved one at a time
//! from an overloaded node to one with free capacity, always along a path of minimum cost. This is the successive
//! shortest path algorithm for minimum-cost flows (Ahuja, Magnanti and Orlin, *Network Flows*, section 9.7) on the
//! exchange graph. Its invariant is that no placement with the same load on every node has fewer moves. If an
//! overloaded node has no path, the nodes without a path form the bottleneck. No graph library is used, because
//! `petgraph` has no minimum-cost flow and the exchange graph is small.
//!
//! A *move* is a replica on a node that did not hold its partition before. [`super::problem`] defines legal sets.

use alloc::vec::Vec;

use super::exchange::ExchangeGraph;
use super::problem::{Constraints, Mobility, Node, Problem};
use super::rendezvous::score;

/// A placement in which no node is overloaded.
pub(super) struct Solution {
    pub(super) sets: Vec<Vec<usize>>,
    /// For each node, the number of moves that would be saved if it had capacity for one more replica.
    pub(super) prices: Vec<i64>,
}

/// A set of nodes that together hold at least `replicas` replicas in every placement.
pub(super) struct Bottleneck {
    pub(super) nodes: Vec<usize>,
    pub(super) replicas: u64,
}

impl Bottleneck {
    pub(super) fn of_all(problem: &Problem, sets: &[Vec<usize>]) -> Self {
        Bottleneck {
            nodes: (0..problem.nodes.len()).collect(),
            replicas: sets.iter().map(|set| set.len() as u64).sum(),
        }
    }

    /// The nodes that cannot hold every partition at this size. They still form a bottleneck: omitting a node that can
    /// hold every partition lowers the required replicas by at most as much as it lowers the capacity.
    pub(super) fn limiting_nodes(&self, problem: &Problem, size: u64) -> Vec<usize> {
        let is_limiting = |node: &usize| problem.max_load(*node, size) < problem.partitions.len() as u64;
        self.nodes.iter().copied().filter(is_limiting).collect()
    }
}

/// Returns the set that each partition would have if no node were ever full. It prefers the current replicas, and then
/// the nodes that weighted rendezvous hashing ranks best, which spreads partitions in proportion to capacity.
pub(super) fn preferred(problem: &Problem) -> Vec<Vec<usize>> {
    let partitions = (0..).zip(&problem.partitions);
    partitions.map(|(partition, constraints)| preferred_set(problem, partition, constraints)).collect()
}

fn preferred_set(problem: &Problem, partition: u32, constraints: &Constraints) -> Vec<usize> {
    let rank = |node: usize| {
        let Node { id, capacity_bytes, .. } = problem.nodes[node];
        (constraints.is_new_to(node), score(partition, id, capacity_bytes))
    };
    match constraints.mobility {
        Mobility::Fixed => constraints.before.clone(),
        Mobility::Movable => problem.cheapest(constraints, rank).expect("a movable partition has a legal set"),
    }
}

/// Returns the placement with the fewest moves for this partition size, or the bottleneck that rules the size out.
pub(super) fn repair(problem: &Problem, start: &[Vec<usize>], size: u64) -> Result<Solution, Bottleneck> {
    let mut graph = ExchangeGraph::new(problem, start.to_vec(), size);
    loop {
        let routes = graph.routes();
        let mut overloaded = (0..problem.nodes.len()).filter(|node| graph.is_overloaded(*node));
        let Some(node) = overloaded.next() else {
            return Ok(Solution { prices: graph.prices(), sets: graph.sets });
        };
        if graph.is_unreachable(&routes[node]) {
            let nodes: Vec<usize> =
                (0..problem.nodes.len()).filter(|node| graph.is_unreachable(&routes[*node])).collect();
            let replicas = nodes.iter().map(|node| graph.load[*node]).sum();
            return Err(Bottleneck { nodes, replicas });
        }
        graph.follow(&routes, node);
    }
}
