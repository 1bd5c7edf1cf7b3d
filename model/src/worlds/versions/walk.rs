//! Random walks through the [versions world](super) that run one operation at a time, in bursts.
//!
//! A uniform choice among the enabled actions advances all operations at the same pace. Most defects instead need one
//! operation to stall in the middle of a round while others run to completion on a particular quorum. A burst therefore
//! runs one operation for a random number of steps, with one replica unreachable, and then often suspends it.
//!
//! Walk *k* of a search uses the seed `seed + k`, so a search that starts at the seed of a failing walk replays it
//! first.

use std::collections::HashSet;

use super::state::State;
use super::{Action, VersionWorld, WITNESSES};
use crate::search::check::{Report, Rng, fingerprint};
use crate::search::trail::{Trail, Walks, start_index};

const BURSTS_MAX: usize = 60;
const BURST_LENGTHS: [u64; 12] = [1, 1, 1, 2, 2, 3, 4, 5, 7, 60, 60, 60];
/// The relative probabilities of being scheduled.
const ACTIVE: u64 = 24;
const SUSPENDED: u64 = 1;

/// One random walk in progress.
struct Walk<'a> {
    world: &'a VersionWorld,
    rng: Rng,
    state: State,
    path: Vec<Action>,
    visited: &'a mut HashSet<u64>,
}

/// Runs `walks` walks, or stops at the first violation.
pub(super) fn search(world: &VersionWorld, seed: u64, walks: usize) -> Report<Trail<Action>> {
    let mut visited = HashSet::new();
    let mut unreached = WITNESSES.to_vec();
    let mut results = Walks::new();
    for seed in (seed..).take(walks) {
        let mut rng = Rng(seed);
        let mut ranks = world.script_order();
        if world.setup.skews_clocks {
            for position in world.script.prelude + 1..ranks.len() {
                let choices = (position - world.script.prelude + 1) as u64;
                ranks.swap(position, world.script.prelude + rng.below(choices) as usize);
            }
        }
        let mut walk = Walk { world, rng, state: world.initial_state(&ranks), path: Vec::new(), visited: &mut visited };
        walk.run();
        results.count(&walk.path);
        unreached.retain(|(_, is_reached)| !is_reached(world, &walk.state));
        if let Some(guarantee) = walk.state.violated {
            let start = start_index(world, &world.initial_state(&ranks));
            results.fail(guarantee.name(), start, walk.path, seed);
            break;
        }
    }
    results.report(visited.len(), unreached.into_iter().map(|(name, _)| name))
}

impl Walk<'_> {
    fn run(&mut self) {
        let ops = self.state.calls.len();
        // The last entry is the weight of the actions that belong to no operation.
        let mut weights = vec![ACTIVE; ops];
        weights.push([SUSPENDED, ACTIVE / 4, ACTIVE][self.rng.below(3) as usize]);
        for _ in 0..BURSTS_MAX {
            let background = self.world.background_actions(&self.state);
            let can_run = |op| (0..self.world.nodes()).any(|replica| self.world.awaits(&self.state, op, replica));
            let mut enabled: Vec<usize> = (0..ops).filter(|op| can_run(*op)).collect();
            if enabled.is_empty() || self.state.violated.is_some() {
                return;
            }
            enabled.extend((!background.is_empty()).then_some(ops));
            let actor = self.rng.pick(&enabled, |actor| weights[actor]);
            if actor == ops {
                let action = self.rng.pick(&background, |action| match action {
                    Action::RaiseWatermark(_) => 1,
                    Action::Deliver { .. }
                    | Action::DeliverAndCrash { .. }
                    | Action::LoseResponse { .. }
                    | Action::DeliverLate(_)
                    | Action::Timeout(_)
                    | Action::Deadline(_)
                    | Action::ChangeView(_)
                    | Action::Purge { .. }
                    | Action::Sync { .. } => 4,
                    Action::AdvanceLayout => 12,
                });
                self.step(action);
            } else {
                self.burst(actor);
                weights[actor] = if self.rng.below(4) == 0 { ACTIVE } else { SUSPENDED };
                if self.state.calls[actor].outcome().is_some() {
                    weights[actor] = ACTIVE;
                }
            }
        }
    }

    fn burst(&mut self, op: usize) {
        let nodes = self.world.nodes() as u64;
        let mut unreachable = self.rng.below(nodes + 1) as usize;
        for _ in 0..self.rng.pick(&BURST_LENGTHS, |_| 1) {
            if self.rng.below(8) == 0 {
                unreachable = self.rng.below(nodes + 1) as usize;
            }
            let actions = self.world.operation_actions(&self.state, op);
            if actions.is_empty() || self.state.violated.is_some() {
                return;
            }
            let action = self.rng.pick(&actions, |action| match action {
                Action::Deliver { replica, .. } | Action::DeliverAndCrash { replica, .. } if replica != unreachable => {
                    200
                }
                Action::LoseResponse { replica, .. } if replica != unreachable => 20,
                Action::Timeout(_) | Action::ChangeView(_) => 30,
                Action::Deliver { .. } => 10,
                Action::DeliverAndCrash { .. }
                | Action::LoseResponse { .. }
                | Action::Deadline(_)
                | Action::DeliverLate(_)
                | Action::Purge { .. }
                | Action::AdvanceLayout
                | Action::Sync { .. }
                | Action::RaiseWatermark(_) => 2,
            });
            self.step(action);
        }
    }

    fn step(&mut self, action: Action) {
        self.world.apply(&mut self.state, action);
        self.path.push(action);
        self.visited.insert(fingerprint(&self.state));
    }
}
