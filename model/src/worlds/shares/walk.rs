//! Random walks through the [world of shares](super). Each walk has its own weights for the kinds of steps and for the
//! nodes, so that some work stalls while the rest completes.
//!
//! Walk *k* of a search uses the seed `seed + k`, so a search that starts at the seed of a failing walk replays it
//! first.

use std::collections::{HashMap, HashSet};
use std::mem::discriminant;

use stateright::{Model, Property};

use super::apply::successor;
use super::state::{Action, NODES_MAX, State, Step};
use super::{CONVERGES, ShareWorld};
use crate::search::check::{Report, Rng};
use crate::search::trail::{Trail, Walks};

const STEPS_MAX: u64 = 400;

/// Runs `walks` walks, or stops at the first violation. Only the final states are counted.
pub(super) fn search(world: &ShareWorld, seed: u64, walks: usize) -> Report<Trail<Action>> {
    let is_invariant = |property: &Property<_>| property.expectation.discovery_is_failure();
    let (invariants, mut unreached): (Vec<_>, Vec<_>) = world.properties().into_iter().partition(is_invariant);
    let violated = |state: &State, is_last: bool| {
        let mut checked = invariants.iter().filter(|property| is_last || property.name != CONVERGES);
        checked.find(|property| !(property.condition)(world, state))
    };
    let mut final_states = HashSet::new();
    let mut results = Walks::new();
    for seed in (seed..).take(walks) {
        let rng = &mut Rng(seed);
        let choices = weighted_actions(world, rng);
        let length = rng.below(STEPS_MAX) as usize;
        let mut state = world.script.initial;
        let mut path = Vec::new();
        while path.len() < length
            && violated(&state, false).is_none()
            && let Some((action, next)) = step(world, &state, &choices, rng)
        {
            state = next;
            path.push(action);
            unreached.retain(|property| !(property.condition)(world, &state));
        }
        final_states.insert(state);
        results.count(&path);
        if let Some(property) = violated(&state, true) {
            results.fail(property.name, 0, shortened(world, property, path), seed);
            break;
        }
    }
    results.report(final_states.len(), unreached.into_iter().map(|property| property.name))
}

fn weighted_actions(world: &ShareWorld, rng: &mut Rng) -> Vec<(Action, u64)> {
    let speeds = [(); NODES_MAX].map(|()| 1 << rng.below(4));
    let mut by_kind = HashMap::new();
    let weighted = |&action: &Action| {
        let (speed, step) = if let Action::Node(node, step) = action { (speeds[node], Some(step)) } else { (4, None) };
        let is_rare =
            matches!(action, Action::Delete(_) | Action::Elect | Action::Node(_, Step::Crash | Step::Corrupt));
        let kind = (discriminant(&action), step.as_ref().map(discriminant));
        let exponent = by_kind.entry(kind).or_insert_with(|| if is_rare { rng.below(6) } else { 3 + rng.below(7) });
        (action, speed << *exponent)
    };
    world.actions.iter().map(weighted).collect()
}

/// Takes a random step; `None` if none is possible.
fn step(world: &ShareWorld, state: &State, choices: &[(Action, u64)], rng: &mut Rng) -> Option<(Action, State)> {
    let script = world.activate();
    let mut total = 0;
    let mut chosen = None;
    for &(action, weight) in choices {
        // This is reservoir sampling.
        if let Some(next) = successor(script, state, action) {
            total += weight;
            if rng.below(total) < weight {
                chosen = Some((action, next));
            }
        }
    }
    chosen
}

/// Removes the steps that the violation of `property` does not need.
fn shortened(world: &ShareWorld, property: &Property<ShareWorld>, mut path: Vec<Action>) -> Vec<Action> {
    let without = |path: &[Action], skipped: usize| {
        let mut state = world.script.initial;
        let mut shorter = Vec::new();
        for &action in path[..skipped].iter().chain(&path[skipped + 1..]) {
            if let Some(next) = world.next_state(&state, action) {
                state = next;
                shorter.push(action);
            }
        }
        (!(property.condition)(world, &state)).then_some(shorter)
    };
    while let Some(shorter) = (0..path.len()).rev().find_map(|skipped| without(&path, skipped)) {
        path = shorter;
    }
    path
}
