//! A breadth-first search in strides.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use stateright::{Model, Path, Property};

use super::FailureTrace;
use crate::search::check::{Failure, Report};
use crate::story::walk::Replayable;
use crate::worlds::rows::{Action, State, World, digest};

/// For the digest of each visited state, the digest of its predecessor and the steps from there.
type Visited = HashMap<u64, Option<(u64, Box<[Action]>)>>;

/// Visits every state that strides can reach, until one violates an invariant.
pub(crate) fn search(world: &World) -> Report<FailureTrace> {
    assert!(world.is_monotone(), "strides require rejections to be permanent");
    let properties = world.properties();
    let mut seen = vec![false; properties.len()];
    let mut met = Visited::new();
    let mut next = VecDeque::new();
    for start in world.init_states() {
        if met.insert(digest(&start), None).is_none() {
            next.push_back((start, 1));
        }
    }
    let (mut transitions, mut depth, mut failure) = (next.len(), 0, None);
    while let Some((state, length)) = next.pop_front() {
        depth = length;
        for (property, seen) in properties.iter().zip(&mut seen) {
            let holds = (property.condition)(world, &state);
            *seen |= holds;
            if is_violated(property, world, &state) {
                failure = Some((property.name, digest(&state)));
            }
        }
        if failure.is_some() {
            break;
        }
        let here = digest(&state);
        for stride in world.strides(&state) {
            transitions += 1;
            let there = digest(&stride.end);
            if met.contains_key(&there) {
                continue;
            }
            // Invariants must also hold in the intermediate states of a stride.
            for (place, passed) in stride.way(world, &state).iter().enumerate() {
                let fails = |property: &&Property<World>| is_violated(property, world, passed);
                if let Some(property) = properties.iter().find(fails) {
                    let at = digest(passed);
                    met.insert(at, Some((here, stride.steps[..=place].into())));
                    failure = failure.or(Some((property.name, at)));
                }
            }
            met.insert(there, Some((here, stride.steps.into())));
            next.push_back((Arc::unwrap_or_clone(stride.end), length + 1));
        }
        if failure.is_some() {
            break;
        }
    }
    let never = properties.iter().zip(&seen).filter(|(_, seen)| !**seen);
    Report {
        unique: met.len(),
        met: transitions,
        depth,
        complete: failure.is_none(),
        never: never.map(|(property, _)| property.name).collect(),
        failure: failure.map(|(property, at)| Failure {
            property,
            way: failure_trace(world, &met, at, property),
        }),
    }
}

fn is_violated(property: &Property<World>, world: &World, state: &State) -> bool {
    property.expectation.discovery_is_failure() && !(property.condition)(world, state)
}

/// Reconstructs the path to a violation in single steps. It omits requests that were repeated because their replies had
/// been discarded. If the remaining steps do not violate the same property, they are returned only as text.
fn failure_trace(world: &World, met: &Visited, mut at: u64, property: &str) -> FailureTrace {
    let mut strides = Vec::new();
    while let Some(Some((before, steps))) = met.get(&at) {
        strides.push(steps);
        at = *before;
    }
    let start = world.init_states().into_iter().find(|start| digest(start) == at);
    let start = start.expect("every path starts in an initial state");
    let (mut state, mut taken) = (start.clone(), Vec::new());
    for action in strides.into_iter().rev().flatten() {
        if let Some(next) = step(world, &state, *action) {
            state = next;
            taken.push(*action);
        }
    }
    let mut properties = world.properties().into_iter();
    let fails = properties.any(|of| of.name == property && !(of.condition)(world, &state));
    let path = Path::from_actions(world, start, &taken).filter(|_| fails);
    path.ok_or_else(|| format!("{taken:?}"))
}

fn step(world: &World, state: &State, action: Action) -> Option<State> {
    world
        .is_possible(state, action)
        .then(|| world.next_state(state, action))?
}
