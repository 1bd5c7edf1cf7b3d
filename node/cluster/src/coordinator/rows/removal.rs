//! The requests with which background jobs remove rows.

use std::time::Duration;

use trellis_link::Lane;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Content, OpId};
use trellis_spec::row::{Address, RowKey};
use trellis_spec::stamp::Stamp;

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::poll::Replies;
use crate::coordinator::routing::place::{Place, Target};
use crate::permit::{Permit, Removal};

impl Coordinator {
    /// Replaces a row with a tombstone, and returns whether a majority has accepted that. The write is unconditional,
    /// which is safe only for a row whose key no live version can use again.
    pub(crate) async fn delete_dead_row(&self, permit: &Permit, address: Address) -> bool {
        permit.assert_for(Removal::Rows);
        let target = Target::of(address);
        let op = OpId(self.env.random_id());
        self.write_row(&target, op, Content::Tombstone, u64::MAX).await.is_ok()
    }

    /// Asks these nodes to purge tombstones, and returns the replies that arrive in time.
    pub(crate) async fn purge_tombstones(
        &self,
        permit: &Permit,
        place: &Place,
        nodes: &[NodeId],
        tombstones: &[(RowKey, Stamp)],
    ) -> Replies<CallReply> {
        permit.assert_for(Removal::Rows);
        let requests = nodes.iter().map(|node| (*node, Call::Forget(tombstones.to_vec())));
        let timeout = Duration::from_millis(self.limits.request_deadline_ms);
        self.poll(place, Lane::Bulk, requests, timeout, Some, |_| false).await
    }
}
