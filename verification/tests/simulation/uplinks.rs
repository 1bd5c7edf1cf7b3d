//! Slow uplinks: runs that must pass, and a fixed deadline on blocks that must be detected.

use std::process::Command;

use trellis_verification::simulation::{Counters, SEEDED_TRANSFER_BUG, Setup, run};
use trellis_verification::workload::seeded::BUG_VARIABLE;

/// The seeds in which the events and the bug must occur.
const SEEDS_MAX: u64 = 60;

const EVENTS: &[&str] = &[
    "uplinks: an upload outlasted the block timeout",
    "uplinks: a download outlasted the block timeout",
    "uplinks: a node was repaired",
    "uplinks: a rebalance finished",
    "a block was relayed",
    "a block was relayed during a layout transition",
    "a node crashed during a relay",
    "a relay could not fetch its block",
    "a relay's view was older than the replica's",
];

#[test]
fn slow_uplinks_fail_no_transfer() {
    let counters = Counters::default();
    let missing = || EVENTS.iter().find(|event| counters.get(event) == 0);
    let seeds = (1..=SEEDS_MAX).take_while(|_| missing().is_some());
    for (seed, nodes) in seeds.zip([4, 3].into_iter().cycle()) {
        let run = run(Setup::uplinks(seed, nodes));
        assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
        counters.add_all(&run.counters);
    }
    assert_eq!(missing(), None, "\n{counters}");
}

#[test]
fn fixed_deadline_on_blocks_is_detected() {
    let arguments = format!("--profile uplinks --seeds {SEEDS_MAX} --no-shrink");
    let mut simulate = Command::new(env!("CARGO_BIN_EXE_simulate"));
    simulate.args(arguments.split(' '));
    let output = simulate.env(BUG_VARIABLE, SEEDED_TRANSFER_BUG).output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    let is_failure = |line: &str| line.starts_with("FAULT") && line.contains("slow but healthy network");
    assert!(report.lines().any(is_failure), "{report}");
}
