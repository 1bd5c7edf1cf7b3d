//! Counterexamples in the form in which they are saved: an initial state and a list of steps.

use std::hash::Hash;

use stateright::{Model, Path};

use super::check::{Failure, Report, Search, explore};
use super::erased::{Erased, Step};

/// The steps that lead to a violation.
#[derive(Clone, Debug)]
pub(crate) struct Trail<A> {
    /// The index of the initial state.
    pub(crate) start: usize,
    pub(crate) steps: Vec<A>,
    /// The seed with which a random walk repeats these steps.
    pub(crate) seed: Option<u64>,
}

impl<A> Trail<A> {
    /// The trail of a path through a world.
    pub(crate) fn of<M: Model<Action = A, State: PartialEq>>(world: &M, path: Path<M::State, A>) -> Self {
        let path = path.into_vec();
        Trail {
            start: start_index(world, &path[0].0),
            steps: path.into_iter().filter_map(|(_, action)| action).collect(),
            seed: None,
        }
    }
}

/// The results of the random walks of one search so far.
pub(crate) struct Walks<A> {
    steps: usize,
    depth: usize,
    failure: Option<Failure<Trail<A>>>,
}

impl<A> Walks<A> {
    pub(crate) fn new() -> Self {
        Walks { steps: 0, depth: 0, failure: None }
    }

    /// Counts a walk that took these steps.
    pub(crate) fn count(&mut self, steps: &[A]) {
        self.steps += steps.len();
        self.depth = self.depth.max(steps.len());
    }

    /// Records that the walk with this seed violated `property`. `start` is the index of its initial state.
    pub(crate) fn fail(&mut self, property: &'static str, start: usize, steps: Vec<A>, seed: u64) {
        let counterexample = Trail { start, steps, seed: Some(seed) };
        self.failure = Some(Failure { property, counterexample });
    }

    /// The report of the search, which saw `unique` states, and none in which a property in `never` held.
    pub(crate) fn report(self, unique: usize, never: impl IntoIterator<Item = &'static str>) -> Report<Trail<A>> {
        Report {
            unique,
            met: self.steps,
            depth: self.depth,
            failure: self.failure,
            never: never.into_iter().collect(),
            complete: false,
        }
    }
}

/// The index of an initial state of a world.
pub(crate) fn start_index<M: Model<State: PartialEq>>(world: &M, start: &M::State) -> usize {
    let index = world.init_states().iter().position(|state| state == start);
    index.expect("a counterexample starts in an initial state")
}

/// Searches a world that has no random walks of its own.
pub(crate) fn search<M>(world: &M, strategy: Search) -> Report<Trail<M::Action>>
where
    M: Model + Clone + Send + Sync + 'static,
    M::State: PartialEq + Hash + Send + Sync,
    M::Action: Clone + Send + Sync,
{
    search_erased(&Erased::new(world.clone()), strategy).map(|Trail { start, steps, seed }| {
        let steps = steps.iter().map(Step::typed).collect();
        Trail { start, steps, seed }
    })
}

fn search_erased(world: &Erased, strategy: Search) -> Report<Trail<Step>> {
    explore(world.clone(), strategy, |path| Trail::of(world, path))
}
