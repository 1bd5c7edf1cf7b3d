//! Sends requests to several replicas, and lets the caller decide when the replies suffice.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_link::Lane;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Place;

/// The interval at which `is_enough` is evaluated without a new reply, because a node may have become unreachable.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The replies received, by node.
pub(crate) type Replies<T> = BTreeMap<NodeId, T>;

impl Coordinator {
    /// Collects replies until `is_enough` holds, all nodes have replied, or `timeout` has passed. A reply for which
    /// `parse` returns `None` is ignored. On the bulk lane, a node that is still transferring data gets more time.
    pub async fn poll<T>(
        &self,
        place: &Place,
        lane: Lane,
        requests: impl Iterator<Item = (NodeId, Call)>,
        timeout: Duration,
        parse: impl Fn(CallReply) -> Option<T>,
        mut is_enough: impl FnMut(&Replies<T>) -> bool,
    ) -> Replies<T> {
        let send = |(node, call)| {
            let pending_reply = self.call_member(place, node, lane, call);
            let pending_reply = match lane {
                Lane::Bulk => self.calls.transfer(place.node_of(node), lane, timeout, pending_reply),
                Lane::Control => Box::pin(async move { self.env.timeout(timeout, pending_reply).await.ok() }),
            };
            async move { (node, pending_reply.await.map(|(reply, _)| reply)) }
        };
        let mut calls: FuturesUnordered<_> = requests.map(send).collect();
        let mut replies = BTreeMap::new();
        loop {
            match self.env.timeout(RECHECK_INTERVAL, calls.next()).await {
                Ok(Some((node, reply))) => replies.extend(reply.and_then(&parse).map(|value| (node, value))),
                Ok(None) => break,
                Err(_) => {}
            }
            if is_enough(&replies) {
                break;
            }
        }
        replies
    }
}
