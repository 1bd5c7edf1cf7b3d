//! `/v1/bandwidth`: the limits on background traffic between zones, and the throughput of all links.

use futures_util::future::join;
use serde::{Deserialize, Serialize};
use trellis_cluster::bandwidth::UplinkReport;
use trellis_cluster::bandwidth::limit::{BandwidthLimit, BandwidthLimits, LIMITS_ENTRY};
use trellis_cluster::coordinator::background::NodeLimit;
use trellis_cluster::health::bandwidth::uplink_reports;
use trellis_spec::register::OpId;
use trellis_spec::row::Blob;

use crate::api::to_json;
use crate::context::AdminContext;
use crate::error::AdminError;
use crate::status::NodeStatus;
use crate::status::peers::links::{LinkStatus, links, node_id};

/// The limits on background traffic, and the throughput of the links between nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BandwidthReport {
    /// The limits that operators have set.
    pub limits: BandwidthLimits,
    /// All known nodes.
    pub nodes: Vec<NodeBandwidth>,
}

/// The limit and the links of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeBandwidth {
    /// The node ID.
    pub id: String,
    /// The display name of the node.
    pub name: String,
    /// The current limit on the background traffic that the node sends to other zones. Null if none is known.
    pub background_limit_bytes_per_s: Option<u64>,
    /// The links on which the node sends the most, at most 16. Null if it did not respond.
    pub links: Option<Vec<LinkStatus>>,
}

/// A change to the limit on background traffic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BandwidthChange {
    /// The zone. If null or omitted, the change is to the default limit.
    pub zone: Option<String>,
    /// The new limit, or null to remove the limit.
    #[serde(deserialize_with = "Option::deserialize")]
    pub limit: Option<BandwidthLimit>,
}

pub(crate) async fn show(context: &AdminContext) -> Result<BandwidthReport, AdminError> {
    let coordinator = context.coordinator();
    let nodes = context.nodes();
    let ids: Vec<_> = nodes.iter().filter_map(node_id).collect();
    let (stored_limits, reports) = join(read_limits(context), uplink_reports(coordinator, ids.clone())).await;
    let limits = stored_limits?.0;
    let snapshot = context.layouts();
    let now_us = context.now_ms().saturating_mul(1000);
    let describe = |((node, id), report): ((&NodeStatus, _), Option<UplinkReport>)| NodeBandwidth {
        id: node.id.clone(),
        name: node.name.clone(),
        background_limit_bytes_per_s: NodeLimit::of(&snapshot, &limits, id, now_us)
            .or(report.as_ref().and_then(|report| report.configured)),
        links: report.map(|report| links(&nodes, &report.links)),
    };
    let nodes = nodes.iter().zip(ids).zip(reports).map(describe).collect();
    Ok(BandwidthReport { limits, nodes })
}

pub(crate) async fn change(context: &AdminContext, change: BandwidthChange) -> Result<BandwidthLimits, AdminError> {
    if let Some(limit) = &change.limit {
        let validation = limit.check();
        validation.map_err(|error| AdminError::invalid(error.to_string()))?;
    }
    let (mut limits, last_write) = read_limits(context).await?;
    if let Some(zone) = change.zone.as_ref().filter(|zone| !limits.zones.contains_key(*zone)) {
        require_zone(context, zone)?;
    }
    match (change.zone, change.limit) {
        (None, limit) => limits.default = limit,
        (Some(zone), Some(limit)) => _ = limits.zones.insert(zone, limit),
        (Some(zone), None) => _ = limits.zones.remove(&zone),
    }
    let (kind, name) = LIMITS_ENTRY;
    let text = Blob::from(&to_json(&limits)[..]);
    if !context.store().change_entry(kind, name, last_write, Some(text)).await? {
        let message = "the limits were modified concurrently, so nothing was changed; retry the command";
        return Err(AdminError::conflict(message));
    }
    let coordinator = context.coordinator();
    coordinator.replica.bandwidth.limits.store(&coordinator.env, Some(limits.clone()));
    Ok(limits)
}

/// Reads the limits from a quorum. Also returns the ID of the write that stored them, which is the condition for
/// replacing them.
async fn read_limits(context: &AdminContext) -> Result<(BandwidthLimits, Option<OpId>), AdminError> {
    let Some(entry) = context.store().entry(LIMITS_ENTRY.0, LIMITS_ENTRY.1).await? else {
        return Ok((BandwidthLimits::default(), None));
    };
    let limits = serde_json::from_slice(&entry.text).map_err(|error| {
        let message =
            format!("cannot parse the stored limits ({error}); upgrade this node to the version that set them");
        AdminError::conflict(message)
    })?;
    Ok((limits, Some(entry.written_by)))
}

/// Rejects a misspelt zone, whose limit would have no effect.
fn require_zone(context: &AdminContext, zone: &str) -> Result<(), AdminError> {
    let snapshot = context.layouts();
    let mut members = snapshot.all_members();
    if members.any(|member| member.zone == zone) {
        return Ok(());
    }
    Err(AdminError::not_found(format!("no node is in the zone {zone:?}; run `trellis layout show` to see the zones")))
}
