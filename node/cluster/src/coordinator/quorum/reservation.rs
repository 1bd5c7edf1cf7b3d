//! The coordinator's side of [reservations](trellis_spec::reservation).

use std::time::Duration;

use trellis_spec::quorum::NodeId;
use trellis_spec::stamp::Stamp;

use super::calls::Calls;
use crate::replica::holds::Unreserve;

/// A stamp that a replica was asked to reserve. It is released when this is dropped.
pub(super) struct Reservation {
    /// The replica's ID in the quorum.
    pub(super) member: NodeId,
    node: NodeId,
    stamp: Stamp,
    /// `None` once no release is needed.
    calls: Option<Calls>,
}

impl Reservation {
    pub(super) fn new(calls: &Calls, member: NodeId, node: NodeId, stamp: Stamp) -> Self {
        let calls = Some(calls.clone());
        Reservation { member, node, stamp, calls }
    }

    /// Omits the release, because the replica has served the write, which ends its reservation.
    pub(super) fn forget(mut self) {
        self.calls = None;
    }
}

impl Drop for Reservation {
    /// Sends the release once. If it is lost, the reservation expires.
    fn drop(&mut self) {
        let Some(calls) = self.calls.take() else { return };
        let node = self.node;
        let stamp = self.stamp;
        if node == calls.me {
            return calls.replica.held_keys.unreserve(stamp);
        }
        let spawner = calls.env.spawner.clone();
        let timeout = Duration::from_millis(calls.replica.limits.request_deadline_ms);
        let send_release = async move {
            calls.query(node, Unreserve(stamp), timeout).await;
        };
        spawner.spawn("release a reservation", Box::pin(send_release));
    }
}
