//! The query whether a node without a role is about to assign itself one, or waits for an operator to apply one.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_spec::quorum::NodeId;

use crate::coordinator::Coordinator;
use crate::inventory::joining::JoiningState;
use crate::replica::Replica;
use crate::replica::serve::Serve;

const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
pub(crate) struct JoiningQuery;

/// The reply to [`query_joining`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct JoiningReply {
    /// Whether the node has a confirmed request to join, or has finished one since it started.
    pub is_joining: bool,
    /// The nodes to which its staged changes assign a role, as they do after a join that was not confirmed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub staged_roles: Vec<NodeId>,
}

impl Serve for JoiningQuery {
    async fn serve(self, replica: &Replica) -> Option<JoiningReply> {
        let JoiningState { is_joining, staged_roles } = replica.repairs().joining.lock().clone();
        Some(JoiningReply { is_joining, staged_roles })
    }
}

/// Sets [`JoiningReply::is_joining`] in this node's reply.
pub fn set_joining(coordinator: &Coordinator, is_joining: bool) {
    coordinator.replica.repairs().joining.lock().is_joining = is_joining;
}

/// Sets [`JoiningReply::staged_roles`] in this node's reply.
pub fn set_staged_roles(coordinator: &Coordinator, nodes: Vec<NodeId>) {
    coordinator.replica.repairs().joining.lock().staged_roles = nodes;
}

/// Queries a node, which may be this one. `None` if it does not reply.
#[boxed]
pub async fn query_joining(coordinator: &Coordinator, node: NodeId) -> Option<JoiningReply> {
    coordinator.calls.ask_within(node, JoiningQuery, QUERY_TIMEOUT).await
}
