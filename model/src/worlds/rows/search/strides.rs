//! A breadth-first search in [strides](crate::worlds::rows::Stride): sequences of steps that the search takes as one.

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
    let mut has_held = vec![false; properties.len()];
    let mut visited = Visited::new();
    let mut queue = VecDeque::new();
    for start in world.init_states() {
        if visited.insert(digest(&start), None).is_none() {
            queue.push_back((start, 1));
        }
    }
    let mut transitions = queue.len();
    let mut depth = 0;
    let mut failure = None;
    while let Some((state, length)) = queue.pop_front() {
        depth = length;
        for (property, has_held) in properties.iter().zip(&mut has_held) {
            let holds = (property.condition)(world, &state);
            *has_held |= holds;
            if is_violated(property, world, &state) {
                failure = Some((property.name, digest(&state)));
            }
        }
        if failure.is_some() {
            break;
        }
        let state_digest = digest(&state);
        for stride in world.strides(&state) {
            transitions += 1;
            let end_digest = digest(&stride.end);
            if visited.contains_key(&end_digest) {
                continue;
            }
            // Invariants must also hold in the intermediate states of a stride.
            for (index, intermediate) in stride.intermediate_states(world, &state).iter().enumerate() {
                let fails = |property: &&Property<World>| is_violated(property, world, intermediate);
                if let Some(property) = properties.iter().find(fails) {
                    let violating_digest = digest(intermediate);
                    visited.insert(violating_digest, Some((state_digest, stride.steps[..=index].into())));
                    failure = failure.or(Some((property.name, violating_digest)));
                }
            }
            visited.insert(end_digest, Some((state_digest, stride.steps.into())));
            queue.push_back((Arc::unwrap_or_clone(stride.end), length + 1));
        }
        if failure.is_some() {
            break;
        }
    }
    let unreached = properties.iter().zip(&has_held).filter(|(_, has_held)| !**has_held);
    Report {
        unique: visited.len(),
        met: transitions,
        depth,
        complete: failure.is_none(),
        never: unreached.map(|(property, _)| property.name).collect(),
        failure: failure.map(|(property, violating_digest)| Failure {
            property,
            counterexample: failure_trace(world, &visited, violating_digest, property),
        }),
    }
}

fn is_violated(property: &Property<World>, world: &World, state: &State) -> bool {
    property.expectation.discovery_is_failure() && !(property.condition)(world, state)
}

/// Reconstructs the path to a violation in single steps. It omits requests that were repeated because their replies had
/// been discarded. If the remaining steps do not violate the same property, they are returned only as text.
fn failure_trace(world: &World, visited: &Visited, mut current: u64, property: &str) -> FailureTrace {
    let mut strides = Vec::new();
    while let Some(Some((predecessor, steps))) = visited.get(&current) {
        strides.push(steps);
        current = *predecessor;
    }
    let start = world.init_states().into_iter().find(|start| digest(start) == current);
    let start = start.expect("every path starts in an initial state");
    let mut state = start.clone();
    let mut actions = Vec::new();
    for action in strides.into_iter().rev().flatten() {
        if let Some(next) = step(world, &state, *action) {
            state = next;
            actions.push(*action);
        }
    }
    let mut properties = world.properties().into_iter();
    let fails = properties.any(|candidate| candidate.name == property && !(candidate.condition)(world, &state));
    let path = Path::from_actions(world, start, &actions).filter(|_| fails);
    path.ok_or_else(|| format!("{actions:?}"))
}

fn step(world: &World, state: &State, action: Action) -> Option<State> {
    world.is_possible(state, action).then(|| world.next_state(state, action))?
}
