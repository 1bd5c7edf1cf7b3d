//! Search strategies, and the reports that they produce.

use std::hash::{DefaultHasher, Hash, Hasher};

use stateright::{Checker, HasDiscoveries, Model, Path, Property, UniformChooser};

use super::engine::{self, Found, Violation};

/// A strategy for searching the states of a world.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Search {
    /// Every state, depth first.
    Exhaustive,
    /// Breadth first, up to about this number of states. It finds short counterexamples.
    Nearest(usize),
    /// Uniformly random walks, until a violation is found or about `states` states were visited.
    Walks {
        /// The seed of the random number generator.
        seed: u64,
        /// The number of states to visit, counting repeats.
        states: usize,
    },
    /// Random walks with weighted actions. In the main model (`worlds::rows`), they favour layout changes over message
    /// loss.
    Biased {
        /// The seed of the random number generator.
        seed: u64,
        /// The number of walks. In the world of rows, each ends in a terminal state or after 160 steps.
        walks: usize,
    },
    /// Every state that is reachable in [strides](crate::worlds::rows::search), which merge single steps. Breadth
    /// first.
    Strides,
    /// Breadth first, up to this number of states, with the built-in [`engine`]. It keeps all states in memory.
    Plain(usize),
}

/// The implementation that runs a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Engine {
    /// Stateright's checkers.
    Stateright,
    /// The built-in engine. It does not affect random walks or searches in strides.
    Own,
}

impl Engine {
    /// Returns the equivalent of `search` on this engine.
    pub fn equivalent(self, search: Search) -> Search {
        match (self, search) {
            (Engine::Own, Search::Exhaustive) => Search::Plain(usize::MAX),
            (Engine::Own, Search::Nearest(max_states)) => Search::Plain(max_states),
            (Engine::Own, Search::Walks { .. } | Search::Biased { .. } | Search::Strides | Search::Plain(_)) => search,
            (Engine::Stateright, _) => search,
        }
    }
}

/// The result of a search. `W` represents a counterexample.
#[derive(Debug)]
pub struct Report<W> {
    /// The number of distinct states.
    pub unique: usize,
    /// The number of visited states, counting repeats.
    pub met: usize,
    /// The length of the longest path explored.
    pub depth: usize,
    /// The violation, if one was found.
    pub failure: Option<Failure<W>>,
    /// The `sometimes` properties that held in no visited state.
    pub never: Vec<&'static str>,
    /// Whether every reachable state was visited.
    pub complete: bool,
}

/// A violated property.
#[derive(Debug)]
pub struct Failure<W> {
    /// The name of the property.
    pub property: &'static str,
    /// The counterexample: a path to a state that violates the property.
    pub counterexample: W,
}

impl<W> Report<W> {
    /// Converts the counterexample, if there is one, to another representation.
    pub fn map<V>(self, convert: impl FnOnce(W) -> V) -> Report<V> {
        let Report { unique, met, depth, failure, never: unreached, complete } = self;
        let failure = failure
            .map(|failure| Failure { property: failure.property, counterexample: convert(failure.counterexample) });
        Report { unique, met, depth, failure, never: unreached, complete }
    }

    fn new<M: Model>(
        checker: &impl Checker<M>,
        search: Search,
        failure: Option<Failure<W>>,
        unreached: Vec<&'static str>,
    ) -> Self {
        let complete = failure.is_none()
            && match search {
                Search::Exhaustive | Search::Strides => true,
                Search::Nearest(max_states) => checker.state_count() < max_states,
                Search::Walks { .. } | Search::Biased { .. } | Search::Plain(_) => false,
            };
        Report {
            unique: checker.unique_state_count(),
            met: checker.state_count(),
            depth: checker.max_depth(),
            failure,
            never: unreached,
            complete,
        }
    }
}

/// Searches any model. `convert` converts the path of a counterexample for the report.
///
/// A generic model has no weights for its actions, so [`Search::Biased`] takes uniformly random walks.
pub(crate) fn explore<M, W>(model: M, search: Search, convert: impl Fn(Path<M::State, M::Action>) -> W) -> Report<W>
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + PartialEq + Hash + Send + Sync,
    M::Action: Clone + PartialEq + Send + Sync,
{
    if let Search::Plain(max_states) = search {
        return report_of_builtin_engine(&model, engine::search(&model, max_states), convert);
    }
    let properties = model.properties();
    let builder = model.checker().threads(1).finish_when(HasDiscoveries::AnyFailures);
    match search {
        Search::Exhaustive | Search::Strides | Search::Plain(_) => {
            report_of_checker(&properties, search, &builder.spawn_dfs().join(), convert)
        }
        Search::Nearest(max_states) => {
            let nearest = builder.target_state_count(max_states);
            report_of_checker(&properties, search, &nearest.spawn_bfs().join(), convert)
        }
        Search::Walks { seed, states } | Search::Biased { seed, walks: states } => {
            let walks = builder.target_state_count(states);
            report_of_checker(&properties, search, &walks.spawn_simulation(seed, UniformChooser).join(), convert)
        }
    }
}

/// Converts a result of the built-in engine into a report. A counterexample is replayed to obtain its path.
fn report_of_builtin_engine<M: Model, W>(
    model: &M,
    result: Found<M::State, M::Action>,
    convert: impl Fn(Path<M::State, M::Action>) -> W,
) -> Report<W>
where
    M::State: PartialEq,
    M::Action: PartialEq,
{
    let to_failure = |Violation { property, start, actions }| {
        let path = Path::from_actions(model, start, &actions).expect("the engine found this path");
        Failure { property, counterexample: convert(path) }
    };
    Report {
        unique: result.unique,
        met: result.starts + result.transitions,
        depth: result.depth,
        failure: result.violation.map(to_failure),
        never: result.never,
        complete: result.complete,
    }
}

/// The hash by which a search identifies a value.
pub(crate) fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// A SplitMix64 random number generator. A seed produces the same walks on every platform.
pub(crate) struct Rng(pub(crate) u64);

impl Rng {
    fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn below(&mut self, end: u64) -> u64 {
        self.next_u64() % end.max(1)
    }

    /// One of `choices`, with a probability that is proportional to its weight.
    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T], weight: impl Fn(T) -> u64) -> T {
        let mut roll = self.below(choices.iter().map(|choice| weight(*choice)).sum());
        for choice in choices {
            match roll.checked_sub(weight(*choice)) {
                Some(rest) => roll = rest,
                None => return *choice,
            }
        }
        unreachable!("the roll is less than the sum of the weights")
    }
}

fn report_of_checker<M: Model, W>(
    properties: &[Property<M>],
    search: Search,
    checker: &impl Checker<M>,
    convert: impl Fn(Path<M::State, M::Action>) -> W,
) -> Report<W>
where
    M::State: Clone + PartialEq,
    M::Action: Clone + PartialEq,
{
    let mut failure = None;
    let mut unreached = Vec::new();
    for property in properties {
        let discovery = checker.discovery(property.name);
        match (property.expectation.discovery_is_failure(), discovery) {
            (true, Some(path)) => {
                failure = failure.or(Some(Failure { property: property.name, counterexample: convert(path) }));
            }
            (false, None) => unreached.push(property.name),
            (true, None) | (false, Some(_)) => {}
        }
    }
    Report::new(checker, search, failure, unreached)
}
