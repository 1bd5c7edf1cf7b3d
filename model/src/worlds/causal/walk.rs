//! Random walks that run one actor at a time, in bursts.
//!
//! In the [K2V world](super), an *actor* is an operation, the sync of a node, or the network and the faults. Most
//! defects need one actor to stall while others run to completion on a particular quorum, so a burst has a random
//! length and one unreachable replica.
//!
//! Walk *k* of a search uses the seed `seed + k`, so a search that starts at the seed of a failing walk replays it
//! first.

use std::collections::HashSet;

use super::client::Call;
use super::{Action, CausalWorld, State, WITNESS};
use crate::search::check::{Report, Rng, fingerprint};
use crate::search::trail::{Trail, Walks};

const BURSTS_MAX: usize = 40;
const BURST_LENGTHS: [usize; 8] = [1, 1, 1, 2, 3, 12, 12, 12];
/// The relative probabilities of being scheduled.
const ACTOR_WEIGHTS: [u64; 3] = [1, 6, 24];

/// Runs `walks` walks, or stops at the first violation. Only the states at the end of a burst are counted.
pub(super) fn search(world: &CausalWorld, seed: u64, walks: usize) -> Report<Trail<Action>> {
    let initial = world.initial_state();
    let mut visited = HashSet::new();
    let mut results = Walks::new();
    let mut is_witnessed = false;
    for seed in (seed..).take(walks) {
        let mut state = initial.clone();
        let path = walk(world, &mut Rng(seed), &mut state, &mut visited);
        results.count(&path);
        is_witnessed |= world.is_witness(&state);
        if let Some(guarantee) = state.violated {
            results.fail(guarantee.name(), 0, path, seed);
            break;
        }
    }
    results.report(visited.len(), (!is_witnessed).then_some(WITNESS))
}

fn walk(world: &CausalWorld, rng: &mut Rng, state: &mut State, visited: &mut HashSet<u64>) -> Vec<Action> {
    let ops = world.script.len();
    let mut path = Vec::new();
    let background = ops + world.nodes;
    let actions_of = |state: &State, actor: usize| {
        let mut actions = Vec::new();
        match actor {
            op if op < ops => world.operation_actions(state, op, &mut actions),
            node if node < background => world.sync_actions(state, node - ops, &mut actions),
            _ => world.background_actions(state, &mut actions),
        }
        actions
    };
    let mut weights: Vec<u64> = (0..=background).map(|_| rng.pick(&ACTOR_WEIGHTS, |_| 1)).collect();
    for _ in 0..BURSTS_MAX {
        if state.calls.iter().all(|call| matches!(call, Call::Succeeded | Call::Failed)) {
            break;
        }
        let actors: Vec<usize> = (0..=background).filter(|actor| !actions_of(state, *actor).is_empty()).collect();
        let actor = rng.pick(&actors, |actor| weights[actor]);
        let unreachable = rng.below(world.nodes as u64 + 1) as usize;
        let length = rng.pick(&BURST_LENGTHS, |_| 1);
        for _ in 0..if actor == background { 1 } else { length } {
            let actions = actions_of(state, actor);
            if actions.is_empty() {
                break;
            }
            let action = rng.pick(&actions, |action| weight(action, unreachable));
            world.apply(state, action);
            path.push(action);
            if state.violated.is_some() {
                return path;
            }
        }
        weights[actor] = rng.pick(&ACTOR_WEIGHTS, |_| 1);
        visited.insert(fingerprint(state));
    }
    path
}

fn weight(action: Action, unreachable: usize) -> u64 {
    match action {
        Action::Deliver(_, node) | Action::DeliverPull(_, node) if node != unreachable => 100,
        Action::Timeout(_) | Action::Learn(_) | Action::Elect | Action::StartSync(_) | Action::Prune(..) => 100,
        Action::DeliverLate(_) => 40,
        Action::LoseResponse(_, node) if node != unreachable => 10,
        Action::StartRepair(..) | Action::LoseRow(..) | Action::Crash(_) => 10,
        Action::Deliver(..) | Action::DeliverPull(..) | Action::Deadline(_) => 4,
        Action::LoseResponse(..) => 1,
    }
}
