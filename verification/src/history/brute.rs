//! A brute-force reference for [`crate::history::linear`], which follows the specification literally. It is suitable
//! for histories of a few steps.
//!
//! Between any two events, every pending step may take effect once. All reachable combinations of time, state and
//! completed steps are searched, without any reduction.
//!
//! A [`Step`] is the part of an operation that concerns one key.

use std::collections::BTreeSet;

use crate::history::key::{Effect, State, Step};

/// Whether the steps of one key satisfy the specification.
pub fn is_linearizable(steps: &[Step]) -> bool {
    assert!(steps.len() <= 32, "the brute-force checker is for small histories");
    let events = events(steps);
    let mut seen = BTreeSet::new();
    let mut stack = vec![(0_usize, State::Absent, 0_u32)];
    while let Some((position, state, done_mask)) = stack.pop() {
        if !seen.insert((position, state, done_mask)) {
            continue;
        }
        let Some(&(_, is_end, next)) = events.get(position) else {
            return true;
        };
        if !is_end || done_mask & (1 << next) != 0 {
            stack.push((position + 1, state, done_mask));
        }
        for (index, step) in steps.iter().enumerate() {
            if is_pending(&events[..position], index)
                && let Some(after) = apply(step.effect, state, done_mask & (1 << index) != 0)
            {
                stack.push((position, after, done_mask | (1 << index)));
            }
        }
    }
    false
}

/// Calls and ends in order of time. At equal times calls come first, so that the steps overlap.
fn events(steps: &[Step]) -> Vec<(u64, bool, usize)> {
    let calls = steps.iter().enumerate().map(|(index, step)| (step.call, false, index));
    let ends = steps.iter().enumerate().filter_map(|(index, step)| Some((step.end?, true, index)));
    let mut events: Vec<_> = calls.chain(ends).collect();
    events.sort_unstable();
    events
}

fn is_pending(past: &[(u64, bool, usize)], step: usize) -> bool {
    past.iter().filter(|(_, _, index)| *index == step).count() == 1
}

/// The state after the step takes effect, if it can.
fn apply(effect: Effect, state: State, is_done: bool) -> Option<State> {
    match effect {
        Effect::Observed(_) | Effect::Refuted(_) => effect.is_satisfied_by(state).then_some(state),
        Effect::Write { to, guard } => (!is_done && guard.holds(state)).then_some(to),
    }
}
