//! A forced layout: nodes have failed permanently, and an operator imposes the next layout without them.
//!
//! The lost nodes stop when the layout is forced, but their earlier replies still count. If less than a majority of the
//! oldest needed layout survives, acknowledged operations may be lost. The history then treats their outcome as
//! unknown: each may have taken effect, but not after an operation that started after its response. The newest value on
//! any survivor must be kept.
//!
//! [`rows`](crate::worlds::rows) defines *column*.

use std::sync::Arc;

use trellis_spec::layout::{LayoutVersion, View};
use trellis_spec::quorum::{NodeId, SurvivorLevel};
use trellis_spec::recovery::{Recovery, last_force};
use trellis_spec::stamp::Stamp;

use super::layouts::oldest_needed;
use crate::operations::coordinator::Outcome;
use crate::operations::script::Kind;
use crate::operations::value::Key;
use crate::worlds::exception::Exception;
use crate::worlds::rows::state::Running;
use crate::worlds::rows::{Column, State, World};
use crate::worlds::rules::MutantRules;

/// A layout that is imposed without an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Force {
    /// The layout's version.
    pub layout: u8,
    /// The replicas that it declares lost. A layout without any is an adoption.
    pub lost: Vec<u8>,
}

impl Force {
    pub(super) fn lost_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.lost.iter().map(|column| World::node(usize::from(*column)))
    }
}

impl World {
    /// Sets a sequence of layouts, of which version `layout` is forced after the replicas `lost` have failed. The
    /// layouts before it are already decided in the initial state.
    pub fn force(&mut self, layouts: &[&[u8]], layout: u8, lost: &[u8]) {
        self.force = Some(Force { layout, lost: lost.to_vec() });
        self.set_layouts(layouts);
        self.decided = layout - 1;
    }

    /// Whether the layout with this version is forced.
    pub(crate) fn is_forced(&self, layout: u8) -> bool {
        self.force.as_ref().is_some_and(|force| force.layout == layout)
    }

    /// Whether any replica of this view's older layouts survives.
    pub(super) fn has_older_survivor(&self, view: View) -> bool {
        let lost = self.knowledge(view).lost();
        let has_survivor = |version| {
            (0..usize::from(self.replicas))
                .any(|column| self.is_replica_in(version, column) && !lost.contains(&World::node(column)))
        };
        (view.lo.0..view.hi.0).map(LayoutVersion).any(has_survivor)
    }

    /// Whether an operation is *stranded*: it started under a view from before the force, and may wait for lost nodes
    /// until its deadline.
    pub(super) fn is_stranded(&self, state: &State, running: &Running) -> bool {
        let force = self.force.as_ref().filter(|force| state.decided >= force.layout);
        running.after.is_some() && force.is_some_and(|force| running.view.hi.0 < u64::from(force.layout))
    }

    /// Whether a stranded operation has lost the majority of a layout that it needs, so that none of its phases can
    /// complete.
    pub(super) fn is_futile(&self, state: &State, running: &Running) -> bool {
        let mut needed = (running.view.lo.0..=running.view.hi.0).map(LayoutVersion);
        self.is_stranded(state, running)
            && needed.any(|version| self.survivor_level(state, version) != SurvivorLevel::Enough)
    }

    /// Whether an operation is a bucket deletion that ends when its node's view advances from `old` to `new`.
    pub(super) fn is_deletion_interrupted(&self, op: usize, old: View, new: View) -> bool {
        let recovery = |view| Recovery { forced: last_force(self.knowledge(view)), ..Recovery::default() };
        self.script.ops()[op].kind == Kind::DropBucket && !recovery(old).gates_persist::<MutantRules>(recovery(new))
    }

    /// How many of a layout's replicas survive.
    pub(crate) fn survivor_level(&self, state: &State, version: LayoutVersion) -> SurvivorLevel {
        let owners = (0..state.columns.len()).filter(|index| self.is_replica_in(version, *index));
        let owners: Vec<usize> = owners.collect();
        let is_lost = |index: &&usize| {
            let force = self.force.as_ref().filter(|force| state.decided >= force.layout);
            force.is_some_and(|force| force.lost.contains(&(**index as u8)))
        };
        let lost = owners.iter().filter(is_lost).count();
        SurvivorLevel::of(owners.len() - lost, owners.len())
    }

    /// Decides the next layout. If it is forced, the lost nodes stop.
    pub(super) fn decide(&self, state: &mut State) {
        state.decided += 1;
        let Some(force) = self.force.as_ref().filter(|force| force.layout == state.decided) else {
            return;
        };
        if force.lost.is_empty() {
            return self.restore_backups(state);
        }
        let have_stopped = self.expected_exception != Some(Exception::RunningLostNodes);
        for column in force.lost.iter().filter(|_| have_stopped) {
            let replica = state.column(usize::from(*column));
            replica.dead = true;
            replica.late.clear();
        }
        let lo = self.oldest_certified(state);
        if self.survivor_level(state, lo) != SurvivorLevel::Enough {
            self.allow_loss(state, lo);
        }
    }

    /// The oldest layout that is needed according to all announced syncs. A force has this knowledge, because it first
    /// queries the survivors.
    fn oldest_certified(&self, state: &State) -> LayoutVersion {
        let lo = oldest_needed(state);
        let hi = LayoutVersion(u64::from(state.decided) - 1);
        let knowledge = self.knowledge(View { lo, hi });
        let synced = Self::synced(state);
        let any_node = World::node(0);
        let is_certified = |lo: &LayoutVersion| self.protocol.certificate(knowledge, any_node, *lo, &synced).is_some();
        let mut newer = (lo.0 + 1..=hi.0).rev().map(LayoutVersion);
        newer.find(is_certified).unwrap_or(lo)
    }

    /// Allows acknowledged values to be lost, except for the newest value among the survivors of layout `lo`.
    pub(super) fn allow_loss(&self, state: &mut State, lo: LayoutVersion) {
        let survivors = state.columns.iter().enumerate();
        let survivors = survivors.filter(|(index, replica)| !replica.dead && self.is_replica_in(lo, *index));
        let survivors: Vec<_> = survivors.map(|(_, replica)| replica.clone()).collect();
        let newest_surviving = |key: Key| {
            let ballots = survivors.iter().map(|replica: &Arc<Column>| replica.rows[usize::from(key.0)].ballot());
            ballots.max().unwrap_or(Stamp::ZERO)
        };
        state.ghost.prepared.clear();
        for ((key, _), acknowledged) in &mut state.ghost.answered {
            *acknowledged = newest_surviving(*key).min(*acknowledged);
        }
        // The outcome of every operation that has a definite result may now be undone.
        state.forgiven = self.definite_operations(state);
    }

    /// The outcome of an operation for the history: `Some(None)` if a force has made it unknown, and `None` if the
    /// operation is omitted.
    pub(super) fn after_force(
        &self,
        state: &State,
        op: usize,
        kind: Kind,
        outcome: &Outcome,
    ) -> Option<Option<Outcome>> {
        if state.forgiven & 1 << op == 0 {
            return Some(Some(outcome.clone()));
        }
        let writes = match kind {
            Kind::Write | Kind::Delete | Kind::Put(_) | Kind::Remove(_) => *outcome == Outcome::Wrote,
            Kind::DropBucket | Kind::Elect => true,
            Kind::Read | Kind::Head | Kind::List | Kind::Again(_) => false,
        };
        writes.then_some(None)
    }
}
