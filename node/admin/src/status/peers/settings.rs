//! The settings in which nodes differ, and the listen addresses of all nodes.

use std::collections::BTreeMap;

use serde::Serialize;
use trellis_cluster::folder::NodeName;
use trellis_link::PeerId;

use crate::context::AdminContext;
use crate::status::verdict::node_label;
use crate::status::verdict::problem::{Problem, ProblemCode};
use crate::status::{LinkState, NodeStatus};

/// The listeners of a node when it was last connected.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeListeners {
    /// The node ID.
    id: String,
    /// Whether this is the node that responds.
    is_this_node: bool,
    /// The listen addresses that are not the defaults, by the name of their option in `trellis join`.
    addresses: BTreeMap<String, String>,
    /// Whether the node has TLS certificates.
    has_certificates: bool,
}

/// Names each setting that must agree, but differs among the connected nodes.
pub(crate) fn problems(context: &AdminContext) -> Vec<Problem> {
    let differences = context.membership().setting_differences(|peer| context.is_connected(peer));
    if differences.is_empty() {
        return Vec::new();
    }
    let nodes = context.nodes();
    let label = |peer: &PeerId| {
        let key = peer.to_string();
        let node = nodes.iter().find(|node| node.id.starts_with(&key));
        node_label(&nodes, node.map_or(&key, |node| &node.id))
    };
    differences
        .iter()
        .map(|difference| {
            let action = "configure the same value on all nodes, and restart those that you change";
            Problem::new(ProblemCode::SettingDiffers, difference.summary(label), action).about(&difference.name)
        })
        .collect()
}

/// The listeners of all nodes that have reported them.
pub(crate) fn listeners(context: &AdminContext) -> Vec<NodeListeners> {
    let of_node = |node: NodeStatus| {
        let listeners = context.membership().listen_addresses(node.id.parse::<NodeName>().ok()?.key)?;
        Some(NodeListeners {
            id: node.id,
            is_this_node: node.state == LinkState::ThisNode,
            addresses: listeners.addresses,
            has_certificates: listeners.has_certificates,
        })
    };
    context.nodes().into_iter().filter_map(of_node).collect()
}
