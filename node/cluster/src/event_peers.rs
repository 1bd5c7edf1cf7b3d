//! Queries between nodes about whether older events for a key are still queued ([`crate::events`]).

use serde::{Deserialize, Serialize};
use trellis_env::Boxed;
use trellis_spec::events::OrderReply;
use trellis_spec::quorum::NodeId;

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::calls::Calls;
use crate::events::{EventQuery, Nodes, QueryOutcome};
use crate::layouts::active::in_use;
use crate::replica::Replica;
use crate::replica::serve::Serve;

/// A batch of queries. The reply has one element for each, or is empty if the node delivers no more events.
#[derive(Serialize, Deserialize)]
pub(crate) struct EventQueries(Vec<EventQuery>);

impl Serve for EventQueries {
    async fn serve(self, replica: &Replica) -> Option<Vec<OrderReply>> {
        let EventQueries(queries) = self;
        Some(match &replica.events {
            None => vec![OrderReply::Clear; queries.len()],
            Some(events) if replica.cells.check().is_ok() => events.serve_peer(&queries),
            // A node whose row store has closed delivers no more events, so peers must not wait for it.
            Some(_) => Vec::new(),
        })
    }
}

/// Gives the webhook sender access to the other nodes of the cluster.
pub struct EventPeers {
    calls: Calls,
}

impl EventPeers {
    pub fn new(coordinator: &Coordinator) -> Self {
        EventPeers { calls: coordinator.calls.clone() }
    }
}

impl Nodes for EventPeers {
    fn me(&self) -> NodeId {
        self.calls.me
    }

    fn all(&self) -> Vec<NodeId> {
        let snapshot = self.calls.replica.layouts().now();
        let knowledge = &snapshot.peer.knowledge;
        let members = in_use(knowledge).flat_map(|layout| &layout.members);
        let mut nodes: Vec<NodeId> = members.map(|member| member.id).chain([self.calls.me]).collect();
        nodes.retain(|node| !knowledge.lost().contains(node));
        nodes
    }

    fn query<'a>(&'a self, node: NodeId, queries: &'a [EventQuery]) -> Boxed<'a, QueryOutcome> {
        Box::pin(async move {
            let replies = self.calls.send_once(node, &EventQueries(queries.to_vec())).await;
            replies.map_or(QueryOutcome::NoReply, QueryOutcome::Replies)
        })
    }
}
