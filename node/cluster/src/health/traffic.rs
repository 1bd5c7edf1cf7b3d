//! Collects the traffic histories of all nodes.

use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_link::Message;
use trellis_spec::layout::Member;
use trellis_spec::quorum::NodeId;

use super::condition::{Inquiry, StatusServer, encode_status, status_with_body};
use crate::coordinator::Coordinator;
use crate::coordinator::quorum::calls::Calls;
use crate::inventory::traffic::Sample;
use crate::replica::Replica;

/// The time after which a node's history is left out.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The traffic history of one node. It is the JSON body of the reply to [`Inquiry::Traffic`].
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

impl StatusServer<'_> {
    pub(super) fn traffic_reply(&self) -> Message {
        let body = serde_json::to_vec(&NodeHistory::of(self.replica)).expect("a history has only string keys");
        status_with_body(&(), body.into())
    }
}

impl Calls {
    async fn traffic_at(&self, node: NodeId) -> Option<NodeHistory> {
        let reply = self.send_once(node, encode_status(&Inquiry::Traffic)).await?;
        serde_json::from_slice(&reply.body).ok()
    }
}

/// Queries the other nodes of the newest layout concurrently. A history is `None` if the node does not reply.
pub async fn traffic_of_peers(coordinator: &Coordinator) -> Vec<(Member, Option<NodeHistory>)> {
    let snapshot = coordinator.layouts().now();
    let peers = snapshot.members().filter(|member| member.id != snapshot.peer.me).cloned();
    let queries = peers.map(|member| async move {
        let query = coordinator.calls.traffic_at(member.id);
        let reply = coordinator.env.timeout(REPLY_TIMEOUT, query).await;
        (member, reply.ok().flatten())
    });
    join_all(queries).await
}
