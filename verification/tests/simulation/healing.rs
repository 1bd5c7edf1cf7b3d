//! Automatic re-replication: runs that must pass, and a seeded bug for each guard that must be detected.

use trellis_verification::simulation::healing_scenarios;

use crate::runs::{CHEAP, Runs, passing_run};

const EVENTS: &[&str] = &[
    "healing: a node was left out",
    "healing: full redundancy returned",
    "healing: a node was readmitted",
    "healing: a node crashed during a countdown",
    "healing: a node crashed while a layout was due",
    "healing: a node crashed during the migration",
    "healing: an operator proposed a rival layout",
];

/// Excludes all features but codes and witnesses. Runs with the others take several times as long, and belong to the CI
/// step `long-simulation`.
const FEW_FEATURES: &str = "--profile healing --nodes 4 --safety-max-s 2 --clients-max 1 --without \
    versions,locks,lifecycle,k2v,shards,read-modes,search,encryption,corruption,layouts,forced-layouts";

fn scenario(number: u64) -> Runs {
    Runs::forced([&format!("--profile healing-guards --nodes 4 --force healing-scenario={number}")])
}

#[test]
fn dead_node_is_left_out_and_readmitted_despite_crashes() {
    Runs::forced([&format!(
        "{FEW_FEATURES},coding,witness {CHEAP} healing-crash=true rival-layout=true partitions=4 flush-ms=30"
    )])
    .assert_pass_with(EVENTS);
}

#[test]
fn each_guard_blocks_healing_until_its_cause_is_removed() {
    for (number, _) in healing_scenarios() {
        let [setup] = scenario(number).first();
        let run = passing_run(setup);
        assert_eq!(run.counters.get("healing: a scenario finished"), 1, "{}", run.setup);
    }
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn unforced_runs_leave_out_and_readmit_a_dead_node() {
        Runs::search(&[FEW_FEATURES], 30).assert_pass_with(EVENTS);
    }

    #[test]
    #[ignore = "extended"]
    fn dead_owner_that_stalls_a_migration_of_shares_is_left_out() {
        for (with, without) in [("coding", "witness"), ("witness", "coding")] {
            let options = format!("{FEW_FEATURES},{without} --with {with} {CHEAP} partitions=4 rival-layout=true");
            Runs::forced([&options])
                .assert_pass_with(&["healing: a dead node stalled a migration", "healing: a node was readmitted"]);
        }
    }

    /// The model detects the same bugs in the default tier.
    #[test]
    #[ignore = "extended"]
    fn each_missing_guard_is_detected() {
        for (number, bugs) in healing_scenarios() {
            for bug in bugs {
                scenario(number).assert_bug_detected(bug, &["ignores a guard", "restarts keep a node"]);
            }
        }
    }
}
