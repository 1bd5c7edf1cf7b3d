//! Random walks that vary their schedule, and that branch from rare situations.
//!
//! Walks with fixed weights advance all operations at a similar pace, and spend their time in the most likely states.
//! Most defects instead need one operation to stall while others finish, and several unlikely events in a row. Two
//! techniques address this:
//!
//! - *Swarm scheduling.* Each action belongs to an *agent*, such as an operation or a kind of fault. Every walk draws a
//!   speed for each agent, from a range so wide that slow agents practically stall, and an agent can get a new speed after
//!   each of its steps. Faults therefore tend to occur where an operation has just been preempted.
//! - *Branching.* A world summarises each state as a few *situations*, which omit values, stamps and the script.
//!   [`Situations`] counts them across many cases of a world. If a walk passes a situation that has had less than its
//!   share of visits, further walks start from that state. The unlikely events then need not all occur in one walk.

use std::hash::Hash;
use std::sync::atomic::{AtomicUsize, Ordering};

use stateright::{Model, Property};

use super::check::{Failure, Report, Rng, fingerprint};
use super::trail::Trail;

/// The number of counters. Situations whose hashes collide share one, which only makes them appear more common.
const COUNTERS: usize = 1 << 16;
/// The number of branches for each walk from an initial state, of which all situations have an equal share.
const BRANCHES_PER_WALK: usize = 3;
/// The maximum number of branches from one state, so that other cases also contribute to a situation.
const BRANCHES_PER_STATE: usize = 12;
const STEPS_MAX: usize = 200;
/// The number of different speeds.
const SPEEDS: u64 = 4;
/// The possible ratios between consecutive speeds. With a ratio of 1, a walk uses only the weights of the actions.
const SPEED_RATIOS: [u64; 4] = [1, 4, 8, 16];
/// The possible mean numbers of steps after which an agent gets a new speed.
const SPEED_DURATIONS: [u64; 3] = [2, 4, 12];

/// A world that guided walks can search.
pub(crate) trait Guided: Model<State: Clone, Action: Copy> {
    /// The number of agents.
    fn agents(&self, state: &Self::State) -> usize;
    /// The agent that takes an action, and the action's weight among those of agents with the same speed.
    fn classify(&self, state: &Self::State, action: Self::Action, enabled: usize) -> (usize, u64);
    /// Adds the [situations](situation) of a state. A world should have no more than a few thousand different ones.
    fn situations(&self, state: &Self::State, situations: &mut Vec<usize>);
}

/// The number of visits to each situation, in a group of cases of one world.
pub(crate) struct Situations {
    visits: Vec<AtomicUsize>,
    /// The number of situations that have been visited.
    distinct: AtomicUsize,
    /// The number of walks from an initial state.
    walks: AtomicUsize,
}

/// A state from which walks can start, and the path to it.
#[derive(Clone)]
struct Position<S, A> {
    start: usize,
    steps: Vec<A>,
    state: S,
}

/// A state in a rare situation.
struct Checkpoint<S, A> {
    position: Position<S, A>,
    situation: usize,
    branches: usize,
}

/// The speeds of the agents in one walk.
struct Speeds {
    of_agents: Vec<u64>,
    ratio: u64,
    duration: u64,
}

/// The search of one world.
struct Walker<'a, W: Guided> {
    world: &'a W,
    invariants: Vec<Property<W>>,
    situations: &'a Situations,
    rng: Rng,
    checkpoints: Vec<Checkpoint<W::State, W::Action>>,
    steps: usize,
    depth: usize,
}

/// Identifies the situation that `summary` describes.
pub(crate) fn situation(summary: impl Hash) -> usize {
    (fingerprint(&summary) % COUNTERS as u64) as usize
}

/// Runs `walks` walks from initial states and their branches, or stops at the first violation. States are not compared,
/// so every step counts as a new one. "Sometimes" properties are not checked.
pub(crate) fn search<W: Guided>(
    world: &W,
    situations: &Situations,
    seed: u64,
    walks: usize,
) -> Report<Trail<W::Action>> {
    let mut invariants = world.properties();
    invariants.retain(|property| property.expectation.discovery_is_failure());
    let mut walker =
        Walker { world, invariants, situations, rng: Rng(seed), checkpoints: Vec::new(), steps: 0, depth: 0 };
    let starts = world.init_states();
    let failure = (0..walks).find_map(|_| walker.walk_with_branches(&starts));
    Report { unique: walker.steps, met: walker.steps, depth: walker.depth, failure, never: Vec::new(), complete: false }
}

impl Default for Situations {
    fn default() -> Self {
        Situations {
            visits: (0..COUNTERS).map(|_| AtomicUsize::new(0)).collect(),
            distinct: AtomicUsize::new(0),
            walks: AtomicUsize::new(0),
        }
    }
}

impl Situations {
    fn visits(&self, situation: usize) -> usize {
        self.visits[situation].load(Ordering::Relaxed)
    }

    fn visit(&self, situation: usize) {
        if self.visits[situation].fetch_add(1, Ordering::Relaxed) == 0 {
            self.distinct.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether a situation has had less than its share of visits. A branch counts as a visit, so this also limits the
    /// number of branches.
    fn is_rare(&self, situation: usize) -> bool {
        let [distinct, walks] = [&self.distinct, &self.walks].map(|count| count.load(Ordering::Relaxed));
        self.visits(situation) * distinct < BRANCHES_PER_WALK * walks
    }
}

impl Speeds {
    fn new(agents: usize, rng: &mut Rng) -> Self {
        let mut speeds = Speeds {
            of_agents: vec![1; agents],
            ratio: SPEED_RATIOS[rng.below(SPEED_RATIOS.len() as u64) as usize],
            duration: SPEED_DURATIONS[rng.below(SPEED_DURATIONS.len() as u64) as usize],
        };
        (0..agents).for_each(|agent| speeds.draw(agent, rng));
        speeds
    }

    fn draw(&mut self, agent: usize, rng: &mut Rng) {
        self.of_agents[agent] = self.ratio.pow(rng.below(SPEEDS) as u32);
    }
}

impl<W: Guided> Walker<'_, W> {
    fn walk_with_branches(&mut self, starts: &[W::State]) -> Option<Failure<Trail<W::Action>>> {
        self.situations.walks.fetch_add(1, Ordering::Relaxed);
        let start = self.rng.below(starts.len() as u64) as usize;
        let mut position = Position { start, steps: Vec::new(), state: starts[start].clone() };
        loop {
            if let Some(failure) = self.walk(position) {
                return Some(failure);
            }
            position = self.next_branch()?;
        }
    }

    /// The checkpoint whose situation is the rarest; `None` if no situation is rare any longer.
    fn next_branch(&mut self) -> Option<Position<W::State, W::Action>> {
        let situations = self.situations;
        self.checkpoints
            .retain(|checkpoint| checkpoint.branches < BRANCHES_PER_STATE && situations.is_rare(checkpoint.situation));
        let checkpoints = self.checkpoints.iter_mut();
        let rarest = checkpoints.min_by_key(|checkpoint| situations.visits(checkpoint.situation))?;
        rarest.branches += 1;
        situations.visit(rarest.situation);
        Some(rarest.position.clone())
    }

    /// Walks until no action is possible. A situation counts as visited when the walk enters it.
    fn walk(&mut self, mut position: Position<W::State, W::Action>) -> Option<Failure<Trail<W::Action>>> {
        let mut speeds = Speeds::new(self.world.agents(&position.state), &mut self.rng);
        let mut previous = Vec::new();
        let mut current = Vec::new();
        self.world.situations(&position.state, &mut previous);
        while position.steps.len() < STEPS_MAX {
            let (action, next) = self.step(&position.state, &mut speeds)?;
            position.steps.push(action);
            position.state = next;
            (self.steps, self.depth) = (self.steps + 1, self.depth.max(position.steps.len()));
            let is_violated = |invariant: &&Property<W>| !(invariant.condition)(self.world, &position.state);
            if let Some(invariant) = self.invariants.iter().find(is_violated) {
                let Position { start, steps, .. } = position;
                return Some(Failure { property: invariant.name, counterexample: Trail { start, steps, seed: None } });
            }
            current.clear();
            self.world.situations(&position.state, &mut current);
            for situation in current.iter().filter(|situation| !previous.contains(situation)) {
                self.enter(*situation, &position);
            }
            std::mem::swap(&mut previous, &mut current);
        }
        None
    }

    fn enter(&mut self, situation: usize, position: &Position<W::State, W::Action>) {
        self.situations.visit(situation);
        let has_checkpoint = || (self.checkpoints.iter()).any(|checkpoint| checkpoint.situation == situation);
        if self.situations.is_rare(situation) && !has_checkpoint() {
            self.checkpoints.push(Checkpoint { position: position.clone(), situation, branches: 0 });
        }
    }

    /// Takes a random step; `None` if none is possible.
    fn step(&mut self, state: &W::State, speeds: &mut Speeds) -> Option<(W::Action, W::State)> {
        let mut actions = Vec::new();
        self.world.actions(state, &mut actions);
        let weigh = |action: &W::Action| {
            let (agent, weight) = self.world.classify(state, *action, actions.len());
            (*action, agent, weight * speeds.of_agents[agent])
        };
        let mut choices: Vec<_> = actions.iter().map(weigh).collect();
        loop {
            let mut roll = self.rng.below(choices.iter().map(|(_, _, weight)| weight).sum());
            let index = choices.iter().position(|(_, _, weight)| {
                let is_chosen = roll < *weight;
                roll = roll.saturating_sub(*weight);
                is_chosen
            })?;
            let (action, agent, _) = choices.swap_remove(index);
            if let Some(next) = self.world.next_state(state, action) {
                if self.rng.below(speeds.duration) == 0 {
                    speeds.draw(agent, &mut self.rng);
                }
                return Some((action, next));
            }
        }
    }
}
