//! Faults that do not end: full disks, dead nodes and rows without an intact copy.

use crate::runs::Runs;

/// Three nodes without any fault. Later assignments replace these.
const BASE: &str = "--profile lasting --nodes 3 --without coding,witness --force small-disks=0 dead-node=false \
    lagging-node=false lost-rows=0 lasting-restart=false lasting-writes=40 lasting-traffic=false";
/// Clients read more than the reserve of a full node through that node.
const READS: &str = "small-disks=1 remedy=delete lasting-writes=160 lasting-target=plain";
/// The short timeouts save CPU time in the runs with a bug. The runs without one must meet them too.
const FULL_AND_DEAD: &str = "small-disks=1 dead-node=true remedy=grow lasting-writes=100 lasting-timeout-ms=15000";
/// The last writes keep one copy, and some lose that too.
const LAST_COPY: &str = "lagging-node=true dead-node=true lost-rows=3 loss=body lasting-timeout-ms=30000";

#[test]
fn full_disks_recover_after_deletions_or_with_more_capacity() {
    let runs = Runs::forced([
        &format!("{BASE} {READS}"),
        &format!("{BASE} {FULL_AND_DEAD} lasting-traffic=true"),
        &format!("{BASE} small-disks=2 remedy=add-nodes lasting-writes=60 lasting-restart=true"),
    ]);
    runs.assert_pass_with(&[
        "lasting: a disk was full",
        "lasting: a write failed",
        "lasting: a node was replaced while another was full",
        "lasting: the operator deleted data",
        "lasting: the operator enlarged disks",
        "lasting: the operator added nodes",
    ]);
}

#[test]
fn codes_free_space_and_hopeless_repairs_cause_little_traffic() {
    let course = |name: &str, nodes: usize| {
        format!(
            "--profile lasting --nodes {nodes} --with coding --without witness --force lasting-traffic=true \
             lasting-course={name}"
        )
    };
    let runs =
        Runs::forced([&course("code-full-cluster", 3), &course("replace-beside-full", 5), &course("force-coded", 4)]);
    runs.assert_pass_with(&[
        "lasting: a full cluster was coded",
        "lasting: coded data was rebuilt beside a full node",
        "lasting: a code returned after a forced layout",
        "lasting: a cluster waited for its operator",
    ]);
}

#[test]
fn operator_adds_a_disk_to_the_full_node_that_stalls_a_migration() {
    let options = "--profile lasting --nodes 3 --with coding --without witness --force lasting-course=faults \
        small-disks=1 dead-node=true remedy=grow lost-rows=0 lasting-restart=false lasting-writes=300 \
        lasting-target=plain lasting-traffic=false";
    Runs::forced([options]).assert_pass_with(&["advice: a disk was added", "advice: a stalled migration finished"]);
}

/// The collector cannot decide about the many objects that a full node has missed, while another replica is dead.
#[test]
fn undecided_versions_cause_little_traffic() {
    let options = "--profile lasting --nodes 4 --without coding,witness --force small-disks=1 dead-node=true remedy=grow \
        lagging-node=false lost-rows=0 lasting-restart=false lasting-writes=300 lasting-traffic=true";
    Runs::regression(1, options).assert_pass_with(&["lasting: a cluster waited for its operator"]);
}

#[test]
fn lost_rows_do_not_stop_the_others() {
    let runs = Runs::forced([
        &format!("{BASE} {LAST_COPY}"),
        &format!("{BASE} {LAST_COPY} loss=metadata"),
        &format!("{} lost-rows=3 loss=body", BASE.replace("--nodes 3", "--nodes 4")),
    ]);
    runs.assert_pass_with(&[
        "lasting: a body was lost",
        "lasting: metadata was lost",
        "lasting: a read of a lost row failed",
        "lasting: a lost row was deleted",
        "lasting: a bucket was split",
    ]);
}

#[test]
fn reads_that_use_up_the_reserve_are_detected() {
    let runs = Runs::forced([&format!("{BASE} {READS}")]);
    runs.assert_bug_detected("write-backs-use-reserve", &["used up the reserve"]);
}

#[test]
fn full_replica_that_blocks_a_sync_is_detected() {
    let runs = Runs::forced([&format!("{BASE} {FULL_AND_DEAD}")]);
    runs.assert_bug_detected("full-replica-blocks-sync", &["does not regain", "writes do not resume"]);
}

#[test]
fn sync_that_stops_at_a_failing_row_is_detected() {
    let runs = Runs::forced([&format!("{BASE} {LAST_COPY} lasting-target=plain")]);
    runs.assert_bug_detected("sync-stops-at-first-row", &["does not regain"]);
}

#[test]
fn loss_that_is_never_declared_is_detected() {
    let runs = Runs::forced([&format!("{BASE} {LAST_COPY}")]);
    runs.assert_bug_detected("loss-never-declared", &["a transition does not finish"]);
}
