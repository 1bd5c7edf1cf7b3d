//! Metrics for peer connections.

use prometheus_client::encoding::EncodeLabelSet;

use super::gauges::Gauges;
use crate::{LinkState, NodeRole, NodeStatus, Uplink};

/// The length of an abbreviated node ID.
const NODE_DIGITS: usize = 16;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct NodeLabels {
    node: String,
    zone: String,
}

pub(super) fn register(gauges: &mut Gauges<'_>, nodes: &[NodeStatus], uplink: &Uplink) {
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
    let links = || each().filter_map(|(member, node)| Some((member, uplink.to(&node.id)?)));
    let sent = links().map(|(member, link)| (member, link.sent_bytes));
    gauges.each_total("node_sent_bytes", "Bytes sent to a node", sent);
    let received = links().map(|(member, link)| (member, link.received_bytes));
    gauges.each_total("node_received_bytes", "Bytes received from a node", received);
    gauges.each(
        "node_send_capacity_bytes_per_second",
        "Rate at which blocks were last sent to a node, excluding pauses; omitted until it has been measured",
        links().filter_map(|(member, link)| Some((member, link.send_capacity_bytes_per_s?))),
    );
    gauges.known(
        "background_limit_bytes_per_second",
        "Current limit on the background traffic that this node sends to other zones; omitted if there is none",
        uplink.background_limit_bytes_per_s,
    );
}

fn member(node: &NodeStatus) -> NodeLabels {
    NodeLabels {
        node: node.id.chars().take(NODE_DIGITS).collect(),
        zone: node.zone.clone(),
    }
}
