//! Busy keys on a healthy cluster: runs that must pass, and replicas that ignore holds, which must be detected.

use std::process::Command;

use trellis_verification::simulation::{SEEDED_HOLD_BUG, Setup, run};
use trellis_verification::workload::seeded::BUG_VARIABLE;

#[test]
fn no_read_or_listing_fails_beside_hot_keys_and_mass_deletions() {
    // Consecutive seeds cover the three versioning states.
    for (seed, nodes) in [(1, 3), (2, 4), (3, 3)] {
        let run = run(Setup::busy(seed, nodes));
        assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
        assert!(run.counters.get("a request held its key") > 0, "{}", run.counters);
    }
}

#[test]
fn replicas_that_ignore_holds_are_detected() {
    let mut simulate = Command::new(env!("CARGO_BIN_EXE_simulate"));
    simulate.args("--profile busy --seeds 6 --no-shrink".split(' '));
    let output = simulate.env(BUG_VARIABLE, SEEDED_HOLD_BUG).output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    let is_failure = |line: &str| line.starts_with("FAULT") && line.contains("failed on a healthy cluster");
    assert!(report.lines().any(is_failure), "{report}");
}
