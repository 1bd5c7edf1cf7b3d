//! Chooses the [`Route`] of a write: the replica that reserves its stamp, and those that get no offer.
//!
//! A write that loses a race can start again only once every recipient has rejected it, so it must not be offered to a
//! node that has failed or is slow. A node's *delay* is the time that it currently needs to store a value. It is *slow*
//! if its delay is far above that of the fastest quorum.
//!
//! Slow nodes receive each value after its first acceptance, so their delays stay current without further messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use trellis_env::{Boxed, Env};
use trellis_locks::Mutex;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Route;

use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::Place;

/// The response times of the nodes to this node's writes.
pub(super) struct Silence {
    env: Env,
    nodes: Mutex<BTreeMap<NodeId, Responsiveness>>,
}

/// The monotonic time at which a request was sent, and its number.
type Sent = (Duration, u64);

#[derive(Default)]
struct Responsiveness {
    /// The time that the latest accepted value took, or that of a slower request since.
    latency: Duration,
    /// The unanswered requests that were sent after that value.
    outstanding: BTreeSet<Sent>,
    requests: u64,
}

/// A request with a value, which is timed until this is dropped.
pub(super) struct AwaitedReply {
    silence: Arc<Silence>,
    node: NodeId,
    sent: Sent,
    is_stored: bool,
}

impl Silence {
    pub(super) fn new(env: Env) -> Self {
        let nodes = Mutex::default();
        Silence { env, nodes }
    }

    pub(super) fn await_reply(self: &Arc<Self>, node: NodeId) -> AwaitedReply {
        let mut nodes = self.nodes.lock();
        let responsiveness = nodes.entry(node).or_default();
        responsiveness.requests += 1;
        let sent = (self.env.clock.monotonic(), responsiveness.requests);
        responsiveness.outstanding.insert(sent);
        AwaitedReply { silence: self.clone(), node, sent, is_stored: false }
    }

    /// A node's latency, or the age of its oldest unanswered request if that is higher.
    fn delay_of(&self, node: NodeId) -> Duration {
        let nodes = self.nodes.lock();
        let Some(Responsiveness { latency, outstanding, .. }) = nodes.get(&node) else {
            return Duration::ZERO;
        };
        let age = outstanding.first().map(|sent| self.age_of(*sent));
        age.unwrap_or_default().max(*latency)
    }

    fn age_of(&self, (sent_at, _): Sent) -> Duration {
        self.env.clock.monotonic().saturating_sub(sent_at)
    }
}

impl AwaitedReply {
    /// Records the reply. `is_stored` is whether the node has accepted the value, and so has flushed its disk.
    pub(super) fn record_reply(mut self, is_stored: bool) {
        self.is_stored = is_stored;
    }
}

impl Drop for AwaitedReply {
    fn drop(&mut self) {
        let mut nodes = self.silence.nodes.lock();
        let responsiveness = nodes.entry(self.node).or_default();
        if !responsiveness.outstanding.remove(&self.sent) {
            // The node has stored a later value, which is newer evidence.
            return;
        }
        let elapsed = self.silence.age_of(self.sent);
        if self.is_stored {
            responsiveness.latency = elapsed;
            // The link and the disk work, so earlier requests can only be waiting for other operations on their keys.
            while responsiveness.outstanding.first().is_some_and(|sent| *sent < self.sent) {
                responsiveness.outstanding.pop_first();
            }
        } else {
            // A rejection needs no flush, and an abandoned request has not finished, so this is only a lower bound.
            responsiveness.latency = responsiveness.latency.max(elapsed);
        }
    }
}

impl Coordinator {
    /// The route of a write to this place.
    pub(super) fn route_of_write(&self, place: &Place) -> Route {
        let silent = self.slow_members(place, |node| self.write_delay(node));
        let own = members(place).find(|member| place.node_of(*member) == self.me());
        let is_near = |member: &NodeId| !silent.contains(member) && self.calls.is_in_own_zone(place.node_of(*member));
        let near = own.or_else(|| members(place).find(is_near));
        Route { near, silent }
    }

    /// Like [`Self::straggler_timer`], for an operation that needs only a quorum. A replica whose round trip is far
    /// longer than that of a quorum does not extend it.
    pub(in crate::coordinator) fn quorum_timer(&self, place: &Place) -> Boxed<'static, ()> {
        let slow = self.slow_members(place, |node| self.distance_to(node));
        let awaited = members(place).filter(|member| !slow.contains(member));
        let farthest = awaited.filter_map(|member| self.distance_to(place.node_of(member))).max();
        self.env.clock.sleep(self.straggler_limit(farthest.unwrap_or_default()))
    }

    /// The members that are disconnected, or whose delays are far above that of the fastest quorum. `delay_of` returns
    /// `None` for a disconnected node. The other members form a quorum if the connected ones do.
    fn slow_members(&self, place: &Place, delay_of: impl Fn(NodeId) -> Option<Duration>) -> Vec<NodeId> {
        let delay_of = |member| delay_of(place.node_of(member));
        let timeout = self.straggler_limit(Duration::ZERO);
        // This saves an allocation on the path of every request.
        if members(place).all(|member| delay_of(member).is_some_and(|delay| delay <= timeout)) {
            return Vec::new();
        }
        let delays: BTreeMap<NodeId, Duration> =
            members(place).filter_map(|member| Some((member, delay_of(member)?))).collect();
        let is_within = |member, limit| delays.get(&member).is_some_and(|delay| *delay <= limit);
        let has_quorum_within = |limit: &Duration| place.sets.has_quorum(|member| is_within(member, *limit));
        let quorum_delay = delays.values().copied().filter(has_quorum_within).min();
        let limit = quorum_delay.map_or(Duration::MAX, |delay| self.straggler_limit(delay));
        members(place).filter(|member| !is_within(*member, limit)).collect()
    }

    /// The time after which a replica is a straggler, if others need `delay`.
    fn straggler_limit(&self, delay: Duration) -> Duration {
        Duration::from_millis(self.limits.straggler_timeout_ms).max(delay * 2)
    }

    /// The round-trip time to a node; `None` if it is disconnected.
    fn distance_to(&self, node: NodeId) -> Option<Duration> {
        if node == self.me() {
            return Some(Duration::ZERO);
        }
        self.round_trip_to(node)
    }

    /// The time that a node needs to store a value; `None` if it is disconnected.
    fn write_delay(&self, node: NodeId) -> Option<Duration> {
        let delay = self.distance_to(node)?.max(self.calls.silence.delay_of(node));
        // A node may have recovered since its last write. If another one now stops replying, the first gets its offer
        // after a quarter of the deadline.
        Some(delay.min(Duration::from_millis(self.limits.request_deadline_ms) / 2))
    }
}

fn members(place: &Place) -> impl Iterator<Item = NodeId> {
    place.sets.iter().flat_map(|set| set.nodes()).copied()
}
