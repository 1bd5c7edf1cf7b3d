//! Peer trust: the periodic greetings by which nodes detect that one of them has lost state.
//!
//! A node greets every known peer periodically, and reports its commit position, which the peer records. A node that
//! restarts without a commit that a peer has recorded runs on an older copy of its disk, and never serves again
//! ([`trellis_spec::incarnation`]). Until a peer has accepted this incarnation of a node, the node does not serve that
//! peer. It serves its own requests only once the peers that have accepted it form a majority with it in every active
//! layout. Each new connection repeats the check (`connections`). Nodes without a role greet and are accepted too, but no
//! node waits for them. Commits after the last greeting are not covered.
//!
//! The reply to a greeting also contains the sender's clock, for the `CheckedClock`, and whether the sender is serving
//! clients, so that other nodes can throttle their copying.

pub(crate) mod acceptance;
mod activity;
mod connections;
pub mod rotation;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trellis_env::seeded::{NodeFlaw, has_flaw};
use trellis_env::{CollectTree, Env};
use trellis_link::{Lane, Network, PeerId};
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::date::Trust;

use super::clock::CheckedClock;
use super::logs::{Greeting, PeerLogs};
use super::refusal::Refusal;
use crate::changes::Signal;
use crate::common::limits::Limits;
use crate::framing::PeerRequest;
pub(crate) use acceptance::Standing;
use activity::Activity;
pub use connections::TrustSnapshot;
use rotation::{Greeter, Prompts, Report};

/// The timeout for the reply to a greeting, and for a request that waits until its sender has accepted this node.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// A node counts as serving clients for this long after a client request.
const CLIENT_ACTIVITY_WINDOW: Duration = Duration::from_secs(2);

/// A greeting, and whether its sender is active, in which case the receiver greets it again soon.
#[derive(Serialize, Deserialize)]
pub(crate) struct GreetingRequest(Greeting, bool);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GreetingReply {
    /// The recorded commit of an earlier incarnation, if the sender of the greeting is missing it.
    missing: Option<u64>,
    /// The clock of the replying node.
    wall_us: u64,
    /// Whether the replying node has recently served clients.
    is_serving: bool,
}

/// The state with which an incarnation of a node starts.
#[derive(Debug, Clone)]
pub struct IncarnationState {
    /// The last commit in its log when the log was opened.
    pub opened_at: u64,
    /// The peers that must accept it.
    pub peers: Vec<PeerId>,
    /// The recorded commit positions of its peers.
    pub peer_logs: Arc<Mutex<PeerLogs>>,
}

/// Tracks whether the peers trust this node, and whether they confirm its clock.
pub struct PeerTrust {
    env: Env,
    peer_logs: Arc<Mutex<PeerLogs>>,
    clock: Arc<CheckedClock>,
    state: Mutex<TrustState>,
    /// Signals an acceptance, a rejection, or a change of the peers that must accept this node.
    changes: Signal,
    /// Set when the node starts to send greetings.
    greeter: OnceLock<Greeter>,
    /// The peers that are greeted, each with the signals that bring its next greeting forward.
    greeted: Mutex<BTreeMap<PeerId, Arc<Prompts>>>,
    activity: Activity,
    skew_max_us: u64,
    /// When this node last served a client, and when it last learned that a peer did.
    last_served: EventTime,
    last_peer_served: EventTime,
}

/// The monotonic time of an event. By default, the event has never happened.
#[derive(Default)]
pub(crate) struct EventTime(AtomicU64);

impl EventTime {
    pub(crate) fn set(&self, now: Duration) {
        self.0.store(as_us(now).saturating_add(1), Ordering::Relaxed);
    }

    pub(crate) fn was_within(&self, span: Duration, now: Duration) -> bool {
        let at_us = self.0.load(Ordering::Relaxed);
        at_us > 0 && as_us(now).saturating_sub(at_us) < as_us(span)
    }
}

#[derive(Debug, Clone, Default)]
pub struct TrustState {
    incarnation: u64,
    opened_at: u64,
    /// The last commit that this process has reported to each peer.
    reported: BTreeMap<PeerId, u64>,
    /// The peers that have connected since their stored position was checked, and how often.
    unchecked: BTreeMap<PeerId, u64>,
    /// The other storage nodes of each active layout.
    sets: Vec<Vec<PeerId>>,
    /// Whether `sets` is from the active layouts, rather than from the initial one.
    knows_layouts: bool,
    /// The union of `sets`.
    others: BTreeSet<PeerId>,
    /// The peers that have accepted this incarnation.
    accepted_by: BTreeSet<PeerId>,
    /// Whether they and this node are a majority of each active layout. It is cached because every request checks it.
    pub has_majority: bool,
    /// Why this node must not serve, if so.
    refusal: Refusal,
}

impl TrustState {
    pub fn depend_on(&mut self, sets: Vec<Vec<PeerId>>) {
        self.others = sets.iter().flatten().copied().collect_tree();
        self.sets = sets;
        self.update_majority();
    }

    /// Returns whether the acceptance is new.
    pub fn add_acceptance(&mut self, peer: PeerId) -> bool {
        let is_new = self.accepted_by.insert(peer);
        if is_new {
            self.update_majority();
        }
        is_new
    }

    fn update_majority(&mut self) {
        let is_majority = |set: &Vec<PeerId>| {
            let accepting = set.iter().filter(|peer| self.accepted_by.contains(peer));
            accepting.count() >= set.len().div_ceil(2)
        };
        self.has_majority = self.sets.iter().all(is_majority);
    }
}

impl PeerTrust {
    fn begin(env: Env, start: IncarnationState, incarnation: u64, limits: &Limits) -> Arc<Self> {
        let IncarnationState { opened_at, peers, peer_logs } = start;
        let refusal = acceptance::recorded_refusal(&peer_logs.lock());
        if let Some(explanation) = refusal.explanation() {
            tracing::error!("{explanation}");
        }
        let mut state = TrustState { incarnation, opened_at, refusal, ..TrustState::default() };
        let skew_max_us = limits.clock_skew_max_ms.saturating_mul(1000);
        let clock = CheckedClock::new(env.clone(), skew_max_us, peers.clone());
        state.depend_on(vec![peers]);
        Arc::new(PeerTrust {
            env,
            peer_logs,
            clock,
            state: Mutex::new(state),
            changes: Signal::default(),
            greeter: OnceLock::new(),
            greeted: Mutex::default(),
            activity: Activity::default(),
            skew_max_us,
            last_served: EventTime::default(),
            last_peer_served: EventTime::default(),
        })
    }

    /// Sets the peers that must accept this node: the other storage nodes of each active layout.
    pub fn depend_on(self: &Arc<Self>, sets: Vec<Vec<PeerId>>) {
        let all_peers: BTreeSet<PeerId> = sets.iter().flatten().copied().collect_tree();
        self.clock.set_voters(sets.clone());
        self.state().depend_on(sets);
        self.state().knows_layouts = true;
        self.prune_history();
        self.changes.changed();
        self.peer_logs().set_needed(all_peers.clone());
        self.add_peers(all_peers);
    }

    /// Why this node must not serve, if so.
    pub fn refusal_message(&self) -> Option<Arc<str>> {
        self.state().refusal.explanation()
    }

    /// Whether this node must not serve because another process runs with a copy of its data directory.
    pub fn is_duplicate(&self) -> bool {
        self.state().refusal.is_duplicate()
    }

    /// Whether this node must not serve.
    pub(crate) fn is_refused(&self) -> bool {
        self.state().refusal.is_some()
    }

    /// Records that a client request is being served.
    pub(crate) fn record_client_request(&self) {
        self.last_served.set(self.env.clock.monotonic());
    }

    /// Whether this node or a peer has recently served clients.
    pub(crate) fn cluster_serves_clients(&self) -> bool {
        let now = self.env.clock.monotonic();
        self.last_served.was_within(CLIENT_ACTIVITY_WINDOW, now) || self.peers_serve_clients()
    }

    /// Whether any peer has recently reported that it serves clients.
    pub(crate) fn peers_serve_clients(&self) -> bool {
        // In a large cluster, the one peer that serves clients is greeted only once per rotation.
        let span = 2 * CLIENT_ACTIVITY_WINDOW + self.rotation_delay();
        self.last_peer_served.was_within(span, self.env.clock.monotonic())
    }

    /// The microseconds by which the clocks of most peers are ahead of this node's (negative if behind), if the skew is
    /// so large that this node must not coordinate writes.
    pub fn clock_differs_us(&self) -> Option<i64> {
        let Trust::Outvoted(by_us) = self.clock.dates().trust else {
            return None;
        };
        Some(by_us)
    }

    /// This node's clock, checked against those of its peers.
    pub fn clock(&self) -> &Arc<CheckedClock> {
        &self.clock
    }

    /// Waits briefly for a peer to accept this node. Returns whether this node may serve that peer.
    pub async fn is_accepted_by(&self, peer: PeerId) -> bool {
        let is_accepted = |state: &TrustState| state.is_current_for(peer);
        self.greet_unless_accepted(peer);
        self.wait(is_accepted).await
    }

    /// Waits briefly for a majority to accept this node. Returns whether its own replies may count towards a quorum.
    pub async fn is_accepted(&self) -> bool {
        self.wait(|state| state.has_majority).await
    }

    /// Whether a majority has accepted this node, without waiting for that.
    pub fn has_majority(&self) -> bool {
        self.state().has_majority
    }

    async fn wait(&self, is_accepted: impl Fn(&TrustState) -> bool) -> bool {
        let is_decided = |state: &TrustState| state.refusal.is_some() || is_accepted(state);
        let decided = async {
            let mut changes = self.changes.subscribe();
            while !is_decided(&self.state()) {
                changes.changed().await;
            }
        };
        let may_serve = |state: &TrustState| !state.refusal.is_some() && is_accepted(state);
        if may_serve(&self.state()) {
            return true;
        }
        if !is_decided(&self.state()) {
            // After a timeout, the check below fails.
            let _ = Box::pin(self.env.timeout(REPLY_TIMEOUT, decided)).await;
        }
        may_serve(&self.state())
    }

    /// Checks and records the commit position in a peer's greeting.
    pub(crate) fn serve_greeting(&self, from: PeerId, request: &GreetingRequest) -> GreetingReply {
        let GreetingRequest(greeting, is_active) = request;
        self.greet_unless_accepted(from);
        if *is_active {
            self.greet_soon(from);
        }
        // The peer has restarted, or a copy of its data directory has started. In the second case the original must
        // detect the copy, so this node becomes active, which makes its peers greet it again.
        let recorded = self.peer_logs().position_of(from);
        if recorded.is_some_and(|recorded| recorded.incarnation != greeting.life) {
            self.record_activity();
        }
        let missing = self.peer_logs().check_greeting(from, greeting);
        let missing = missing.filter(|_| !has_flaw(NodeFlaw::OldCopyUnnoticed));
        if let Some(missing) = missing {
            let ends_at = greeting.opened_at;
            tracing::error!(
                peer = %from, ends_at, remembered = missing,
                "a peer restarted with an older copy of its data directory"
            );
        }
        GreetingReply {
            missing,
            wall_us: self.observe_clock(),
            is_serving: self.last_served.was_within(CLIENT_ACTIVITY_WINDOW, self.env.clock.monotonic()),
        }
    }

    async fn greet_once(&self, network: Arc<dyn Network>, peer: PeerId, report: Report) -> Option<()> {
        let greeting = self.record_report(peer, report.commits);
        let message = GreetingRequest(greeting, report.is_active).to_message();
        let sent_at = self.env.clock.monotonic();
        let pending_reply = network.call(peer, Lane::Control, message);
        // This background call must not keep the network alive.
        drop(network);
        let result = self.env.timeout(REPLY_TIMEOUT, pending_reply).await;
        let greeting_reply = result.ok().and_then(Result::ok).and_then(|reply| GreetingRequest::decode_reply(&reply));
        let wall_us = greeting_reply.as_ref().map(|greeting_reply| greeting_reply.wall_us);
        self.clock.on_reply(peer, sent_at, wall_us);
        // A peer with a wrong clock is greeted again soon, so that this node notices a correction even if the peer
        // cannot announce it.
        if wall_us.is_some_and(|wall_us| wall_us.abs_diff(self.env.clock.wall_us()) > self.skew_max_us) {
            self.greet_soon(peer);
        }
        if greeting_reply.as_ref().is_some_and(|greeting_reply| greeting_reply.is_serving) {
            self.last_peer_served.set(self.env.clock.monotonic());
        }
        match greeting_reply?.missing {
            Some(missing) => self.record_and_refuse(peer, missing).await,
            None => self.record_acceptance(peer),
        }
        Some(())
    }

    fn state(&self) -> MutexGuard<'_, TrustState> {
        // A panic leaves the state consistent.
        self.state.lock()
    }

    fn peer_logs(&self) -> MutexGuard<'_, PeerLogs> {
        self.peer_logs.lock()
    }
}

pub(crate) fn as_us(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
