//! Describes an unavailable block that holds up a sync: the affected object, and what the operator can do.

use trellis_env::CollectTree;
use trellis_link::PeerId;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockReference;

use crate::coordinator::Coordinator;
use crate::health::losses::owners::describe_owner;
use crate::inventory::lost::PossibleHolders;

/// The number of characters of an object key that are shown.
const KEY_CHARS: usize = 60;

/// A block that may be needed, and that no reachable node can supply.
pub(super) struct UnavailableBlock {
    pub reference: BlockReference,
    /// The nodes that did not reply or did not serve the request, and may have the block.
    pub(crate) unreachable: Vec<NodeId>,
    /// The nodes that reported a fault of a disk.
    pub(crate) failing: Vec<NodeId>,
    /// Whether a row was found to refer to the block.
    pub(crate) is_live: bool,
}

impl UnavailableBlock {
    /// The nodes that may still have the block, including this one if one of its disks is missing.
    pub(super) fn possible_holders(&self, coordinator: &Coordinator) -> PossibleHolders {
        let has_missing_disk = coordinator.replica.block_store().has_unavailable_disk();
        let this_node = has_missing_disk.then_some(coordinator.me());
        PossibleHolders {
            unreachable: self.unreachable.iter().copied().collect_tree(),
            failing: self.failing.iter().copied().chain(this_node).collect_tree(),
        }
    }

    /// Explains what the sync is waiting for. `missing` is the total number of unavailable blocks.
    pub(super) async fn explain(&self, coordinator: &Coordinator, missing: usize) -> String {
        let object = match describe_owner(coordinator, &self.reference.owner).await {
            Some(object) => object.describe(KEY_CHARS),
            None => "an object that cannot be identified now".to_owned(),
        };
        let more = match missing {
            0 | 1 => String::new(),
            missing => format!(", or {} other missing blocks", missing - 1),
        };
        let holders = self.possible_holders(coordinator);
        let mut steps = Vec::new();
        if !holders.unreachable.is_empty() {
            let nodes = names(coordinator, &self.unreachable);
            steps.push(format!("waiting until {nodes} can be reached, so keep the disks there"));
        }
        if !holders.failing.is_empty() {
            let nodes = names(coordinator, &Vec::from_iter(holders.failing));
            steps.push(format!("{nodes} may have the block but cannot read it, so check the disks there"));
        }
        steps.push("`trellis repair lost` lists the affected objects and the next step".to_owned());
        format!("no reachable node has a block of {object}{more}: {}", steps.join("; "))
    }
}

/// The abbreviated IDs of the nodes, separated by commas.
pub(super) fn names(coordinator: &Coordinator, nodes: &[NodeId]) -> String {
    let snapshot = coordinator.layouts().now();
    let name = |node: &NodeId| {
        let mut layouts = snapshot.peer.knowledge.newest_first();
        let member = layouts.find_map(|layout| layout.member(*node));
        member.map_or_else(|| "a node".to_owned(), |member| format!("{:.16}", PeerId(member.key)))
    };
    nodes.iter().map(name).collect::<Vec<_>>().join(", ")
}
