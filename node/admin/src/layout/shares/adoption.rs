//! The warnings about an adoption in a cluster with an erasure code or a witness.
//!
//! Every replica stores the whole row, but less than a copy of its blocks. A single node with a newer row can therefore
//! replace a readable version with one that no nodes can supply.

use std::collections::BTreeSet;

use trellis_spec::layout::{Knowledge, Layout, Partition};
use trellis_spec::quorum::NodeId;

const MANUAL: &str = "\"Return to the backups\" in docs/operate/recovery.md";

/// The risk of an adoption and the way to the versions in the backups, or nothing if no known layout has shares.
///
/// `unusable` are the rejected and the offline nodes. `is_adopted` is whether the adoption has been committed.
pub(in crate::layout) fn warnings(knowledge: &Knowledge, unusable: &BTreeSet<NodeId>, is_adopted: bool) -> Vec<String> {
    // The end of a return to copies is not recorded, so earlier layouts count too.
    let Some(layout) = knowledge.newest_first().find(|layout| layout.has_shares()) else {
        return Vec::new();
    };
    let requirement = match layout.code() {
        Some(code) => format!(
            "With the erasure code {code}, a coded object that was written since a backup needs {} fragments from the \
             other nodes.",
            code.data()
        ),
        None => "The witness has only the metadata of a large object, so one that was written since a backup needs a \
                 copy from another storage node."
            .to_owned(),
    };
    let partitions = layout.block_partitions().count();
    let short =
        (layout.block_partitions()).filter(|partition| !can_supply_blocks(knowledge, *partition, unusable)).count();
    let extent = match short {
        0 if !knowledge.newest().is_some_and(Layout::has_shares) => {
            "This applies only to blocks that have not returned to full copies.".to_owned()
        }
        0 => "The nodes that are neither rejected nor offline suffice, unless they have missed an upload.".to_owned(),
        _ => format!(
            "The nodes that are neither rejected nor offline are too few in {short} of {partitions} partitions."
        ),
    };
    let risk = format!(
        "OVERWRITTEN OBJECTS CAN BECOME UNREADABLE IN EVERY VERSION: the newest metadata wins even if its data is \
         missing, and the blocks from the backups are then deleted. {requirement} {extent}"
    );
    let procedure = if is_adopted {
        format!(
            "Keep the backups. If `trellis repair lost` finally lists objects, you can restore the backups again, and \
             recover without the nodes that were not restored: see {MANUAL}."
        )
    } else {
        format!(
            "To keep the versions in the backups instead, first stop the nodes that were not restored, and keep their \
             directories. Then adopt with --allow-offline, and replace those nodes with `trellis node replace` and \
             `trellis layout force`. The cluster then has no changes from after the backups. For all steps, see {MANUAL}."
        )
    };
    vec![risk, procedure]
}

/// Whether the owners other than `unusable` keep a copy or k fragments. It assesses the oldest active layout, because
/// newer ones may not have their shares yet.
fn can_supply_blocks(knowledge: &Knowledge, partition: Partition, unusable: &BTreeSet<NodeId>) -> bool {
    let oldest = knowledge.layout(knowledge.view(partition).lo);
    oldest.filter(|oldest| oldest.has_shares()).is_none_or(|oldest| {
        let mut owners = oldest.replicas(partition);
        owners.retain(|node| !unusable.contains(node) && !knowledge.lost().contains(node));
        owners.retain(|node| Some(*node) != oldest.witness());
        owners.len() >= oldest.code().map_or(1, |code| code.data().into())
    })
}
