//! The query whether a node without a role is about to assign itself one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_link::Message;
use trellis_spec::quorum::NodeId;

use super::condition::{Inquiry, StatusServer, decode_status, encode_status};
use crate::coordinator::Coordinator;

const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
struct IsJoining(AtomicBool);

/// The reply to [`Inquiry::Joining`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct JoiningReply {
    is_joining: bool,
}

impl StatusServer<'_> {
    pub(super) fn joining_reply(&self) -> Message {
        let is_joining = self.replica.private.get::<IsJoining>().0.load(Ordering::Relaxed);
        encode_status(&JoiningReply { is_joining })
    }
}

/// Sets this node's reply to [`is_joining`].
pub fn set_joining(coordinator: &Coordinator, is_joining: bool) {
    let state = coordinator.replica.private.get::<IsJoining>();
    state.0.store(is_joining, Ordering::Relaxed);
}

/// Whether a node, which may be this one, has a confirmed request to join, or has finished one since it started. `None`
/// if it does not reply.
#[boxed]
pub async fn is_joining(coordinator: &Coordinator, node: NodeId) -> Option<bool> {
    let reply = coordinator.calls.status_reply(node, &Inquiry::Joining);
    let reply = coordinator.env.timeout(QUERY_TIMEOUT, reply).await.ok()??;
    decode_status(&reply).map(|reply: JoiningReply| reply.is_joining)
}
