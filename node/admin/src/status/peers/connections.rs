//! Warnings about connections that are missing although both nodes are running.

use trellis_config::membership::MissingConnection;
use trellis_link::PeerId;

use crate::context::AdminContext;
use crate::status::verdict::node_label;
use crate::status::verdict::problem::{Problem, ProblemCode};
use crate::status::{NodeRole, NodeStatus};

/// The maximum number of missing connections that a status lists.
const SHOWN_MAX: usize = 10;

/// Names each missing connection between nodes that have a role, and its remedy.
pub(crate) fn warnings(context: &AdminContext) -> Vec<Problem> {
    let missing = context.membership().missing_connections();
    if missing.is_empty() {
        return Vec::new();
    }
    let nodes = context.nodes();
    let own_key = context.name().key;
    let warnings = missing.into_iter().filter_map(|missing| describe(missing, own_key, &nodes));
    warnings.take(SHOWN_MAX).collect()
}

fn describe(missing: MissingConnection, own_key: PeerId, nodes: &[NodeStatus]) -> Option<Problem> {
    let find = |peer: PeerId| nodes.iter().find(|node| node.id.starts_with(&peer.to_string()));
    let MissingConnection(from, to) = missing;
    let endpoints = [find(from)?, find(to)?];
    // Other nodes do not need a node without a role, but its own operator needs to know why it is cut off.
    if endpoints.iter().any(|node| node.role == NodeRole::None) && ![from, to].contains(&own_key) {
        return None;
    }
    let [from, to] = endpoints.map(|node| node_label(nodes, &node.id));
    let summary = format!("{from} and {to} are both running, but neither can connect to the other");
    let action = "forward the peer port to one of them and allow it in the firewall, or add a relay or a VPN \
                  (docs/deploy/relays.md)";
    Some(Problem::new(ProblemCode::ConnectionMissing, summary, action))
}
