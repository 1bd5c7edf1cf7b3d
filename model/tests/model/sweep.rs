//! The enumeration of scripts, and the command that searches them.

use std::collections::BTreeSet;

use stateright::Model;

use trellis_model::sweep::{Case, InitialState, distinct_scripts, scripts};
use trellis_model::worlds::rows::Clocks;
use trellis_spec::register::WriteMode;

use super::run;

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
    let distinct = |length| {
        scripts(length)
            .iter()
            .map(|script| sorted_clients(script))
            .collect::<BTreeSet<_>>()
            .len()
    };
    // With seven kinds of operation: one client; two clients; three clients, which form a multiset.
    assert_eq!([distinct(1), distinct(2), distinct(3)], [7, 49 + 28, 343 + 343 + 84]);
    assert_eq!(distinct_scripts(2).len(), distinct(2));
    assert_eq!(scripts(3).len(), 7 * 14 * 14);
}

#[test]
fn client_orders_are_distinct_only_if_a_condition_expects_a_different_write() {
    let orders = |script| {
        distinct_scripts(3)
            .iter()
            .filter(|other| sorted_clients(other) == sorted_clients(script))
            .count()
    };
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
            let holders = state
                .columns
                .iter()
                .filter(|column| column.rows[0] != Default::default());
            assert_eq!((holders.count(), state.outcomes().count()), (2, 1));
        }
    }
}

#[test]
fn sweep_reports_which_cases_were_exhausted() {
    let (passed, text) = output_of(&["sweep", "--operations", "1", "--verbose"]);
    assert!(passed && text.contains("36 cases exhausted"), "{text}");

    let (passed, text) = output_of(&["sweep", "--slice", "1000/2000", "--max-states", "40", "--verbose"]);
    assert!(
        passed && text.contains(" 0 cases exhausted") && text.contains(" 1 random walks"),
        "{text}"
    );
}

#[test]
fn counterexample_of_a_sweep_is_saved_and_replayed() {
    let file = std::env::temp_dir().join(format!("trellis-model-sweep-{}.json", std::process::id()));
    let file = file.to_str().unwrap();
    let (passed, text) = output_of(&[
        "sweep",
        "--operations",
        "2",
        "--without",
        "write-below-quorum",
        "--save",
        file,
    ]);
    assert!(!passed && text.contains("VIOLATION in "), "{text}");
    let (passed, text) = output_of(&["replay", file]);
    std::fs::remove_file(file).unwrap();
    assert!(passed && text.contains("violated: the specification holds"), "{text}");
}

#[test]
fn invalid_options_are_rejected() {
    for (option, value, message) in [
        ("--slice", "0/4", "between 1 and N"),
        ("--slice", "half", "between 1 and N"),
        ("--slice", "99999/99999", "is empty"),
        ("--operations", "4", "1..=3"),
        ("--without", "nothing", "is not a mutant"),
    ] {
        let (passed, text) = output_of(&["sweep", option, value]);
        assert!(!passed && text.contains(message), "{text}");
    }
}
