//! The ordinary workload on simulated nodes: runs that must pass, regression seeds, and injected bugs that must be
//! detected.
//!
//! `trellis_verification::simulation` describes the runs and their profiles.

use std::collections::BTreeSet;

use trellis_verification::history::{Action, Outcome};
use trellis_verification::simulation::{Counters, Ending, FaultClass, Run, Sabotage, Scale, Setup, run, shrink};

/// The number of seeds for each cluster size.
const SEEDS: u64 = 2;
/// The number of seeds in `.ci/run deep`.
const DEEP_SEEDS: u64 = 8;
/// Further seeds, up to this one, run until all rare events have occurred.
const SEEDS_MAX: u64 = 80;
/// The events that the runs must cover.
const EVENTS: &[&str] = &[
    "a node crashed during a client's request",
    "all nodes crashed",
    "a link was cut in one direction",
    "a client abandoned a request",
    "a condition failed because an object existed",
    "a condition failed because no object existed",
    "a condition failed because the ETag differed",
    "a conditional write ended in a conflict",
    "a retried conditional write succeeded",
    "a read wrote back",
    "a row was settled",
    "an unconditional write found a newer stamp",
    "a closed gate rejected an object",
    "a bucket was deleted",
    "a bucket was not empty",
    "a disk failed to write",
    "a replica's disk was full",
    "the completion of an upload was requested",
    "an upload of several parts was completed",
    "a part replaced another",
    "an uploaded part was left out of the completion",
    "an invalid completion was rejected",
    "a copy referred to a block",
    "a layout was elected",
    "a layout lost its election",
    "an operator requested repairs",
    "a layout was elected during a transition",
    "a transition had finished while a node was down",
    "a node crashed during a layout transition",
    "a view was older than a replica's",
    "all older layouts were retired",
    "a tombstone was purged everywhere",
    "a tombstone was copied to a replica without it",
    "an old promise was settled",
    "a replica did not know its purge watermark yet",
];
/// The events that runs with damaged files must cover.
const DECAY_EVENTS: &[&str] = &[
    "a bit was flipped in a log",
    "a sector was overwritten in a log",
    "a segment was truncated",
    "a segment was lost",
    "an index file was damaged",
    "the list of segments was damaged",
    "a block file was damaged",
    "a node started with corrupt rows",
    "a node did not start on a damaged log",
    "all older layouts were retired",
];
/// The events that runs with shards must cover.
const SHARD_EVENTS: &[&str] = &[
    "shards: a split finished",
    "shards: a merge finished",
    "shards: a layout was elected during a move",
    "shards: a node crashed during a move",
    "shards: a node was cut off during a move",
    "shards: all moves finished, and the usage was exact",
    "a shard map was older than a replica's fence",
    "versions: all rows and blocks were reclaimed",
];
/// The number of seeds within which a bug must be detected.
const DETECTION_SEEDS_MAX: u64 = 80;
/// Faults that make runs longer, and that are not needed to expose some bugs.
const UNNEEDED: [FaultClass; 2] = [FaultClass::Clocks, FaultClass::Disks];

/// Crashes are the only faults, and the clients contend for two keys.
fn only_crashes() -> Scale {
    Scale {
        keys_max: 2,
        disabled_faults: [
            FaultClass::Clocks,
            FaultClass::Disks,
            FaultClass::Layouts,
            FaultClass::Links,
        ]
        .into(),
        ..Scale::default()
    }
}

fn run_without_bug(seed: u64, nodes: usize) -> Run {
    run(Setup::new(seed, nodes))
}

fn assert_good(run: &Run) {
    assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
}

/// In this seed, the garbage collector ran a Paxos round on a row with a higher ballot than a client's write. That
/// write then reported a conflict without any competing client.
#[test]
fn background_work_does_not_conflict_with_conditional_writes() {
    assert_good(&run_without_bug(183_323_806, 3));
}

#[test]
fn clusters_satisfy_their_claims_under_faults_and_recover() {
    let counters = Counters::default();
    let seeds = std::env::var_os("DEEP_TESTS").map_or(SEEDS, |_| DEEP_SEEDS);
    for seed in 1..=seeds {
        for nodes in [1, 3, 5] {
            let run = run_without_bug(seed, nodes);
            assert_good(&run);
            counters.add_all(&run.counters);
        }
    }
    let missing = || EVENTS.iter().find(|event| counters.get(event) == 0);
    for seed in seeds + 1..=SEEDS_MAX {
        if missing().is_none() {
            break;
        }
        let run = run_without_bug(seed, 3);
        assert_good(&run);
        counters.add_all(&run.counters);
    }
    assert_eq!(missing(), None, "an event never occurred\n{counters}");
    let (decided, undecided) = (
        counters.get("keys whose history was decided"),
        counters.get("keys whose history was undecided"),
    );
    assert!(
        undecided * 100 <= decided,
        "the checker gave up on too many keys\n{counters}"
    );
}

#[test]
fn damaged_files_of_one_node_lose_nothing_and_full_redundancy_returns() {
    let counters = Counters::default();
    let missing = || DECAY_EVENTS.iter().find(|event| counters.get(event) == 0);
    // Few seeds start a node with corrupt rows, so the search continues at one that has done so.
    let seeds = (1..=3).chain(19..=SEEDS_MAX);
    for seed in seeds.take_while(|seed| *seed <= 3 || missing().is_some()) {
        let run = run(Setup::decay(seed, if seed % 3 == 0 { 5 } else { 3 }));
        assert_good(&run);
        counters.add_all(&run.counters);
    }
    assert_eq!(missing(), None, "an event never occurred\n{counters}");
}

#[test]
fn thousands_of_keys_are_listed_while_layouts_move_them() {
    let counters = Counters::default();
    let is_covered = || counters.get("a listing had another page") > 100 && counters.get("a layout was elected") > 1;
    for seed in (1..=SEEDS_MAX).take_while(|seed| *seed <= 2 || !is_covered()) {
        let run = run(Setup::plenty(seed, 3));
        assert_good(&run);
        let acknowledged = run
            .history
            .iter()
            .filter(|operation| operation.outcome == Outcome::Done);
        let written = acknowledged.filter_map(|operation| match &operation.action {
            Action::Put { key, .. } => Some(key),
            Action::Get { .. } | Action::Delete { .. } | Action::List { .. } => None,
        });
        assert!(written.collect::<BTreeSet<_>>().len() > 500, "{}", run.setup);
        counters.add_all(&run.counters);
    }
    assert!(is_covered(), "{counters}");
}

#[test]
fn shards_are_split_and_merged_under_faults_without_losing_a_write() {
    let counters = Counters::default();
    let missing = || SHARD_EVENTS.iter().find(|event| counters.get(event) == 0);
    for seed in (1..=SEEDS_MAX).take_while(|seed| *seed <= 2 || missing().is_some()) {
        let mut setup = Setup::shards(seed, 4);
        (setup.scale.fault_time_max_s, setup.scale.clients_max) = (8, 4);
        let run = run(setup);
        assert_good(&run);
        counters.add_all(&run.counters);
    }
    assert_eq!(missing(), None, "an event never occurred\n{counters}");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for nodes in [1, 3] {
        let (first, second, other) = (
            run_without_bug(7, nodes),
            run_without_bug(7, nodes),
            run_without_bug(1, nodes),
        );
        assert_eq!(first.digest, second.digest);
        assert_eq!(first.history, second.history);
        assert_eq!(first.faults, second.faults);
        assert_ne!(first.digest, other.digest);
    }
}

fn assert_detected(sabotage: Sabotage, nodes: usize) {
    assert_detected_at(&Scale::default(), sabotage, nodes);
}

fn without_unneeded_faults() -> Scale {
    Scale {
        disabled_faults: UNNEEDED.into(),
        ..Scale::default()
    }
}

fn assert_detected_at(scale: &Scale, sabotage: Sabotage, nodes: usize) {
    assert_detected_in(sabotage, |seed| Setup {
        scale: scale.clone(),
        ..Setup::new(seed, nodes)
    });
}

fn assert_detected_in(sabotage: Sabotage, setup: impl Fn(u64) -> Setup) {
    let fails = |seed| {
        let run = run(Setup {
            sabotage,
            ..setup(seed)
        });
        // A panic does not count as detection.
        assert_eq!(
            run.ending,
            Ending::Regular,
            "{}\n{}",
            run.setup,
            run.violations.join("\n")
        );
        !run.is_good()
    };
    assert!((1..=DETECTION_SEEDS_MAX).any(fails), "{sabotage} was not detected");
}

#[test]
fn acknowledgement_before_durability_is_detected() {
    assert_detected_at(&without_unneeded_faults(), Sabotage::EagerWrites, 3);
}

#[test]
fn reads_of_non_durable_rows_are_detected() {
    // This uses one node. With three, two would have to return the row and then lose it before it is rewritten, which
    // is rare.
    assert_detected_at(&only_crashes(), Sabotage::DirtyReads, 1);
}

#[test]
fn lost_rows_are_detected_on_one_node() {
    assert_detected_at(&only_crashes(), Sabotage::LostBatches, 1);
}

#[test]
fn lost_rows_are_detected_on_three_nodes() {
    // Other replicas usually hide the loss from clients, but the `storm` profile also inspects the disks.
    assert_detected_in(Sabotage::LostBatches, |seed| Setup::storm(seed, 3));
}

#[test]
fn stale_row_reads_are_detected() {
    assert_detected(Sabotage::OldCopies, 3);
}

#[test]
fn empty_pulls_by_a_new_owner_are_detected() {
    assert_detected(Sabotage::EmptyPulls, 3);
}

#[test]
fn premature_tombstone_purges_are_detected() {
    // Nothing is purged when clocks are too far apart.
    assert_detected_at(&without_unneeded_faults(), Sabotage::FalseReports, 3);
}

#[test]
fn failing_run_is_shrunk() {
    let setup = |seed| Setup {
        sabotage: Sabotage::LostBatches,
        // Shrinking needs several runs for each reduction, so the initial scale is small.
        scale: Scale {
            fault_time_max_s: 4,
            clients_max: 2,
            ..only_crashes()
        },
        ..Setup::storm(seed, 3)
    };
    let failed_runs = (1..=DETECTION_SEEDS_MAX)
        .map(|seed| run(setup(seed)))
        .filter(|run| !run.is_good());
    let smaller = failed_runs
        .take(5)
        .find_map(|run| shrink(&run))
        .expect("a smaller run also exposes this bug");
    assert!(!smaller.is_good() && smaller.setup.scale != setup(1).scale);
    assert_eq!(run(smaller.setup.clone()).violations, smaller.violations);
}
