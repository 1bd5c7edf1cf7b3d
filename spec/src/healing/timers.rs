//! A node's measurement of how long its peers have been offline, or back online.

use alloc::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::RoleChange;
use super::history::last_role_change;
use crate::flaw::{Flaw, Rules};
use crate::layout::{Knowledge, Layout, LayoutVersion, Member};
use crate::quorum::{NodeId, majority};

/// For how long each storage node has been offline, and each absent node online.
///
/// The timers accumulate monotonic time, so no wall clock affects them. They count only the time in which their node
/// was running and connected to a majority, and so never overstate.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Timers {
    /// The layout at which all timers last restarted.
    pub since: LayoutVersion,
    /// The accumulated times, in milliseconds.
    pub elapsed_ms: BTreeMap<NodeId, u64>,
}

/// One periodic check of a node's connections.
#[derive(Clone, Copy, Debug)]
pub struct Sample<'a> {
    /// The node itself, and the members to which it is connected.
    pub connected: &'a BTreeSet<NodeId>,
    /// The monotonic time since the previous sample, in milliseconds.
    pub elapsed_ms: u64,
    /// The most that one sample counts for, in milliseconds. During a longer gap, the process or its machine was
    /// suspended, and observed nothing.
    pub elapsed_max_ms: u64,
}

impl Sample<'_> {
    /// Whether the connected nodes are a majority of the layout's storage nodes.
    pub fn has_majority(&self, layout: &Layout) -> bool {
        let storage = || layout.members.iter().filter(|member| member.role.stores());
        let connected = storage().filter(|member| self.connected.contains(&member.id));
        connected.count() >= majority(storage().count())
    }
}

impl Timers {
    /// The timers with which a node starts, given those that it has persisted.
    pub fn restore<R: Rules>(stored: &Timers) -> Timers {
        if R::has_flaw(Flaw::HealingTimersLostOnRestart) { Timers::default() } else { stored.clone() }
    }

    /// The accumulated time of a node, in milliseconds.
    pub fn of(&self, node: NodeId) -> u64 {
        self.elapsed_ms.get(&node).copied().unwrap_or(0)
    }

    /// Starts, advances and resets the timers. They stop at `period_ms`, so that they need no further writes. With a
    /// period of zero they are only reset.
    ///
    /// All timers restart at a layout that changes who is left out, so automatic layouts are a period apart.
    pub fn advance<R: Rules>(&mut self, knowledge: &Knowledge, sample: Sample<'_>, period_ms: u64) {
        let Some(newest) = knowledge.newest() else { return };
        let since = last_role_change(knowledge);
        if since != self.since && !R::has_flaw(Flaw::HealingTwicePerPeriod) {
            self.elapsed_ms.clear();
        }
        let has_majority = sample.has_majority(newest);
        let step_ms = if !has_majority && !R::has_flaw(Flaw::HealingCountsInMinority) {
            0
        } else if R::has_flaw(Flaw::HealingCountsSuspension) {
            sample.elapsed_ms
        } else {
            sample.elapsed_ms.min(sample.elapsed_max_ms)
        };
        let advanced = |member: &Member| {
            let is_connected = sample.connected.contains(&member.id);
            let previous = self.elapsed_ms.get(&member.id);
            let elapsed_ms = match (RoleChange::of(member, is_connected), previous) {
                (Some(_), None) => 0,
                (Some(_), Some(&elapsed_ms)) => elapsed_ms.saturating_add(step_ms).min(period_ms).max(elapsed_ms),
                // Without a majority, a missing connection may be this node's own fault.
                (None, Some(&elapsed_ms)) if !is_connected && !has_majority => elapsed_ms,
                (None, Some(&elapsed_ms)) if R::has_flaw(Flaw::HealingTimerNotReset) => elapsed_ms,
                (None, _) => return None,
            };
            Some((member.id, elapsed_ms))
        };
        let elapsed_ms = newest.members.iter().filter_map(advanced).collect();
        *self = Timers { since, elapsed_ms };
    }

    /// Whether the timers must replace the `stored` ones now. A reset is persisted at once, because a restart would
    /// otherwise undo it. Progress is persisted in steps of `checkpoint_ms`.
    pub fn must_persist<R: Rules>(&self, stored: &Timers, checkpoint_ms: u64) -> bool {
        let is_reset = |(node, stored_ms): (&NodeId, &u64)| self.of(*node) < *stored_ms;
        let has_advanced =
            |(node, elapsed_ms): (&NodeId, &u64)| elapsed_ms.saturating_sub(stored.of(*node)) >= checkpoint_ms.max(1);
        self.elapsed_ms.iter().any(has_advanced)
            || stored.elapsed_ms.iter().any(is_reset) && !R::has_flaw(Flaw::HealingResetNotPersisted)
    }
}
