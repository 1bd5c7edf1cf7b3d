//! The query for a node's [bulletin](crate::inventory::bulletin).

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_spec::quorum::NodeId;

use crate::coordinator::Coordinator;
use crate::replica::Replica;
use crate::replica::serve::Serve;

#[derive(Serialize, Deserialize)]
pub(crate) struct BulletinQuery {
    /// Whether the destinations of notifications have changed.
    reload: bool,
}

impl Serve for BulletinQuery {
    async fn serve(self, replica: &Replica) -> Option<Bytes> {
        let board = &replica.repairs().bulletin;
        if self.reload {
            board.reload.notify_one();
        }
        Some(board.read(&replica.env))
    }
}

/// The bulletin of a node, which may be this one. It is empty if the node has none, or does not reply. With `reload`,
/// the node also reads the destinations again.
#[boxed]
pub async fn bulletin_of(coordinator: &Coordinator, node: NodeId, reload: bool) -> Bytes {
    coordinator.calls.ask(node, BulletinQuery { reload }).await.unwrap_or_default()
}
