//! Compares the model's reductions and its history checker with slower methods that must give the same verdicts.
//!
//! The crate documentation of [`trellis_model`] defines claims, sizes, worlds and mutants. A size's `particulars` are
//! the configuration of its world.
//!
//! The searches of workbench protocols without reductions are exhaustive, except for one size each of `abd`, `caspaxos`
//! and `trellis`, which stop at a limit.

use std::collections::BTreeSet;

use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};
use stateright::{Checker, HasDiscoveries, Model, Property};

use trellis_model::claim::{self, Effort, Size, WorldConfig};
use trellis_model::operations::coordinator::Outcome;
use trellis_model::operations::script::{Kind, Script};
use trellis_model::operations::value::{Condition, OpIndex};
use trellis_model::search::check::Search;
use trellis_model::search::history::{self, Entry};
use trellis_model::workbench::trial::{Case, Reductions, Trial, Verdict};
use trellis_model::worlds::rows::search::search;
use trellis_model::worlds::rows::{Clocks, Fusion, State, World};
use trellis_model::worlds::rules::without;
use trellis_spec::flaw::Flaw;
use trellis_spec::register::WriteMode;

fn world(script: &str) -> World {
    let mut world = World::new(Script::parse(script).expect("a script"), 3);
    world.mode = WriteMode::Strict;
    world.clocks = Clocks::InOrder;
    world
}

fn fails(world: &World) -> bool {
    search(world, Search::Exhaustive).failure.is_some()
}

const FLAWED: [(&str, Flaw); 7] = [
    ("W|R", Flaw::WriteBelowQuorum),
    ("W|R", Flaw::ReadBelowQuorum),
    ("W|RR", Flaw::NoWriteBack),
    ("W|RR", Flaw::WriteBackBelowQuorum),
    ("INM|INM", Flaw::AcceptIgnoresPromise),
    ("INM|INM", Flaw::PrepareBelowQuorum),
    ("INM|INM", Flaw::ForgetsOwnProposal),
];

#[test]
fn separate_delivery_of_replies_gives_the_same_verdicts() {
    for script in ["W|R", "W|RR", "INM|R"] {
        let mut unfused = world(script);
        unfused.fusion = Fusion::Apart;
        assert!(!fails(&unfused), "{script}");
        let fused = search(&world(script), Search::Exhaustive);
        assert!(fused.complete && fused.unique < search(&unfused, Search::Exhaustive).unique, "{script}");
    }
    for (script, flaw) in FLAWED {
        let mut unfused = world(script);
        unfused.fusion = Fusion::Apart;
        unfused.protocol = without(flaw);
        assert!(fails(&unfused), "{script} without guard {}", flaw as u16);
    }
}

fn compare_with_unsorted_replicas(script: &str) {
    let sorted = search(&world(script), Search::Exhaustive);
    let mut unsorted = world(script);
    unsorted.sorted = false;
    let all = search(&unsorted, Search::Exhaustive);
    assert!(sorted.complete && all.complete, "{script}");
    assert!(sorted.unique < all.unique && all.unique <= 6 * sorted.unique, "{script}");
}

#[test]
fn replicas_in_any_order_give_the_same_verdicts() {
    compare_with_unsorted_replicas("W|RR");
    compare_with_unsorted_replicas("W|INM");
    for (script, flaw) in FLAWED {
        let mut unsorted = world(script);
        unsorted.sorted = false;
        unsorted.protocol = without(flaw);
        assert!(fails(&unsorted), "{script} without guard {}", flaw as u16);
    }
}

/// A register with compare-and-swap, for stateright's tester.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Register(Option<OpIndex>);

#[derive(Clone, Debug)]
enum RegisterOp {
    Write(Option<OpIndex>),
    Swap(Condition, Option<OpIndex>),
    Read,
}

#[derive(Clone, Debug, PartialEq)]
enum Return {
    Done,
    Holds(Option<OpIndex>),
}

impl SequentialSpec for Register {
    type Op = RegisterOp;
    type Ret = Return;

    fn invoke(&mut self, op: &RegisterOp) -> Return {
        match op {
            RegisterOp::Write(written) => {
                self.0 = *written;
                Return::Done
            }
            RegisterOp::Swap(condition, written) if condition.holds(self.0) => {
                self.0 = *written;
                Return::Done
            }
            RegisterOp::Swap(..) | RegisterOp::Read => Return::Holds(self.0),
        }
    }
}

fn register_op(entry: &Entry) -> RegisterOp {
    match entry.kind {
        Kind::Write => RegisterOp::Write(Some(entry.author)),
        Kind::Delete => RegisterOp::Write(None),
        Kind::Put(condition) => RegisterOp::Swap(condition, Some(entry.author)),
        Kind::Remove(condition) => RegisterOp::Swap(condition, None),
        Kind::Read | Kind::Head => RegisterOp::Read,
        Kind::Again(_) | Kind::List | Kind::DropBucket | Kind::Elect => panic!("not in these scripts"),
    }
}

fn return_value(entry: &Entry) -> Option<Return> {
    match entry.outcome.as_ref()? {
        Outcome::Wrote => Some(Return::Done),
        Outcome::Found(value) | Outcome::Refused(value) => Some(Return::Holds(*value)),
        Outcome::Unknown | Outcome::Nothing | Outcome::Listed(_) | Outcome::Dropped | Outcome::Synced => None,
    }
}

/// Checks a history with stateright's tester. Each operation's return is replayed before the invocation of every
/// operation that started after it.
fn is_linearizable(mut entries: Vec<Entry>) -> bool {
    let mut tester = LinearizabilityTester::new(Register(None));
    entries.retain(|entry| entry.outcome != Some(Outcome::Nothing));
    entries.sort_by_key(|entry| entry.after.count_ones());
    let mut returned_ops = BTreeSet::new();
    let mut finish = |tester: &mut LinearizabilityTester<u8, Register>, completed: u16| {
        for entry in entries.iter().filter(|entry| completed & (1 << entry.op.0) != 0) {
            if let (Some(result), true) = (return_value(entry), returned_ops.insert(entry.op)) {
                tester.on_return(entry.op.0, result).expect("the operation was invoked");
            }
        }
    };
    for entry in &entries {
        finish(&mut tester, entry.after);
        tester.on_invoke(entry.op.0, register_op(entry)).expect("each operation is invoked once");
    }
    finish(&mut tester, u16::MAX);
    tester.is_consistent()
}

fn agree(world: &World, state: &State) -> bool {
    let entries = world.entries(state);
    history::is_valid(&entries, world.script.keys(), world.mode) == is_linearizable(entries)
}

#[test]
fn history_checker_agrees_with_stateright() {
    let mut worlds: Vec<World> = ["W|RR", "W;R|W", "INM|INM", "DEL|INM"].map(world).into();
    worlds.extend(FLAWED.map(|(script, flaw)| {
        let mut flawed = world(script);
        flawed.protocol = without(flaw);
        flawed
    }));
    for mut world in worlds {
        world.claims = vec![Property::always("both checkers agree", agree)];
        let title = world.script.to_string();
        let only_this = HasDiscoveries::AllOf(BTreeSet::from(["both checkers agree"]));
        let checker = world.checker().threads(1).finish_when(only_this).spawn_dfs().join();
        assert!(checker.discovery("both checkers agree").is_none(), "{title}");
    }
}

/// The sizes and mutants of the workbench that are small enough to be searched without reductions.
fn small_trials() -> Vec<(String, Size)> {
    const FEW_STATES: usize = 9_000;
    let claims = claim::all().into_iter();
    let sizes =
        claims.flat_map(|claim| claim.sizes.into_iter().chain(claim.mutants.into_iter().map(|mutant| mutant.size)));
    let small = sizes.filter(|size| size.unique.is_none_or(|unique| unique < FEW_STATES) && size.script.len() <= 4);
    let small = small.filter(|size| size.replicas <= 3);
    small.map(|size| (size.title(), size)).collect()
}

fn without_reductions(size: &Size) -> Option<Case> {
    let WorldConfig::Bench(reduced) = size.particulars else {
        return None;
    };
    Some(Case { trial: Trial { reductions: Reductions::None, ..reduced }, script: size.script, nodes: size.replicas })
}

fn compare_without_reductions(is_selected: fn(&Size) -> bool) {
    let mut compared = 0;
    for (title, size) in small_trials().into_iter().filter(|(_, size)| is_selected(size)) {
        let Some(unreduced) = without_reductions(&size) else {
            continue;
        };
        let report = unreduced.search(size.search);
        assert_eq!(report.failure.is_some(), size.verdict() == Verdict::Broken, "{title}");
        compared += 1;
    }
    assert!(compared > 10, "only {compared}");
}

#[test]
fn verdicts_of_the_smallest_workbench_sizes_are_the_same_without_reductions() {
    compare_without_reductions(|size| size.unique.map_or(size.script.len() <= 3, |unique| unique < 3_000));
}

/// Searches each small size in which a guarantee holds without the reductions that its protocol declares, and returns the
/// claims of the searches that were incomplete.
fn check_small_sizes_without_reductions(search: Search) -> Vec<&'static str> {
    let mut incomplete = Vec::new();
    for claim in claim::all() {
        let is_selected = |size: &&Size| size.effort == Effort::Small && size.verdict() == Verdict::Kept;
        for size in claim.sizes.iter().filter(is_selected) {
            let Some(report) = without_reductions(size).map(|case| case.search(search)) else {
                continue;
            };
            assert!(report.failure.is_none(), "{} {}", claim.name, size.title());
            incomplete.extend((!report.complete).then_some(claim.name));
        }
    }
    incomplete
}

mod extended {
    use super::Search;

    #[test]
    #[ignore = "extended"]
    fn declared_reductions_hide_no_violation_in_a_small_size() {
        let incomplete = super::check_small_sizes_without_reductions(Search::Nearest(3_000_000));
        assert_eq!(incomplete, ["abd", "caspaxos", "trellis"]);
    }

    #[test]
    #[ignore = "extended"]
    fn unsorted_replicas_give_the_same_verdict_for_competing_creators() {
        super::compare_with_unsorted_replicas("INM|INM");
    }

    #[test]
    #[ignore = "extended"]
    fn workbench_violations_are_also_found_without_reductions() {
        super::compare_without_reductions(|size| size.verdict() == super::Verdict::Broken);
    }
}
