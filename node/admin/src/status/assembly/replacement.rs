//! Keeps a node that was restarted with an empty disk from counting as ready.
//!
//! An orchestrator takes the next node down as soon as this one is ready. That would leave partitions without a quorum,
//! or lose their last replicas if the next node's disk is also wiped.

use trellis_config::membership::discovery::was_discovered;
use trellis_s3api::front::Health;

use crate::context::AdminContext;
use crate::status::local::no_role::NoRole;

const NOT_READY_REASON: &str = "this node has the address of a node whose replicas have not been restored yet; run `trellis \
    status` for the next steps\n";

impl AdminContext {
    /// Returns `health`, unless the node is waiting for the data of a lost node.
    pub(super) fn readiness(&self, health: Health) -> Health {
        match health {
            // Nodes that are set up by hand have an operator who decides when to continue.
            Health::Well(_) if self.has_predecessor() && was_discovered(&self.inner.components.data_dir) => {
                Health::Unwell(NOT_READY_REASON.to_owned())
            }
            health @ (Health::Well(_) | Health::Unwell(_)) => health,
        }
    }

    /// Whether a layout that is still in use relies on another node at this node's address, which this node has
    /// therefore replaced.
    fn has_predecessor(&self) -> bool {
        let membership = &self.inner.components.membership;
        let snapshot = self.layouts();
        let own_addresses = membership.own_contact().addresses;
        membership.known_peers().iter().any(|node| {
            let is_active =
                || matches!(NoRole::of(&snapshot.peer.knowledge, node.name.id()), None | Some(NoRole::Leaving));
            node.addresses.first().is_some_and(|address| own_addresses.contains(address)) && is_active()
        })
    }
}
