//! The `storm` profile: a few seconds of rapid changes of the layout (the assignment of partitions to nodes) over
//! delayed links, during which every disk is inspected.
//!
//! Four seeded bugs need an interleaving that no choice forces: `no-view-on-requests`, `no-write-back`,
//! `serves-older-hi` and `sync-from-one`. By default, only their scenarios detect them, and the `extended` tier
//! searches storms.

use trellis_verification::simulation::run;

use crate::runs::{ANY_VIOLATION, CHEAP, Runs, assert_deterministic, require};

/// What the runs must cover.
const EVENTS: &[&str] = &[
    "each link had its own delay",
    "a node's inbound links were delayed",
    "a node's outbound links were delayed",
    "a layout was elected",
    "a view was older than a replica's",
    "a read wrote back",
    "a copy referred to a block",
    "a former owner dropped a row",
    "a node reported full redundancy during the faults",
    "a node reported reduced redundancy",
    "all older layouts were retired",
    "the disks confirmed the stated tolerance",
    "requests confirmed the stated tolerance",
];

/// Clients write three keys, each with three replicas.
const CLIENTS: &str = "--force clients=6 think-time-ms=40 keys=3 key-period-ms=500 partitions=1 replicas=3";
/// Layouts with three replicas follow each other quickly, on five nodes that do not crash.
const MOVES: &str = "--nodes 5 --spare processes --force layout-gap-ms=500 layout-replicas=3 burst-delay-ms=300 \
    limits.sync_retry_delay_ms=50";

#[test]
fn correct_clusters_pass_storms() {
    let options = |nodes| {
        format!(
            "--profile storm --nodes {nodes} --force burst=all-links,inbound,outbound,isolation,both-ways,one-way \
             flush-ms=30 layout-gap-ms=1000 downtime-ms=300"
        )
    };
    Runs::forced([&options(4), &options(5)]).assert_pass_with(EVENTS);
}

#[test]
fn the_same_seed_gives_the_same_storm() {
    assert_deterministic("--profile storm --nodes 5 --safety-max-s 2 --force think-time-ms=60");
}

#[test]
fn disk_inspection_detects_a_row_missing_from_a_new_owner() {
    let options = format!("--profile storm --sabotage empty-pulls --safety-max-s 2 {CHEAP} {CLIENTS} {MOVES}");
    let report = Runs::forced([&options]).until(|setup| {
        let report = run(setup).violations.join("\n");
        require(report.contains("reports itself synced"), "the bug was not detected").map(|()| report)
    });
    // The report includes the operations on the key and the preceding faults.
    assert!(report.contains(" PUT ") && report.contains("preceding faults:"), "{report}");
}

#[test]
fn disk_inspection_detects_rows_that_are_dropped_early() {
    let options = format!("--profile storm --safety-max-s 3 {CHEAP} {CLIENTS} {MOVES}");
    Runs::forced([&options]).assert_bug_detected("drops-early", &["dropped it"]);
}

#[test]
fn unverified_report_of_full_redundancy_is_detected() {
    // One node is down for most of the run.
    let options = format!(
        "--profile storm --nodes 3 --safety-max-s 3 --spare links --spare layouts {CHEAP} {CLIENTS} \
         think-time-ms=200 crash-all=false crash-at-poll=false fault-gap-ms=100 downtime-ms=2000"
    );
    Runs::forced([&options]).assert_bug_detected("full-unseen", &["reports full redundancy"]);
}

mod extended {
    use super::*;

    /// Bugs that only a few seeds of this profile reveal, and that runs on real processes rarely do. The search for
    /// each bug starts at a seed that has revealed it. In the default tier, [`crate::scenarios`] forces the
    /// interleavings that all but `full-unseen` need.
    const DETECTED_BUGS: [(&str, u64); 6] = [
        ("drops-early", 1),
        ("full-unseen", 3),
        ("no-view-on-requests", 4),
        ("no-write-back", 3),
        ("serves-older-hi", 26),
        ("sync-from-one", 2),
    ];

    #[test]
    #[ignore = "extended"]
    fn correct_clusters_pass_unforced_storms() {
        Runs::search(&["--profile storm"], 180).at_least(18).assert_pass_with(EVENTS);
    }

    #[test]
    #[ignore = "extended"]
    fn storms_detect_bugs_that_real_processes_rarely_expose() {
        for (bug, first_seed) in DETECTED_BUGS {
            Runs::search_from(first_seed, &["--profile storm"], 200).assert_bug_detected(bug, &[ANY_VIOLATION]);
        }
    }
}
