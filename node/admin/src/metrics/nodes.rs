//! Metrics for peer connections.

use prometheus_client::encoding::EncodeLabelSet;

use super::gauges::Gauges;
use crate::{LinkState, NodeRole, NodeStatus};

/// The length of an abbreviated node ID.
const NODE_DIGITS: usize = 16;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct NodeLabels {
    node: String,
    zone: String,
}

pub(super) fn register(gauges: &mut Gauges<'_>, nodes: &[NodeStatus]) {
    let members = nodes
        .iter()
        .filter(|node| matches!(node.role, NodeRole::Storage | NodeRole::Gateway));
    let members: Vec<(NodeLabels, &NodeStatus)> = members.map(|node| (member(node), node)).collect();
    let each = || members.iter().map(|(member, node)| (member.clone(), *node));
    let is_connected = |node: &NodeStatus| matches!(node.state, LinkState::Connected | LinkState::ThisNode);
    gauges.each(
        "node_connected",
        "1 while a node of the layout is reachable",
        each().map(|(member, node)| (member, is_connected(node).into())),
    );
    gauges.each_time(
        "node_round_trip_seconds",
        "Round-trip time to a node",
        each().filter_map(|(member, node)| Some((member, node.round_trip_ms? / 1000.0))),
    );
    let others = each().filter(|(_, node)| node.state != LinkState::ThisNode);
    gauges.each_total(
        "node_connections_lost",
        "Number of lost connections to a node",
        others.map(|(member, node)| (member, node.connections_lost)),
    );
}

fn member(node: &NodeStatus) -> NodeLabels {
    NodeLabels {
        node: node.id.chars().take(NODE_DIGITS).collect(),
        zone: node.zone.clone(),
    }
}
