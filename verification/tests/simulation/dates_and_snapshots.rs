//! Wrong dates and restored snapshots: runs that must pass, and seeded bugs that must be detected.
//!
//! A *witness* is a peer that saw a node's state after its snapshot was taken, and an *unaware* peer did not. A *seeded
//! bug* is a deliberate one, which an environment variable enables.

use std::process::Command;

use trellis_verification::simulation::{Counters, FaultClass, Setup, run};
use trellis_verification::workload::seeded::BUG_VARIABLE;

/// The seeds in which the events and the bugs must occur.
const SEEDS_MAX: u64 = 60;
/// The seeds that run even if all events have occurred.
const SEEDS_MIN: u64 = 4;
const CLIENTS_MAX: u32 = 2;
const FAULT_TIME_MAX_S: u64 = 10;

const DATE_EVENTS: &[&str] = &[
    "dates: a clock was years ahead",
    "dates: a clock was years behind",
    "dates: a clock was wrong while another node was down",
    "dates: several clocks were wrong",
    "dates: a node restarted with another date",
    "dates: a lock prevented a deletion",
    "dates: an object did not expire",
    "dates: a noncurrent version did not expire",
    "dates: a locked version was kept",
    "dates: an upload could be completed",
    "dates: a slow PUT succeeded",
    "dates: a key was writable afterwards",
];
const SNAPSHOT_EVENTS: &[&str] = &[
    "snapshots: the node restarted after the snapshot",
    "snapshots: the node restarted without a witness",
    "snapshots: only unaware peers were up",
    "snapshots: the node was rejected",
    "snapshots: a rejected node restarted without a witness",
    "all older layouts were retired",
];

fn assert_runs_pass(setup: fn(u64, usize) -> Setup, nodes: &[usize], events: &[&str]) {
    let counters = Counters::default();
    let missing = || events.iter().find(|event| counters.get(event) == 0);
    let seeds = (1..=SEEDS_MAX).take_while(|seed| *seed <= SEEDS_MIN || missing().is_some());
    for (seed, nodes) in seeds.zip(nodes.iter().cycle()) {
        let mut setup = setup(seed, *nodes);
        (setup.scale.fault_time_max_s, setup.scale.clients_max) = (FAULT_TIME_MAX_S, CLIENTS_MAX);
        let run = run(setup);
        assert!(run.is_good(), "{}\n{}", run.setup, run.violations.join("\n"));
        counters.add_all(&run.counters);
    }
    assert_eq!(missing(), None, "\n{counters}");
}

/// Searches for a run in which nodes with this bug cause a violation with this text.
fn assert_detected(bug: &str, profile: &str, nodes: usize, violation: &str) {
    let is_detected = |seed: u64| {
        let arguments = format!(
            "--profile {profile} --nodes {nodes} --seed {seed} --clients-max {CLIENTS_MAX} \
             --safety-max-s {FAULT_TIME_MAX_S} --no-shrink"
        );
        let mut simulate = Command::new(env!("CARGO_BIN_EXE_simulate"));
        let output = simulate.args(arguments.split(' ')).env(BUG_VARIABLE, bug).output();
        let output = output.unwrap();
        assert_ne!(output.status.code(), Some(2), "{output:?}");
        let report = String::from_utf8_lossy(&output.stdout);
        report
            .lines()
            .any(|line| line.starts_with("FAULT") && line.contains(violation))
    };
    assert!((1..=SEEDS_MAX).any(is_detected), "{bug} was not detected");
}

#[test]
fn wrong_dates_delete_nothing_and_block_no_key() {
    let setup = |seed, nodes| {
        let mut setup = Setup::dates(seed, nodes);
        // The slow PUT lasts for the whole run, so a crash or a disk failure would nearly always end it.
        if seed % 3 == 0 {
            setup.scale.disabled_faults = [FaultClass::Processes, FaultClass::Disks].into();
        }
        setup
    };
    assert_runs_pass(setup, &[3, 1, 3, 5], DATE_EVENTS);
}

#[test]
fn restored_node_is_rejected_permanently() {
    assert_runs_pass(Setup::snapshots, &[3, 3, 3, 5], SNAPSHOT_EVENTS);
}

#[test]
fn restarts_that_hide_a_restore_are_detected() {
    let violation = "a restored node serves, although";
    assert_detected("restart-counts-as-progress", "snapshots", 3, violation);
}

#[test]
fn rejection_that_is_not_durable_is_detected() {
    let violation = "a restored node serves again";
    assert_detected("rejection-not-persisted", "snapshots", 3, violation);
}

#[test]
fn expiry_by_one_clock_is_detected() {
    assert_detected("due-by-own-clock", "dates", 3, "deleted early: Object");
}

#[test]
fn ballots_from_a_wrong_clock_are_detected() {
    assert_detected("stamps-from-own-clock", "dates", 3, "not writable");
}

#[test]
fn objects_dated_by_a_wrong_clock_are_detected() {
    assert_detected("disputed-clock-writes", "dates", 3, "deleted early");
}

#[test]
fn single_node_that_accepts_a_clock_jump_is_detected() {
    assert_detected("forward-jump-accepted", "dates", 1, "deleted early");
}
