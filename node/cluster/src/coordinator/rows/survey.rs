//! Asks all replicas of a corrupt row what they hold, for the decision whether it is [lost](trellis_spec::register::loss).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use trellis_env::boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_spec::layout::Partition;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::loss::{Holding, counts_unstored};
use trellis_spec::register::{Reply, Request};
use trellis_spec::row::{Row, RowKey};

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::{Place, Spread};
use crate::coordinator::routing::route::is_redirection;
use crate::replica::fencing::CORRUPT_ROW;
use crate::wire::decode;

impl Coordinator {
    /// Whether a node is this one, or has a connection from this one.
    pub(crate) fn is_connected(&self, node: NodeId) -> bool {
        node == self.me() || self.round_trip_to(node).is_some()
    }

    /// The replicas of a partition in all active layouts, without those that are both removed and disconnected.
    pub fn remaining_replicas(&self, partition: Partition) -> Vec<NodeId> {
        self.remaining_members(&self.place_of(partition, Spread::Majorities))
    }

    /// Like [`Self::remaining_replicas`], for the members of a place's quorum.
    pub(crate) fn remaining_members(&self, place: &Place) -> Vec<NodeId> {
        let snapshot = self.layouts().now();
        let is_member = |node| (snapshot.newest_layout()).is_none_or(|newest| newest.member(node).is_some());
        let mut members = place.sets.members();
        members.retain(|member| is_member(place.node_of(*member)) || self.is_connected(place.node_of(*member)));
        members
    }

    /// Sends a read or a prepare to all connected replicas. Any failure other than corruption counts as no reply.
    #[boxed]
    pub(crate) async fn survey_row(
        &self,
        place: &Place,
        key: &RowKey,
        request: Request<Row>,
    ) -> BTreeMap<NodeId, Holding<Row>> {
        let timeout = Duration::from_millis(self.limits.request_deadline_ms);
        let read = |member: NodeId| {
            let key = key.clone();
            let gate = None;
            let request = request.clone();
            let pending_reply = self.call_member(place, member, Lane::Bulk, Call::Row { key, gate, request });
            self.calls.transfer(place.node_of(member), Lane::Bulk, timeout, pending_reply)
        };
        let mut members = place.sets.members();
        members.retain(|member| self.is_connected(place.node_of(*member)));
        let received = join_all(members.clone().into_iter().map(read)).await;
        let mut replies = BTreeMap::new();
        let mut unstored = Vec::new();
        for (member, received) in members.into_iter().zip(received) {
            let Some((reply, body)) = received else { continue };
            if is_redirection(&reply) {
                // The next survey uses the new place.
                self.redirect(place, key, &reply).await;
            } else if let CallReply::Row { reply: Reply::Row { accepted } | Reply::Promise { accepted, .. }, .. } =
                reply
            {
                replies.insert(member, Holding::Intact(accepted));
            } else if body == CORRUPT_ROW {
                replies.insert(member, Holding::Corrupt);
            } else if let Ok(Reply::Promise { accepted, .. }) = decode::<Reply<Row>>(&body) {
                unstored.push((member, Holding::Intact(accepted)));
            }
        }
        if counts_unstored::<_, NodeRules>(&place.sets, self.me(), &replies) {
            replies.extend(unstored);
        }
        replies
    }
}
