//! Tests of the `sweep` command, which enumerates all short *scripts* (lists of client operations) and model-checks
//! each. A *guard* is a protocol condition whose removal the sweep must detect.

use std::collections::BTreeSet;

use stateright::Model;

use trellis_model::sweep::{Case, InitialState, distinct_scripts, scripts};
use trellis_model::worlds::rows::Clocks;
use trellis_spec::register::WriteMode;

use super::run;

/// The guards that protect against combinations of features, and whose removal the sweep detects within a second or
/// two.
const SHALLOW_GUARDS: &[&str] = &[
    "deletes-before-reconciliation",
    "absence-spans-force",
    "lost-fence-not-restored",
    "surviving-fences-ignored",
    "interrupted-move-dropped",
    "surviving-gates-ignored",
    "surviving-items-ignored",
    "surviving-locks-ignored",
    "rolled-back-log-trusted",
    "rolled-back-suspension-trusted",
    "rolled-back-lifecycle-applied",
    "any-change-confirms-lifecycle",
    "any-replica-promises-without-body",
    "any-replica-discards-version",
    "intact-version-discarded",
    "restored-gate-open",
    "older-copy-restored",
    "restored-ceiling-ignores-skew",
    "restored-watermark-trusts-clock",
    "corrupt-reference-dropped",
    "stale-copy-restored",
    "unknown-lock-bypassed",
    "lock-read-before-annotation",
    "annotation-write-unguarded",
    "annotation-read-unsealed",
    "annotation-denial-unsealed",
    "annotation-lock-trusts-clock",
    "rejection-not-persisted",
    "restart-counts-as-progress",
    "failed-start-counts-as-progress",
    "unknown-incarnation-accepted",
    "unconfirmed-history-pruned",
    "unrecorded-start-rejected",
    "due-by-own-clock",
    "stamps-from-own-clock",
    "disputed-clock-writes",
    "readings-outlive-jump",
    "forward-jump-accepted",
    "backward-jump-accepted",
    "stale-record-dates-writes",
];

/// Guards like those above, but whose removal rarely causes a violation.
const DEEP_GUARDS: &[&str] = &[
    "opens-before-gates",
    "compared-tombstone-confirmed",
    "write-back-follows-force",
    "closed-gate-promises",
    "writes-before-reconciliation",
    "cache-survives-force",
    "rebuild-without-freeze",
    "unclaimed-rows-kept",
    "purged-rows-merged",
    "gates-assumed-across-force",
    "lost-gate-trusted",
    "lost-gate-not-restored",
    "interrupted-deletion-kept",
    "only-source-skips-leaves",
];

fn output_of(arguments: &[&str]) -> (bool, String) {
    let output = run(arguments);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), text)
}

fn sorted_clients(script: &str) -> Vec<String> {
    let mut clients: Vec<String> = script.split('|').map(str::to_owned).collect();
    clients.sort();
    clients
}

#[test]
fn every_division_of_operations_among_clients_is_enumerated() {
    let distinct = |length| scripts(length).iter().map(|script| sorted_clients(script)).collect::<BTreeSet<_>>().len();
    // There are seven kinds of operation. The terms of each sum count the scripts with one, two and three clients. The
    // order of the clients does not matter.
    assert_eq!([distinct(1), distinct(2), distinct(3)], [7, 49 + 28, 343 + 343 + 84]);
    assert_eq!(distinct_scripts(2).len(), distinct(2));
    assert_eq!(scripts(3).len(), 7 * 14 * 14);
}

#[test]
fn client_orders_are_distinct_only_if_a_condition_expects_a_different_write() {
    let orders =
        |script| distinct_scripts(3).iter().filter(|other| sorted_clients(other) == sorted_clients(script)).count();
    assert_eq!(orders("W|DEL|IM"), 1);
    assert_eq!(orders("W|INM|IM"), 2);
}

#[test]
fn partly_replicated_object_is_acknowledged_and_missing_on_one_replica() {
    for mode in [WriteMode::Available, WriteMode::Strict] {
        let case = Case {
            script: "DEL|R".to_owned(),
            initial_state: InitialState::PartlyReplicated,
            mode,
            clocks: Clocks::AnyOrder,
        };
        for state in case.world(None).init_states() {
            let holders = state.columns.iter().filter(|column| column.rows[0] != Default::default());
            assert_eq!((holders.count(), state.outcomes().count()), (2, 1));
        }
    }
}

#[test]
fn sweep_reports_which_cases_were_exhausted() {
    let (passed, text) = output_of(&["sweep", "--world", "register", "--operations", "1", "--verbose"]);
    assert!(passed && text.contains("36 cases exhausted"), "{text}");

    let (passed, text) =
        output_of(&["sweep", "--world", "register", "--slice", "1000/2000", "--max-states", "40", "--verbose"]);
    assert!(passed && text.contains(" 0 cases exhausted") && text.contains(" 1 random walks"), "{text}");
}

#[test]
fn counterexample_of_a_sweep_is_saved_and_replayed() {
    let file = std::env::temp_dir().join(format!("trellis-model-sweep-{}.json", std::process::id()));
    let file = file.to_str().unwrap();
    let (passed, text) = output_of(&["sweep", "--operations", "2", "--without", "write-below-quorum", "--save", file]);
    assert!(!passed && text.contains("VIOLATION in "), "{text}");
    let (passed, text) = output_of(&["replay", file]);
    std::fs::remove_file(file).unwrap();
    assert!(passed && text.contains("violated: the consistency guarantee"), "{text}");
}

/// The sweep runs on one thread here, so that the order of its search does not depend on timing.
fn assert_sweep_finds(guards: &[&str]) {
    for guard in guards {
        let file = std::env::temp_dir().join(format!("trellis-model-{guard}-{}.json", std::process::id()));
        let file = file.to_str().expect("the path is text");
        let arguments = ["--without", guard, "--threads", "1", "--seconds", "3000", "--save", file];
        let (passed, text) = output_of(&[&["sweep"], &arguments[..]].concat());
        assert!(!passed && text.contains("VIOLATION in "), "{guard}: {text}");
        let (passed, text) = output_of(&["replay", file]);
        assert!(passed && text.contains("\nviolated: "), "{guard}: {text}");
        // With the guard, the same steps are impossible or harmless.
        let saved = std::fs::read_to_string(file).expect("the scenario was saved");
        let sound = saved.replace(&format!(" without a guard: {guard}"), "");
        std::fs::write(file, sound).expect("the file can be written");
        let (passed, text) = output_of(&["replay", file]);
        std::fs::remove_file(file).expect("the file exists");
        let is_sound = (passed && !text.contains("\nviolated: ")) || text.contains("is not possible");
        assert!(is_sound, "{guard}: {text}");
    }
}

#[test]
fn sweep_finds_each_missing_guard_without_its_script() {
    assert_sweep_finds(SHALLOW_GUARDS);
}

#[test]
fn sweep_reports_covered_and_missed_pairs_of_features() {
    let sweep = |slice| {
        let world = ["sweep", "--world", "legacy-shards", "--operations", "1"];
        output_of(&[&world[..], &["--max-states", "10", "--slice", slice]].concat())
    };
    let (passed, text) = sweep("1/1");
    assert!(passed && text.contains("covered 44 of 44 pairs"), "{text}");
    assert!(text.contains("\n  x x x x x x layout changes\n"), "{text}");
    let (passed, text) = sweep("1/1000");
    assert!(passed && text.contains("covered 1 of 44 pairs"), "{text}");
    assert!(text.contains("\n  - - - - - - layout changes\n"), "{text}");
}

#[test]
fn invalid_options_are_rejected() {
    for (option, value, message) in [
        ("--slice", "0/4", "between 1 and N"),
        ("--slice", "half", "between 1 and N"),
        ("--slice", "9999999/9999999", "is empty"),
        ("--operations", "4", "1..=3"),
        ("--world", "nothing", "legacy-shards"),
        ("--without", "dot-reused", "is not a mutant"),
        ("--without", "nothing", "is not a mutant"),
    ] {
        let (passed, text) = output_of(&["sweep", option, value]);
        assert!(!passed && text.contains(message), "{text}");
    }
}

mod deep {
    #[test]
    #[ignore = "deep"]
    fn sweep_finds_each_missing_guard_with_rare_violations() {
        super::assert_sweep_finds(super::DEEP_GUARDS);
    }
}
