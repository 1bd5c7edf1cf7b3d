//! A search in *strides*, which combine several steps into one transition, must reach the same rows and outcomes as a
//! search in single steps, and detect the same flaws.
//!
//! The crate documentation of [`trellis_model`] defines claims, sizes, worlds and mutants.

use std::collections::{HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use stateright::Model;

use trellis_model::claim::{self, Size};
use trellis_model::operations::script::Script;
use trellis_model::search::check::Search;
use trellis_model::worlds::rows::search::search;
use trellis_model::worlds::rows::{Progress, State, World, oldest_needed};
use trellis_model::worlds::rules::without;
use trellis_spec::flaw::Flaw;

/// Returns the world of a size, with a different script.
fn world(claim: &str, about: &str, script: &str) -> World {
    let claim = claim::find(claim).expect("the claim exists");
    let size = claim.sizes.iter().find(|size| size.about == about);
    let mut world = size.and_then(Size::world).expect("a size of rows");
    world.script = Script::parse(script).expect("a script");
    world
}

/// Hashes the part of a state that invariants and clients observe: the rows, which nodes have synced or dropped the
/// partition, the oldest required layout, and the outcomes.
fn observable_hash(state: &State) -> u64 {
    let rows = |column: &Arc<_>| node_hash(column);
    let columns: Vec<_> = state.columns.iter().map(rows).collect();
    let outcomes = state.ops.iter().map(|op| match &op.progress {
        Progress::Responded { outcome, .. } => Some(outcome),
        Progress::Waiting | Progress::Running(_) => None,
    });
    hash(&(columns, outcomes.collect::<Vec<_>>(), &state.ghost, oldest_needed(state)))
}

fn node_hash(column: &trellis_model::worlds::rows::Column) -> u64 {
    hash(&(&column.rows, column.layout_state.synced, column.layout_state.dropped))
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Returns the observations of all reachable states, and the number of states.
fn explore(world: &World, next: impl Fn(&State) -> Vec<State>) -> (HashSet<u64>, usize) {
    let mut visited = HashSet::new();
    let mut observations = HashSet::new();
    let mut waiting: VecDeque<State> = world.init_states().into();
    while let Some(state) = waiting.pop_front() {
        observations.insert(observable_hash(&state));
        let mut always = world.properties().into_iter();
        let fails =
            always.find(|property| property.expectation.discovery_is_failure() && !(property.condition)(world, &state));
        assert!(fails.is_none(), "{:?}", fails.map(|property| property.name));
        let new = |state: &State| visited.insert(hash(state));
        waiting.extend(next(&state).into_iter().filter(new));
    }
    (observations, visited.len())
}

fn steps(world: &World) -> (HashSet<u64>, usize) {
    explore(world, |state| {
        let mut actions = Vec::new();
        world.actions(state, &mut actions);
        let next = actions.into_iter().filter_map(|action| world.next_state(state, action));
        next.collect()
    })
}

fn strides(world: &World) -> (HashSet<u64>, usize) {
    let world = world.clone().with_separate_replies();
    explore(&world, |state| {
        let strides = world.strides(state).into_iter();
        strides.map(|stride| Arc::unwrap_or_clone(stride.end)).collect()
    })
}

fn assert_strides_reach_every_observable_state(about: &str, script: &str) {
    let world = world("C6", about, script);
    let (by_steps, step_states) = steps(&world);
    let (by_strides, stride_states) = strides(&world);
    assert!(by_steps.is_subset(&by_strides), "{script} {about}");
    assert!(stride_states < step_states, "{script} {about}: {stride_states} states, not {step_states}");
}

#[test]
fn strides_reach_every_observable_state_with_one_replica() {
    for script in ["W;R", "W|R", "INM"] {
        assert_strides_reach_every_observable_state("A, then B", script);
    }
}

/// The flaws in the layout protocol.
const FLAWS: [Flaw; 17] = [
    Flaw::NoViewOnRequests,
    Flaw::ServesOlderHi,
    Flaw::ServesOlderLo,
    Flaw::ViewNotAdopted,
    Flaw::PullDoesNotWedge,
    Flaw::QuorumOfNewest,
    Flaw::QuorumOfUnion,
    Flaw::AnswersKeptAcrossViews,
    Flaw::SyncFromOne,
    Flaw::SyncSkipsOlder,
    Flaw::SyncOfNothing,
    Flaw::PullsKeptAcrossViews,
    Flaw::SyncJoins,
    Flaw::SyncIgnoresPromises,
    Flaw::RetiresEarly,
    Flaw::RetiresAlone,
    Flaw::DropsEarly,
];

#[test]
fn strides_detect_the_same_flaws_as_single_steps() {
    let mut detected = 0;
    for flaw in FLAWS {
        let mut flawed = world("C6", "A, then B", "W|R");
        flawed.protocol = without(flaw);
        let [by_steps, by_strides] =
            [Search::Exhaustive, Search::Strides].map(|strategy| search(&flawed, strategy).failure);
        assert_eq!(by_steps.is_some(), by_strides.is_some(), "without guard {}", flaw as u16);
        detected += usize::from(by_steps.is_some());
    }
    assert!(detected > 5, "only {detected}");
}

mod extended {
    #[test]
    #[ignore = "extended"]
    fn strides_reach_every_observable_state_with_two_replicas() {
        super::assert_strides_reach_every_observable_state("AB, then BC", "W");
    }
}

mod deep {
    #[test]
    #[ignore = "deep"]
    fn strides_reach_every_observable_state_with_three_replicas() {
        super::assert_strides_reach_every_observable_state("ABC, then AB", "W");
    }
}
