//! Describes an unavailable block that holds up a sync: the affected object, and what the operator can do.

use trellis_link::PeerId;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockReference;

use super::Purpose;
use crate::coordinator::Coordinator;
use crate::health::lost::describe_owner;

/// The number of characters of an object key that are shown.
const KEY_CHARS: usize = 60;

/// A block that may be needed, and that no reachable node can supply.
pub(super) struct UnavailableBlock {
    pub reference: BlockReference,
    /// The nodes that did not reply, and may have the block.
    pub(crate) unreachable: Vec<NodeId>,
    /// The nodes that replied that they cannot read it.
    pub(crate) failing: Vec<NodeId>,
}

impl UnavailableBlock {
    /// Explains what the sync is waiting for. `missing` is the total number of unavailable blocks.
    pub(super) async fn explain(&self, coordinator: &Coordinator, purpose: Purpose, missing: usize) -> String {
        let object = match describe_owner(coordinator, &self.reference.owner).await {
            Some(object) => object.describe(KEY_CHARS),
            None => "an object that cannot be identified now".to_owned(),
        };
        let more = match missing {
            0 | 1 => String::new(),
            missing => format!(
                ", or {} other missing blocks (`trellis repair lost` lists the affected objects)",
                missing - 1
            ),
        };
        let until = match self.unreachable.as_slice() {
            [] => String::new(),
            unreachable => {
                let (responds, are) = match unreachable.len() {
                    1 => ("responds", "is"),
                    _ => ("respond", "are"),
                };
                let lost = match purpose {
                    Purpose::Transition => format!(" or {are} declared lost (`trellis layout force`)"),
                    Purpose::Repair => String::new(),
                };
                format!("{} {responds}{lost}, or ", names(coordinator, unreachable))
            }
        };
        let disks = match self.failing.as_slice() {
            [] => String::new(),
            failing => format!(
                "; {} may have the block but cannot read it: check the disks there",
                names(coordinator, failing)
            ),
        };
        let import = match coordinator.layouts().now().peer.knowledge.has_had_shares() {
            true => "; `trellis repair import-blocks` can restore it from the disk of a failed node",
            false => "",
        };
        format!(
            "no reachable node has a block of {object}{more}: waiting until {until}the object is deleted or \
             overwritten{disks}{import}"
        )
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
