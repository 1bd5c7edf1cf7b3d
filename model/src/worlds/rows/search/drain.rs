//! Progress: everything finishes once operations stop competing.
//!
//! No such protocol terminates under all schedules, because coordinators can overtake each other forever. Model
//! checkers are also unreliable for liveness properties on cycles. Progress is therefore checked as two properties of
//! single states:
//!
//! - *No deadlock.* If no action is enabled, every client has received a response.
//! - *Obstruction freedom.* From every state, if the operations continue one at a time, each with stamps above all
//!   others and with all live replicas replying, then each returns within a few rounds. An operation that may retry
//!   with a new stamp does not end without a result.
//!
//! [`rows`](crate::worlds::rows) defines *stamp*, *sync* and *seat*.

use std::sync::Arc;

use stateright::Model;

use trellis_spec::layout::LayoutVersion;

use crate::operations::coordinator::Outcome;
use crate::worlds::rows::{Action, Column, Disk, Fusion, Progress, Resend, Restamp, Settlers, State, World};

/// An upper bound on the steps of an operation without contention.
const STEPS_MAX: usize = 100;

/// An upper bound on the passes that a sequence of layout changes needs.
const PASSES: usize = 6;

/// Whether some action is enabled, or every client has received a response.
pub fn nothing_is_stuck(world: &World, state: &State) -> bool {
    let mut actions = Vec::new();
    world.actions(state, &mut actions);
    !actions.is_empty() || state.has_finished()
}

/// Whether every operation finishes if the operations run one at a time.
pub fn operations_finish(world: &World, state: &State) -> bool {
    let mut relaxed = world.clone();
    relaxed.retries = u8::MAX;
    relaxed.restamp = Restamp::CloseOrFar;
    let mut state = state.clone();
    (0..state.ops.len()).all(|op| run_to_completion(&relaxed, &mut state, op as u8))
}

/// Whether, without further faults or contention, the newest layout becomes the only active one and every operation
/// finishes.
pub fn transition_finishes(world: &World, state: &State) -> bool {
    let mut relaxed = world.clone();
    relaxed.retries = u8::MAX;
    relaxed.restamp = Restamp::CloseOrFar;
    relaxed.resend = Resend::Allowed;
    relaxed.fusion = Fusion::Fused;
    relaxed.settlers = Settlers::Any;
    let mut state = state.clone();
    relaxed.restart_deletions(&mut state);
    // Restart the syncs that had reached their limit of stamps.
    relaxed.normalize(&mut state);
    (0..PASSES).any(|_| {
        run_pass(&relaxed, &mut state);
        has_finished_transition(&relaxed, &state)
    })
}

/// One pass without faults: nodes learn of layouts, the syncs and operations run one at a time, and old layouts are
/// retired.
fn run_pass(world: &World, state: &mut State) {
    let is_selected = |action: &Action| matches!(action, Action::Learn { .. } | Action::Decide);
    run_while_enabled(world, state, is_selected);
    for op in (0..state.ops.len()).rev() {
        // The sync of a full node can set a row aside again and again.
        if !world.sync_column(op).is_some_and(|column| is_full(&state.columns[column])) {
            run_to_completion(world, state, op as u8);
        }
    }
    let is_selected = |action: &Action| matches!(action, Action::Retire { .. } | Action::Drop { .. });
    run_while_enabled(world, state, is_selected);
}

fn is_full(column: &Column) -> bool {
    column.layout_state.standing == Disk::Full
}

fn run_while_enabled(world: &World, state: &mut State, is_selected: impl Fn(&Action) -> bool) {
    loop {
        let mut actions = Vec::new();
        world.actions(state, &mut actions);
        let Some(action) = actions.into_iter().find(|action| is_selected(action)) else {
            return;
        };
        match world.next_state(state, action) {
            Some(next) => *state = next,
            None => return,
        }
    }
}

fn has_finished_transition(world: &World, state: &State) -> bool {
    let last = LayoutVersion(world.layouts.len() as u64);
    let is_up_to_date = |(index, column): (usize, &Arc<Column>)| {
        let is_current = column.layout_state.view.lo == last && (column.layout_state.synced == last || is_full(column));
        column.dead || !world.is_replica_in(last, index) || is_current
    };
    state.has_finished() && state.columns.iter().enumerate().all(is_up_to_date)
}

fn run_to_completion(world: &World, state: &mut State, op: u8) -> bool {
    let is_running = |state: &State| matches!(state.ops[usize::from(op)].progress, Progress::Running(_));
    if !is_running(state) {
        return matches!(state.ops[usize::from(op)].progress, Progress::Responded { .. });
    }
    for _ in 0..STEPS_MAX {
        let Some(action) = next_action(world, state, op) else {
            return false;
        };
        match world.next_state(state, action) {
            Some(next) => *state = next,
            None => return false,
        }
        if !is_running(state) {
            return outcome(state, op) != Some(&Outcome::Nothing);
        }
    }
    false
}

/// The next step if only `op` runs. In order of preference: a stamp above all others, a reply, or the straggler
/// timeout.
fn next_action(world: &World, state: &State, op: u8) -> Option<Action> {
    let mut actions = Vec::new();
    world.actions(state, &mut actions);
    let stamp = Action::Restamp { op, far: true };
    let is_delivery = |action: &Action| matches!(action, Action::Deliver { op: other, .. } | Action::Receive { op: other, .. } | Action::GoOn { op: other } if *other == op);
    let timeout = Action::StragglerTimeout { op };
    if actions.contains(&stamp) {
        return Some(stamp);
    }
    let deadline = Action::GiveUp { op };
    let action = actions.iter().copied().find(is_delivery);
    let action = action.or(actions.contains(&timeout).then_some(timeout));
    // If an operation waits only for lost nodes, its only possible step is to reach its deadline.
    let is_stranded = world.force.is_some() || world.awaits_only_failed(state, op.into());
    action.or((is_stranded && actions.contains(&deadline)).then_some(deadline))
}

fn outcome(state: &State, op: u8) -> Option<&Outcome> {
    match &state.ops[usize::from(op)].progress {
        Progress::Responded { outcome, .. } => Some(outcome),
        Progress::Waiting | Progress::Running(_) => None,
    }
}
