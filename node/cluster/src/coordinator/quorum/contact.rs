//! Records which nodes reply, and schedules anti-entropy repair when one is reachable again
//! ([`crate::inventory::contact`]).

use std::sync::Arc;

use trellis_spec::quorum::NodeId;

use super::calls::Calls;
use crate::inventory::contact::{COMPARE_DELAY, PeerRole};

impl Calls {
    /// Records whether a node replied to a request.
    pub(crate) fn record_contact(&self, node: NodeId, has_replied: bool) {
        let snapshot = self.layouts().now();
        let contact = &self.replica.repairs().contact;
        let newest = snapshot.newest_layout();
        let role = match newest.and_then(|newest| newest.member(node)) {
            Some(member) if member.role.stores() => PeerRole::Replica,
            Some(_) | None => PeerRole::Source,
        };
        if !has_replied {
            contact.failed(node, role, self.env.clock.monotonic());
        } else if contact.replied(node, role) {
            self.schedule_repair();
        }
    }

    fn schedule_repair(&self) {
        let replica = Arc::downgrade(&self.replica);
        let delay = self.env.clock.sleep(COMPARE_DELAY);
        let task = async move {
            delay.await;
            if let Some(replica) = replica.upgrade() {
                replica.repairs().compare_after_return(&replica.layouts().now());
            }
        };
        self.env.spawner.spawn("schedule a repair", Box::pin(task));
    }
}
