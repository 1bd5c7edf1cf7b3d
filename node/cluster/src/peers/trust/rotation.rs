//! The schedule of *greetings*, the periodic messages in which a node reports its commit position to a peer.
//!
//! In a small cluster, every peer is greeted once per interval. In a large cluster the peers are greeted in rotation,
//! at most ten per interval. A node does not serve a peer before that peer has accepted it, so such a peer is greeted
//! ahead of the rotation. While both nodes are idle (`activity`), most greetings are skipped.

use std::collections::btree_map::Entry;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::Notify;
use trellis_env::boxed;
use trellis_link::fanout::{is_large, rotation_rounds, until_tick};
use trellis_link::{Network, PeerId};

use super::PeerTrust;
use crate::peers::logs::persist_periodically;

/// The delay before a failed greeting is retried.
pub const RETRY_DELAY: Duration = Duration::from_millis(50);

/// An idle node greets two peers per this many intervals, and greets no peer more than once in that time.
const IDLE_INTERVALS: u32 = 5;

/// The signals that bring the next greeting of one peer forward.
#[derive(Default)]
pub(super) struct Prompts {
    /// Greets the peer ahead of the rotation.
    now: Notify,
    /// Ends the skipping of greetings.
    soon: Notify,
}

/// The part of a greeting that changes.
#[derive(Clone, Copy)]
pub(super) struct Report {
    /// The last durable commit.
    pub(super) commits: u64,
    /// Whether the peer should greet this node in return.
    pub(super) is_active: bool,
}

/// The network and parameters for sending greetings.
#[derive(Clone)]
pub(super) struct Greeter {
    network: Weak<dyn Network>,
    commits: Arc<dyn Fn() -> u64 + Send + Sync>,
    interval: Duration,
}

/// When one peer is greeted.
pub struct Schedule {
    pub interval: Duration,
    /// The peer's position in the rotation.
    pub position: u32,
    /// The greetings that have failed in a row.
    pub failures: u32,
}

impl PeerTrust {
    /// Starts to greet all peers, until the network is dropped. `commits` returns the last durable commit.
    pub fn start_greeting(
        self: &Arc<Self>,
        network: &Arc<dyn Network>,
        commits: Arc<dyn Fn() -> u64 + Send + Sync>,
        interval: Duration,
    ) {
        // A process has only one network.
        let _ = self.greeter.set(Greeter { network: Arc::downgrade(network), commits, interval });
        let peers = self.state().others.clone();
        self.add_peers(peers);
        if self.peer_logs().is_persistent() {
            let logs = Arc::downgrade(&self.peer_logs);
            let env = self.env.clone();
            self.env.spawner.spawn("remember", Box::pin(persist_periodically(logs, env, interval)));
        }
    }

    /// Starts to greet these peers as well.
    pub fn add_peers(self: &Arc<Self>, peers: impl IntoIterator<Item = PeerId>) {
        let Some(greeter) = self.greeter.get() else { return };
        let mut greeted = self.greeted.lock();
        for peer in peers {
            let position = u32::try_from(greeted.len()).unwrap_or(u32::MAX);
            if let Entry::Vacant(entry) = greeted.entry(peer) {
                let prompts = entry.insert(Arc::default()).clone();
                let greeting = greet_peer(Arc::downgrade(self), greeter.clone(), peer, position, prompts);
                self.env.spawner.spawn("greet", Box::pin(greeting));
            }
        }
    }

    /// Greets a peer ahead of the rotation if it has sent a message and has not yet accepted this node.
    pub(super) fn greet_unless_accepted(&self, peer: PeerId) {
        let state = self.state();
        // A rejected node does not greet in return, because two rejected nodes would trigger each other without end.
        if state.accepted_by.contains(&peer) || state.refusal.is_some() {
            return;
        }
        drop(state);
        let greeted = self.greeted.lock();
        if let Some(prompts) = greeted.get(&peer).filter(|_| is_large(greeted.len())) {
            prompts.now.notify_one();
        }
    }

    /// Greets a peer immediately.
    pub(super) fn greet_now(&self, peer: PeerId) {
        if let Some(prompts) = self.greeted.lock().get(&peer) {
            prompts.now.notify_one();
        }
    }

    /// Greets a peer at its next turn, even if this node is idle.
    pub(super) fn greet_soon(&self, peer: PeerId) {
        if let Some(prompts) = self.greeted.lock().get(&peer) {
            prompts.soon.notify_one();
        }
    }

    /// By how much the interval between two greetings of one peer exceeds that of a small cluster.
    pub(super) fn rotation_delay(&self) -> Duration {
        let interval = self.greeter.get().map_or(Duration::ZERO, |greeter| greeter.interval);
        interval * (rotation_rounds(self.greeted.lock().len()) - 1)
    }
}

impl Schedule {
    /// The delay before the next greeting.
    pub fn delay(&self, now: Duration, peers: usize, is_accepted: bool) -> Duration {
        if !is_large(peers) {
            return if self.failures == 0 { self.interval } else { RETRY_DELAY };
        }
        let until_next_slot = until_tick(now + self.interval * self.position, self.interval * rotation_rounds(peers));
        match self.failures.checked_sub(1) {
            Some(retries) if !is_accepted => until_next_slot.min(RETRY_DELAY * (1 << retries.min(16))),
            Some(_) | None => until_next_slot,
        }
    }
}

/// The interval between two greetings of one peer while both nodes are idle. It bounds the time until an idle node
/// detects a silent peer.
pub fn idle_interval(interval: Duration, peers: usize) -> Duration {
    interval.saturating_mul(IDLE_INTERVALS.saturating_mul(u32::try_from(peers.max(2)).unwrap_or(u32::MAX))) / 2
}

/// Greets one peer periodically. The task keeps neither the node nor its network alive.
#[boxed]
async fn greet_peer(trust: Weak<PeerTrust>, greeter: Greeter, peer: PeerId, position: u32, prompts: Arc<Prompts>) {
    let mut schedule = Schedule { interval: greeter.interval, position, failures: 0 };
    // The start of the last successful greeting.
    let mut greeted_at = Duration::ZERO;
    let mut is_prompted = true;
    while let (Some(trust), Some(network)) = (trust.upgrade(), greeter.network.upgrade()) {
        let clock = trust.env.clock.clone();
        let peers = trust.greeted.lock().len();
        let now = clock.monotonic();
        let commits = (greeter.commits)();
        let is_active = trust.was_active_since(greeted_at, commits, greeter.interval);
        let is_accepted = |trust: &PeerTrust| trust.state().is_current_for(peer);
        let has_unreported_commits = commits > trust.state().last_report(peer).commits;
        let is_due = is_active
            || is_prompted
            || has_unreported_commits
            || schedule.failures > 0
            || !is_accepted(&trust)
            || now.saturating_sub(greeted_at) >= idle_interval(greeter.interval, peers)
            || network.round_trip(peer).is_none();
        if !is_due {
            drop(network);
        } else if trust.check_and_greet(network, peer, Report { commits, is_active }).await.is_some() {
            (greeted_at, schedule.failures) = (now, 0);
        } else {
            trust.seal_last_report(peer, commits);
            schedule.failures = schedule.failures.saturating_add(1);
        }
        let delay = schedule.delay(clock.monotonic(), peers, is_accepted(&trust));
        drop(trust);
        is_prompted = tokio::select! {
            biased;
            () = clock.sleep(delay) => prompts.soon.notified().now_or_never().is_some(),
            () = prompts.now.notified() => {
                schedule.failures = 0;
                true
            }
            // After a skipped greeting, the peer's turn has already come.
            () = prompts.soon.notified(), if !is_due => true,
        };
    }
}
