//! Faults beyond the tolerance, after which no node may remove the last copy of what is left.

use crate::runs::Runs;

/// One disaster, whose dead nodes return after the migration. Later assignments replace these.
const ONE_DISASTER: &str = "--force disasters=1 fate=returns lagging-node=false destructions=0 readmission=false";
const COPIES: &str = "--profile disasters --nodes 3 --without coding,witness,shards";
const WITNESS: &str = "--profile disasters --nodes 3 --with witness --without coding,shards";
const CODED: &str = "--profile disasters --nodes 4 --with coding --without witness,shards";

#[test]
fn operator_replaces_forces_and_adopts() {
    let runs = Runs::forced([
        &format!("{CODED} {ONE_DISASTER} disaster=death"),
        &format!("{COPIES} {ONE_DISASTER} disaster=majority"),
        &format!("{WITNESS} {ONE_DISASTER} disaster=restore"),
    ]);
    runs.assert_pass_with(&[
        "operator: a node was replaced",
        "operator: a layout was forced",
        "operator: restored nodes were adopted",
        "disasters: a removed node returned",
        "disasters: a read returned data",
        "removals: a row was checked",
        "removals: the last copy of a block was checked",
    ]);
}

/// A node dies and is replaced. All owners then lose some data, of which the returning node has the last copies.
fn replaced_node_returns(destruction: &str) -> String {
    format!(
        "{COPIES} {ONE_DISASTER} disaster=death destructions=1 destruction={destruction} destruction-phase=after \
         spared-percent=0"
    )
}

#[test]
fn returning_node_keeps_the_last_copies_of_blocks() {
    Runs::forced([&replaced_node_returns("blocks")]).assert_pass_with(&[
        "disasters: a block or a fragment was destroyed",
        "disasters: a removed node returned",
        "removals: a block or a fragment was checked",
    ]);
}

#[test]
fn returning_node_keeps_the_last_copies_of_rows() {
    let [bodies, metadata, values] = ["bodies", "metadata", "values"].map(replaced_node_returns);
    Runs::forced([&values, &metadata, &bodies]).assert_pass_with(&[
        "disasters: an inline body was destroyed",
        "disasters: the metadata of a row was destroyed",
        "disasters: a K2V value was destroyed",
        "disasters: a removed node returned",
    ]);
}

#[test]
fn blocks_that_are_dropped_on_an_announcement_are_detected() {
    let runs = Runs::forced([&replaced_node_returns("blocks")]);
    runs.assert_bug_detected("blocks-dropped-on-announcement", &["the last intact copy of a block"]);
}

/// The returning node knows only the dead versions from before the renames, and the owners have lost their blocks.
#[test]
fn dead_version_does_not_release_the_block_of_a_renamed_object() {
    let options = format!(
        "{} disaster-request=rename disaster-requests=12 prompt-collection=true late-return=true \
         operator-repairs=false limits.gc_interval_ms=100",
        replaced_node_returns("blocks")
    );
    Runs::forced([&options])
        .assert_pass_with(&["disasters: an object was renamed", "disasters: a version was deleted"]);
    Runs::forced([&options]).assert_bug_detected("former-owner-trusts-mark", &["which the owners' rows name"]);
}

/// The new node has no rows when its sources die. The node that it has replaced then returns, and gets a role again.
#[test]
fn lost_row_does_not_release_the_block_of_a_former_owner() {
    let options = format!(
        "{COPIES} {ONE_DISASTER} disaster=interruption fate=returns,destroyed,destroyed copy-time-ms=1 \
         prompt-collection=true readmission=true"
    );
    Runs::forced([&options]).assert_pass_with(&["operator: a former member was readmitted"]);
    Runs::forced([&options]).assert_bug_detected("force-retains-nothing", &["when a layout was forced"]);
}

#[test]
fn migration_that_stalls_despite_the_advice_is_detected() {
    let options = format!(
        "{COPIES} {ONE_DISASTER} disaster=death fate=destroyed destructions=1 destruction=bodies \
         destruction-phase=before spared-percent=0"
    );
    Runs::forced([&options]).assert_bug_detected("loss-never-declared", &["a migration stalls"]);
}

#[test]
fn only_survivor_gives_up_its_corrupt_rows() {
    let options = format!(
        "{COPIES} {ONE_DISASTER} disaster=majority fate=destroyed gradual-force=true destructions=3 \
         destruction=metadata destruction-phase=before spared-percent=0"
    );
    Runs::forced([&options]).assert_pass_with(&["disasters: the metadata of a row was destroyed"]);
}

#[test]
fn rows_that_are_dropped_on_an_announcement_are_detected() {
    for (destruction, violation) in [
        ("bodies", "which the owners' rows name"),
        ("metadata", "whose metadata the owners have lost"),
        ("values", "the last intact copy of a K2V value"),
    ] {
        let runs = Runs::forced([&replaced_node_returns(destruction)]);
        runs.assert_bug_detected("rows-dropped-on-announcement", &[violation]);
    }
}

#[test]
fn status_stays_true_while_a_disk_is_rebuilt_or_missing() {
    let runs = Runs::forced([
        &format!("{CODED} {ONE_DISASTER} disaster=rebuild"),
        &format!("{COPIES} {ONE_DISASTER} disaster=unmount"),
    ]);
    runs.assert_pass_with(&[
        "disasters: a block disk was replaced",
        "advice: a disk was mounted",
        "status: a healthy verdict was checked",
        "status: a stated tolerance was checked",
    ]);
}

#[test]
fn status_that_ignores_a_rebuild_is_detected() {
    let runs = Runs::forced([&format!("{COPIES} {ONE_DISASTER} disaster=rebuild")]);
    runs.assert_bug_detected("full-unseen", &["reports a healthy cluster, but", "can fail, but"]);
}

#[test]
fn operator_follows_the_advice_and_destroys_nothing_recoverable() {
    let blocks = replaced_node_returns("blocks");
    let runs = Runs::forced([
        &format!("{COPIES} {ONE_DISASTER} disaster=death"),
        &format!("{blocks} fate=destroyed"),
        &format!("{blocks} fate=stopped"),
    ]);
    runs.assert_pass_with(&[
        "advice: a node was replaced",
        "advice: a removed node was erased",
        "advice: a lost object was deleted",
        "advice: a lost version was deleted",
    ]);
}
