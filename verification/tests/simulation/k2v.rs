//! Items of the K2V key-value API (docs/use/k2v.md) on simulated nodes: runs that must pass, and an injected bug that
//! must be detected.

use trellis_verification::simulation::{Counters, Run, Sabotage, Setup, run};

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

fn short_run(seed: u64, nodes: usize, sabotage: Sabotage) -> Run {
    let mut setup = Setup::k2v(seed, nodes);
    (setup.sabotage, setup.scale.fault_time_max_s) = (sabotage, 6);
    run(setup)
}

#[test]
fn items_satisfy_their_claims_under_faults() {
    let counters = Counters::default();
    let missing = || EVENTS.iter().find(|event| counters.get(event) == 0);
    for seed in SEEDS.take_while(|_| missing().is_some()) {
        let run = short_run(seed, 3, Sabotage::None);
        assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
        counters.add_all(&run.counters);
    }
    assert_eq!(missing(), None, "\n{counters}");
}

#[test]
fn writes_that_were_acknowledged_before_they_were_durable_are_detected() {
    let mut violations = SEEDS.flat_map(|seed| short_run(seed, 1, Sabotage::EagerWrites).violations);
    assert!(violations.any(|violation| violation.starts_with("LostWrite")));
}
