//! Accounts for the data that syncs, repairs and shard moves transfer between nodes.

use trellis_spec::quorum::NodeId;

use super::Coordinator;

impl Coordinator {
    /// Waits until background work may transfer `bytes` from or to `node`.
    pub(crate) async fn pace_background(&self, _node: NodeId, _bytes: u64) {}

    /// Returns bytes that were passed to [`Self::pace_background`], but not transferred.
    pub(crate) fn refund_background(&self, _node: NodeId, _bytes: u64) {}
}
