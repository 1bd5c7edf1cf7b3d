//! Items of the K2V key-value API (docs/use/k2v.md) on simulated nodes: runs that must pass, and an injected bug that
//! must be detected.

use trellis_model::trace::{FullReport, replay_all};
use trellis_verification::simulation::{Counters, Run, Sabotage, Setup, run_recorded};

/// The seeds in which the events and the bug must occur.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=60;
/// What the runs must cover.
const EVENTS: &[&str] = &[
    "k2v: a value was inserted with a token",
    "k2v: a value was inserted without a token",
    "k2v: an item was deleted",
    "k2v: a write had an unknown outcome",
    "k2v: a read returned concurrent values",
    "k2v: a range had several pages",
    "k2v: a range was read in reverse",
    "k2v: an item poll returned a change",
    "k2v: an item poll timed out",
    "k2v: a range poll returned changes",
    "k2v: a range poll timed out",
    "k2v: polls that outlasted the faults were woken",
    "k2v: the index matched the items",
    "k2v: all tombstones were purged",
    "k2v: the replicas converged",
    "k2v: a bucket's deletion prevented an insert",
    "k2v: an insert prevented a bucket's deletion",
    "a layout was elected",
    "a node crashed",
];

/// Returns a run, and the replay of its trace.
fn short_run(seed: u64, nodes: usize, sabotage: Sabotage) -> (Run, FullReport) {
    let mut setup = Setup::k2v(seed, nodes);
    (setup.sabotage, setup.scale.fault_time_max_s) = (sabotage, 6);
    let (run, trace) = run_recorded(setup);
    (run, replay_all(trace))
}

#[test]
fn items_satisfy_their_claims_under_faults_and_their_traces_replay() {
    let (counters, mut replayed) = (Counters::default(), [0; 8]);
    let missing = || EVENTS.iter().find(|event| counters.get(event) == 0);
    for seed in SEEDS.take_while(|_| missing().is_some()) {
        let (run, report) = short_run(seed, 3, Sabotage::None);
        assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
        assert!(report.is_good(), "{}\n{report}", run.setup);
        counters.add_all(&run.counters);
        let items = report.items;
        let of_replicas = [items.steps, items.linked, items.sync_pages, items.commits];
        let of_coordinators = [items.operations, items.scans, items.watches, items.index_reads];
        let counts = of_replicas.into_iter().chain(of_coordinators);
        replayed.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
    }
    assert_eq!(missing(), None, "\n{counters}");
    assert!(!replayed.contains(&0), "a kind of record is missing: {replayed:?}");
}

#[test]
fn writes_that_were_acknowledged_before_they_were_durable_are_detected() {
    let (mut is_in_history, mut is_in_trace) = (false, false);
    for seed in SEEDS {
        let (run, replay) = short_run(seed, 1, Sabotage::EagerWrites);
        is_in_history |= (run.violations.iter()).any(|violation| violation.starts_with("LostWrite"));
        is_in_trace |= (replay.report.divergence).is_some_and(|divergence| divergence.wrong.machine.contains("K2V"));
        if is_in_history && is_in_trace {
            return;
        }
    }
    panic!("detected by the history: {is_in_history}; by the trace: {is_in_trace}");
}
