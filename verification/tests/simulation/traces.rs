//! Replays the traces of simulated nodes, which record the inputs and outputs of their protocol code. Those of correct
//! nodes match the specification, and injected bugs cause a mismatch.

use trellis_model::trace::{ReplayReport, replay};
use trellis_verification::simulation::{Run, Sabotage, Setup, run, run_recorded};

/// The number of seeds within which a bug must be detected, and every kind of record must occur.
const DETECTION_SEEDS_MAX: u64 = 40;

fn run_and_replay(setup: Setup) -> (Run, ReplayReport) {
    let (run, parts) = run_recorded(setup);
    (run, replay(parts))
}

#[test]
fn traces_of_correct_nodes_replay_without_mismatch() {
    let (mut syncs, mut elections, mut electors, mut deletions) = (0, 0, 0, 0);
    let (mut rejections, mut layouts, mut purges) = (0, 0, 0);
    // Each of these cluster sizes needs a run with crashes and much traffic.
    let mut sizes = vec![5, 3, 3, 1];
    for seed in 1..=DETECTION_SEEDS_MAX {
        let nodes = sizes.last().copied().unwrap_or(3);
        let (run, report) = run_and_replay(Setup::new(seed, nodes));
        assert!(report.is_good(), "{}\n{report}", run.setup);
        let counts = report.tally;
        assert_eq!((counts.lost, counts.cut_off, counts.gaps), (0, 0, 0));
        // Every step must record the node's knowledge of layouts. `doors` counts the steps that do.
        assert_eq!(counts.doors, counts.steps + counts.refused + counts.pages, "{counts}");
        assert!(counts.linked > counts.steps / 2, "{counts}");
        // `lives` counts the starts of nodes.
        if counts.attempts > 500 && counts.listings > 20 && counts.pages > 20 && counts.lives > nodes as u64 {
            sizes.pop();
        }
        syncs += counts.syncs;
        elections += counts.elections;
        electors += counts.electors;
        deletions += counts.deletions;
        rejections += counts.refused;
        layouts += counts.layouts;
        purges += counts.forgetting;
        let has_transitions = syncs > 20 && elections > 0 && electors > elections && rejections > 0 && layouts > 20;
        if sizes.is_empty() && has_transitions && deletions > 0 && purges > 0 {
            return;
        }
    }
    panic!("too few records: {sizes:?} {syncs} {elections} {electors} {rejections} {layouts} {deletions} {purges}");
}

#[test]
fn recording_changes_nothing() {
    let setup = Setup::new(7, 3);
    assert_eq!(run(setup.clone()).digest, run_recorded(setup).0.digest);
}

#[test]
fn trace_replay_detects_bugs_between_a_node_and_its_disk() {
    for sabotage in [Sabotage::EagerWrites, Sabotage::LostBatches, Sabotage::OldCopies] {
        let setup = |seed| Setup {
            sabotage,
            ..Setup::new(seed, 3)
        };
        let divergence = (1..=DETECTION_SEEDS_MAX).find_map(|seed| run_and_replay(setup(seed)).1.divergence);
        let mismatch = divergence
            .unwrap_or_else(|| panic!("{sabotage} was not detected"))
            .wrong;
        // The mismatch concerns a row (by itself or in a page), a gate, or the knowledge of layouts.
        let prefixes = ["on the row as it was", "that row, or newer", "the gate ", "as it was"];
        let concerns_disk = prefixes.iter().any(|prefix| mismatch.expected.starts_with(prefix));
        assert!(concerns_disk, "{sabotage}: {mismatch:?}");
    }
}
