//! The searches of row worlds, and the invariants and progress properties that they check.
//!
//! A *stride* is a sequence of steps that a search takes as one; see [`Stride`](super::Stride).

pub mod drain;
mod guidance;
pub mod invariant;
mod strides;

use stateright::{Model, Path};

use super::{Action, State, World};
use crate::search::check::{Failure, Report, Rng, Search, explore};
use crate::search::trail::Trail;

/// The maximum number of steps in a biased walk.
pub(crate) const LONGEST_WALK: usize = 160;

/// A path through a world.
pub type Trace = Path<State, Action>;

/// The path to a violation, or a description of its steps if it cannot be replayed.
pub type FailureTrace = Result<Trace, String>;

/// Searches a world until the search is complete or a property is violated.
pub fn search(world: &World, search: Search) -> Report<FailureTrace> {
    match search {
        Search::Biased { seed, walks } => walk(world, seed, walks),
        Search::Strides => strides::search(&world.clone().with_separate_replies()),
        Search::Exhaustive | Search::Nearest(_) | Search::Walks { .. } | Search::Plain(_) => {
            explore(world.clone(), search, Ok)
        }
    }
}

/// As [`search`], with a counterexample that can be saved.
///
/// A counterexample that was found in strides cannot always be replayed in single steps. In that case, a breadth-first
/// search in single steps runs until it also finds a violation.
pub(crate) fn search_trail(world: &World, strategy: Search) -> Report<Trail<Action>> {
    let in_single_steps = |_| {
        let failure = explore(world.clone(), Search::Nearest(usize::MAX), |path| path).failure;
        failure.expect("strides reach only violations that single steps reach").counterexample
    };
    search(world, strategy).map(|trace| Trail::of(world, trace.unwrap_or_else(in_single_steps)))
}

/// Runs biased random walks. They do not record states, so `unique` counts every visit.
fn walk(world: &World, seed: u64, walks: usize) -> Report<FailureTrace> {
    let mut rng = Rng(seed);
    let properties = world.properties();
    let starts = world.init_states();
    let mut has_held = vec![false; properties.len()];
    let mut visits = 0;
    let mut depth = 0;
    for _ in 0..walks {
        let start = starts[rng.below(starts.len() as u64) as usize].clone();
        let mut state = start.clone();
        let mut steps = Vec::new();
        loop {
            visits += 1;
            for (index, property) in properties.iter().enumerate() {
                let holds = (property.condition)(world, &state);
                has_held[index] |= holds;
                if property.expectation.discovery_is_failure() && !holds {
                    let trace = Path::from_actions(world, start, &steps).expect("the walk took these steps");
                    let failure = Failure { property: property.name, counterexample: Ok(trace) };
                    return walk_report(visits, steps.len(), Some(failure), Vec::new());
                }
            }
            let mut actions = Vec::new();
            world.actions(&state, &mut actions);
            let Some(action) = choose(&mut rng, &actions) else {
                break;
            };
            if steps.len() == LONGEST_WALK {
                break;
            }
            state = world.next_state(&state, action).expect("an enabled action has a next state");
            steps.push(action);
        }
        depth = depth.max(steps.len());
    }
    let unreached = properties.iter().zip(has_held).filter(|(_, has_held)| !has_held);
    walk_report(visits, depth, None, unreached.map(|(property, _)| property.name).collect())
}

fn walk_report(
    visits: usize,
    depth: usize,
    failure: Option<Failure<FailureTrace>>,
    unreached: Vec<&'static str>,
) -> Report<FailureTrace> {
    Report { unique: visits, met: visits, depth, failure, never: unreached, complete: false }
}

pub(crate) fn choose(rng: &mut Rng, actions: &[Action]) -> Option<Action> {
    let total: u64 = actions.iter().map(weight).sum();
    let mut roll = rng.below(total);
    let is_hit = |action: &&Action| {
        let weight = weight(action);
        let is_chosen = roll < weight;
        roll = roll.saturating_sub(weight);
        is_chosen
    };
    actions.iter().find(is_hit).copied()
}

/// The relative probability of an action. Steps that advance a transition are likely, and faults are rare.
fn weight(action: &Action) -> u64 {
    match action {
        Action::Deliver { .. } | Action::Receive { .. } | Action::Restamp { .. } => 12,
        Action::Late { .. } | Action::Learn { .. } | Action::Flush { .. } | Action::Decide => 6,
        Action::Retire { .. } | Action::Drop { .. } | Action::Inform { .. } => 6,
        Action::Report { .. } | Action::Forget { .. } | Action::ForgetOther { .. } | Action::GoOn { .. } => 6,
        Action::Serve { .. } | Action::StragglerTimeout { .. } | Action::Snapshot { .. } => 3,
        Action::Repair { .. } | Action::Crash { .. } | Action::LoseDisk { .. } => 2,
        Action::GiveUp { .. } => 1,
    }
}
