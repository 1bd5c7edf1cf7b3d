//! The query for the data that a node still has of partitions that it has left, and the reasons.

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::quorum::NodeId;

use crate::coordinator::Coordinator;
use crate::events::WebhookFault;
use crate::inventory::handover::HandoverReport;
use crate::replica::Replica;
use crate::replica::serve::Serve;

/// The query for the data that a node has kept as a former owner.
#[derive(Serialize, Deserialize)]
pub(crate) struct HandoverQuery;

/// A node's reply to the query for its handover.
#[derive(Debug, Serialize, Deserialize)]
pub struct HandoverReply {
    /// The report about its rows and blocks.
    pub handover: HandoverReport,
    /// The newest layout that it knows. Version 0.6.0 omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<LayoutVersion>,
    /// The number of events that it has yet to deliver, and that no other node has. Version 0.6.0 omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undelivered_events: Option<u64>,
    /// The faults of its webhooks, which no survey reports once it has left the layout. Version 0.6.0 omits them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub webhook_faults: Vec<WebhookFault>,
}

impl Serve for HandoverQuery {
    async fn serve(self, replica: &Replica) -> Option<HandoverReply> {
        let newest = replica.layouts().now().newest();
        Some(HandoverReply {
            handover: replica.repairs().handover.report(newest),
            layout: Some(newest),
            undelivered_events: Some(replica.events.as_ref().map_or(0, |queue| queue.undelivered())),
            webhook_faults: replica.events.iter().flat_map(|queue| queue.faults()).collect(),
        })
    }
}

/// The reply of a node, which may be this one. `None` if the node does not reply.
#[boxed]
pub async fn query_handover(coordinator: &Coordinator, node: NodeId) -> Option<HandoverReply> {
    if node != coordinator.me() && !coordinator.is_connected(node) {
        return None;
    }
    let mut reply = coordinator.calls.ask(node, HandoverQuery).await?;
    // A node that has not learned of its removal has left no partition, so it reports nothing to hand over.
    let newest = coordinator.layouts().now().newest();
    reply.handover.is_checking |= reply.layout.is_some_and(|layout| layout != newest);
    Some(reply)
}

/// Like [`query_handover`], for only the rows and blocks.
pub async fn handover_of(coordinator: &Coordinator, node: NodeId) -> Option<HandoverReport> {
    Some(query_handover(coordinator, node).await?.handover)
}
