//! Finds the peers that run an older version.

use std::collections::BTreeSet;
use std::fmt;

use trellis_env::CollectTree;
use trellis_link::{PeerId, VERSION};

use crate::Coordinator;
use crate::layouts::in_use;

/// A connected node, with or without a role, that runs an older version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OlderNode {
    pub node: PeerId,
}

impl fmt::Display for OlderNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {:.16} runs an older version", self.node)
    }
}

/// The older nodes that this node is connected to. No request is sent.
pub fn older_nodes(coordinator: &Coordinator) -> Vec<OlderNode> {
    let calls = &coordinator.calls;
    let snapshot = coordinator.layouts().now();
    let members = in_use(&snapshot.peer.knowledge).flat_map(|layout| &layout.members);
    let mut peers: BTreeSet<PeerId> = members.map(|member| PeerId(member.key)).collect_tree();
    peers.extend(calls.known_nodes().into_iter().filter_map(|node| calls.peer_of(node)));
    let older = peers.into_iter().filter(|peer| calls.version_of(*peer) < VERSION);
    older.map(|node| OlderNode { node }).collect()
}
