//! Replays the model's scenarios on complete nodes. Correct nodes diverge from counterexamples, and return no wrong
//! response.
//!
//! With the flaw of the counterexample seeded in the nodes, the same steps reproduce the violation.
//!
//! A *scenario* is a fixed sequence of steps from the model checker. A *flaw* or *mutant* removes one *guard*, a
//! condition that the protocol depends on, and gives its counterexample its name.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use trellis_model::claim::transcript::for_nodes;
use trellis_verification::simulation::scenario::{ScenarioReport, run_scenario};

use crate::runs::simulate;

/// A lower bound on the number of saved scenarios, so that none is lost unnoticed.
const SAVED_MIN: usize = 53;
/// A lower bound on the number of scenarios whose flaw is detected in nodes.
const DETECTED_MIN: usize = 35;

fn saved_scenarios() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../model/scenarios");
    let mut files: Vec<PathBuf> = fs::read_dir(directory).unwrap().map(|file| file.unwrap().path()).collect();
    files.sort();
    files
}

fn replay_file(file: &Path) -> ScenarioReport {
    let (title, plan) = for_nodes(&fs::read(file).unwrap()).unwrap();
    run_scenario(title, plan, 1)
}

/// The scenarios in which no guard is missing.
const SOUND: [&str; 2] = ["blocks-move", "space-comes-back"];

#[test]
fn correct_nodes_diverge_from_exactly_the_counterexamples() {
    let files = saved_scenarios();
    let mut expected = expected_results();
    assert!(files.len() >= SAVED_MIN);
    for file in files {
        let report = replay_file(&file);
        let name = file.file_stem().unwrap().to_str().unwrap();
        assert_eq!(report.divergence.is_none(), SOUND.contains(&name), "{name}: {report}");
        assert!(report.is_good(), "{name}: {report}");
        let followed = expected.remove(name).map(|result| result.followed);
        assert_eq!(followed, Some(report.followed()), "{name}: {report}");
    }
    assert!(expected.is_empty(), "these scenarios have no file: {:?}", expected.keys());
}

/// A line of `scenarios.txt`.
struct Expected {
    followed: usize,
    is_detected: bool,
}

fn expected_results() -> BTreeMap<&'static str, Expected> {
    let lines = include_str!("scenarios.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let parse = |line: &'static str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, followed, detected @ ("detected" | "-"), ..] => {
            (name, Expected { followed: followed.parse().unwrap(), is_detected: detected == "detected" })
        }
        _ => panic!("scenarios.txt has the malformed line {line:?}"),
    };
    lines.map(parse).collect()
}

/// Scenarios about blocks and layouts, with the number of steps that correct nodes follow and a fragment of the
/// divergence.
const GUARDS: [(&str, usize, &str); 27] = [
    ("answers-kept-across-views", 7, "received Found"),
    ("block-lock-not-held", 10, "hold the block's lock"),
    ("block-newest-set-only", 5, "has no response; pending requests: keep to A"),
    ("block-pull-unwedged", 3, "replies Kept, the node Refused"),
    ("block-retired-at-one", 7, "D still needs layout 1"),
    ("block-sync-from-one", 5, "B is not synced for layout 2"),
    ("block-synced-without-data", 5, "D is not synced for layout 2"),
    ("block-views-unchecked", 2, "replies Kept, the node Refused"),
    ("data-before-reference", 1, "the node no data and references of [#0]"),
    ("dropped-without-fence", 5, "has no response; pending requests: read of row 0 to B, settle"),
    ("drops-early", 21, "B keeps its rows"),
    ("election-overwrites", 5, "#1 unexpectedly received Refused"),
    ("forced-asks-one", 5, "B is not synced for layout 2"),
    ("forced-does-not-wedge", 3, "replies Accept, the node Refused"),
    ("forced-majority-of-left", 6, "F is not synced for layout 2"),
    ("forced-retires-on-few", 10, "B still needs layout 1"),
    ("forced-skips-left", 6, "write of row 0 to A"),
    ("no-view-on-requests", 7, "replies Accept, the node Refused"),
    ("proposed-beyond-until", 5, "#0 unexpectedly received Unknown"),
    ("pull-does-not-wedge", 3, "replies Accept, the node Refused"),
    ("quorum-of-newest", 5, "has no response; pending requests: write of row 0 to A"),
    ("reference-without-data", 4, "replies Kept, the node NeedData"),
    ("retires-early", 13, "D still needs layout 1"),
    ("serves-older-hi", 6, "replies Accept, the node Refused"),
    ("serves-older-lo", 7, "replies Row(Nothing), the node Refused"),
    ("sync-from-one", 4, "B is not synced for layout 2"),
    ("view-not-adopted", 4, "replies Accept, the node Refused"),
];

#[test]
fn correct_nodes_diverge_at_the_guard_that_the_mutant_removes() {
    for (name, steps, fragment) in GUARDS {
        let file = format!("{}/../model/scenarios/{name}.json", env!("CARGO_MANIFEST_DIR"));
        let report = replay_file(Path::new(&file));
        assert_eq!(report.followed(), steps, "{name}: {report}");
        let divergence = report.divergence.unwrap();
        assert!(divergence.reason.contains(fragment), "{name}: {divergence:?}");
    }
}

#[test]
fn scenario_replay_is_deterministic() {
    for name in ["no-write-back", "drops-early", "reference-without-data"] {
        let file = format!("{}/../model/scenarios/{name}.json", env!("CARGO_MANIFEST_DIR"));
        let first = replay_file(Path::new(&file));
        let second = replay_file(Path::new(&file));
        assert_eq!((first.divergence, first.history), (second.divergence, second.history));
    }
}

/// Replays a flaw's counterexample on nodes with that flaw. Returns whether the run passed, and its output.
fn replay_with_flaw(flaw: &str) -> (bool, String) {
    let file = format!("{}/../model/scenarios/{flaw}.json", env!("CARGO_MANIFEST_DIR"));
    let report = simulate(flaw, ["--scenario", &file]);
    let stdout = String::from_utf8_lossy(&report.stdout).into_owned();
    (report.status.success(), stdout)
}

#[test]
fn nodes_with_the_flaw_reproduce_the_violation() {
    let mut detected = expected_results();
    detected.retain(|_, result| result.is_detected);
    assert!(detected.len() >= DETECTED_MIN);
    for flaw in detected.into_keys() {
        let (is_good, stdout) = replay_with_flaw(flaw);
        assert!(!is_good && stdout.contains("FAULT"), "{flaw}: {stdout}");
        let divergence = stdout.lines().find(|line| line.starts_with("diverged"));
        if flaw == "forgotten-taken-for-never" {
            // The violation, a wrongly acknowledged write, occurs in step 21. In the next step, the model's replica
            // purges a tombstone based on earlier replies of its peers, which the replay cannot delay.
            assert!(divergence.is_some_and(|line| line.contains("step 22: B purges")), "{stdout}");
        } else if flaw == "forced-retires-on-few" {
            // Only the last step differs from the model. The acknowledged write is lost nevertheless.
            assert!(divergence.is_some_and(|line| line.contains("step 11: B treats layout 2")), "{stdout}");
            assert!(stdout.contains("LostWrite"), "{stdout}");
        } else {
            assert_eq!(divergence, None, "{flaw}: {stdout}");
        }
    }
}
