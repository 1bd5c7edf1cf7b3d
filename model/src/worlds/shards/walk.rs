//! Random walks that run one agent at a time, in bursts.
//!
//! An *agent* is a source of actions in the [shard world](super): an actor, the network, the operator, the layouts or
//! the replicas. Most defects need one actor to stall in the middle of a round while a move, a purge or a layout change
//! completes. Each agent therefore pauses before every burst, for a time that ranges from nothing to the whole walk.
//! One replica of each shard is unlikely to be reached during a burst. Only the states at the end of a burst are
//! counted.
//!
//! Walk *k* of a search uses the seed `seed + k`, so a search that starts at the seed of a failing walk replays it
//! first.

use std::collections::HashSet;

use stateright::Model;

use super::state::State;
use super::{Action, Fate, PROPERTY, ShardWorld, WITNESSES};
use crate::search::check::{Report, Rng, fingerprint};
use crate::search::trail::{Trail, Walks};

const BURSTS_MAX: usize = 80;
/// A purge that cannot succeed is retried forever, so a walk also ends when it has repeated this many states.
const REPEATS_MAX: usize = 8;
const BURST_LENGTHS: [usize; 12] = [1, 1, 2, 2, 3, 3, 4, 5, 7, 10, 16, 40];
/// The upper bounds of a pause.
const PAUSES: [u64; 12] = [4, 4, 4, 4, 4, 4, 32, 32, 32, 256, 256, STALL];
const STALL: u64 = 2048;
/// An actor with an outstanding write stalls after a step with a probability of one in this number.
const STALL_ODDS: u64 = 10;

/// Runs `walks` walks, or stops at the first violation.
pub(super) fn search(world: &ShardWorld, seed: u64, walks: usize) -> Report<Trail<Action>> {
    let mut visited = HashSet::new();
    let mut unreached = WITNESSES.to_vec();
    let mut results = Walks::new();
    let initial = world.initial_state();
    for seed in (seed..).take(walks) {
        let rng = &mut Rng(seed);
        let order = world.random_clock_order(rng);
        let ranks = world.clock_ranks(order).expect("the order is in range");
        let mut state = world.after_opening(&initial, &ranks);
        let mut path = Vec::new();
        let mut resume_times: Vec<u64> = (0..world.agents()).map(|_| pause(rng)).collect();
        let mut walk_states = HashSet::new();
        for bursts in 0..BURSTS_MAX {
            let is_cycling = bursts - walk_states.len() > REPEATS_MAX;
            if state.violated.is_some() || is_cycling || !burst(world, rng, &mut resume_times, &mut state, &mut path) {
                break;
            }
            walk_states.insert(fingerprint(&state));
            unreached.retain(|(_, is_reached)| !is_reached(world, &state));
        }
        visited.extend(walk_states);
        results.count(&path);
        if state.violated.is_some() {
            results.fail(PROPERTY, world.init_states().len() + order, path, seed);
            break;
        }
    }
    results.report(visited.len(), unreached.into_iter().map(|(name, _)| name))
}

fn pause(rng: &mut Rng) -> u64 {
    let bound = rng.pick(&PAUSES, |_| 1);
    1 + rng.below(bound)
}

/// Runs the agent whose pause ends first. An agent that cannot act pauses again. Returns `false` if none can.
fn burst(
    world: &ShardWorld,
    rng: &mut Rng,
    resume_times: &mut [u64],
    state: &mut State,
    path: &mut Vec<Action>,
) -> bool {
    let mut agents = Vec::from_iter(0..world.agents());
    let mut actions = Vec::new();
    agents.sort_by_key(|agent| resume_times[*agent]);
    let Some(position) = agents.iter().position(|agent| {
        world.agent_actions(state, *agent, &mut actions);
        !actions.is_empty()
    }) else {
        return false;
    };
    let agent = agents[position];
    let now = resume_times[agents[position]];
    agents[..=position].iter().for_each(|agent| resume_times[*agent] = now + pause(rng));
    let distant =
        world.partitions.iter().map(|partition| partition.first + rng.below(partition.nodes() as u64 + 1) as usize);
    let distant: Vec<usize> = distant.collect();
    let length = if agent < world.roles.len() { rng.pick(&BURST_LENGTHS, |_| 1) } else { 1 };
    for _ in 0..length {
        if actions.is_empty() || state.violated.is_some() {
            break;
        }
        let action = rng.pick(&actions, |action| weight(state, action, &distant));
        world.apply(state, action);
        path.push(action);
        let message = state.actors.get(agent).and_then(|actor| actor.endpoint.pending.first());
        if message.is_some_and(|message| message.writes()) && rng.below(STALL_ODDS) == 0 {
            resume_times[agent] = now + rng.below(STALL);
            break;
        }
        actions.clear();
        world.agent_actions(state, agent, &mut actions);
    }
    true
}

fn weight(state: &State, action: Action, distant: &[usize]) -> u64 {
    match action {
        Action::Deliver { actor, message, fate } => {
            let to = state.actors[actor].endpoint.pending[message].to;
            let weight = match fate {
                Fate::Received => 20,
                Fate::Unstored => 6,
                Fate::ResponseLost => 2,
                Fate::CrashBeforeFence | Fate::CrashAfterFence => 1,
            };
            if distant[state.replicas[to].shard] == to { weight } else { 20 * weight }
        }
        Action::Advance(_) | Action::Remove { .. } => 200,
        Action::Timeout(_) => 20,
        Action::Crash(_) => 6,
        Action::Start { .. } | Action::StartRepair { .. } | Action::StartPurge { .. } | Action::StartMove => 1,
        Action::DeliverLate(_) | Action::Abandon | Action::AdvanceLayout(_) | Action::RaiseWatermark(_) => 1,
        Action::Restart(_) => 1,
    }
}
