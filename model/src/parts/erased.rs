//! One interface to all worlds, through which counterexamples are found, saved, replayed and explored.
//!
//! Each world has its own type of action, so steps cross this interface in their saved form, as JSON values.

use std::hash::Hash;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::Subject;
use crate::search::check::{Report, Search};
use crate::search::guided::{self, Situations};
use crate::search::trail::{self, Trail};
use crate::story::explorer;
use crate::story::walk::{ReplayError, Replayable, Scenario, Walk};
use crate::workbench::trial::Case;
use crate::worlds::{blocks, causal, recovery, rows, shards, shares, versions};

/// A world of any kind.
pub(crate) trait AnyWorld {
    /// Searches the world.
    fn search(&self, strategy: Search) -> Report<Trail<Value>>;
    /// Replays a scenario in the world.
    fn replay(&self, scenario: &Scenario<Value>) -> Result<Walk<()>, ReplayError>;
    /// Serves Stateright's web interface, the Explorer, until the process is interrupted.
    fn serve(&self, address: &str);
}

/// The function that searches a world.
type Searcher<W, A> = fn(&W, Search) -> Report<Trail<A>>;

/// A world and the function that searches it.
struct Searchable<W: Replayable>(W, Searcher<W, W::Action>);

impl Subject {
    /// The world, behind the interface that all worlds share.
    pub(crate) fn erased(self) -> Box<dyn AnyWorld> {
        match self {
            Subject::Rows(world) => Box::new(Searchable(*world, rows::search::search_trail)),
            Subject::Blocks(world) => Box::new(Searchable(world, search_blocks)),
            Subject::Versions(world) => Box::new(Searchable(world, versions::search)),
            Subject::Causal(world) => Box::new(Searchable(world, causal::search)),
            Subject::Shards(world) => Box::new(Searchable(world, shards::search)),
            Subject::Shares(world) => Box::new(Searchable(world, shares::search)),
            Subject::Recovery(world) => Box::new(Searchable(world, recovery::search)),
            Subject::Events(world) => Box::new(Searchable(world, trail::search)),
            Subject::Usage(world) => Box::new(Searchable(world, trail::search)),
            Subject::Keys(world) => Box::new(Searchable(world, trail::search)),
            Subject::Revocation(world) => Box::new(Searchable(world, trail::search)),
            Subject::Date(world) => Box::new(Searchable(world, trail::search)),
            Subject::Attempts(world) => Box::new(Searchable(world, trail::search)),
            Subject::ItemIndex(world) => Box::new(Searchable(world, trail::search)),
            Subject::SoleReplica(world) => Box::new(Searchable(world, trail::search)),
            Subject::Annotations(world) => Box::new(Searchable(world, trail::search)),
            Subject::Attributes(world) => Box::new(Searchable(world, trail::search)),
            Subject::ReplicaStep(world) => Box::new(Searchable(world, trail::search)),
            Subject::DerivedRow(world) => Box::new(Searchable(world, trail::search)),
            Subject::StaleCopy(world) => Box::new(Searchable(world, trail::search)),
            Subject::Lifecycle(world) => Box::new(Searchable(world, trail::search)),
            Subject::Holds(world) => Box::new(Searchable(world, trail::search)),
            Subject::Reservations(world) => Box::new(Searchable(world, trail::search)),
            Subject::VersionSkips(world) => Box::new(Searchable(world, trail::search)),
            Subject::Decision(world) => Box::new(Searchable(world, trail::search)),
            Subject::Bench(case) => Box::new(case),
        }
    }

    /// Replays a saved scenario in this world, which need not be the world that the scenario names.
    pub fn replay(self, scenario: &Scenario<Value>) -> Result<Walk<()>, ReplayError> {
        self.erased().replay(scenario)
    }

    /// Searches the world by [guided walks](guided), or by its own walks if it does not support those.
    pub(crate) fn walk(self, situations: &Situations, seed: u64, walks: usize) -> Report<Trail<Value>> {
        if let Subject::Rows(world) = &self {
            guided::search(&**world, situations, seed, walks).map(encoded)
        } else if let Subject::Recovery(world) = &self {
            guided::search(world, situations, seed, walks).map(encoded)
        } else {
            self.erased().search(Search::Biased { seed, walks })
        }
    }

    /// The same world, in which replicas are not sorted, so that each keeps its name from step to step.
    pub(crate) fn unsorted(self) -> Self {
        if let Subject::Rows(world) = self {
            Subject::Rows(Box::new(world.unsorted()))
        } else if let Subject::Blocks(world) = self {
            Subject::Blocks(world.unsorted())
        } else {
            self
        }
    }
}

impl Trail<Value> {
    /// Converts this sequence of steps into a scenario for the size or mutant `world` of `claim`.
    pub(crate) fn scenario(&self, claim: &str, world: &str) -> Scenario<Value> {
        Scenario { claim: claim.to_owned(), world: world.to_owned(), start: self.start, steps: self.steps.clone() }
    }

    /// Replays the trail, and describes its steps and its last state.
    pub(crate) fn transcript(&self, world: &dyn AnyWorld) -> String {
        let heading = self.seed.map(|seed| format!("walk with seed {seed}\n"));
        let steps = match world.replay(&self.scenario("", "")) {
            Ok(walk) => walk.text,
            Err(error) => format!("failed to replay the counterexample: {error}"),
        };
        heading.unwrap_or_default() + &steps
    }
}

impl<W> AnyWorld for Searchable<W>
where
    W: Replayable + Clone + Send + Sync + 'static,
    W::State: Hash + Send + Sync,
    W::Action: Serialize + DeserializeOwned,
{
    fn search(&self, strategy: Search) -> Report<Trail<Value>> {
        (self.1)(&self.0, strategy).map(encoded)
    }

    fn replay(&self, scenario: &Scenario<Value>) -> Result<Walk<()>, ReplayError> {
        decoded::<W::Action>(scenario)?.replay_in(&self.0).map(without_verdict)
    }

    fn serve(&self, address: &str) {
        explorer::serve(self.0.clone(), address);
    }
}

impl AnyWorld for Case {
    fn search(&self, strategy: Search) -> Report<Trail<Value>> {
        let start = 0;
        let seed = None;
        Case::search(self, strategy).map(|steps| encoded(Trail { start, steps, seed }))
    }

    fn replay(&self, scenario: &Scenario<Value>) -> Result<Walk<()>, ReplayError> {
        Case::replay(self, &decoded(scenario)?).map(without_verdict)
    }

    fn serve(&self, address: &str) {
        Case::serve(self, address);
    }
}

fn search_blocks(world: &blocks::BlockWorld, strategy: Search) -> Report<Trail<blocks::Action>> {
    blocks::search(*world, strategy).map(|path| Trail::of(world, path))
}

fn encoded<A: Serialize>(Trail { start, steps, seed }: Trail<A>) -> Trail<Value> {
    let encode = |step: A| serde_json::to_value(step).expect("actions contain no maps");
    let steps = steps.into_iter().map(encode).collect();
    Trail { start, steps, seed }
}

/// Decodes the steps of a scenario. A step that does not decode as an action of this world is reported as impossible.
fn decoded<A: DeserializeOwned>(scenario: &Scenario<Value>) -> Result<Scenario<A>, ReplayError> {
    let decode = |(index, step): (usize, &Value)| A::deserialize(step).map_err(|_| ReplayError::Impossible(index));
    Ok(Scenario {
        claim: scenario.claim.clone(),
        world: scenario.world.clone(),
        start: scenario.start,
        steps: scenario.steps.iter().enumerate().map(decode).collect::<Result<_, _>>()?,
    })
}

fn without_verdict<V>(walk: Walk<V>) -> Walk<()> {
    Walk { text: walk.text, diagram: walk.diagram, state: walk.state, verdict: () }
}
