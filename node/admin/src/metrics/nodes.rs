//! Metrics for peer connections.

use prometheus_client::encoding::EncodeLabelSet;

use super::gauges::Gauges;
use crate::{LinkState, LinkStatus, NodeRole, NodeStatus};

/// The length of an abbreviated node ID.
pub(super) const NODE_DIGITS: usize = 16;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct NodeLabels {
    node: String,
    zone: String,
}

pub(super) fn register(
    gauges: &mut Gauges<'_>,
    nodes: &[NodeStatus],
    links: &[LinkStatus],
    background_limit: Option<u64>,
) {
    let members = nodes.iter().filter(|node| matches!(node.role, NodeRole::Storage | NodeRole::Gateway));
    let members: Vec<(NodeLabels, &NodeStatus)> = members.map(|node| (node_labels(node), node)).collect();
    let labelled_nodes = || members.iter().map(|(labels, node)| (labels.clone(), *node));
    let is_connected = |node: &NodeStatus| matches!(node.state, LinkState::Connected | LinkState::ThisNode);
    gauges.gauge_family(
        "node_connected",
        "1 while a node of the layout is reachable",
        labelled_nodes().map(|(labels, node)| (labels, is_connected(node).into())),
    );
    gauges.seconds_family(
        "node_round_trip_seconds",
        "Round-trip time to a node",
        labelled_nodes().filter_map(|(labels, node)| Some((labels, node.round_trip_ms? / 1000.0))),
    );
    let peers = labelled_nodes().filter(|(_, node)| node.state != LinkState::ThisNode);
    gauges.counter_family(
        "node_connections_lost",
        "Number of lost connections to a node",
        peers.map(|(labels, node)| (labels, node.connections_lost)),
    );
    let links =
        || labelled_nodes().filter_map(|(labels, node)| Some((labels, LinkStatus::throughput_to(links, &node.id)?)));
    let sent = links().map(|(labels, link)| (labels, link.sent_bytes));
    gauges.counter_family(
        "node_sent_bytes",
        "Bytes sent to a node, for clients and background work, without the overhead of TLS and TCP. Its \
            `rate()` is the throughput of the link",
        sent,
    );
    let received = links().map(|(labels, link)| (labels, link.received_bytes));
    gauges.counter_family("node_received_bytes", "Bytes received from a node", received);
    gauges.gauge_family(
        "node_send_capacity_bytes_per_second",
        "Rate at which blocks were last sent to a node, excluding pauses; omitted until it has been measured",
        links().filter_map(|(labels, link)| Some((labels, link.send_capacity_bytes_per_s?))),
    );
    gauges.optional_gauge(
        "background_limit_bytes_per_second",
        "Current limit on the background traffic that this node sends to other zones; omitted if there is none",
        background_limit,
    );
}

fn node_labels(node: &NodeStatus) -> NodeLabels {
    NodeLabels { node: node.id.chars().take(NODE_DIGITS).collect(), zone: node.zone.clone() }
}
