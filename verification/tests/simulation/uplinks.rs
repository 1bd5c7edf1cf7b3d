//! Slow uplinks: runs that must pass, and a fixed deadline on blocks that must be detected.

use trellis_verification::simulation::SEEDED_TRANSFER_BUG;

use crate::runs::{CHEAP, Runs};

const EVENTS: &[&str] = &[
    "uplinks: an upload outlasted the block timeout",
    "uplinks: a download outlasted the block timeout",
    "uplinks: a node was repaired",
    "uplinks: a rebalance finished",
    "a block was relayed",
    "a block was relayed during a layout transition",
    "a node crashed during a relay",
    "a relay's view was older than the replica's",
];

const FAILED_RELAY: &str = "a relay could not fetch its block";
const VIOLATION: &str = "slow but healthy network";

#[test]
fn slow_uplinks_fail_no_transfer() {
    let options = format!(
        "--profile uplinks --nodes 4 --safety-max-s 20 --spare clocks --spare disks --spare links {CHEAP} \
         uplink=250000 replicas=3 layout-replicas=3 think-time-ms=1000"
    );
    let runs = Runs::forced([
        // Transfers compete with one transition after another.
        &format!("{options} clients=4 uplink-rebalance=true layout-gap-ms=500 --spare processes"),
        // Crashes and layout changes interrupt relays.
        &format!(
            "{options} clients=2 uplink-repair=true uplink-rebalance=false layout-moment=relay layout-gap-ms=1000 \
             crash-moment=relay crash-at-poll=false crash-all=true fault-gap-ms=3000 downtime-ms=300"
        ),
    ]);
    runs.assert_pass_with(EVENTS);
}

#[test]
fn relay_that_is_cut_off_from_its_source_loses_nothing() {
    let options = format!(
        "--profile uplinks --nodes 4 --clients-max 2 --spare clocks --spare disks --spare processes --spare layouts \
         {CHEAP} uplink=250000 replicas=3 think-time-ms=1000 fault-gap-ms=1000 link-fault-moment=relay \
         link-fault=isolation link-fault-ms=100"
    );
    Runs::forced([&options]).assert_pass_with(&[FAILED_RELAY]);
}

#[test]
fn fixed_deadline_on_blocks_is_detected() {
    let options = "--profile uplinks --nodes 3 --safety-max-s 0 --spare clocks --spare layouts \
        --force uplink=250000 clients=4 uplink-repair=false";
    Runs::forced([options]).assert_bug_detected(SEEDED_TRANSFER_BUG, &[VIOLATION]);
}

mod extended {
    use super::*;

    const SEEDS_MAX: usize = 60;

    #[test]
    #[ignore = "extended"]
    fn unforced_uplinks_fail_no_transfer() {
        let options = ["--profile uplinks --nodes 4", "--profile uplinks --nodes 3"];
        Runs::search(&options, SEEDS_MAX).assert_pass_with(&[EVENTS, &[FAILED_RELAY]].concat());
    }

    #[test]
    #[ignore = "extended"]
    fn unforced_runs_detect_a_fixed_deadline_on_blocks() {
        Runs::search(&["--profile uplinks"], SEEDS_MAX).assert_bug_detected(SEEDED_TRANSFER_BUG, &[VIOLATION]);
    }
}
