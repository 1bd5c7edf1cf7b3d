//! Replays the traces of simulated nodes, which record the inputs and outputs of their protocol code. Those of correct
//! nodes match the specification, and injected bugs cause a mismatch.

use trellis_model::trace::replay;
use trellis_verification::simulation::{run, run_recorded};

use crate::runs::{Runs, require};

const SABOTAGES: [&str; 3] = ["eager-writes", "lost-batches", "old-copies"];

/// Requires that every trace replays, and that the traces have every kind of record. For each of the cluster `sizes`, a
/// run must have crashes and much traffic.
fn assert_traces_replay(runs: Runs, mut sizes: Vec<usize>) {
    let mut syncs = 0;
    let mut elections = 0;
    let mut electors = 0;
    let mut deletions = 0;
    let mut rejections = 0;
    let mut layouts = 0;
    let mut purges = 0;
    runs.until(|setup| {
        let nodes = setup.nodes;
        let (run, parts) = run_recorded(setup);
        let report = replay(parts);
        assert!(report.is_good(), "{}\n{report}", run.setup);
        let counts = report.tally;
        assert_eq!((counts.lost, counts.cut_off, counts.gaps), (0, 0, 0));
        // Every step must record the node's knowledge of layouts. `doors` counts the steps that do.
        assert_eq!(counts.doors, counts.steps + counts.refused + counts.pages, "{counts}");
        assert!(counts.linked > counts.steps / 2, "{counts}");
        // `lives` counts the starts of nodes.
        if counts.attempts > 500 && counts.listings > 20 && counts.pages > 20 && counts.lives > nodes as u64 {
            sizes.retain(|size| *size != nodes);
        }
        syncs += counts.syncs;
        elections += counts.elections;
        electors += counts.electors;
        deletions += counts.deletions;
        rejections += counts.refused;
        layouts += counts.layouts;
        purges += counts.forgetting;
        let has_transitions = syncs > 20 && elections > 0 && electors > elections && rejections > 0 && layouts > 20;
        let counts = [syncs, elections, electors, rejections, layouts, deletions, purges];
        require(
            sizes.is_empty() && has_transitions && deletions > 0 && purges > 0,
            &format!("too few records: {sizes:?} {counts:?}"),
        )
    });
}

fn assert_replay_detects_sabotage(runs: Runs) {
    let divergence = runs.until(|setup| {
        let problem = format!("{} was not detected", setup.sabotage);
        replay(run_recorded(setup).1).divergence.ok_or(problem)
    });
    let mismatch = divergence.wrong;
    // The mismatch concerns a row (by itself, in a page or in a purge), a gate, or the knowledge of layouts.
    let prefixes = ["on the row as it was", "that row, or newer", "that tombstone", "the gate ", "as it was"];
    let concerns_disk = prefixes.iter().any(|prefix| mismatch.expected.starts_with(prefix));
    assert!(concerns_disk, "{mismatch:?}");
}

#[test]
fn traces_of_correct_nodes_replay_without_mismatch() {
    let options = |nodes| {
        format!(
            "--profile varied --nodes {nodes} --safety-max-s 6 --without corruption --spare clocks --spare disks \
             --force clients=6 think-time-ms=40 flush-ms=3 partitions=4 replicas=3 layout-replicas=3 \
             layout-gap-ms=2000 fault-gap-ms=2000 downtime-ms=300 link-fault-ms=300 key-period-ms=1000 \
             limits.tombstone_age_s=1 limits.gc_interval_ms=500 limits.gc_grace_ms=1000 \
             limits.repair_interval_ms=60000 limits.scrub_interval_s=60 limits.upload_timeout_min_s=10"
        )
    };
    let runs = Runs::forced([&options(1), &options(3), &options(5)]);
    assert_traces_replay(runs, vec![1, 3, 5]);
}

/// A write that has lost a race does not wait for an offline replica, which may not have been asked, or may still reply.
#[test]
fn traces_of_racing_writers_replay_while_a_node_is_offline() {
    let options = "--profile varied --nodes 3 --safety-max-s 6 --keys-max 1 --without corruption --spare clocks \
         --spare disks --spare layouts --force clients=16 think-time-ms=1 flush-ms=3 partitions=4 replicas=3 \
         fault-gap-ms=500 downtime-ms=1000 link-fault-ms=1000 progress-phase=false limits.straggler_timeout_ms=2";
    Runs::forced([options]).at_least(2).until(|setup| {
        let (run, parts) = run_recorded(setup);
        let report = replay(parts);
        assert!(report.is_good(), "{}\n{report}", run.setup);
        require(report.tally.attempts > 100, "too few attempts")
    });
}

#[test]
fn recording_changes_nothing() {
    let [setup] = Runs::forced(["--profile varied --nodes 3 --safety-max-s 3 --clients-max 3 \
         --force clock-skew=small partitions=4"])
    .first();
    assert_eq!(run(setup.clone()).digest, run_recorded(setup).0.digest);
}

#[test]
fn trace_replay_detects_bugs_between_a_node_and_its_disk() {
    for sabotage in SABOTAGES {
        assert_replay_detects_sabotage(Runs::forced([&format!(
            "--profile varied --nodes 3 --sabotage {sabotage} --safety-max-s 3 --without corruption --spare clocks \
             --spare disks --spare links --spare layouts --force clients=6 think-time-ms=40 flush-ms=3 partitions=4 \
             fault-gap-ms=500 downtime-ms=100 crash-all=true progress-phase=false"
        )]));
    }
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn unforced_traces_replay_without_mismatch() {
        let options = [1, 3, 3, 5].map(|nodes| format!("--profile varied --nodes {nodes}"));
        let runs = Runs::search(&options.each_ref().map(String::as_str), 60);
        assert_traces_replay(runs, vec![1, 3, 5]);
    }

    #[test]
    #[ignore = "extended"]
    fn replay_of_unforced_traces_detects_bugs_between_a_node_and_its_disk() {
        for sabotage in SABOTAGES {
            let options = format!("--profile varied --nodes 3 --sabotage {sabotage}");
            assert_replay_detects_sabotage(Runs::search(&[&options], 40));
        }
    }
}
