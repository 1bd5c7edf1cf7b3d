//! The throughput of a node's links (its connections to peers), and its limit on background traffic.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_cluster::bandwidth::throughput::Throughput;
use trellis_cluster::folder::NodeName;
use trellis_spec::quorum::NodeId;

use crate::context::AdminContext;
use crate::status::NodeStatus;

/// How long the status waits for the current limits, after which it shows the last known ones.
const LIMITS_TIMEOUT: Duration = Duration::from_millis(500);

/// The traffic with one peer, including that for client requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Link"))]
pub struct LinkStatus {
    /// The node ID of the peer.
    pub id: String,
    #[serde(flatten)]
    pub throughput: Throughput,
}

impl LinkStatus {
    /// The traffic with the node that has this ID.
    pub fn throughput_to<'l>(links: &'l [LinkStatus], id: &str) -> Option<&'l Throughput> {
        links.iter().find(|link| link.id == id).map(|link| &link.throughput)
    }
}

impl AdminContext {
    /// The links of this node.
    pub(crate) fn links(&self) -> Vec<LinkStatus> {
        links(&self.nodes(), &self.coordinator().replica.bandwidth.throughput())
    }

    /// The limit on the background traffic that this node sends to other zones, in bytes per second.
    pub(crate) async fn background_limit(&self) -> Option<u64> {
        let coordinator = self.coordinator();
        let limit = coordinator.background_limit(coordinator.me(), LIMITS_TIMEOUT).await;
        limit.or(coordinator.replica.bandwidth.configured())
    }
}

/// The internal ID of a node.
pub(crate) fn node_id(node: &NodeStatus) -> Option<NodeId> {
    node.id.parse::<NodeName>().ok().map(|name| name.id())
}

/// The links to these nodes, in their order.
pub(crate) fn links(nodes: &[NodeStatus], measured: &[(NodeId, Throughput)]) -> Vec<LinkStatus> {
    let link = |node: &NodeStatus| {
        let peer = node_id(node)?;
        let (_, throughput) = *measured.iter().find(|(other, _)| *other == peer)?;
        let id = node.id.clone();
        Some(LinkStatus { id, throughput })
    };
    nodes.iter().filter_map(link).collect()
}
