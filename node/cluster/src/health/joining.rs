//! The query whether a node without a role is about to assign itself one, or waits for an operator to apply one.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_link::Message;
use trellis_locks::Mutex;
use trellis_spec::quorum::NodeId;

use super::condition::{Inquiry, StatusServer, decode_status, encode_status};
use crate::coordinator::Coordinator;

const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
struct OwnReply(Mutex<JoiningReply>);

/// The reply to [`Inquiry::Joining`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct JoiningReply {
    /// Whether the node has a confirmed request to join, or has finished one since it started.
    pub is_joining: bool,
    /// The nodes to which its staged changes assign a role, as they do after a join that was not confirmed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub staged_roles: Vec<NodeId>,
}

impl StatusServer<'_> {
    pub(super) fn joining_reply(&self) -> Message {
        let reply = self.replica.private.get::<OwnReply>().0.lock().clone();
        encode_status(&reply)
    }
}

/// Sets [`JoiningReply::is_joining`] in this node's reply.
pub fn set_joining(coordinator: &Coordinator, is_joining: bool) {
    coordinator.replica.private.get::<OwnReply>().0.lock().is_joining = is_joining;
}

/// Sets [`JoiningReply::staged_roles`] in this node's reply.
pub fn set_staged_roles(coordinator: &Coordinator, nodes: Vec<NodeId>) {
    coordinator.replica.private.get::<OwnReply>().0.lock().staged_roles = nodes;
}

/// Queries a node, which may be this one. `None` if it does not reply.
#[boxed]
pub async fn query_joining(coordinator: &Coordinator, node: NodeId) -> Option<JoiningReply> {
    let reply = coordinator.calls.status_reply(node, &Inquiry::Joining);
    let reply = coordinator.env.timeout(QUERY_TIMEOUT, reply).await.ok()??;
    decode_status(&reply)
}
