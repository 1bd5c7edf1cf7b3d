//! Optimal placement of partitions on nodes, with a certificate of optimality.
//!
//! [`assign`] takes [`Requirements`] (nodes, replicas and zones) and a [`History`] (the current placement, and the
//! assignments that a running transition forbids). Among all placements that put every partition on enough nodes in
//! enough zones, it first maximises the usable capacity and then minimises the number of *moves*, the replicas that
//! must be copied to a new node. These objectives and their order come from M. Oulamara and A. Auvolat, "An algorithm
//! for geo-distributed and redundant storage in Garage" (arXiv:2302.13798, sections 1.2 and 2), but the algorithm is
//! different.
//!
//! The paper computes a maximum flow in a graph with a vertex for every partition and zone, and then cancels negative
//! cycles. Here, the valid node sets of a partition are treated as the bases of a matroid (`problem`), so the exchange
//! graph has one vertex per node and none per partition (`exchange`, `repair`). The dual problem has one variable per
//! node, its *price*. This gives a certificate in two parts, which can be verified without a search (`check`):
//!
//! - *Partitions cannot be larger*: a set of nodes must hold a certain number of replicas in any placement, and cannot
//!   hold that many at the next larger size.
//! - *No placement has fewer moves*: at the given prices, every partition is on its cheapest valid set, and every node
//!   with a price is full. A node costs its price, plus one if the replica has to move there.
//!
//! The computation uses no floating-point numbers and no randomness, and depends only on its two inputs. Nodes are
//! processed in order of ID, so the same input gives the same placement on every machine and for any order of the
//! nodes.
//!
//! A partition starts on its current nodes, and ties between the others are broken by weighted rendezvous hashing. This
//! spreads partitions, so that a lost node is restored from many sources. That hashing alone would need no solver, but
//! it matches the capacities only on average, so the most loaded node would fill first.

mod check;
mod exchange;
mod plan;
mod problem;
mod rendezvous;
mod repair;
mod requirements;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

pub(super) use check::check_preferring;
pub use check::{Verified, Violation, check};
pub use plan::{Change, NodeChange, Plan};
pub use requirements::{
    AssignError, CAPACITY_MAX_BYTES, History, NODES_MAX, NodeSpec, PARTITIONS_MAX, Requirements, Role, ZoneRedundancy,
    barred, zone_limit,
};

use super::table::{Member, Partition};
use crate::quorum::NodeId;
use check::min_replicas;
use problem::Problem;
use repair::{Bottleneck, Solution, preferred, repair};

/// An assignment of partitions to nodes, with the proof that it is optimal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Placement {
    /// The replicas of each partition, in order of ID.
    pub replicas: Vec<Vec<NodeId>>,
    /// The certificate of optimality.
    pub proof: Proof,
}

/// The certificate with which [`check`] verifies that a placement is optimal.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Proof {
    /// The partitions that stay on their previous nodes, either because the history requires it or because too many
    /// nodes are forbidden for them to have another valid set.
    pub left: BTreeSet<Partition>,
    /// The maximum size of each partition, in bytes.
    pub partition_bytes: u64,
    /// A set of nodes that could not hold the replicas that they must hold if partitions were one byte larger.
    pub bottleneck: BTreeSet<NodeId>,
    /// For each full node, the number of moves that would be saved if it had capacity for one more replica. Nodes that
    /// are not listed have a price of zero.
    pub prices: BTreeMap<NodeId, u32>,
}

impl Placement {
    /// The usable capacity of the cluster, in bytes before replication.
    pub fn usable_bytes(&self) -> u64 {
        self.proof.partition_bytes.saturating_mul(self.replicas.len() as u64)
    }

    /// Returns the assignment in the form that a layout stores: as indices into `members`, which must be in order of
    /// ID. Returns `None` if a replica is not a member.
    pub fn to_member_indices(&self, members: &[Member]) -> Option<Vec<Vec<u16>>> {
        let index = |node: &NodeId| {
            let found = members.binary_search_by_key(node, |member| member.id).ok()?;
            u16::try_from(found).ok()
        };
        let partition = |nodes: &Vec<NodeId>| nodes.iter().map(index).collect();
        self.replicas.iter().map(partition).collect()
    }
}

/// Computes the placement with the largest partitions and, among those, the fewest moves.
///
/// It keeps to the [`zone_limit`], unless no complete placement does. That can happen while a transition forbids some
/// nodes, and must not prevent the removal of a failed one.
pub fn assign(requirements: &Requirements, history: &History) -> Result<Placement, AssignError> {
    assign_preferring(requirements, history, zone_limit(requirements))
}

/// Computes the optimal placement within `limit` replicas per zone if there is one, and otherwise without a limit.
pub(super) fn assign_preferring(
    requirements: &Requirements,
    history: &History,
    limit: Option<usize>,
) -> Result<Placement, AssignError> {
    let replicas = usize::from(requirements.replication_factor);
    let limited = limit.and_then(|limit| assign_within(requirements, history, Some(limit)).ok());
    let limited = limited.filter(|placement| placement.replicas.iter().all(|set| set.len() == replicas));
    limited.map_or_else(|| assign_within(requirements, history, None), Ok)
}

/// Computes the optimal placement with at most `limit` replicas of a partition in each zone.
///
/// Each iteration tries the largest size that the known bottleneck can hold; the first bottleneck is the set of all
/// nodes. Either all replicas fit, or the iteration finds a tighter bottleneck, which lowers the size (Dinkelbach's
/// method). The last bottleneck therefore proves that the final size is maximal.
fn assign_within(
    requirements: &Requirements,
    history: &History,
    limit: Option<usize>,
) -> Result<Placement, AssignError> {
    let problem = Problem::new(requirements, history, limit)?;
    let start = preferred(&problem);
    let mut bottleneck = Bottleneck::of_all(&problem, &start);
    loop {
        let Some(size) = problem.largest_size(&bottleneck.nodes, bottleneck.replicas) else {
            let nodes = bottleneck.limiting_nodes(&problem, 1);
            return Err(AssignError::CapacityTooSmall {
                replicas: min_replicas(&problem, &nodes),
                nodes: problem.node_ids(&nodes),
            });
        };
        match repair(&problem, &start, size) {
            Ok(solution) => return Ok(placement(&problem, solution, &bottleneck, size)),
            Err(tighter) => bottleneck = tighter,
        }
    }
}

fn placement(problem: &Problem, solution: Solution, bottleneck: &Bottleneck, partition_bytes: u64) -> Placement {
    let prices = problem.nodes.iter().zip(solution.prices);
    let prices = prices.filter_map(|(node, price)| Some((node.id, u32::try_from(price).ok()?)));
    let bottleneck = bottleneck.limiting_nodes(problem, partition_bytes + 1);
    let proof = Proof {
        left: problem.fixed_partitions(),
        partition_bytes,
        bottleneck: problem.node_ids(&bottleneck).into_iter().collect(),
        prices: prices.filter(|(_, price)| *price > 0).collect(),
    };
    Placement { replicas: solution.sets.iter().map(|set| problem.node_ids(set)).collect(), proof }
}
