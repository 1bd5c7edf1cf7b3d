//! When a node exchanges layouts, and with which peers.
//!
//! In a small cluster, every round includes all peers. In a large cluster that is so only after a new layout; other
//! rounds include a few random peers, through which sync announcements spread epidemically.
//!
//! The rounds also record which peers are reachable ([`crate::inventory::contact`]). A large cluster takes that from
//! the state of its connections, which needs no messages.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::boxed;
use trellis_link::fanout;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::quorum::NodeId;

use crate::coordinator::Coordinator;
use crate::coordinator::quorum::calls::Calls;

/// Changes within this time are sent together, because a transition has many.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// The batching delay for the sync announcements of a large cluster, in which hundreds of nodes produce them
/// concurrently.
const BATCH_DELAY_LARGE: Duration = Duration::from_millis(200);

/// Exchanges layouts with other nodes, after each change and periodically. Never returns.
#[boxed]
pub async fn gossip_layouts(coordinator: Arc<Coordinator>) {
    let (calls, env, layouts) = (&coordinator.calls, &coordinator.env, coordinator.layouts());
    let interval = Duration::from_millis(coordinator.limits.gossip_interval_ms);
    let (mut changes, mut pushed) = (layouts.changes(), layouts.now().newest());
    loop {
        changes.mark_unchanged();
        let (is_large, newest) = (calls.is_large_cluster(), layouts.now().newest());
        let pause = if is_large {
            calls.exchange_with(select(&coordinator, newest != pushed)).await;
            fanout::until_tick(env.clock.monotonic(), interval)
        } else {
            calls.exchange_with_all().await;
            interval
        };
        pushed = newest;
        if env.timeout(pause, changes.changed()).await.is_ok() {
            let is_urgent = !is_large || layouts.now().newest() != pushed;
            env.clock
                .sleep(if is_urgent { BATCH_DELAY } else { BATCH_DELAY_LARGE })
                .await;
        }
    }
}

/// Records the peers of a large cluster that are not connected, and selects those for one round: the peers that are
/// connected again, and all or a sample of the others.
fn select(coordinator: &Coordinator, has_new_layout: bool) -> Vec<NodeId> {
    let unreachable = coordinator.replica.repairs().contact.away(|_| true);
    let (mut selected, mut others) = (Vec::new(), Vec::new());
    for node in coordinator.calls.gossip_peers() {
        if coordinator.round_trip_to(node).is_none() {
            coordinator.calls.note_contact(node, false);
        } else if has_new_layout || unreachable.contains(&node) {
            selected.push(node);
        } else {
            others.push(node);
        }
    }
    selected.extend(fanout::sample(&coordinator.env, others));
    selected
}

impl Calls {
    /// Members of retired layouts do not count, so that replacing nodes does not make a cluster large.
    pub(super) fn is_large_cluster(&self) -> bool {
        fanout::is_large(self.layouts().now().peer_count().max(self.known_nodes().len()))
    }

    /// The other nodes that any layout names or that are known otherwise.
    fn gossip_peers(&self) -> Vec<NodeId> {
        let known = self.layouts().now();
        let mut nodes: Vec<NodeId> = known
            .peer
            .knowledge
            .since(LayoutVersion::default())
            .flat_map(|layout| layout.members.iter().map(|member| member.id))
            .chain(self.known_nodes())
            .filter(|node| *node != known.peer.me)
            .collect();
        nodes.sort();
        nodes.dedup();
        nodes
    }

    /// Runs one exchange with every peer. Returns when all have replied or timed out.
    pub(crate) async fn exchange_with_all(&self) {
        self.exchange_with(self.gossip_peers()).await;
    }

    async fn exchange_with(&self, nodes: Vec<NodeId>) {
        let exchanges: FuturesUnordered<_> = nodes.into_iter().map(|node| self.exchange(node)).collect();
        exchanges.for_each(|_| std::future::ready(())).await;
    }
}
