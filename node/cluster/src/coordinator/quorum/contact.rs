//! Notes which nodes answer, and has copies compared when one is back ([`crate::inventory::contact`]).

use std::sync::Arc;

use trellis_spec::quorum::NodeId;

use super::calls::Calls;
use crate::inventory::contact::{LOOK_AFTER, Part};

impl Calls {
    /// A node was asked, and answered or did not.
    pub(crate) fn note_contact(&self, node: NodeId, answered: bool) {
        let (known, contact) = (self.layouts().now(), &self.replica.repairs().contact);
        let newest = known.peer.knowledge.newest();
        let part = match newest.and_then(|newest| newest.member(node)) {
            Some(member) if member.role.stores() => Part::Replica,
            Some(_) | None => Part::Source,
        };
        if !answered {
            contact.failed(node, part, self.env.clock.monotonic());
        } else if contact.answered(node, part) {
            self.look_later();
        }
    }

    fn look_later(&self) {
        let (replica, pause) = (Arc::downgrade(&self.replica), self.env.clock.sleep(LOOK_AFTER));
        let task = async move {
            pause.await;
            if let Some(replica) = replica.upgrade() {
                replica.repairs().compare_after_return(&replica.layouts().now());
            }
        };
        self.env.spawner.spawn("look after a failure", Box::pin(task));
    }
}
