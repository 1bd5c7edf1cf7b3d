//! Versioned buckets on simulated nodes: runs that must pass, and injected bugs that must be detected.

use trellis_verification::simulation::{Counters, Ending, Run, Sabotage, Scale, Setup, run};

/// The seeds in which the events and the bugs must occur.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=60;
/// What the runs must cover.
const EVENTS: &[&str] = &[
    "versions: an object was written conditionally",
    "versions: a precondition failed",
    "versions: a multipart upload was completed",
    "versions: a delete marker was created",
    "versions: a version expired",
    "versions: a write raced with a change of versioning",
    "versions: a write had an unknown outcome",
    "versions: a version was restored",
    "versions: a null version was restored",
    "versions: a version was deleted",
    "versions: tags were changed",
    "versions: a lock prevented a deletion",
    "versions: a lock prevented a change",
    "versions: the lock of a null version was changed",
    "versions: a page started within a key",
    "versions: all rows and blocks were reclaimed",
    "a layout was elected",
    "a tombstone was purged everywhere",
];

fn short_run(seed: u64, sabotage: Sabotage) -> Run {
    let full = Setup::versions(seed, 3);
    let scale = Scale {
        fault_time_max_s: 6,
        clients_max: 5,
        ..full.scale.clone()
    };
    run(Setup {
        sabotage,
        scale,
        ..full
    })
}

#[test]
fn versioned_buckets_satisfy_their_claims_under_faults() {
    let counters = Counters::default();
    let missing = || EVENTS.iter().find(|event| counters.get(event) == 0);
    for seed in SEEDS.take_while(|_| missing().is_some()) {
        let run = short_run(seed, Sabotage::None);
        assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
        counters.add_all(&run.counters);
    }
    assert_eq!(missing(), None, "\n{counters}");
}

/// A regression seed. The request that enabled versioning failed before it wrote the gate, and tombstones were purged
/// before the next request.
#[test]
fn a_replica_adopts_a_gate_that_is_older_than_its_purge_watermark() {
    let mut setup = Setup::versions(525, 4);
    setup.scale.fault_time_max_s = 12;
    let run = run(setup);
    assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
}

#[test]
fn rows_that_a_new_owner_did_not_receive_are_detected() {
    // The search starts at a seed that has revealed the bug.
    let mut runs = (11..=*SEEDS.end()).map(|seed| short_run(seed, Sabotage::EmptyPulls));
    assert!(runs.any(|run| run.ending == Ending::Regular && !run.is_good()));
}
