//! Collects the traffic histories of all nodes.

use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_spec::layout::Member;

use crate::coordinator::Coordinator;
use crate::inventory::traffic::Sample;
use crate::replica::Replica;
use crate::replica::serve::Serve;

/// The time after which a node's history is left out.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The traffic history of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHistory {
    /// The version of Trellis on the node.
    pub version: String,
    /// The samples, by interval number.
    pub samples: Vec<(u64, Sample)>,
}

impl NodeHistory {
    /// The history of this node.
    pub fn of(replica: &Replica) -> Self {
        NodeHistory { version: env!("CARGO_PKG_VERSION").to_owned(), samples: replica.traffic.samples() }
    }
}

/// The query for a node's [`NodeHistory`].
#[derive(Serialize, Deserialize)]
pub(crate) struct TrafficQuery;

impl Serve for TrafficQuery {
    async fn serve(self, replica: &Replica) -> Option<NodeHistory> {
        Some(NodeHistory::of(replica))
    }
}

/// Queries the other nodes of the newest layout concurrently. A history is `None` if the node does not reply.
pub async fn traffic_of_peers(coordinator: &Coordinator) -> Vec<(Member, Option<NodeHistory>)> {
    let snapshot = coordinator.layouts().now();
    let peers = snapshot.members().filter(|member| member.id != snapshot.peer.me).cloned();
    let queries = peers.map(|member| async move {
        let history = coordinator.calls.ask_within(member.id, TrafficQuery, REPLY_TIMEOUT).await;
        (member, history)
    });
    join_all(queries).await
}
