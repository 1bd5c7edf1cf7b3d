//! The exchange graph: which node can pass a replica to which, and at what cost.
//!
//! An *exchange* replaces one node in a partition's set so that the set stays valid. It adds a move, saves a move or
//! costs nothing. For each pair of nodes, the graph stores only the number of partitions that offer an exchange at each
//! cost. The partition itself is looked up when the exchange is made.
//!
//! A *move* is a replica on a node that did not hold its partition before. Sets of nodes are described in
//! [`super::problem`].

use alloc::vec;
use alloc::vec::Vec;
use core::iter::successors;

use super::problem::{Constraints, Problem};

/// A tentative placement, and the exchanges that are possible in it.
pub(super) struct ExchangeGraph<'a> {
    problem: &'a Problem,
    pub(super) sets: Vec<Vec<usize>>,
    pub(super) load: Vec<u64>,
    max_load: Vec<u64>,
    /// For each pair of nodes, the number of partitions that allow the exchange at a cost of -1, 0 and +1 moves.
    counts: Vec<[u32; 3]>,
    /// For each pair of nodes, the cost of the cheapest exchange. This is a compact cache of `counts` for the inner
    /// loop.
    cheapest: Vec<Option<i8>>,
}

/// The cheapest path from a node to one with free capacity. Ties go to the path with the fewest exchanges.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    moves: i64,
    exchanges: usize,
    next: usize,
}

impl<'a> ExchangeGraph<'a> {
    pub(super) fn new(problem: &'a Problem, sets: Vec<Vec<usize>>, size: u64) -> Self {
        let nodes = problem.nodes.len();
        let mut graph = ExchangeGraph {
            max_load: (0..nodes).map(|node| problem.max_load(node, size)).collect(),
            load: vec![0; nodes],
            counts: vec![[0; 3]; nodes * nodes],
            cheapest: vec![None; nodes * nodes],
            problem,
            sets,
        };
        graph.sets.iter().flatten().for_each(|node| graph.load[*node] += 1);
        (0..graph.sets.len()).for_each(|partition| graph.count(partition, |counts| *counts += 1));
        graph
    }

    pub(super) fn is_overloaded(&self, node: usize) -> bool {
        self.load[node] > self.max_load[node]
    }

    /// Returns each node's cheapest route to a node with free capacity. A node without one gets an
    /// [unreachable](Self::is_unreachable) route.
    pub(super) fn routes(&self) -> Vec<Route> {
        let nodes = self.load.len();
        let initial_route = |node| Route {
            moves: if self.load[node] < self.max_load[node] { 0 } else { self.infinite_cost() },
            exchanges: 0,
            next: node,
        };
        let mut routes: Vec<Route> = (0..nodes).map(initial_route).collect();
        self.relax_edges(|from, to, moves| {
            let route = Route { moves: moves + routes[to].moves, exchanges: routes[to].exchanges + 1, next: to };
            let is_better = (route.moves, route.exchanges) < (routes[from].moves, routes[from].exchanges);
            if is_better {
                routes[from] = route;
            }
            is_better
        });
        routes
    }

    /// Returns, for each node, the number of moves that would be saved if it had capacity for one more replica.
    pub(super) fn prices(&self) -> Vec<i64> {
        let mut prices = vec![0; self.load.len()];
        self.relax_edges(|from, to, moves| {
            let is_higher = prices[from] - moves > prices[to];
            if is_higher {
                prices[to] = prices[from] - moves;
            }
            is_higher
        });
        prices
    }

    /// Calls `improve` for every pair of nodes, with the cost of its cheapest exchange, until nothing improves
    /// (Bellman-Ford). This takes at most one pass per node, because no cycle of exchanges saves a move.
    fn relax_edges(&self, mut improve: impl FnMut(usize, usize, i64) -> bool) {
        let nodes = self.load.len();
        for _ in 0..nodes {
            let mut has_converged = true;
            for (from, row) in self.cheapest.chunks_exact(nodes).enumerate() {
                for (to, moves) in row.iter().enumerate() {
                    has_converged &= !moves.is_some_and(|moves| improve(from, to, i64::from(moves)));
                }
            }
            if has_converged {
                break;
            }
        }
    }

    /// Whether the route fails to reach free capacity. A real route costs at most one move for each node on it.
    pub(super) fn is_unreachable(&self, route: &Route) -> bool {
        route.moves > self.load.len() as i64
    }

    /// A cost that remains [unreachable](Self::is_unreachable) even after one move is saved at every node.
    fn infinite_cost(&self) -> i64 {
        4 * self.load.len() as i64
    }

    /// Passes a replica along the route that starts at `node`.
    ///
    /// All exchanges are selected before any is applied. In that initial state, a cheapest route with the fewest
    /// exchanges leaves every set legal, even if several of its exchanges affect one partition (Krogdahl's lemma;
    /// Schrijver, *Combinatorial Optimization*, chapters 39 and 41).
    pub(super) fn follow(&mut self, routes: &[Route], node: usize) {
        let next = |node: &usize| Some(routes[*node].next).filter(|next| next != node);
        let nodes: Vec<usize> = successors(Some(node), next).take(routes.len()).collect();
        let exchange = |pair: &[usize]| (self.find(pair[0], pair[1]), pair[0], pair[1]);
        let exchanges: Vec<_> = nodes.windows(2).map(exchange).collect();
        for (partition, from, to) in exchanges {
            self.exchange(partition, from, to);
        }
    }

    /// Finds a partition that allows the cheapest exchange between two consecutive nodes of a route.
    fn find(&self, from: usize, to: usize) -> usize {
        let cheapest = self.cheapest[from * self.load.len() + to];
        let allows_exchange = |partition: &usize| {
            let constraints = &self.problem.partitions[*partition];
            let set = &self.sets[*partition];
            cheapest == Some(moves(constraints, from, to)) && self.problem.may_exchange(constraints, set, from, to)
        };
        (0..self.sets.len()).find(allows_exchange).expect("a partition allows every counted exchange")
    }

    fn exchange(&mut self, partition: usize, from: usize, to: usize) {
        self.count(partition, |counts| *counts -= 1);
        let set = &mut self.sets[partition];
        set.retain(|node| *node != from);
        set.push(to);
        set.sort();
        self.load[from] -= 1;
        self.load[to] += 1;
        self.count(partition, |counts| *counts += 1);
    }

    /// Applies `change` to the counter of every exchange that the partition allows.
    fn count(&mut self, partition: usize, change: impl Fn(&mut u32)) {
        let constraints = &self.problem.partitions[partition];
        let set = &self.sets[partition];
        for (from, to) in set.iter().flat_map(|from| (0..self.load.len()).map(move |to| (*from, to))) {
            if self.problem.may_exchange(constraints, set, from, to) {
                let pair = from * self.load.len() + to;
                let counts = &mut self.counts[pair];
                // The costs -1, 0 and +1 map to the indices 0, 1 and 2.
                change(&mut counts[(moves(constraints, from, to) + 1) as usize]);
                let cheapest = (-1..).zip(counts).find(|(_, counts)| **counts > 0);
                self.cheapest[pair] = cheapest.map(|(moves, _)| moves);
            }
        }
    }
}

/// The change in the number of moves if a replica is placed on `to` instead of `from`.
fn moves(constraints: &Constraints, from: usize, to: usize) -> i8 {
    i8::from(constraints.is_new_to(to)) - i8::from(constraints.is_new_to(from))
}
