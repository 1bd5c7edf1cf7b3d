//! When a node exchanges layouts, and with which peers.
//!
//! After a change, the rounds of a small cluster include all peers. In a large cluster that is so only after a new
//! layout; other rounds include a few random peers, through which sync announcements spread epidemically. While nothing
//! changes, most rounds send no messages, because a node that learns something starts the exchanges itself.
//!
//! The rounds also record which peers are reachable ([`crate::inventory::contact`]), mostly from the state of the
//! connections, which needs no messages.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::boxed;
use trellis_link::fanout::{self, Round, Rounds};
use trellis_spec::quorum::NodeId;

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::calls::Calls;

/// Changes within this time are sent together, because a transition has many.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// The batching delay for the sync announcements of a large cluster, in which hundreds of nodes produce them
/// concurrently.
const BATCH_DELAY_LARGE: Duration = Duration::from_millis(200);

/// The peers that a round includes, apart from those whose last exchange failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Audience {
    All,
    Sample,
    Nobody,
}

/// Exchanges layouts with other nodes, after each change and periodically. Never returns.
#[boxed]
pub async fn gossip_layouts(coordinator: Arc<Coordinator>) {
    let calls = &coordinator.calls;
    let env = &coordinator.env;
    let layouts = coordinator.layouts();
    let interval = Duration::from_millis(coordinator.limits.gossip_interval_ms);
    let mut changes = layouts.changes();
    let mut last_pushed = layouts.now().newest();
    let mut rounds = Rounds::default();
    let mut peer_count = 0;
    let mut failed = Vec::new();
    loop {
        changes.mark_unchanged();
        let is_large = calls.is_large_cluster();
        let newest = layouts.now().newest();
        let peers = calls.other_nodes();
        if std::mem::replace(&mut peer_count, peers.len()) != peers.len() {
            rounds.changed();
        }
        let audience = match rounds.advance() {
            Round::Active if !is_large || newest != last_pushed => Audience::All,
            Round::Active | Round::Idle => Audience::Sample,
            Round::Skipped => Audience::Nobody,
        };
        failed = calls.exchange_with(select(&coordinator, peers, audience, &failed)).await;
        let delay = if is_large { fanout::until_tick(env.clock.monotonic(), interval) } else { interval };
        last_pushed = newest;
        if env.timeout(delay, changes.changed()).await.is_ok() {
            rounds.changed();
            let is_urgent = !is_large || layouts.now().newest() != last_pushed;
            env.clock.sleep(if is_urgent { BATCH_DELAY } else { BATCH_DELAY_LARGE }).await;
        }
    }
}

/// Selects the peers for one round. In a large cluster, those that are not connected are recorded as unreachable
/// instead, because a call would make this node dial them.
fn select(coordinator: &Coordinator, peers: Vec<NodeId>, audience: Audience, failed: &[NodeId]) -> Vec<NodeId> {
    let unreachable = coordinator.replica.unreachable(|_| true);
    let is_large = coordinator.calls.is_large_cluster();
    let mut selected = Vec::new();
    let mut others = Vec::new();
    for node in peers {
        let is_connected = coordinator.round_trip_to(node).is_some();
        if is_large && !is_connected {
            coordinator.calls.record_contact(node, false);
        } else if audience == Audience::All || !is_connected || unreachable.contains(&node) || failed.contains(&node) {
            selected.push(node);
        } else {
            others.push(node);
        }
    }
    if audience == Audience::Sample {
        selected.extend(fanout::sample(&coordinator.env, others));
    }
    selected
}

impl Calls {
    /// Whether the cluster is too large for rounds with all peers. Members of retired layouts do not count, so that
    /// replacing nodes does not make a cluster large.
    pub(super) fn is_large_cluster(&self) -> bool {
        fanout::is_large(self.layouts().now().peer_count().max(self.known_nodes().len()))
    }

    /// Runs one exchange with every peer. Returns when all have replied or timed out.
    pub(crate) async fn exchange_with_all(&self) {
        self.exchange_with(self.other_nodes()).await;
    }

    /// Runs one exchange with each of these nodes, and returns those with which it failed.
    async fn exchange_with(&self, nodes: Vec<NodeId>) -> Vec<NodeId> {
        let exchange = |node| async move { self.exchange(node).await.is_none().then_some(node) };
        let exchanges: FuturesUnordered<_> = nodes.into_iter().map(exchange).collect();
        exchanges.filter_map(std::future::ready).collect().await
    }
}
