//! Limited uplinks, and the traffic counters of the simulated network.
//!
//! The nodes of a site share one uplink. As on real connections, messages above a size limit (*long* ones) are sent in
//! order and in fragments, short ones overtake them, and an abandoned message stops after the current fragment.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::relays::Route;
use super::{Path, SimulatedNetwork};
use crate::traffic::{MEASURED_MIN_BYTES, Meters, Traffic};
use crate::{Lane, LinkError, PeerId};

/// A fragment takes 1/N of a second to send, but has at least [`FRAGMENT_MIN_BYTES`].
const FRAGMENTS_PER_SECOND: u64 = 20;
const FRAGMENT_MIN_BYTES: usize = 16 << 10;
/// The send rate that a node sees on a path without a limit.
const UNLIMITED_BYTES_PER_S: u64 = 10_000_000_000;

#[derive(Default)]
pub(super) struct Bandwidth {
    /// The site of each node that has a limited uplink. A site is named after its first node.
    sites: BTreeMap<PeerId, PeerId>,
    uplinks: BTreeMap<PeerId, Uplink>,
    /// The send queues, for short and for long messages. The mutex is fair.
    queues: BTreeMap<(Leg, bool), Arc<tokio::sync::Mutex<()>>>,
    /// For each pair of nodes, the counters that the first keeps of its traffic with the second.
    meters: BTreeMap<Path, Arc<Meters>>,
}

struct Uplink {
    bytes_per_second: u64,
    busy_until: Duration,
}

/// One direction of one connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Leg {
    pub(super) path: Path,
    pub(super) lane: Lane,
    pub(super) is_reply: bool,
}

impl Bandwidth {
    /// The uplink that limits a path, if any does.
    fn uplink(&mut self, (from, to): Path) -> Option<&mut Uplink> {
        let site = self.sites.get(&from).filter(|site| self.sites.get(&to) != Some(site))?;
        self.uplinks.get_mut(site)
    }

    /// The rate of the slowest uplink on a route, if any limits it.
    fn slowest(&mut self, route: &Route) -> Option<u64> {
        let rates = route.hops().filter_map(|hop| Some(self.uplink(hop)?.bytes_per_second));
        rates.min()
    }

    /// Reserves the uplinks of a route for the next fragment of a message. Returns its size, and the time at which all
    /// of them have sent it.
    fn reserve(&mut self, route: &Route, remaining: usize, now: Duration) -> (usize, Duration) {
        let Some(slowest) = self.slowest(route) else {
            return (remaining, now);
        };
        let fragment = usize::try_from(slowest / FRAGMENTS_PER_SECOND).unwrap_or(usize::MAX);
        let bytes = remaining.min(fragment.max(FRAGMENT_MIN_BYTES));
        let mut end = now;
        for hop in route.hops() {
            if let Some(uplink) = self.uplink(hop) {
                let duration = Duration::from_nanos(bytes as u64 * 1_000_000_000 / uplink.bytes_per_second);
                uplink.busy_until = uplink.busy_until.max(now) + duration;
                end = end.max(uplink.busy_until);
            }
        }
        (bytes, end)
    }
}

impl SimulatedNetwork {
    /// Makes the nodes a site that shares one uplink. Messages within a site are not limited. [`Self::heal`] keeps the
    /// limit.
    pub fn set_uplink(&self, site: &[PeerId], bytes_per_second: u64) {
        let Some(&first) = site.first() else { return };
        let uplink = Uplink { bytes_per_second: bytes_per_second.max(1), busy_until: Duration::ZERO };
        self.state(|state| {
            state.bandwidth.sites.extend(site.iter().map(|node| (*node, first)));
            state.bandwidth.uplinks.insert(first, uplink);
        });
    }

    /// The bytes of all requests and replies that `from` has sent to `to`.
    pub fn sent_bytes(&self, from: PeerId, to: PeerId) -> u64 {
        self.meters((from, to)).sent.total_bytes()
    }

    pub(super) fn traffic(&self, path: Path) -> Traffic {
        let mut traffic = self.meters(path).traffic();
        if self.state(|state| state.bandwidth.uplink(path).is_none()) {
            traffic.sent.bytes_per_second = Some(UNLIMITED_BYTES_PER_S);
        }
        traffic
    }

    pub(super) fn meters(&self, path: Path) -> Arc<Meters> {
        self.state(|state| Arc::clone(state.bandwidth.meters.entry(path).or_default()))
    }

    /// Sends a message through the uplinks of its route, and along that route.
    pub(super) async fn transmit(
        &self,
        leg: Leg,
        bytes: usize,
        is_abandoned: &(dyn Fn() -> bool + Sync),
    ) -> Result<(), LinkError> {
        let route = self.route(leg.path).ok_or(LinkError::Lost)?;
        if self.state(|state| state.bandwidth.slowest(&route).is_none()) {
            self.follow(&route).await?;
            self.count(leg, bytes);
            return Ok(());
        }
        let is_long = leg.lane.is_long(bytes);
        let queue = self.state(|state| Arc::clone(state.bandwidth.queues.entry((leg, is_long)).or_default()));
        let queue_guard = queue.lock().await;
        let mut remaining = bytes;
        while remaining > 0 {
            if is_abandoned() || route.has_lost_relay() || !self.is_connected(leg.path.0, leg.path.1) {
                return Err(LinkError::Lost);
            }
            let start = self.simulation.now();
            let (fragment, end) = self.state(|state| state.bandwidth.reserve(&route, remaining, start));
            self.simulation.sleep(end - start).await;
            remaining -= fragment;
            if !self.state(|state| route.hops().chain([leg.path]).any(|path| state.cuts.contains_key(&path))) {
                self.count(leg, fragment);
            }
            if bytes >= MEASURED_MIN_BYTES && leg.lane == Lane::Bulk {
                let (from, to) = leg.path;
                self.meters((from, to)).sent.rate().record(fragment, start, end);
                self.meters((to, from)).received.rate().record(fragment, start, end);
            }
        }
        drop(queue_guard);
        self.follow(&route).await
    }

    fn count(&self, leg: Leg, bytes: usize) {
        let (from, to) = leg.path;
        let request = (!leg.is_reply).then_some(leg.lane);
        let reply = leg.is_reply.then_some(leg.lane);
        self.meters((from, to)).sent.count(bytes, request);
        self.meters((to, from)).received.count(bytes, reply);
    }
}
