//! Chooses the replica that gets a block first, so that the block crosses this node's slow uplink only once.
//!
//! That replica is the *source* of a *chain*: the other replicas fetch the block from it, which is called a *relay*.

use std::collections::BTreeMap;
use std::sync::Arc;

use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::quorum::NodeId;

use crate::coordinator::quorum::calls::Calls;

/// A replica is not a source if another one receives this many times faster, because the upload waits for the source.
const SLOWER_MAX: u64 = 4;

/// How a block reaches its replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// This node sends it to every replica, which takes the fewest round trips.
    Direct,
    /// Replicas behind slow links fetch it from one of them.
    Chained,
}

/// The replica that gets the data, and those that fetch it from there.
pub(super) struct Chain {
    pub(super) source: NodeId,
    pub(super) targets: Vec<NodeId>,
}

/// The work that this node's blocks cause for each replica.
#[derive(Default)]
pub(super) struct Loads(Mutex<BTreeMap<NodeId, Load>>);

#[derive(Default, Clone, Copy)]
struct Load {
    /// The copies that the replica still has to receive from this node, or to pass on.
    copies: usize,
    /// The number of relay requests to which the replica has replied.
    relays_finished: u64,
}

/// Counts one copy until it is dropped.
pub(super) struct CountedCopy {
    loads: Arc<Loads>,
    node: NodeId,
}

impl Loads {
    /// The chain for a block, unless fewer than two of its replicas are behind slow links.
    ///
    /// The source is the replica with the fewest outstanding copies. The replicas therefore take turns, each in
    /// proportion to the speed of its uplink.
    pub(super) fn choose(&self, calls: &Calls, replicas: &[NodeId]) -> Option<Chain> {
        let rate = |node: &NodeId| Some((*node, calls.slow_rate(*node)?));
        let mut slow_replicas: Vec<(NodeId, u64)> = replicas.iter().filter_map(rate).collect();
        // A source in this zone would use the same uplink, even if the local network is slow too.
        if slow_replicas.iter().any(|(node, _)| !calls.is_in_own_zone(*node)) {
            slow_replicas.retain(|(node, _)| !calls.is_in_own_zone(*node));
        }
        let best_rate = slow_replicas.iter().map(|(_, rate)| *rate).max()?;
        // A peer whose rate has not been measured yet stays a candidate, so that it can be measured.
        let is_measured = |node| calls.traffic(node).sent.bytes_per_second.is_some();
        let candidates =
            slow_replicas.iter().filter(|(node, rate)| *rate >= best_rate / SLOWER_MAX || !is_measured(*node));
        let source = candidates.map(|(node, _)| *node).min_by_key(|node| self.load_of(*node).copies)?;
        let nodes = slow_replicas.iter().map(|(node, _)| *node);
        let targets: Vec<NodeId> = nodes.filter(|node| *node != source).collect();
        (!targets.is_empty()).then_some(Chain { source, targets })
    }

    pub(super) fn add(self: &Arc<Self>, node: NodeId) -> CountedCopy {
        self.lock().entry(node).or_default().copies += 1;
        let loads = self.clone();
        CountedCopy { loads, node }
    }

    pub(super) fn finish_relay(&self, target: NodeId) {
        self.lock().entry(target).or_default().relays_finished += 1;
    }

    pub(super) fn relays_finished(&self, target: NodeId) -> u64 {
        self.load_of(target).relays_finished
    }

    fn load_of(&self, node: NodeId) -> Load {
        self.lock().get(&node).copied().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Load>> {
        self.0.lock()
    }
}

impl Drop for CountedCopy {
    fn drop(&mut self) {
        self.loads.lock().entry(self.node).or_default().copies -= 1;
    }
}
