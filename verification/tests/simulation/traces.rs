//! Replays the traces of simulated nodes. Those of correct nodes match the specification, and injected bugs cause a
//! mismatch.

use trellis_model::trace::{ReplayReport, replay};
use trellis_verification::simulation::{Run, Sabotage, Setup, run, run_recorded};

/// The number of seeds within which a bug must be detected, and every kind of record must occur.
const DETECTION_SEEDS_MAX: u64 = 40;

fn replayed(setup: Setup) -> (Run, ReplayReport) {
    let (run, parts) = run_recorded(setup);
    (run, replay(parts))
}

#[test]
fn traces_of_correct_nodes_replay_without_mismatch() {
    let (mut syncs, mut elections, mut electors, mut deletions) = (0, 0, 0, 0);
    let (mut refused, mut layouts, mut forgetting) = (0, 0, 0);
    // Each of these cluster sizes needs a run with crashes and much traffic.
    let mut sizes = vec![5, 3, 3, 1];
    for seed in 1..=DETECTION_SEEDS_MAX {
        let nodes = sizes.last().copied().unwrap_or(3);
        let (run, replayed) = replayed(Setup::new(seed, nodes));
        assert!(replayed.is_good(), "{}\n{replayed}", run.setup);
        let tally = replayed.tally;
        assert_eq!((tally.lost, tally.cut_off, tally.gaps), (0, 0, 0));
        // Every step must record the node's knowledge of layouts.
        assert_eq!(tally.doors, tally.steps + tally.refused + tally.pages, "{tally}");
        assert!(tally.linked > tally.steps / 2, "{tally}");
        if tally.attempts > 500 && tally.listings > 20 && tally.pages > 20 && tally.lives > nodes as u64 {
            sizes.pop();
        }
        syncs += tally.syncs;
        elections += tally.elections;
        electors += tally.electors;
        deletions += tally.deletions;
        refused += tally.refused;
        layouts += tally.layouts;
        forgetting += tally.forgetting;
        let has_transitions = syncs > 20 && elections > 0 && electors > elections && refused > 0 && layouts > 20;
        if sizes.is_empty() && has_transitions && deletions > 0 && forgetting > 0 {
            return;
        }
    }
    panic!("too few records: {sizes:?} {syncs} {elections} {electors} {refused} {layouts} {deletions} {forgetting}");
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
        let named = (1..=DETECTION_SEEDS_MAX).find_map(|seed| replayed(setup(seed)).1.divergence);
        let wrong = named.unwrap_or_else(|| panic!("{sabotage} was not detected")).wrong;
        // The mismatch concerns a row (by itself or in a page), a gate, or the knowledge of layouts.
        let words = ["on the row as it was", "that row, or newer", "the gate ", "as it was"];
        let is_of_the_disk = words.iter().any(|words| wrong.expected.starts_with(words));
        assert!(is_of_the_disk, "{sabotage}: {wrong:?}");
    }
}
