//! Both search engines must count the same states and reach the same verdicts.
//!
//! The crate documentation of [`trellis_model`] defines claims, sizes, worlds and mutants. A failure's `counterexample`
//! is its counterexample. A size's `particulars` are the configuration of its world.

use std::collections::BTreeSet;

use stateright::{Model, Property};

use trellis_model::claim::transcript::Scenario;
use trellis_model::claim::{self, Effort, Mutant, Size, WorldConfig};
use trellis_model::claim::{Counterexample, Report};
use trellis_model::program::is_as_recorded;
use trellis_model::search::check::{Engine, Search};
use trellis_model::search::engine;

/// Covers rows under one and two layouts, blocks, and workbench protocols.
const CLAIMS: [&str; 10] = ["C1", "C2", "C3", "C4", "C5", "C6", "C10", "abd", "chain", "trellis"];
const MAX_STATES: usize = 40_000;

fn with_both_engines(search: impl Fn(Search) -> Report, strategy: Search) -> (Report, Report) {
    (search(strategy), search(Engine::Own.equivalent(strategy)))
}

fn is_small(size: &Size) -> bool {
    let has_few_states = size.unique.is_some_and(|unique| unique < MAX_STATES);
    size.effort == Effort::Small && size.search == Search::Exhaustive && has_few_states
}

/// Compares the engines on the smallest `count` sizes of each claim.
fn compare_engines(count: usize) {
    let mut compared = BTreeSet::new();
    for name in CLAIMS {
        let mut claim = claim::find(name).expect("the claim exists");
        claim.sizes.sort_by_key(|size| size.unique);
        for size in claim.sizes.iter().filter(|size| is_small(size)).take(count) {
            let title = format!("{name} {}", size.title());
            let (stateright, own) = with_both_engines(|search| size.search_as(search), size.search);
            assert!(is_as_recorded(size, &stateright) && is_as_recorded(size, &own), "{title}");
            assert!(stateright.complete && own.complete, "{title}");
            assert_eq!((stateright.unique, stateright.met), (own.unique, own.met), "{title}");
            assert!(own.depth <= stateright.depth, "{title}: a depth-first search cannot be shallower");
            compared.insert(name);
        }
    }
    assert_eq!(compared, BTreeSet::from(CLAIMS));
}

#[test]
fn both_engines_count_the_same_states_in_the_smallest_sizes() {
    compare_engines(1);
}

#[test]
fn both_engines_reach_the_same_depth_breadth_first() {
    let claim = claim::find("C6").expect("the claim exists");
    let size = claim.sizes.iter().find(|size| is_small(size)).expect("a small size");
    let nearest = size.search_as(Search::Nearest(usize::MAX));
    let own = size.search_as(Search::Plain(usize::MAX));
    assert_eq!((nearest.unique, nearest.met), (own.unique, own.met));
    assert_eq!(nearest.depth, own.depth);
}

fn mutant(claim: &str, name: &str) -> Mutant {
    let claim = claim::find(claim).expect("the claim exists");
    let mutant = claim.mutants.into_iter().find(|mutant| mutant.name == name);
    mutant.expect("the mutant exists")
}

#[test]
fn both_engines_find_replayable_counterexamples() {
    for (claim, name) in [("C2", "no-write-back"), ("C6", "serves-older-lo")] {
        let mutant = mutant(claim, name);
        let world = mutant.world().expect("the world is a world of rows");
        let (stateright, own) = with_both_engines(|search| mutant.search_as(search), mutant.size.search);
        let results = [stateright, own].map(|report| {
            let failure = report.failure.expect("the mutant is detected");
            let Counterexample::Walked(trace) = failure.counterexample else {
                panic!("a counterexample in the world of rows has a trace")
            };
            let scenario = Scenario::of(claim, name, &world, trace);
            let walk = scenario.replay().expect("the scenario replays");
            (failure.property, scenario.steps.len(), walk.verdict)
        });
        let [(property, stateright_steps, verdict), (own_property, own_steps, own_verdict)] = results;
        assert_eq!((property, verdict), (own_property, own_verdict), "{name}");
        assert!(
            own_steps <= stateright_steps,
            "{name}: {own_steps} steps with our engine, {stateright_steps} with stateright"
        );
    }
}

#[test]
fn both_engines_detect_workbench_and_block_mutants() {
    let claim = claim::find("chain").expect("the claim exists");
    let violating = claim.mutants.iter().find(|mutant| is_bench(&mutant.size));
    let violating = violating.expect("the claim has mutants");
    for mutant in [violating, &mutant("C10", "upload-decides-alone")] {
        let (stateright, own) = with_both_engines(|search| mutant.search_as(search), mutant.size.search);
        let [stateright, own] = [stateright, own].map(|report| report.failure.expect("the mutant is detected"));
        assert_eq!(stateright.property, own.property, "{}", mutant.name);
        let has_steps = match own.counterexample {
            Counterexample::Bench(steps) => !steps.is_empty(),
            Counterexample::Blocks(path) => path.into_vec().len() > 1,
            Counterexample::Walked(_) | Counterexample::Transcript(_) => false,
        };
        assert!(has_steps, "{}", mutant.name);
    }
}

fn is_bench(size: &Size) -> bool {
    matches!(size.particulars, WorldConfig::Bench(_))
}

/// A model of two bounded counters, whose state hash can omit the second counter.
#[derive(Clone)]
struct Counters {
    bound: u8,
    forbidden: Option<(u8, u8)>,
    hash: HashCoverage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HashCoverage {
    Both,
    FirstOnly,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Pair(u8, u8, HashCoverage);

impl std::hash::Hash for Pair {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        self.0.hash(hasher);
        if self.2 == HashCoverage::Both {
            self.1.hash(hasher);
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Increment {
    First,
    Second,
}

impl Model for Counters {
    type State = Pair;
    type Action = Increment;

    fn init_states(&self) -> Vec<Pair> {
        vec![Pair(0, 0, self.hash); 2]
    }

    fn actions(&self, _: &Pair, actions: &mut Vec<Increment>) {
        actions.extend([Increment::First, Increment::Second]);
    }

    fn next_state(&self, last: &Pair, action: Increment) -> Option<Pair> {
        let next = match action {
            Increment::First => Pair(last.0 + 1, last.1, last.2),
            Increment::Second => Pair(last.0, last.1 + 1, last.2),
        };
        (next.0 < self.bound).then_some(next)
    }

    fn within_boundary(&self, state: &Pair) -> bool {
        state.1 < self.bound
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("not forbidden", |model: &Self, state: &Pair| model.forbidden != Some((state.0, state.1))),
            Property::sometimes("both at three", |_, state: &Pair| (state.0, state.1) == (3, 3)),
        ]
    }
}

#[test]
fn own_engine_reports_exact_counts_for_a_grid() {
    let grid = |bound, forbidden, hash| Counters { bound, forbidden, hash };
    let report = engine::search(&grid(4, None, HashCoverage::Both), usize::MAX);
    assert_eq!((report.starts, report.unique, report.transitions), (2, 16, 24));
    assert!(report.complete && report.violation.is_none() && report.never.is_empty());
    assert_eq!((report.depth, report.alike), (7, 0));

    let colliding = engine::search(&grid(4, None, HashCoverage::FirstOnly), usize::MAX);
    assert_eq!((colliding.unique, colliding.alike), (16, 12));

    let small = engine::search(&grid(3, None, HashCoverage::Both), usize::MAX);
    assert_eq!(small.never, ["both at three"]);
    assert!(!engine::search(&grid(4, None, HashCoverage::Both), 5).complete);

    let violating = engine::search(&grid(4, Some((1, 2)), HashCoverage::Both), usize::MAX);
    let violation = violating.violation.expect("the forbidden state is reachable");
    assert_eq!((violation.property, violation.actions.len()), ("not forbidden", 3));
    let firsts = violation.actions.iter().filter(|action| **action == Increment::First);
    assert_eq!((firsts.count(), violating.complete), (1, false));
}

#[test]
fn no_two_states_of_rows_share_a_hash() {
    for name in ["C2", "C6"] {
        let claim = claim::find(name).expect("the claim exists");
        let size = claim.sizes.iter().find(|size| is_small(size)).expect("a small size");
        let report = engine::search(&size.world().expect("the world is a world of rows"), usize::MAX);
        assert_eq!((Some(report.unique), report.alike), (size.unique, 0), "{name}");
    }
}

mod extended {
    #[test]
    #[ignore = "extended"]
    fn both_engines_count_the_same_states_and_find_nothing() {
        super::compare_engines(usize::MAX);
    }
}
