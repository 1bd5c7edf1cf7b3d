//! Tracks which peers this node has recently failed to reach.
//!
//! While two nodes cannot reach each other, either may miss writes, and the local data does not show that. Full
//! redundancy therefore requires a comparison that started after the last failure, and one is scheduled soon after the
//! peer is reachable again. All times are from this node's monotonic clock.
//!
//! In a large cluster some node is nearly always restarting, so this applies only to the partitions that are shared
//! with it.

use super::misses::Misses;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trellis_env::CollectTree;
use trellis_locks::{Mutex, MutexGuard};
use trellis_spec::quorum::NodeId;

/// The delay between a peer's return and the comparison, because several nodes often return together.
pub(crate) const COMPARE_DELAY: Duration = Duration::from_secs(15);

/// The role of a peer in the newest layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerRole {
    /// The newest layout assigns partitions to it.
    Replica,
    /// It has at most partitions from older layouts, which other nodes pull but do not compare. This includes gateways.
    Source,
}

/// The state of a node that does not respond.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Absence {
    /// The time since it first failed to reply.
    pub since: Duration,
    /// Whether it has been absent for so long that new layouts do not wait for it.
    pub is_long: bool,
}

/// The reachability of this node's peers.
#[derive(Debug, Default)]
pub struct Contact {
    state: Mutex<ContactState>,
    /// The peers that have rejected a request for lack of space, and have not been found to have space since.
    pub(crate) full_peers: Mutex<BTreeSet<NodeId>>,
    /// The writes that peers have missed.
    pub(crate) misses: Misses,
}

#[derive(Debug, Default)]
struct ContactState {
    /// When each unreachable node first failed to reply.
    unreachable: BTreeMap<NodeId, Duration>,
    /// When each replica last failed to reply.
    failed_at: BTreeMap<NodeId, Duration>,
    /// The replicas that are reachable again. A comparison is scheduled if there are any.
    returned: BTreeSet<NodeId>,
}

impl Contact {
    /// Records that a node did not reply.
    pub fn failed(&self, node: NodeId, role: PeerRole, now: Duration) {
        let mut state = self.state();
        state.unreachable.entry(node).or_insert(now);
        if role == PeerRole::Replica {
            state.failed_at.insert(node, now);
        }
    }

    /// Records that a node replied. Returns whether the caller must schedule a comparison.
    pub fn replied(&self, node: NodeId, role: PeerRole) -> bool {
        let mut state = self.state();
        let is_back = state.unreachable.remove(&node).is_some();
        is_back && role == PeerRole::Replica && state.returned.insert(node) && state.returned.len() == 1
    }

    /// The replicas that have returned since the last call, for the comparison that was scheduled.
    pub fn take_returned(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.state().returned)
    }

    /// When any replica last failed to reply, in monotonic time.
    pub fn failed_at(&self) -> Option<Duration> {
        self.state().failed_at.values().max().copied()
    }

    /// When one of these replicas last failed to reply, in monotonic time.
    pub fn failed_among(&self, nodes: &[NodeId]) -> Option<Duration> {
        let state = self.state();
        nodes.iter().filter_map(|node| state.failed_at.get(node)).max().copied()
    }

    /// The nodes that match the predicate and did not reply to the latest request.
    pub fn unreachable(&self, predicate: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let unreachable = self.state().unreachable.clone();
        unreachable.into_keys().filter(|node| predicate(*node)).collect()
    }

    /// The nodes that do not reply, and for how long. `long_threshold` is the threshold for [`Absence::is_long`].
    pub fn absences(&self, long_threshold: Duration, now: Duration) -> BTreeMap<NodeId, Absence> {
        let state = self.state();
        let absence = |(node, since): (&NodeId, &Duration)| {
            let since = now.saturating_sub(*since);
            let is_long = since >= long_threshold;
            (*node, Absence { since, is_long })
        };
        state.unreachable.iter().map(absence).collect_tree()
    }

    fn state(&self) -> MutexGuard<'_, ContactState> {
        self.state.lock()
    }
}
