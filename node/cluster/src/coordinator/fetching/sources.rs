//! Ranks the nodes from which data can be fetched.

use std::time::Duration;

use trellis_spec::quorum::NodeId;

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::calls::Calls;

/// A node that may have the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Source {
    pub(super) node: NodeId,
    pub(super) rank: Rank,
    /// `None` if there is no connection.
    pub(super) round_trip: Option<Duration>,
}

/// The order in which sources are tried, lowest first. Sources of equal rank share the load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    is_disconnected: bool,
    /// Whether the node probably does not have the data.
    is_unlikely: bool,
    locality: Locality,
    /// Whether the limit on background traffic has admitted another source, but not this one.
    pub(super) is_unreserved: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Locality {
    ThisNode,
    OwnZone,
    OtherZone,
}

impl Source {
    pub(super) fn is_local(&self) -> bool {
        self.rank.locality == Locality::ThisNode
    }
}

impl Coordinator {
    /// Ranks these nodes as sources. `is_likely` reports whether a node probably has the data.
    pub(crate) fn rank_sources(&self, nodes: Vec<NodeId>, is_likely: impl Fn(NodeId) -> bool) -> Vec<Source> {
        let source = |node: NodeId| {
            let (locality, round_trip) = if node == self.me() {
                (Locality::ThisNode, Some(Duration::ZERO))
            } else if self.calls.is_in_own_zone(node) {
                (Locality::OwnZone, self.round_trip_to(node))
            } else {
                (Locality::OtherZone, self.round_trip_to(node))
            };
            let rank = Rank {
                is_disconnected: round_trip.is_none(),
                is_unlikely: !is_likely(node),
                locality,
                is_unreserved: false,
            };
            Source { node, rank, round_trip }
        };
        nodes.into_iter().map(source).collect()
    }
}

impl Calls {
    /// Whether a node is in the same zone as this one.
    pub(crate) fn is_in_own_zone(&self, node: NodeId) -> bool {
        self.are_in_same_zone(node, self.me)
    }

    /// Each node's zone is that of the newest layout which includes it.
    pub(crate) fn are_in_same_zone(&self, node: NodeId, other: NodeId) -> bool {
        let snapshot = self.layouts().now();
        let zone_of = |node| {
            let mut layouts = snapshot.peer.knowledge.newest_first();
            layouts.find_map(|layout| layout.member(node)).map(|member| &member.zone)
        };
        node == other || zone_of(node).is_some_and(|zone| Some(zone) == zone_of(other))
    }
}
