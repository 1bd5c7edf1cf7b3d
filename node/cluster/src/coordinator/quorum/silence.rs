//! Chooses the [`Route`] of a write: the replica that reserves its stamp, and those that get no offer.
//!
//! A write that loses a race can start again only once every recipient has rejected it, so it must not be offered to a
//! node that has failed. The link takes seconds to detect a node that has lost its power or its network. Until then,
//! that node is *late*: it has replied to no write for longer than a straggler.

use std::sync::Arc;
use std::time::Duration;

use trellis_locks::Mutex;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Route;

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Place;

/// The peers that owe a reply to a write, each with the monotonic time of the first request since its last reply.
#[derive(Default)]
pub(super) struct Silence(Mutex<Vec<(NodeId, Duration)>>);

/// A request whose reply shows that its peer is responsive.
pub(super) struct AwaitedReply(Arc<Silence>, NodeId);

impl Silence {
    pub(super) fn await_reply(self: &Arc<Self>, node: NodeId, now: Duration) -> AwaitedReply {
        let mut peers = self.0.lock();
        if peers.iter().all(|(peer, _)| *peer != node) {
            peers.push((node, now));
        }
        AwaitedReply(self.clone(), node)
    }

    fn since(&self, node: NodeId) -> Option<Duration> {
        let peers = self.0.lock();
        peers.iter().find(|(peer, _)| *peer == node).map(|(_, since)| *since)
    }
}

impl AwaitedReply {
    pub(super) fn record_reply(self) {
        let AwaitedReply(silence, node) = self;
        silence.0.lock().retain(|(peer, _)| *peer != node);
    }
}

impl Coordinator {
    /// The route of a write to this place.
    pub(super) fn route_of_write(&self, place: &Place) -> Route {
        let members = || place.sets.iter().flat_map(|set| set.nodes()).copied();
        let mut silent: Vec<NodeId> = members()
            .filter(|member| self.is_silent(place.node_of(*member)))
            .collect();
        // A late replica may only be delaying writes for a reservation. It gets an offer if there is no other quorum.
        if !place.sets.has_quorum(|member| !silent.contains(&member)) {
            silent.retain(|member| !self.is_connected(place.node_of(*member)));
        }
        let is_near = |member: &NodeId| {
            let node = place.node_of(*member);
            !silent.contains(member) && self.calls.is_in_own_zone(node)
        };
        let own = members().find(|member| place.node_of(*member) == self.me());
        let near = own.or_else(|| members().find(is_near));
        Route { near, silent }
    }

    /// Whether a node is disconnected or late.
    fn is_silent(&self, node: NodeId) -> bool {
        if node == self.me() {
            return false;
        }
        let Some(round_trip) = self.round_trip_to(node) else {
            return true;
        };
        let limit = Duration::from_millis(self.limits.straggler_timeout_ms).max(round_trip * 2);
        let since = self.calls.silence.since(node);
        since.is_some_and(|since| self.env.clock.monotonic() > since + limit)
    }
}
