//! Busy keys on a healthy cluster.

use std::process::Command;

use trellis_verification::simulation::{Setup, run};
use trellis_verification::workload::seeded::BUG_VARIABLE;

#[test]
fn no_read_or_listing_fails_beside_hot_keys_and_mass_deletions() {
    // The three seeds select versioning that is off, suspended and enabled, respectively. In the second run, the writes
    // are conditional.
    for (seed, nodes) in [(1, 3), (2, 4), (3, 3)] {
        let mut setup = Setup::busy(seed, nodes);
        setup.scale.fault_time_max_s = 0;
        let run = run(setup);
        assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
        assert!(run.counters.get("a request held its key") > 0, "{}", run.counters);
    }
}

/// Not every run detects the bug, and each takes seconds, so the search runs only with `DEEP_TESTS`.
#[test]
fn replica_that_ignores_holds_is_detected() {
    if std::env::var_os("DEEP_TESTS").is_none() {
        return;
    }
    let is_detected = |seed: u64| {
        let arguments = format!("--profile busy --seed {seed} --seeds 1 --no-shrink");
        let mut simulate = Command::new(env!("CARGO_BIN_EXE_simulate"));
        simulate.args(arguments.split(' ')).env(BUG_VARIABLE, "hold-ignored");
        let output = simulate.output().unwrap();
        let is_failure = |line: &str| line.starts_with("FAULT") && line.contains("failed on a healthy cluster");
        String::from_utf8_lossy(&output.stdout).lines().any(is_failure)
    };
    assert!((3..33).any(is_detected));
}
