//! Queries between nodes about whether older events for a key are still queued ([`crate::events`]).

use trellis_env::Boxed;
use trellis_env::tags::message::EVENTS;
use trellis_link::Message;
use trellis_spec::events::OrderReply;
use trellis_spec::quorum::NodeId;

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::calls::Calls;
use crate::events::{EventQuery, Nodes, QueryOutcome};
use crate::layouts::active::in_use;
use crate::replica::Replica;
use crate::wire::{decode, message_of, tagged};

/// Serves a peer's query about events, given without its tag.
pub(crate) fn serve_events(replica: &Replica, encoded: &[u8]) -> Message {
    let queries = decode::<Vec<EventQuery>>(encoded);
    let replies = match (queries, &replica.events) {
        (Ok(queries), None) => vec![OrderReply::Clear; queries.len()],
        // A node whose row store has closed delivers no more events, so peers must not wait for it.
        (Ok(queries), Some(events)) if replica.cells.check().is_ok() => events.serve_peer(&queries),
        (Ok(_) | Err(_), _) => Vec::new(),
    };
    message_of(&replies)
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
            let message = tagged(EVENTS, &queries);
            let reply = self.calls.send_once(node, message).await;
            let replies = reply.and_then(|reply| decode(&reply.head).ok());
            replies.map_or(QueryOutcome::NoReply, QueryOutcome::Replies)
        })
    }
}
