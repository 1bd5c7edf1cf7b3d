//! A block that a sync waits for, in words that tell whose it is and what to do about it.

use trellis_link::PeerId;
use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockReference;

use super::Purpose;
use crate::coordinator::Coordinator;
use crate::health::lost::describe_owner;

/// So many characters are shown of the key of an object.
const KEY_CHARS: usize = 60;

/// A block that somebody may need, and that no node has which answers.
pub(super) struct Gap {
    pub reference: BlockReference,
    /// Those who were asked and did not answer: they may have it.
    pub(crate) silent: Vec<NodeId>,
    /// Those who answered that they cannot read it.
    pub(super) failing: Vec<NodeId>,
}

impl Gap {
    /// What is waited for, and how that ends. So many blocks are `missing` in all.
    pub(super) async fn explain(&self, coordinator: &Coordinator, purpose: Purpose, missing: usize) -> String {
        let object = match describe_owner(coordinator, &self.reference.owner).await {
            Some(object) => object.words(KEY_CHARS),
            None => "an object that cannot be identified now".to_owned(),
        };
        let more = match missing {
            0 | 1 => String::new(),
            missing => format!(
                ", or {} other missing blocks (`trellis repair lost` lists the affected objects)",
                missing - 1
            ),
        };
        let until = match self.silent.as_slice() {
            [] => String::new(),
            silent => {
                let (answer, are) = match silent.len() {
                    1 => ("responds", "is"),
                    _ => ("respond", "are"),
                };
                let lost = match purpose {
                    Purpose::Transition => format!(" or {are} declared lost (`trellis layout force`)"),
                    Purpose::Repair => String::new(),
                };
                format!("{} {answer}{lost}, or ", names(coordinator, silent))
            }
        };
        let disks = match self.failing.as_slice() {
            [] => String::new(),
            failing => format!(
                "; {} may have the block but cannot read it: check the disks there",
                names(coordinator, failing)
            ),
        };
        format!(
            "no reachable node has a block of {object}{more}: waiting until {until}the object is deleted or \
             overwritten{disks}"
        )
    }
}

/// The beginnings of the nodes' ids.
fn names(coordinator: &Coordinator, nodes: &[NodeId]) -> String {
    let known = coordinator.layouts().now();
    let name = |node: &NodeId| {
        let mut layouts = known.peer.knowledge.newest_first();
        let member = layouts.find_map(|layout| layout.member(*node));
        member.map_or_else(|| "a node".to_owned(), |member| format!("{:.16}", PeerId(member.key)))
    };
    nodes.iter().map(name).collect::<Vec<_>>().join(", ")
}
