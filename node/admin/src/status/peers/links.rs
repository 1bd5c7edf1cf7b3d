//! The throughput of a node's links (its connections to peers), and its limit on background traffic.

use std::time::Duration;

use futures_util::future::join4;
use serde::{Deserialize, Serialize};
use trellis_cluster::bandwidth::throughput::Throughput;
use trellis_cluster::folder::NodeName;
use trellis_spec::quorum::NodeId;

use crate::layout::join::joining_nodes;
use crate::status::context::AdminContext;
use crate::status::context::report::Assembled;
use crate::status::peers::relays::{RelayedLinkStatus, relayed_links};
use crate::status::redundancy::former_owners::FormerOwner;
use crate::status::redundancy::healing::HealingReport;
use crate::status::redundancy::shares::SharesStatus;
use crate::status::verdict::protection::Protection;
use crate::status::{NodeStatus, Status};

/// How long the status waits for the current limits, after which it shows the last known ones.
const LIMITS_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum age of the settings of automatic re-replication in a brief status.
const BRIEF_HEALING_MAX_AGE: Duration = Duration::from_secs(30);

/// The status of a node and its view of the cluster.
// Other programs construct `Status`, so it cannot gain fields.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Status"))]
pub struct StatusReport {
    #[serde(flatten)]
    pub status: Status,
    #[serde(flatten)]
    pub uplink: Uplink,
    /// Whether the node can serve at least some requests, as `/health/serving` reports.
    pub serving: bool,
    /// The state of automatic re-replication. Null if the node has not been able to read its settings.
    pub healing: Option<HealingReport>,
    /// The failures that the cluster survives. Null if the node runs an older version.
    pub protection: Option<Protection>,
    /// The pairs of nodes that are connected through a relay.
    pub relayed_links: Vec<RelayedLinkStatus>,
    /// The state of erasure coding or of the witness. Null if the cluster uses neither.
    pub shares: Option<SharesStatus>,
    /// The removed nodes that are connected, and whether they still have data.
    pub former_owners: Vec<FormerOwner>,
    /// The IDs of the new nodes that are about to apply a layout, or have not replied whether they are.
    pub joining: Vec<String>,
}

/// The links of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Uplink {
    /// The traffic with other nodes.
    pub links: Vec<LinkStatus>,
    /// The current limit on the background traffic that the node sends to other zones. Null if there is none.
    pub background_limit_bytes_per_s: Option<u64>,
}

/// The traffic with one peer, including that for client requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Link"))]
pub struct LinkStatus {
    /// The node ID of the peer.
    pub id: String,
    #[serde(flatten)]
    pub throughput: Throughput,
}

impl Uplink {
    /// The traffic with the node that has this ID.
    pub fn to(&self, id: &str) -> Option<&Throughput> {
        self.links
            .iter()
            .find(|link| link.id == id)
            .map(|link| &link.throughput)
    }
}

impl AdminContext {
    /// The response of `/v1/status`.
    pub(crate) async fn status_report(&self) -> StatusReport {
        self.report_with(self.full_status(), Duration::ZERO).await
    }

    /// The response of `/v1/status/brief`.
    pub(crate) async fn brief_status_report(&self) -> StatusReport {
        self.report_with(self.recent_status(), BRIEF_HEALING_MAX_AGE).await
    }

    async fn report_with(&self, status: impl Future<Output = Assembled>, healing_max_age: Duration) -> StatusReport {
        let healing = self.healing(healing_max_age);
        let former_owners = Box::pin(self.former_owners());
        let (assembled, uplink, healing, former_owners) = join4(status, self.uplink(), healing, former_owners).await;
        let protection = Some(self.protection(&assembled));
        let serving = self.serving_with(&assembled.votes).await.serving;
        let Assembled { status, shares, .. } = assembled;
        StatusReport {
            protection,
            joining: Box::pin(joining_nodes(self, &status.nodes)).await,
            relayed_links: relayed_links(&self.relayed_links(), &status.nodes),
            status,
            uplink,
            serving,
            healing,
            shares,
            former_owners,
        }
    }

    /// The links of this node.
    pub(crate) async fn uplink(&self) -> Uplink {
        let (coordinator, bandwidth) = (self.coordinator(), &self.coordinator().replica.bandwidth);
        let limit = coordinator.background_limit(coordinator.me(), LIMITS_TIMEOUT).await;
        Uplink {
            links: links(&self.nodes(), &bandwidth.throughput()),
            background_limit_bytes_per_s: limit.or(bandwidth.configured()),
        }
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
