//! Finds running nodes that cannot connect to each other, so that the status can name the missing connection.
//!
//! An unreachable peer may be stopped, or may be behind a router that accepts no connections. To tell these apart, a
//! node periodically sends the list of its unreachable peers to some other peers, the *witnesses*. Each witness replies
//! with the listed peers from which it has received data since they became unreachable. The node and the witness then
//! both know of the missing connection. Nothing is sent while all peers are connected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use trellis_cluster::{decode, encode};
use trellis_env::tags::message::CONNECTIVITY;
use trellis_link::mesh::Directions;
use trellis_link::{Lane, Mesh, Message, Network, PeerId};

use super::{Membership, REPLY_TIMEOUT};

/// The interval between two checks of this node's connections.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A connection must be present or absent for this long to count. Reconnecting takes less.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// Data from a peer shows that it is running only if it arrived at least this long after the connection was lost.
const EVIDENCE_MARGIN: Duration = Duration::from_secs(5);
/// The interval at which an unchanged list of unreachable peers is sent to the witnesses again.
const QUERY_INTERVAL: Duration = Duration::from_secs(10);
/// A report expires after this long, because its sender may have stopped.
const REPORT_TTL: Duration = Duration::from_secs(25);
/// The maximum number of peers that a node queries.
const WITNESSES_MAX: usize = 10;

/// Two running nodes, neither of which can dial the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MissingConnection(pub PeerId, pub PeerId);

/// A peer that the sender of a query cannot reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UnreachablePeer {
    pub(super) peer: PeerId,
    pub(super) for_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Connected,
    Unreachable,
}

#[derive(Debug, Clone, Copy)]
struct PeerState {
    state: State,
    since: Duration,
    /// The time of the latest data from the peer.
    received_at: Option<Duration>,
}

/// The history of this node's connections, and the missing connections that other nodes have reported.
#[derive(Debug, Default)]
pub(super) struct Connectivity {
    peers: BTreeMap<PeerId, PeerState>,
    /// For each node, including this one: the running peers that it cannot reach, and the time of the report.
    reports: BTreeMap<PeerId, (Vec<PeerId>, Duration)>,
}

impl State {
    fn of(directions: &Directions) -> Self {
        if directions.has_outgoing { State::Connected } else { State::Unreachable }
    }
}

impl PeerState {
    fn has_stayed(&self, state: State, now: Duration) -> bool {
        self.state == state && now >= self.since + STABLE_AFTER
    }

    fn was_running_after(&self, time: Duration) -> bool {
        self.received_at.is_some_and(|at| at >= time + EVIDENCE_MARGIN)
    }
}

impl Connectivity {
    fn observe(&mut self, all_directions: &[Directions], now: Duration) {
        let previous = std::mem::take(&mut self.peers);
        for directions in all_directions {
            let state = State::of(directions);
            let unchanged = previous.get(&directions.peer).filter(|previous| previous.state == state);
            let current = PeerState {
                state,
                since: unchanged.map_or(now, |previous| previous.since),
                received_at: directions.silence.map(|silence| now.saturating_sub(silence)),
            };
            self.peers.insert(directions.peer, current);
        }
        self.reports.retain(|_, (_, at)| now < *at + REPORT_TTL);
    }

    fn unreachable(&self, now: Duration) -> Vec<UnreachablePeer> {
        let unreachable = self.peers.iter().filter(|(_, peer_state)| peer_state.has_stayed(State::Unreachable, now));
        let unreachable = unreachable.map(|(peer, peer_state)| UnreachablePeer {
            peer: *peer,
            for_ms: u64::try_from(now.saturating_sub(peer_state.since).as_millis()).unwrap_or(u64::MAX),
        });
        unreachable.collect()
    }

    /// Returns those of the unreachable peers of `sender` that are known to be running, and records them.
    fn confirm(&mut self, sender: PeerId, unreachable: &[UnreachablePeer], now: Duration) -> Vec<PeerId> {
        let is_running = |query: &&UnreachablePeer| {
            let lost_at = now.saturating_sub(Duration::from_millis(query.for_ms));
            let peer = self.peers.get(&query.peer);
            peer.is_some_and(|peer| peer.has_stayed(State::Connected, now) && peer.was_running_after(lost_at))
        };
        let running: Vec<PeerId> = unreachable.iter().filter(is_running).map(|query| query.peer).collect();
        if self.peers.contains_key(&sender) {
            self.reports.insert(sender, (running.clone(), now));
        }
        running
    }

    fn missing(&self, me: PeerId, now: Duration) -> BTreeSet<MissingConnection> {
        let mut missing = BTreeSet::new();
        // A report counts only while it agrees with this node's own connections.
        let is_stable =
            |peer: &PeerId, state| self.peers.get(peer).is_some_and(|peer_state| peer_state.has_stayed(state, now));
        for (sender, (peers, _)) in &self.reports {
            let is_consistent = |peer: &&PeerId| {
                if *sender == me {
                    is_stable(peer, State::Unreachable)
                } else {
                    is_stable(sender, State::Connected) && is_stable(peer, State::Connected)
                }
            };
            let pairs = peers.iter().filter(is_consistent);
            missing.extend(pairs.map(|peer| MissingConnection(*sender.min(peer), *sender.max(peer))));
        }
        missing
    }
}

impl Membership {
    /// The connections that are missing between running nodes.
    pub fn missing_connections(&self) -> BTreeSet<MissingConnection> {
        let me = self.own_contact().name.key;
        self.connectivity.lock().missing(me, self.env.clock.monotonic())
    }

    /// Keeps [`Membership::missing_connections`] up to date.
    pub async fn watch_connections(self: Arc<Self>, mesh: Arc<Mesh>) {
        let me = self.own_contact().name.key;
        let mut sent = Vec::new();
        let mut sent_at = Duration::ZERO;
        loop {
            let directions = mesh.directions();
            let now = self.env.clock.monotonic();
            self.connectivity.lock().observe(&directions, now);
            let unreachable = self.connectivity.lock().unreachable(now);
            let peers: Vec<PeerId> = unreachable.iter().map(|query| query.peer).collect();
            if peers != sent || !peers.is_empty() && now >= sent_at + QUERY_INTERVAL {
                let running = self.query(&mesh, witnesses(me, &directions), &unreachable).await;
                self.connectivity.lock().reports.insert(me, (running, now));
                (sent, sent_at) = (peers, now);
            }
            self.env.clock.sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns the unreachable peers that any witness knows to be running.
    async fn query(&self, mesh: &Mesh, witnesses: Vec<PeerId>, unreachable: &[UnreachablePeer]) -> Vec<PeerId> {
        let message =
            Message { head: [&[CONNECTIVITY][..], &encode(&unreachable)[..]].concat().into(), body: Bytes::new() };
        let mut calls = Vec::new();
        for witness in witnesses {
            let call = mesh.call(witness, Lane::Control, message.clone());
            calls.push(self.env.timeout(REPLY_TIMEOUT, call));
        }
        let replies = join_all(calls).await.into_iter().flatten().flatten();
        let running = replies.filter_map(|reply| decode::<Vec<PeerId>>(&reply.head).ok());
        running.flatten().collect()
    }

    /// The reply to a message, if it is a query for running peers.
    pub(super) fn serve_connectivity(&self, from: PeerId, message: &Message) -> Option<Message> {
        let unreachable: Vec<UnreachablePeer> = decode(message.head.strip_prefix(&[CONNECTIVITY])?).ok()?;
        let running = self.connectivity.lock().confirm(from, &unreachable, self.env.clock.monotonic());
        Some(Message { head: encode(&running), body: Bytes::new() })
    }
}

/// The peers to query: those whose public keys follow the key of this node in sorted order, which spreads the load in a
/// large cluster.
fn witnesses(me: PeerId, directions: &[Directions]) -> Vec<PeerId> {
    let mut peers: Vec<PeerId> =
        directions.iter().filter(|direction| direction.has_outgoing).map(|direction| direction.peer).collect();
    peers.sort_by_key(|peer| (*peer < me, *peer));
    peers.truncate(WITNESSES_MAX);
    peers
}

#[cfg(test)]
mod tests {

    use super::*;

    const A: PeerId = PeerId([1; 32]);
    const B: PeerId = PeerId([2; 32]);
    const C: PeerId = PeerId([3; 32]);

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn link(peer: PeerId, has_outgoing: bool, has_incoming: bool) -> Directions {
        Directions {
            peer,
            has_outgoing,
            has_incoming,
            silence: (has_outgoing || has_incoming).then_some(Duration::ZERO),
        }
    }

    /// The state after 20 seconds with these connections.
    fn stable(directions: &[Directions]) -> Connectivity {
        let mut connectivity = Connectivity::default();
        connectivity.observe(directions, seconds(0));
        connectivity.observe(directions, seconds(20));
        connectivity
    }

    #[test]
    fn missing_connection_is_known_to_its_end_and_the_witness_until_it_opens() {
        let now = seconds(20);
        let mut a = stable(&[link(B, true, true), link(C, true, true)]);
        let mut b = stable(&[link(A, true, true), link(C, false, false)]);
        let running = a.confirm(B, &b.unreachable(now), now);
        b.reports.insert(B, (running, now));
        let expected = BTreeSet::from([MissingConnection(B, C)]);
        assert_eq!((a.missing(A, now), b.missing(B, now)), (expected.clone(), expected));

        b.observe(&[link(A, true, true), link(C, true, true)], now);
        a.confirm(B, &b.unreachable(now), now);
        assert!(a.missing(A, now).is_empty() && b.missing(B, now).is_empty());
    }

    #[test]
    fn stopped_or_just_started_peer_is_not_confirmed() {
        let now = seconds(20);
        let query = stable(&[link(C, false, false)]).unreachable(now);
        let undetected = Directions { silence: Some(seconds(19)), ..link(C, true, true) };
        let mut just_started = stable(&[link(C, false, false)]);
        just_started.observe(&[link(C, true, true)], now);
        for mut witness in [stable(&[link(C, false, false)]), stable(&[undetected]), just_started] {
            assert!(witness.confirm(B, &query, now).is_empty());
        }
    }

    #[test]
    fn one_way_connection_is_not_reported() {
        let one_way = [link(B, true, false), link(C, false, true)];
        assert!(stable(&one_way).missing(A, seconds(20)).is_empty());
    }
}
