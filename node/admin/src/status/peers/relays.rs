//! The pairs of nodes that are connected through a relay.

use serde::{Deserialize, Serialize};
use trellis_link::{PeerId, RelayedLink};

use crate::status::NodeStatus;

/// Two nodes that cannot dial each other, and are connected through a third.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RelayedLink"))]
pub struct RelayedLinkStatus {
    /// The IDs of the two nodes.
    pub nodes: Vec<String>,
    /// The IDs of the nodes that relay their connections.
    pub relays: Vec<String>,
    /// The IDs of the other nodes that could relay them.
    pub standby_relays: Vec<String>,
}

/// Replaces the keys with node IDs, in the order of `nodes`.
pub(super) fn relayed_links(links: &[RelayedLink], nodes: &[NodeStatus]) -> Vec<RelayedLinkStatus> {
    let ids = |keys: Vec<&PeerId>| {
        let keys = Vec::from_iter(keys.into_iter().map(PeerId::to_string));
        let matching = nodes
            .iter()
            .filter(|node| keys.iter().any(|key| node.id.starts_with(key)));
        Vec::from_iter(matching.map(|node| node.id.clone()))
    };
    let status = |link: &RelayedLink| RelayedLinkStatus {
        nodes: ids(link.ends.iter().collect()),
        relays: ids(link.in_use.iter().collect()),
        standby_relays: ids(link.standby.iter().collect()),
    };
    links.iter().map(status).collect()
}
