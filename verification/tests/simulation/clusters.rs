//! The ordinary workload on simulated nodes: runs that must pass, regression seeds, and injected bugs that must be
//! detected.
//!
//! `trellis_verification::simulation` describes the runs and their profiles.

use std::collections::BTreeSet;

use trellis_verification::history::{Action, Outcome};
use trellis_verification::simulation::{Counters, run, shrink};

use crate::runs::{ANY_VIOLATION, CHEAP, Runs, assert_deterministic, passing_run, require};

/// The events that runs with crashes and disk faults must cover.
const CRASH_EVENTS: &[&str] = &[
    "a node crashed during a client's request",
    "all nodes crashed",
    "a condition failed because an object existed",
    "a condition failed because no object existed",
    "a condition failed because the ETag differed",
    "a conditional write ended in a conflict",
    "a row was settled",
    "an unconditional write found a newer stamp",
    "a closed gate rejected an object",
    "a bucket was deleted",
    "a bucket was not empty",
    "a disk failed to write",
    "a replica's disk was full",
    "the completion of an upload was requested",
    "an upload of several parts was completed",
    "a part replaced another",
    "an uploaded part was left out of the completion",
    "an invalid completion was rejected",
    "a copy referred to a block",
];
/// The events that runs with network faults must cover.
const LINK_EVENTS: &[&str] = &[
    "a link was cut in one direction",
    "a client abandoned a request",
    "a retried conditional write succeeded",
    "a read wrote back",
];
/// The events that runs with tombstone purges must cover.
const PURGE_EVENTS: &[&str] = &[
    "a tombstone was purged everywhere",
    "a tombstone was copied to a replica without it",
    "an old promise was settled",
];
/// The events that runs with layout changes must cover.
const LAYOUT_EVENTS: &[&str] = &[
    "a layout was elected",
    "a layout lost its election",
    "an operator requested repairs",
    "a layout was elected during a transition",
    "a view was older than a replica's",
    "all older layouts were retired",
    "a replica did not know its purge watermark yet",
];
/// The events that runs with layout changes and crashes must cover.
const LAYOUT_CRASH_EVENTS: &[&str] =
    &["a transition had finished while a node was down", "a node crashed during a layout transition"];
/// The events that runs with damaged files must cover.
const DECAY_EVENTS: &[&str] = &[
    "a bit was flipped in a log",
    "a sector was overwritten in a log",
    "a segment was truncated",
    "a segment was lost",
    "an index file was damaged",
    "the list of segments was damaged",
    "a block file was damaged",
    "a node started with corrupt rows",
    "a node did not start on a damaged log",
    "all older layouts were retired",
];
/// The events that runs with shards must cover.
const SHARD_EVENTS: &[&str] = &[
    "shards: a split finished",
    "shards: a merge finished",
    "shards: a layout was elected during a move",
    "shards: a node crashed during a move",
    "shards: a node was cut off during a move",
    "shards: all moves finished, and the usage was exact",
    "a shard map was older than a replica's fence",
    "versions: all rows and blocks were reclaimed",
];

/// The start of a violation that the history checker reports.
const NOT_LINEARIZABLE: &str = "Linearizability is violated";

/// The ordinary clients with a fixed layout, correct clocks and healthy disks.
const PLAIN: &str = "--profile varied --spare clocks --spare disks --spare layouts";
/// All nodes crash every few hundred milliseconds, while clients contend for two keys.
const FREQUENT_CRASHES: &str = "--spare links --keys-max 2 --force partitions=2 clients=6 think-time-ms=20 \
    fault-gap-ms=200 downtime-ms=50 crash-all=true crash-at-poll=false";
/// Busy clients, and no faults that could explain a wrong response.
const NO_FAULTS: &str = "--spare links --spare processes --force partitions=1 clients=4 think-time-ms=20 keys=4";
/// Layout changes on five nodes, with three replicas.
const LAYOUTS: &str = "--profile varied --nodes 5 --spare clocks --spare disks --spare links --force partitions=2 \
    replicas=3 layout-replicas=3 clients=4 keys=2 key-period-ms=1000 flush-ms=30 limits.sync_retry_delay_ms=50";
/// Tombstones are purged within seconds.
const FAST_PURGES: &str = "--force limits.tombstone_age_s=1 limits.gc_interval_ms=500";

/// In this seed, the garbage collector ran a Paxos round on a row with a higher ballot than a client's write. That
/// write then reported a conflict without any competing client.
#[test]
fn background_work_does_not_conflict_with_conditional_writes() {
    Runs::regression(183_323_806, "--profile varied --nodes 3").assert_pass_with(&["a row was settled"]);
}

fn assert_many_keys_are_listed(runs: Runs) {
    let counters = Counters::default();
    runs.until(|setup| {
        let run = passing_run(setup);
        let acknowledged = run.history.iter().filter(|operation| operation.outcome == Outcome::Done);
        let written = acknowledged.filter_map(|operation| match &operation.action {
            Action::Put { key, .. } => Some(key),
            Action::Get { .. } | Action::Delete { .. } | Action::List { .. } => None,
        });
        assert!(written.collect::<BTreeSet<_>>().len() > 500, "{}", run.setup);
        counters.add_all(&run.counters);
        let is_covered = counters.get("a listing had another page") > 100 && counters.get("a layout was elected") > 1;
        require(is_covered, &format!("too few pages or layouts\n{counters}"))
    });
}

#[test]
fn clusters_satisfy_their_claims_under_crashes_and_disk_faults() {
    let options = format!(
        "--profile varied --nodes 3 --safety-max-s 10 --without corruption --spare links --spare layouts {CHEAP} \
         --force clock-skew=small partitions=2 clients=6 keys=2 think-time-ms=60 flush-ms=30 fault-gap-ms=1200 \
         downtime-ms=300 crash-all=true,false disk-fault=full,failed-write free-bytes=0"
    );
    Runs::forced([&options]).assert_pass_with(CRASH_EVENTS);
}

#[test]
fn clusters_satisfy_their_claims_under_network_faults() {
    let options = format!(
        "{PLAIN} --nodes 3 --safety-max-s 10 --spare processes {CHEAP} partitions=1 clients=6 keys=7 \
         key-period-ms=4000 think-time-ms=60 read-before-match=true fault-gap-ms=50 \
         link-fault=one-way,one-way,unreliable,isolation link-fault-ms=100,100,500,2500 \
         limits.request_deadline_ms=150 limits.scan_deadline_ms=150 limits.block_deadline_ms=150"
    );
    Runs::forced([&options]).assert_pass_with(LINK_EVENTS);
}

#[test]
fn rows_that_an_isolated_node_leaves_behind_are_purged() {
    // Clients soon move on to other keys, so no later write replaces a promise or a tombstone.
    let options = format!(
        "{PLAIN} --nodes 3 --safety-max-s 5 --spare processes {CHEAP} {FAST_PURGES} partitions=1 clients=6 keys=7 \
         key-period-ms=200 think-time-ms=60 flush-ms=30 fault-gap-ms=50 link-fault=isolation link-fault-ms=1000 \
         limits.request_deadline_ms=300 limits.scan_deadline_ms=150 limits.block_deadline_ms=150"
    );
    Runs::forced([&options]).assert_pass_with(PURGE_EVENTS);
}

#[test]
fn clusters_satisfy_their_claims_under_rapid_layout_changes() {
    let options = format!(
        "--safety-max-s 5 --spare processes {CHEAP} {LAYOUTS} {FAST_PURGES} think-time-ms=80 layout-gap-ms=50 \
         rival-layout=true,false operator-repairs=true,false,false,false"
    );
    Runs::forced([&options]).assert_pass_with(LAYOUT_EVENTS);
}

#[test]
fn clusters_satisfy_their_claims_when_nodes_crash_during_layout_changes() {
    let options = format!(
        "--safety-max-s 8 {CHEAP} {LAYOUTS} think-time-ms=200 layout-gap-ms=300 rival-layout=false \
         layout-moment=any,node-down crash-moment=transition,any,any,any,any,any crash-all=false crash-at-poll=false \
         fault-gap-ms=20 downtime-ms=3000"
    );
    Runs::forced([&options]).assert_pass_with(LAYOUT_CRASH_EVENTS);
}

#[test]
fn single_node_satisfies_its_claims_under_large_clock_errors() {
    let options = "--profile varied --nodes 1 --safety-max-s 6 --force clock-skew=large fault-gap-ms=500 \
        downtime-ms=300 limits.scrub_interval_s=60 limits.repair_interval_ms=60000 limits.gc_interval_ms=60000";
    Runs::forced([options]).assert_pass_with(&["a node crashed", "a clock jumped"]);
}

#[test]
fn damaged_files_of_one_node_lose_nothing_and_full_redundancy_returns() {
    let options = format!(
        "--profile decay --nodes 3 --safety-max-s 15 --spare links --spare clocks --spare processes {CHEAP} \
         --force partitions=2 clients=3 think-time-ms=100 fault-gap-ms=200 limits.scrub_interval_s=2 \
         decay-target=block,log-bit,index,rows,segment-list,rows,log-end,segment,log-sector"
    );
    Runs::forced([&options]).assert_pass_with(DECAY_EVENTS);
}

#[test]
fn thousands_of_keys_are_listed_while_layouts_move_them() {
    let options = format!(
        "--profile plenty --nodes 3 --keys-max 1000 --safety-max-s 4 --spare clocks --spare disks --spare processes \
         {CHEAP} --force partitions=2 clients=4 think-time-ms=50 layout-gap-ms=1000 link-fault-ms=200 \
         limits.scan_max_rows=100"
    );
    assert_many_keys_are_listed(Runs::forced([&options]));
}

#[test]
fn shards_are_split_and_merged_under_faults_without_losing_a_write() {
    let options = format!(
        "--profile shards --nodes 4 --with versions,layouts --without lifecycle,corruption --spare clocks \
         --spare disks --safety-max-s 8 --clients-max 2 {CHEAP} --force pace=varied partitions=4 think-time-ms=100 \
         fault-gap-ms=1500 downtime-ms=200 crash-all=false crash-at-poll=false crash-moment=move link-fault=isolation \
         link-fault-ms=200 link-fault-moment=move layout-moment=move layout-gap-ms=3000 limits.gc_interval_ms=1000 \
         limits.shard_interval_ms=250 limits.sync_retry_delay_ms=50"
    );
    Runs::forced([&options]).assert_pass_with(SHARD_EVENTS);
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for nodes in [1, 3] {
        assert_deterministic(&format!(
            "--profile varied --nodes {nodes} --safety-max-s 3 --clients-max 3 --force clock-skew=small partitions=4 \
             think-time-ms=100 fault-gap-ms=700 layout-gap-ms=2000"
        ));
    }
}

#[test]
fn acknowledgement_before_durability_is_detected() {
    let options = format!("{PLAIN} --nodes 3 --sabotage eager-writes --safety-max-s 2 {CHEAP} {FREQUENT_CRASHES}");
    Runs::forced([&options]).assert_sabotage_detected(NOT_LINEARIZABLE);
}

#[test]
fn reads_of_non_durable_rows_are_detected() {
    // This uses one node. With three, two would have to return the row and then lose it before it is rewritten, which
    // is rare.
    let options =
        format!("{PLAIN} --nodes 1 --sabotage dirty-reads --safety-max-s 10 {CHEAP} {FREQUENT_CRASHES} flush-ms=300");
    Runs::forced([&options]).assert_sabotage_detected(NOT_LINEARIZABLE);
}

#[test]
fn lost_rows_are_detected_on_one_node() {
    let options = format!("{PLAIN} --nodes 1 --sabotage lost-batches --safety-max-s 3 {CHEAP} {NO_FAULTS}");
    Runs::forced([&options]).assert_sabotage_detected(NOT_LINEARIZABLE);
}

#[test]
fn lost_rows_are_detected_on_three_nodes() {
    // Other replicas usually hide the loss from clients, but the `storm` profile also inspects the disks.
    let options = format!(
        "--profile storm --nodes 3 --sabotage lost-batches --safety-max-s 2 --spare processes --spare layouts {CHEAP} \
         --force sabotage-one-in=15 replicas=3 partitions=1 clients=6 keys=3 think-time-ms=40 burst=isolation \
         limits.request_deadline_ms=100"
    );
    Runs::forced([&options]).assert_sabotage_detected("the oldest active one");
}

#[test]
fn stale_row_reads_are_detected() {
    let options = format!(
        "{PLAIN} --nodes 3 --sabotage old-copies --safety-max-s 2 {CHEAP} {NO_FAULTS} replicas=3 sabotage-one-in=4"
    );
    Runs::forced([&options]).assert_sabotage_detected(NOT_LINEARIZABLE);
}

#[test]
fn repeated_writes_are_detected() {
    let options = format!(
        "{PLAIN} --nodes 3 --sabotage false-rejections --safety-max-s 3 --spare links --spare processes {CHEAP} \
         --force partitions=1 replicas=3 clients=6 keys=1 think-time-ms=2"
    );
    Runs::forced([&options]).assert_sabotage_detected(NOT_LINEARIZABLE);
}

#[test]
fn empty_pulls_by_a_new_owner_are_detected() {
    let options = format!(
        "--profile varied --nodes 3 --sabotage empty-pulls --safety-max-s 2 --spare clocks --spare disks {CHEAP} \
         {NO_FAULTS} think-time-ms=60 replicas=1 layout-replicas=1 layout-gap-ms=500"
    );
    Runs::forced([&options]).assert_sabotage_detected(NOT_LINEARIZABLE);
}

#[test]
fn premature_tombstone_purges_are_detected() {
    // Nothing is purged when clocks are too far apart.
    let options = format!(
        "{PLAIN} --nodes 3 --sabotage false-reports --safety-max-s 8 --spare processes {CHEAP} {FAST_PURGES} \
         partitions=1 clients=6 keys=7 think-time-ms=70 link-fault=isolation link-fault-ms=300 fault-gap-ms=400 \
         limits.request_deadline_ms=60 limits.gc_interval_ms=1000 limits.scan_max_rows=1000 \
         limits.scan_max_bytes=500000 limits.block_bytes=4096"
    );
    Runs::forced([&options]).assert_sabotage_detected("a deleted object reappeared");
}

#[test]
fn failing_run_is_shrunk() {
    // Shrinking needs several runs for each reduction, so the initial scale is small.
    let options = format!(
        "{PLAIN} --nodes 1 --sabotage old-copies --safety-max-s 2 --clients-max 2 --keys-max 1 {CHEAP} {NO_FAULTS} \
         sabotage-one-in=10"
    );
    let (scale, smaller) = Runs::forced([&options]).until(|setup| {
        let failed = run(setup);
        require(!failed.is_good(), "the sabotage was not detected")?;
        let smaller = shrink(&failed).ok_or("no smaller run exposes this bug")?;
        Ok((failed.setup.scale, smaller))
    });
    let reduced = &smaller.setup.scale;
    assert!(reduced.clients_max < scale.clients_max || reduced.fault_time_max_s < scale.fault_time_max_s);
    assert!(!smaller.is_good());
    assert_eq!(run(smaller.setup.clone()).violations, smaller.violations);
}

mod extended {
    use super::*;

    const SEEDS_MAX: usize = 80;

    #[test]
    #[ignore = "extended"]
    fn unforced_runs_satisfy_their_claims_and_recover() {
        let runs = Runs::search(&["--profile varied"], 2 * SEEDS_MAX).at_least(16);
        runs.assert_pass_with(&[CRASH_EVENTS, LINK_EVENTS, PURGE_EVENTS, LAYOUT_EVENTS, LAYOUT_CRASH_EVENTS].concat());
    }

    #[test]
    #[ignore = "extended"]
    fn unforced_damage_loses_nothing() {
        let options = [3, 3, 5].map(|nodes| format!("--profile decay --nodes {nodes}"));
        Runs::search(&options.each_ref().map(String::as_str), SEEDS_MAX).assert_pass_with(DECAY_EVENTS);
    }

    #[test]
    #[ignore = "extended"]
    fn unforced_runs_list_thousands_of_keys() {
        assert_many_keys_are_listed(Runs::search(&["--profile plenty --nodes 3"], SEEDS_MAX).at_least(2));
    }

    #[test]
    #[ignore = "extended"]
    fn unforced_shard_moves_lose_nothing() {
        let options = "--profile shards --nodes 4 --safety-max-s 8 --clients-max 4";
        Runs::search(&[options], SEEDS_MAX).at_least(2).assert_pass_with(SHARD_EVENTS);
    }

    #[test]
    #[ignore = "extended"]
    fn unforced_runs_detect_each_sabotage() {
        let only_crashes = format!("{PLAIN} --spare links --keys-max 2");
        let fewer_faults = "--profile varied --spare clocks --spare disks";
        for (sabotage, nodes, options) in [
            ("eager-writes", 3, fewer_faults),
            ("dirty-reads", 1, &only_crashes),
            ("lost-batches", 1, &only_crashes),
            ("lost-batches", 3, "--profile storm"),
            ("old-copies", 3, "--profile varied"),
            ("empty-pulls", 3, "--profile varied"),
            ("false-reports", 3, fewer_faults),
        ] {
            let options = format!("{options} --nodes {nodes} --sabotage {sabotage}");
            Runs::search(&[&options], SEEDS_MAX).assert_sabotage_detected(ANY_VIOLATION);
        }
    }
}
