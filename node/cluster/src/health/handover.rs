//! The query for the data that a node has kept as a former owner.

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_link::Message;
use trellis_spec::quorum::NodeId;

use super::condition::{Inquiry, StatusServer, decode_status, encode_status};
use crate::coordinator::Coordinator;
use crate::inventory::handover::HandoverReport;

/// The reply of an earlier release has no `handover` field.
#[derive(Debug, Serialize, Deserialize)]
struct HandoverReply {
    handover: HandoverReport,
}

impl StatusServer<'_> {
    pub(super) fn handover_reply(&self) -> Message {
        let newest = self.replica.layouts().now().newest();
        let handover = self.replica.repairs().handover.report(newest);
        encode_status(&HandoverReply { handover })
    }
}

/// The report of a node, which may be this one. `None` if the node does not reply, or runs an earlier release.
#[boxed]
pub async fn handover_of(coordinator: &Coordinator, node: NodeId) -> Option<HandoverReport> {
    let calls = &coordinator.calls;
    let reply = if node == calls.me {
        calls.own_status().handover_reply()
    } else if coordinator.serves_handover(node) {
        calls.send_once(node, encode_status(&Inquiry::Handover)).await?
    } else {
        return None;
    };
    decode_status(&reply).map(|reply: HandoverReply| reply.handover)
}
