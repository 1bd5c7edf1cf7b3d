//! Layout elections in a [scenario](super). Nodes choose each layout by consensus (docs/design/layouts.md), and here
//! every candidate proposes a different one.

use std::collections::BTreeMap;

use trellis_cluster::{ElectError, ElectionResult};
use trellis_spec::layout::{Layout, LayoutHash, LayoutVersion};

use crate::history::Outcome;
use crate::simulation::cluster::SimulatedCluster;

/// The layout that an operation proposes. It moves no partition, and has a tag that makes it unique.
pub(crate) fn candidate(newest: &Layout, op: usize) -> Layout {
    let mut next = Layout { version: newest.version.next(), previous: newest.hash(), ..newest.clone() };
    next.members.iter_mut().for_each(|member| member.tags = vec![format!("proposed-by-{op}")]);
    next
}

/// Proposes a layout through a node.
pub(super) async fn propose(cluster: &SimulatedCluster, node: usize, candidate: Layout) -> Outcome {
    match cluster.elect(node, candidate).await {
        Some(Ok(ElectionResult::Won)) => Outcome::Done,
        Some(Ok(ElectionResult::Lost(_))) => Outcome::Refused,
        Some(Err(error @ ElectError::Unknown)) => Outcome::Unknown { reason: error.to_string() },
        Some(Err(error)) => Outcome::Failed { reason: error.to_string() },
        None => Outcome::Unknown { reason: "the candidate's node crashed".to_owned() },
    }
}

/// Describes a version number under which two nodes have different layouts, if there is one.
pub(super) fn contradiction(cluster: &SimulatedCluster) -> Option<String> {
    let mut hashes: BTreeMap<LayoutVersion, LayoutHash> = BTreeMap::new();
    for layouts in (0..cluster.len()).filter_map(|node| cluster.layouts(node)) {
        for layout in layouts.now().peer.knowledge.newest_first() {
            let hash = layout.hash();
            if *hashes.entry(layout.version).or_insert(hash) != hash {
                return Some(format!("two layouts have the number {}", layout.version.0));
            }
        }
    }
    None
}
