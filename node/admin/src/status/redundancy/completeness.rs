//! The replicas that are known to be complete. Only those count towards the failures that the cluster survives.

use std::collections::BTreeSet;

use trellis_cluster::{Reason, Redundancy};
use trellis_env::CollectTree;
use trellis_env::seeded::{NodeFlaw, has_flaw};
use trellis_spec::layout::Partition;
use trellis_spec::quorum::NodeId;

/// The evidence of one survey. A replica is *complete* if its node has verified it since it started, and has found
/// nothing missing since.
#[derive(Debug, Default)]
pub(crate) struct Completeness {
    reporters: BTreeSet<NodeId>,
    incomplete: BTreeSet<(NodeId, Partition)>,
}

impl Completeness {
    pub(crate) fn of(redundancy: &Redundancy) -> Self {
        let mut incomplete = BTreeSet::new();
        for (node, report) in &redundancy.nodes {
            incomplete.extend(report.doubtful.iter().map(|partition| (*node, *partition)));
        }
        for entry in &redundancy.below {
            // For these reasons, a verified replica can only have missed writes, and the tolerance already assumes that
            // a write is on no more than a quorum.
            let has_lost_nothing = |reason| matches!(reason, Reason::Outdated | Reason::Behind | Reason::Syncing);
            let affected = entry.replicas.iter().filter(|(_, reason, _)| !has_lost_nothing(*reason));
            incomplete.extend(affected.map(|(node, ..)| (*node, entry.partition)));
        }
        Completeness { reporters: redundancy.nodes.keys().copied().collect_tree(), incomplete }
    }

    pub(crate) fn includes(&self, node: NodeId, partition: Partition) -> bool {
        let is_verified = has_flaw(NodeFlaw::FullUnseen) || !self.incomplete.contains(&(node, partition));
        is_verified && self.reporters.contains(&node)
    }
}
