//! The measured speed of links, and timeouts that allow for it.

use std::time::Duration;

use trellis_env::Boxed;
use trellis_env::seeded::{NodeFlaw, has_flaw};
use trellis_link::{Lane, Progress, Traffic};
use trellis_spec::quorum::{NodeId, Verdict, Vote};

use super::calls::Calls;
use crate::coordinator::routing::place::Place;

/// The number of times that progress is sampled within one timeout.
const SAMPLES: u32 = 8;
/// A link below this rate, 100 Mbit/s, is slow.
const SLOW_BYTES_PER_S: u64 = 12_500_000;
/// Until its rate has been measured, a link with at least this round-trip time is assumed to have 2 Mbit/s.
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(2);
const ASSUMED_BYTES_PER_S: u64 = 250_000;
/// A slow link is busy if this node's calls transfer at least this rate.
const BUSY_BYTES_PER_S: u64 = 16 << 10;
/// The maximum number of request timeouts for which an operation waits on busy slow links.
const REQUEST_TIMEOUTS_MAX: u32 = 24;

impl Calls {
    /// The bytes that this node's calls to a peer have transferred so far.
    pub fn progress(&self, node: NodeId, lane: Lane) -> Progress {
        let progress = self.peer_of(node).map(|peer| self.network.progress(peer, lane));
        progress.unwrap_or_default()
    }

    /// All traffic with a peer, and the measured rates.
    pub fn traffic(&self, node: NodeId) -> Traffic {
        let traffic = self.peer_of(node).map(|peer| self.network.traffic(peer));
        traffic.unwrap_or_default()
    }

    /// The rate at which this node can send to a peer, in bytes per second, if it is connected over a slow link.
    pub(crate) fn slow_rate(&self, node: NodeId) -> Option<u64> {
        let peer = self.peer_of(node)?;
        let is_distant = self.network.round_trip(peer)? >= DISTANT_ROUND_TRIP;
        let measured = self.network.traffic(peer).sent.bytes_per_second;
        let rate = measured.or(is_distant.then_some(ASSUMED_BYTES_PER_S));
        rate.filter(|rate| *rate < SLOW_BYTES_PER_S)
    }

    /// The rate of the slowest link to a member of the newest layout, in bytes per second, if any link is slow.
    pub fn slowest_rate(&self) -> Option<u64> {
        let members = self.newest_members().into_iter();
        members.filter_map(|node| self.slow_rate(node)).min()
    }

    pub(crate) fn newest_members(&self) -> Vec<NodeId> {
        let snapshot = self.layouts().now();
        let members = snapshot.members();
        members.map(|member| member.id).collect()
    }

    /// Completes once `measure` has returned the same value for `timeout`.
    pub fn stalled(&self, timeout: Duration, measure: impl Fn(&Calls) -> u64 + Send + 'static) -> Boxed<'static, ()> {
        let calls = self.clone();
        Box::pin(async move {
            let mut last = measure(&calls);
            let mut unchanged_samples = 0;
            while unchanged_samples < SAMPLES {
                calls.env.clock.sleep(timeout / SAMPLES).await;
                let current = measure(&calls);
                let is_unchanged = current == last || has_flaw(NodeFlaw::FixedBlockDeadline);
                unchanged_samples = if is_unchanged { unchanged_samples + 1 } else { 0 };
                last = current;
            }
        })
    }

    /// The deadline of an operation on rows or items. It is `timeout`, unless a quorum is connected and the operation's
    /// messages may be queued on a busy slow link.
    pub(crate) fn request_deadline(&self, place: &Place, timeout: Duration) -> Boxed<'static, ()> {
        // Most operations end within the first half, and never read the meters.
        let first_half = self.env.clock.sleep(timeout / 2);
        let second_half = self.second_half_of_deadline(place, timeout);
        Box::pin(async move {
            first_half.await;
            second_half.await;
        })
    }

    /// The second half of a [`Self::request_deadline`], which starts when it is first polled.
    pub(super) fn second_half_of_deadline(&self, place: &Place, timeout: Duration) -> Boxed<'static, ()> {
        let calls = self.clone();
        let place = place.clone();
        Box::pin(async move {
            let mut period = timeout - timeout / 2;
            for _ in 0..REQUEST_TIMEOUTS_MAX {
                let bytes_before = calls.transferred_bytes(&place);
                calls.env.clock.sleep(period).await;
                let busy_bytes = u128::from(BUSY_BYTES_PER_S) * period.as_millis() / 1000;
                let is_busy = u128::from(calls.transferred_bytes(&place).saturating_sub(bytes_before)) > busy_bytes;
                if !is_busy || !calls.has_slow_quorum(&place) {
                    return;
                }
                period = timeout;
            }
        })
    }

    fn transferred_bytes(&self, place: &Place) -> u64 {
        let nodes = place.sets.members().into_iter().map(|member| place.node_of(member));
        let lanes = nodes.flat_map(|node| [Lane::Control, Lane::Bulk].map(|lane| self.progress(node, lane)));
        lanes.map(Progress::total_bytes).sum()
    }

    /// Whether a quorum is connected, and the link to some replica is slow in either direction.
    fn has_slow_quorum(&self, place: &Place) -> bool {
        let vote = |member| match place.node_of(member) {
            node if node == self.me || self.round_trip_to(node).is_some() => Vote::Yes,
            _ => Vote::No,
        };
        let is_slow = |member| {
            let node = place.node_of(member);
            let received = self.traffic(node).received.bytes_per_second;
            self.slow_rate(node).is_some() || received.is_some_and(|rate| rate < SLOW_BYTES_PER_S)
        };
        place.sets.verdict(vote) == Verdict::Reached && place.sets.members().into_iter().any(is_slow)
    }
}
