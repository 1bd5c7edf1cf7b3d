//! The bulletins that nodes exchange. They contain no URLs.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use trellis_cluster::health::bulletin::bulletin_of;
use trellis_cluster::inventory::bulletin::BulletinBoard;
use trellis_env::CollectTree;

use super::schedule::{Notice, Shared};
use crate::context::AdminContext;
use crate::status::peers::links::node_id;
use crate::status::{NodeRole, NodeStatus};

/// The number of consecutive failed deliveries from which a destination is a problem itself.
const FAILURES_MIN: u64 = 3;

/// The state of one node. It is JSON, so that later versions can add fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Bulletin {
    /// The problems that the node itself sees.
    pub problems: Vec<Notice>,
    /// By the ID of the destination.
    pub schedules: BTreeMap<String, Shared>,
}

pub(super) fn board(context: &AdminContext) -> &BulletinBoard {
    &context.coordinator().replica.repairs().bulletin
}

/// The bulletins of the reachable nodes of the layout, including this one, by node ID. With `reload`, the nodes also read
/// the destinations again.
pub(super) async fn collect(context: &AdminContext, reload: bool) -> BTreeMap<String, Bulletin> {
    let mut nodes = context.nodes();
    nodes.retain(|node| node.role != NodeRole::None && node.is_connected());
    let query = |node: NodeStatus| async move {
        let json = bulletin_of(context.coordinator(), node_id(&node)?, reload).await;
        Some((node.id, serde_json::from_slice::<Bulletin>(&json).ok()?))
    };
    join_all(nodes.into_iter().map(query)).await.into_iter().flatten().collect_tree()
}

/// The name of each destination to which deliveries keep failing, and a description of the failure.
pub(crate) fn failures(context: &AdminContext) -> Vec<(String, String)> {
    let json = board(context).read(&context.coordinator().env);
    let bulletin: Bulletin = serde_json::from_slice(&json).unwrap_or_default();
    let describe = |(id, shared): (String, Shared)| {
        let name = id.split_once('/')?.0;
        let last = shared.ledger.last;
        let summary = format!("notifications to {name} fail: {}", last.error?);
        (last.failures >= FAILURES_MIN).then(|| (name.to_owned(), summary))
    };
    bulletin.schedules.into_iter().filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    use trellis_strategies::Recording;

    use super::Bulletin;

    /// `messages.txt` has a bulletin as the previous release sends it.
    #[test]
    fn messages_keep_their_encodings() {
        let mut recording = Recording::read(concat!(env!("CARGO_MANIFEST_DIR"), "/src/notify/messages.txt"));
        recording.json::<Bulletin>("bulletin");
        recording.finish();
    }
}
