//! A layout change from the replicas ABC to BCD, in which D obtains the rows of the key one at a time, in any order.
//!
//! Claims C6 and C7 check the transition itself, so its steps are atomic here: all coordinators and replicas adopt a
//! view at once, and D copies or *settles* (runs a Paxos round on) a row in one step. Operations run between these
//! steps.

use std::sync::Arc;

use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::Audience;
use trellis_spec::replica::CopyOutcome;
use trellis_spec::stamp::{Incarnation, Issuer, Stamp};
use trellis_spec::version::{Input, RowId, Step};

use super::check::Guarantee;
use super::gate::Sender;
use super::replica::{copy, serve};
use super::state::State;
use super::task::Task;
use super::{Action, REPLICAS, VersionWorld};

pub(super) const NEW_OWNER: usize = REPLICAS;
/// Without competition, settling needs no more rounds than one rejection by each replica and two successful phases.
const SETTLE_ROUNDS_MAX: u32 = 8;

/// The active layouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum View {
    Old,
    Both,
    New,
}

/// The progress of the layout change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Transition {
    /// The oldest view that replicas serve.
    pub(super) view: View,
    /// The rows that the new owner has yet to obtain, sorted.
    pub(super) unsynced: Vec<RowId>,
    /// The replicas that [reject](super::fencing) the old view although it is not retired everywhere, as a bit set.
    pub(super) adopters: u8,
    issuer: Issuer,
}

impl View {
    /// The recipients of a request under this view, as a bit set.
    pub(super) fn recipients(self, audience: Audience) -> u8 {
        match audience {
            Audience::All => self.replicas(),
            Audience::One(_) | Audience::Several(_) => {
                audience.recipients(&self.sets()).iter().map(|node| 1 << node.0).sum()
            }
        }
    }

    /// The replicas of all active layouts, as a bit set.
    pub(super) fn replicas(self) -> u8 {
        match self {
            View::Old => 0b0111,
            View::Both => 0b1111,
            View::New => 0b1110,
        }
    }

    pub(super) fn sets(self) -> ReplicaSets {
        let set = |first: u64| (first..).take(REPLICAS).map(NodeId).collect();
        let firsts = u64::from(self == View::New)..=u64::from(self != View::Old);
        ReplicaSets::new(firsts.map(set).collect())
    }
}

impl Default for Transition {
    fn default() -> Self {
        Transition { view: View::Old, unsynced: Vec::new(), adopters: 0, issuer: Issuer::new(Incarnation(100)) }
    }
}

impl Transition {
    pub(super) fn actions(&self) -> Vec<Action> {
        if self.unsynced.is_empty() {
            return Vec::from_iter((self.view != View::New).then_some(Action::AdvanceLayout));
        }
        let sources = |row| (0..REPLICAS).map(move |excluded| Action::Sync { row, excluded });
        (0..self.unsynced.len()).flat_map(sources).collect()
    }
}

impl VersionWorld {
    /// Activates the new layout, or retires the old one.
    pub(super) fn advance_layout(&self, state: &mut State) {
        let transition = &mut state.transition;
        if transition.view == View::Old {
            transition.view = View::Both;
            transition.unsynced = state.replicas.iter().flat_map(|replica| replica.row_ids()).collect();
            transition.unsynced.sort_unstable();
            transition.unsynced.dedup();
            // A new owner serves no request before it has adopted the gates and the watermarks.
            let gates = state.replicas.iter().map(|replica| replica.gate);
            let gate = gates.max_by_key(|gate| gate.ballot).unwrap_or_default();
            Arc::make_mut(&mut state.replicas[NEW_OWNER]).gate = gate;
            adopt_watermarks(state, &[0, 1, 2]);
        } else {
            transition.view = View::New;
        }
        for op in 0..state.calls.len() {
            self.change_view(state, op, state.transition.view);
        }
        state.late.clear();
    }
}

/// The new owner copies a row if both sources hold the same value without a higher promise, and otherwise settles it.
pub(super) fn sync_row(state: &mut State, index: usize, excluded: usize) {
    let row = state.transition.unsynced.remove(index);
    let sources = [(excluded + 1) % REPLICAS, (excluded + 2) % REPLICAS];
    adopt_watermarks(state, &sources);
    let cell = |replica: usize| state.replicas[replica].cell(row).cloned().unwrap_or_default();
    let [first, second] = sources.map(cell);
    if first.ballot() == second.ballot() && !first.has_open_promise() && !second.has_open_promise() {
        let outcome = (first.accepted).map(|value| copy(&mut state.replicas[NEW_OWNER], row, &value));
        if !matches!(outcome, Some(CopyOutcome::Promised(_))) {
            return;
        }
    }
    if !settle(state, row, sources) {
        state.violated = state.violated.or(Some(Guarantee::Syncable));
    }
}

/// A quorum that consists of every one of these replicas.
fn all_of(replicas: impl IntoIterator<Item = usize>) -> ReplicaSets {
    ReplicaSets::new(replicas.into_iter().map(|index| vec![NodeId(index as u64)]).collect())
}

fn adopt_watermarks(state: &mut State, sources: &[usize]) {
    let watermarks = sources.iter().chain(&[NEW_OWNER]).map(|index| state.replicas[*index].watermark);
    let watermark = watermarks.max().unwrap_or_default();
    Arc::make_mut(&mut state.replicas[NEW_OWNER]).watermark = watermark;
}

/// Settles a row on both sources and the new owner, and returns whether that succeeded.
fn settle(state: &mut State, row: RowId, [first, second]: [usize; 2]) -> bool {
    let replicas = [first, second, NEW_OWNER];
    let mut task = Task::settle(row, all_of(replicas));
    let mut step = task.on(Input::Start(state.transition.issuer.issue(0, Stamp::ZERO)));
    loop {
        step = match step {
            Step::Done(_) => return true,
            Step::NeedStamp { above, .. } => task.on(Input::Stamp(state.transition.issuer.issue(0, above))),
            Step::Send { round, request, .. } if round <= SETTLE_ROUNDS_MAX => {
                let responses =
                    replicas.map(|index| (index, serve(&mut state.replicas[index], Sender::Unversioned, &request)));
                let inputs = responses.map(|(index, response)| Input::Response(round, NodeId(index as u64), response));
                let mut steps = inputs.into_iter().map(|input| task.on(input));
                steps.find(|step| *step != Step::Wait).unwrap_or(Step::Wait)
            }
            Step::Send { .. } | Step::Wait => return false,
        };
    }
}
