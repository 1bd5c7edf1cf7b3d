//! Random walks through the [recovery world](super), in each of which the kinds of steps have different weights, so
//! that some work stalls while the rest completes.
//!
//! Walk *k* of a search uses the seed `seed + k`, so a search that starts at the seed of a failing walk replays it
//! first.

use std::collections::HashSet;

use stateright::Model;

use super::{Action, PROPERTY, RecoveryWorld, State};
use crate::search::check::{Report, Rng, fingerprint};
use crate::search::trail::{Trail, Walks, start_index};

const STEPS_MAX: usize = 300;
/// The weights of the clients, of the background work, and of each node's reconciliation.
const WEIGHTS: [u64; 4] = [2, 8, 32, 128];

/// Runs `walks` walks, or stops at the first violation. Only the final states are counted.
pub(super) fn search(world: &RecoveryWorld, seed: u64, walks: usize) -> Report<Trail<Action>> {
    let initial = world.init_states();
    let mut unreached = world.witnesses();
    let mut final_states = HashSet::new();
    let mut results = Walks::new();
    for seed in (seed..).take(walks) {
        let rng = &mut Rng(seed);
        let start = &initial[rng.below(initial.len() as u64) as usize];
        let weights = [(); 5].map(|()| WEIGHTS[rng.below(WEIGHTS.len() as u64) as usize]);
        let mut state = start.clone();
        let mut path = Vec::new();
        while path.len() < STEPS_MAX
            && state.violation().is_none()
            && let Some((action, next)) = step(world, &state, &weights, rng)
        {
            state = next;
            path.push(action);
            unreached.retain(|(_, is_reached)| !is_reached(world, &state));
        }
        final_states.insert(fingerprint(&state));
        results.count(&path);
        if state.violation().is_some() {
            results.fail(PROPERTY, start_index(world, start), path, seed);
            break;
        }
    }
    results.report(final_states.len(), unreached.into_iter().map(|(name, _)| name))
}

/// Takes a random step; `None` if none is possible.
fn step(world: &RecoveryWorld, state: &State, weights: &[u64; 5], rng: &mut Rng) -> Option<(Action, State)> {
    let mut actions = Vec::new();
    world.actions(state, &mut actions);
    let choices = actions.len() as u64;
    let weight = |action: &Action| match *action {
        Action::Client(_) => weights[0],
        Action::Fence(_) => weights[1],
        Action::Remove(_) | Action::Purge(_) | Action::Audit => weights[2],
        Action::Reconcile(node) => weights[3 + node % 2],
        Action::Mover | Action::StartMove { .. } => 64,
        Action::Abandon { .. } => 8,
        Action::Fail | Action::Restart(_) => 3,
        Action::Survive => choices,
        Action::RollBack(_) => 2,
    };
    while !actions.is_empty() {
        let indexes = Vec::from_iter(0..actions.len());
        let chosen = rng.pick(&indexes, |index| weight(&actions[index]));
        let action = actions.swap_remove(chosen);
        if let Some(next) = world.step(state, action) {
            return Some((action, next));
        }
    }
    None
}
