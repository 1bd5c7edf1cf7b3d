//! Sends the requests of a [handover](trellis_spec::handover), and restores lost content from former owners.

use std::collections::BTreeSet;

use bytes::Bytes;
use trellis_env::boxed;
use trellis_link::Lane;
use trellis_spec::layout::Partition;
use trellis_spec::peer::CallReply;
use trellis_spec::quorum::NodeId;

use super::Coordinator;
use super::routing::place::Place;
use crate::framing::PeerRequest;
use crate::replica::fencing::ReplicaError;
use crate::replica::handover::{ContentId, HandoverCall, HandoverRequest};

impl Coordinator {
    /// The connected nodes that have left a partition at any time, and may have kept data of it. They include this
    /// node, and those that have entered the partition again.
    pub(crate) fn former_owners(&self, partition: Partition) -> Vec<NodeId> {
        let snapshot = self.layouts().now();
        let knowledge = &snapshot.peer.knowledge;
        let mut former = BTreeSet::new();
        for (later, earlier) in knowledge.newest_first().zip(knowledge.newest_first().skip(1)) {
            let owners = earlier.replicas(partition).into_iter();
            former.extend(owners.filter(|node| !later.holds(*node, partition)));
        }
        former.retain(|node| !knowledge.lost().contains(node) && self.is_connected(*node));
        former.into_iter().collect()
    }

    /// The body of a node's reply; `None` if the request fails or makes no progress.
    #[boxed]
    pub(crate) async fn call_handover<'a>(
        &'a self,
        node: NodeId,
        place: &'a Place,
        request: HandoverRequest,
        body: Bytes,
    ) -> Option<Bytes> {
        if self.calls.is_excluded() || !self.is_connected(node) {
            return None;
        }
        let call = HandoverCall { partition: place.partition, view: place.view, newest: place.newest, request };
        let (reply, body) = if node == self.me() {
            self.replica.may_serve_here().await.then_some(())?;
            self.replica.serve_handover(call, body).await
        } else {
            let message = (call, body).to_message();
            self.pace_background_to(node, message.size_bytes() as u64).await;
            let pending_reply = self.calls.call_remote(node, Lane::Bulk, place.partition, message);
            let reply = self.calls.transfer(node, Lane::Bulk, self.block_timeout(), pending_reply);
            reply.await?
        };
        self.pace_background(node, body.len() as u64).await;
        (reply == CallReply::Stored).then_some(body)
    }

    /// Restores content that this replica has lost from any former owner. Returns whether it did.
    #[boxed]
    pub(crate) async fn restore_from_former_owners<'a>(
        &'a self,
        place: &'a Place,
        content: ContentId,
    ) -> Result<bool, ReplicaError> {
        for node in self.former_owners(place.partition) {
            let request = HandoverRequest::Fetch(content.clone());
            if let Some(bytes) = self.call_handover(node, place, request, Bytes::new()).await {
                return self.replica.restore_content(place.sync_context(), &content, &bytes).await;
            }
        }
        Ok(false)
    }
}
