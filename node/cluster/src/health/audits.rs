//! The query whether the audits after a forced layout have ended without lost objects. Until they have, the blocks of
//! [lost parts](crate::jobs::collector) are kept.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_link::Message;
use trellis_spec::layout::LayoutVersion;

use super::condition::{Inquiry, StatusServer, decode_status, encode_status};
use crate::coordinator::Coordinator;
use crate::layouts::recovery::RecoveryState;

/// A node's reply to the query for its audit.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AuditReply {
    /// The newest forced layout, if this node has no lost objects and has finished searching for them. Otherwise zero.
    audited: LayoutVersion,
}

impl StatusServer<'_> {
    /// Uses the durable record, because the progress in memory is empty until the audit resumes after a restart.
    pub(super) fn audit_reply(&self) -> Message {
        let state = RecoveryState::open(self.replica.layouts().clone());
        let recovery = state.now();
        let audited =
            if recovery.is_pending() || state.needs_audit() { LayoutVersion::default() } else { recovery.forced };
        encode_status(&AuditReply { audited })
    }
}

/// Queries the storage nodes for their audits, unless all of them have already ended.
#[boxed]
pub async fn poll_audits(coordinator: &Coordinator) {
    coordinator.recovery.retry_store();
    let progress = &coordinator.replica.repairs().recovery;
    let forced = coordinator.recovery.now().forced;
    if progress.audited_everywhere() >= forced || coordinator.recovery.needs_audit() {
        return;
    }
    let nodes = coordinator.layouts().now().storage_nodes();
    let query = |node| async move {
        let reply = coordinator.calls.status_reply(node, &Inquiry::Audit).await?;
        decode_status(&reply).map(|reply: AuditReply| reply.audited)
    };
    let replies = join_all(nodes.into_iter().map(query)).await;
    if replies.iter().all(|audited| *audited >= Some(forced)) {
        progress.record_audited_everywhere(forced);
    }
}
