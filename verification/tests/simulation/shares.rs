//! Erasure codes and witnesses: conversion under load and faults, changes of the code, and lasting faults.

use trellis_model::trace::replay;
use trellis_verification::simulation::{Counters, run_recorded};

use crate::runs::{Runs, assert_good, require_events};

/// Short runs of the ordinary clients, with pauses in which blocks can be converted.
const SHORT: &str = "--profile varied --safety-max-s 8 --clients-max 2 --spare clocks --force flush-ms=3 partitions=2 \
    think-time-ms=400 fault-gap-ms=3000 downtime-ms=300 link-fault-ms=300 progress-phase=false replicas=3 \
    limits.gc_interval_ms=500 limits.repair_interval_ms=10000 limits.scrub_interval_s=10";
const CHANGES_OF_CODE: &str =
    "--nodes 4 --with coding --spare disks --force code=2+1 layout-scheme=2+2,2+1 layout-gap-ms=4000";
const CODING_EVENTS: &[&str] = &[
    "coding: a copy was trimmed under load",
    "coding: a bucket was set to copies",
    "coding: a copy was rebuilt",
    "coding: a fragment was damaged",
    "shares: the code changed together with the owners",
    "shares: an archived object was copied",
    "shares: all pieces of dead blocks were deleted",
];
const WITNESS_EVENTS: &[&str] = &["witness: a block was trimmed"];

#[test]
fn coded_blocks_survive_damage_and_a_change_of_code_and_their_traces_replay() {
    let runs = Runs::forced([
        &format!(
            "{SHORT} damage=decay decay-target=block fault-gap-ms=500 bucket-coded=true --nodes 3 \
             --with coding,corruption --spare layouts --spare processes --spare links"
        ),
        &format!("{SHORT} {CHANGES_OF_CODE} bucket-coded=true,false"),
    ]);
    let counters = Counters::default();
    runs.until(|setup| {
        let (run, traces) = run_recorded(setup);
        assert_good(&run);
        let report = replay(traces);
        assert!(report.is_good(), "{report}");
        counters.add_all(&run.counters);
        require_events(&counters, CODING_EVENTS)
    });
}

#[test]
fn cluster_with_a_witness_survives_a_lost_machine() {
    let options = format!("{SHORT} --nodes 3 --with witness,forced-layouts --without layouts,corruption");
    Runs::forced([&options]).assert_pass_with(WITNESS_EVENTS);
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "extended"]
    fn unforced_codes_and_witnesses_lose_nothing() {
        let runs = Runs::search(&["--profile coding --safety-max-s 10 --clients-max 3"], 60);
        runs.assert_pass_with(&[CODING_EVENTS, WITNESS_EVENTS].concat());
    }

    #[test]
    #[ignore = "extended"]
    fn seeded_bugs_in_the_rules_of_shares_are_detected() {
        let options = format!("{SHORT} {CHANGES_OF_CODE} bucket-coded=true");
        for (bug, violation) in [
            ("sync-accepts-any-fragment", "cannot decode"),
            ("retire-on-majority", "cannot decode"),
            ("share-votes-as-copy", "has no copy"),
            ("shares-for-copies-bucket", "has no copy"),
            ("delete-keeps-fragments", "a dead block remains"),
        ] {
            Runs::search(&[&options], 60).assert_bug_detected(bug, &[violation]);
        }
    }

    #[test]
    #[ignore = "extended"]
    fn shares_are_restored_after_lasting_faults() {
        let options = ["coding --without witness", "witness --without coding"];
        let options = options.map(|features| format!("--profile lasting --with {features}"));
        let runs = Runs::search(&options.each_ref().map(String::as_str), 20).at_least(4);
        runs.assert_pass_with(&["lasting: a disk was full", "lasting: a body was lost"]);
    }

    #[test]
    #[ignore = "extended"]
    fn code_changes_while_a_dead_node_is_replaced_beside_a_full_one() {
        let options = "--profile lasting --nodes 6 --with coding --without witness --force code=4+2,3+2 dead-node=true \
            small-disks=1 remedy=grow lasting-writes=100";
        Runs::forced([options])
            .assert_pass_with(&["lasting: a disk was full", "lasting: the code changed with the nodes"]);
    }
}
