//! The query whether the audits after a forced layout have ended without lost objects. Until they have, the blocks of
//! [lost parts](crate::jobs::collector) are kept.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_spec::layout::LayoutVersion;

use crate::coordinator::Coordinator;
use crate::layouts::recovery::RecoveryState;
use crate::replica::Replica;
use crate::replica::serve::Serve;

/// The query for the result of a node's audit.
#[derive(Serialize, Deserialize)]
pub(crate) struct AuditQuery;

/// The reply to [`AuditQuery`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AuditReply {
    /// The newest forced layout, if this node has no lost objects and has finished searching for them. Otherwise zero.
    audited: LayoutVersion,
}

impl Serve for AuditQuery {
    /// Uses the durable record, because the progress in memory is empty until the audit resumes after a restart.
    async fn serve(self, replica: &Replica) -> Option<AuditReply> {
        let state = RecoveryState::open(replica.layouts().clone());
        let recovery = state.now();
        let audited =
            if recovery.is_pending() || state.needs_audit() { LayoutVersion::default() } else { recovery.forced };
        Some(AuditReply { audited })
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
    let replies = join_all(nodes.into_iter().map(|node| coordinator.calls.ask(node, AuditQuery))).await;
    if replies.into_iter().all(|reply| reply.is_some_and(|reply| reply.audited >= forced)) {
        progress.record_audited_everywhere(forced);
    }
}
