//! The query for a node's [bulletin](crate::inventory::bulletin).

use bytes::Bytes;
use trellis_env::boxed;
use trellis_link::Message;
use trellis_spec::quorum::NodeId;

use super::condition::{Inquiry, StatusServer, encode_status, status_with_body};
use crate::coordinator::Coordinator;

impl StatusServer<'_> {
    pub(super) fn bulletin_reply(&self, reload: bool) -> Message {
        let board = &self.replica.repairs().bulletin;
        if reload {
            board.reload.notify_one();
        }
        status_with_body(&(), board.read(&self.replica.env))
    }
}

/// The bulletin of a node, which may be this one. It is empty if the node has none, or does not reply. With `reload`,
/// the node also reads the destinations again.
#[boxed]
pub async fn bulletin_of(coordinator: &Coordinator, node: NodeId, reload: bool) -> Bytes {
    let calls = &coordinator.calls;
    if node == calls.me {
        return calls.own_status().bulletin_reply(reload).body;
    }
    let request = encode_status(&Inquiry::Bulletin { reload });
    let reply = calls.send_once(node, request).await;
    reply.map(|reply| reply.body).unwrap_or_default()
}
