//! Faults beyond the tolerance, after which no node may remove the last copy of what is left.

use crate::runs::Runs;

/// One disaster, whose dead nodes return after the migration. Later assignments replace these.
const ONE_DISASTER: &str = "--force disasters=1 fate=returns lagging-node=false destructions=0";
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
        "disasters: a node was replaced",
        "disasters: a layout was forced",
        "disasters: restored nodes were adopted",
        "disasters: a removed node returned",
        "disasters: a read returned data",
        "removals: a row was checked",
        "removals: the last copy of a block was checked",
    ]);
}
