//! Whom this node could not reach lately, and when.
//!
//! A node that was out of reach, or out of whose reach this one was, may have missed what was written meanwhile, and no
//! copy here shows that. So what was seen before counts for less: "everything is everywhere" needs a comparison that began
//! after the last such moment, and one follows soon after contact is back. All of it is by this node's own clock.
//!
//! In a large cluster some node is nearly always restarting, so this applies only to the partitions that are shared with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use trellis_spec::quorum::NodeId;

/// How long after contact came back everything is compared: nodes often come back together.
pub(crate) const LOOK_AFTER: Duration = Duration::from_secs(15);

/// What copies a node has that others would miss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// Those that the newest layout gives it.
    Replica,
    /// Those that older layouts gave it, if any: others pull from it, and compare nothing with it. So it is with gateways.
    Source,
}

/// How long a node has given no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Absence {
    /// So long.
    pub since: Duration,
    /// Is that so long that nobody waits for it?
    pub is_long: bool,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Contact(Mutex<ContactState>);

#[derive(Debug, Default)]
struct ContactState {
    /// Since when.
    away: BTreeMap<NodeId, Duration>,
    /// When each replica last failed to reply.
    failed_at: BTreeMap<NodeId, Duration>,
    /// The replicas that are reachable again. A comparison is scheduled if there are any.
    returned: BTreeSet<NodeId>,
}

impl Contact {
    /// A node gave no answer.
    pub fn failed(&self, node: NodeId, part: Part, now: Duration) {
        let mut found = self.found();
        found.away.entry(node).or_insert(now);
        if part == Part::Replica {
            found.failed_at.insert(node, now);
        }
    }

    /// A node answered. Says whether a look should follow that is not planned yet.
    pub fn answered(&self, node: NodeId, part: Part) -> bool {
        let mut found = self.found();
        let is_back = found.away.remove(&node).is_some();
        is_back && part == Part::Replica && found.returned.insert(node) && found.returned.len() == 1
    }

    /// The replicas that have returned since the last call, for the comparison that was scheduled.
    pub fn take_returned(&self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.found().returned)
    }

    /// When somebody gave no answer last, in monotonic time.
    pub fn failed_at(&self) -> Option<Duration> {
        self.found().failed_at.values().max().copied()
    }

    /// When one of these replicas last failed to reply, in monotonic time.
    pub fn failed_among(&self, nodes: &[NodeId]) -> Option<Duration> {
        let found = self.found();
        nodes.iter().filter_map(|node| found.failed_at.get(node)).max().copied()
    }

    /// Who of these gave no answer when asked last.
    pub fn away(&self, is_meant: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let away = self.found().away.clone();
        away.into_keys().filter(|node| is_meant(*node)).collect()
    }

    /// Who gives no answer, and for how long; `long` is long.
    pub fn absences(&self, long: Duration, now: Duration) -> BTreeMap<NodeId, Absence> {
        let found = self.found();
        let absence = |(node, since): (&NodeId, &Duration)| {
            let since = now.saturating_sub(*since);
            let is_long = since >= long;
            (*node, Absence { since, is_long })
        };
        found.away.iter().map(absence).collect()
    }

    fn found(&self) -> MutexGuard<'_, ContactState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
