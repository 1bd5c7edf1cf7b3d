//! No node deletes a block that it needs, and every unused file disappears or is reported.

use crate::runs::Runs;

/// A short run with a prompt collector, and without faults that would cost time.
const SHORT: &str = "--profile varied --without corruption,layouts --spare links --spare disks --spare clocks \
    --safety-max-s 1 --clients-max 2 --force flush-ms=3 progress-phase=false partitions=2 limits.gc_interval_ms=500 \
    limits.repair_interval_ms=60000 limits.scrub_interval_s=60";
/// One disaster without further damage, whose dead nodes stay down.
const DISASTER: &str = "--profile disasters --nodes 3 --without coding,witness,shards --force disasters=1 \
    lagging-node=false destructions=0 readmission=false prompt-collection=true limits.repair_interval_ms=10000 \
    collection-timeout-ms=60000";

#[test]
fn returning_owner_keeps_the_blocks_of_renamed_objects() {
    let options = format!("--nodes 3 {SHORT} renames=true");
    Runs::forced([&options])
        .assert_pass_with(&["collection: an owner missed renames", "collection: no unused file remained"]);
    Runs::forced([&options]).assert_bug_detected("owner-trusts-mark", &["an owner without a copy or its share"]);
}

#[test]
fn single_node_on_older_rows_keeps_its_newer_blocks() {
    let options = format!("--nodes 1 {SHORT} older-rows=true");
    Runs::forced([&options]).assert_pass_with(&["collection: a single node ran on older rows"]);
    Runs::forced([&options]).assert_bug_detected("scrub-removes-files", &["before the node started on older rows"]);
}

#[test]
fn survivors_free_the_partitions_that_they_had_handed_over() {
    let options = format!("{DISASTER} disaster=expansion fate=destroyed gradual-force=true");
    Runs::forced([&options]).assert_pass_with(&[
        "collection: a former owner finished its handover",
        "operator: a layout was forced",
        "collection: no unused file remained",
    ]);
    Runs::forced([&options]).assert_bug_detected("emptied-partition-retained", &["that no force justifies"]);
}

/// The node that was replaced returns after the force, with all its blocks.
#[test]
fn operator_frees_retained_files() {
    let options = format!("{DISASTER} disaster=interruption fate=returns,destroyed,destroyed copy-time-ms=1");
    Runs::forced([&options, &format!("{options} readmission=true")])
        .assert_pass_with(&["collection: retained files were freed"]);
}
