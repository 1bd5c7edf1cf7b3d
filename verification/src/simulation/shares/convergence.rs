//! Checks that each owner of a live block ends with exactly its share or a copy (claim E4).
//!
//! The check covers the blocks that the rows of objects and versions list directly.
//!
//! It therefore omits the blocks of multipart uploads. A block with dead references may have extra pieces.

use std::collections::{BTreeMap, BTreeSet};

use trellis_cluster::decode;
use trellis_cluster::wire::is_coded;
use trellis_s3api::bucket::BucketInfo;
use trellis_spec::layout::Layout;
use trellis_spec::register::Cell;
use trellis_spec::row::{Address, BlockName, BucketId, Row, RowKey, VersionId};
use trellis_spec::shard::shard_of_row;
use trellis_spec::share::{Pieces, REFERENCES_MAX, Share};

use crate::allowances::Allowance;
use crate::simulation::World;
use crate::simulation::faults::relayout::newest_layout;
use crate::simulation::inspection::disks::{nodes_of, object_of};
use crate::simulation::inspection::location::{current_map, is_unrouted};
use crate::simulation::inspection::pieces::{pieces, references};
use crate::stored;

/// The first byte of the key of the row with a copy of a key's current version.
const CURRENT_ROW: u8 = b'c';

/// The live versions that use a block.
#[derive(Default)]
struct Users {
    versions: BTreeSet<VersionId>,
    /// Whether one of them is in a bucket that is not coded.
    needs_copies: bool,
    /// The key of one of their rows.
    row: RowKey,
}

/// Describes an owner that has more or less than it needs of a block in these buckets. All nodes must be up.
pub(crate) fn check(world: &World, buckets: &[BucketInfo]) -> Result<(), String> {
    let (layout, _) = newest_layout(world);
    let mut referenced = BTreeMap::<_, BTreeSet<_>>::new();
    for node in 0..world.cluster.len() {
        for reference in references(world, node) {
            referenced.entry((node, reference.block)).or_default().insert(reference.version);
        }
    }
    let mut converted = 0;
    for (block, users) in live_blocks(world, &layout, buckets) {
        let partition = layout.block_partition_of(&block.0);
        let owners = nodes_of(world, &layout, partition);
        // A dead reference delays the conversion until it is collected.
        let mut stored_versions = owners.iter().filter_map(|node| referenced.get(&(*node, block)));
        let is_due =
            users.versions.len() <= REFERENCES_MAX && stored_versions.all(|stored| stored.is_subset(&users.versions));
        for &node in &owners {
            let share = layout.share(world.cluster.id(node), partition);
            let needed = share.expect("the node is an owner").needed(!users.needs_copies);
            let found = pieces(world, node, block);
            if !found.covers(needed) || is_due && found != Pieces::from(needed) {
                let all = Vec::from_iter(owners.iter().map(|owner| (owner, pieces(world, *owner, block))));
                let row = users.row.escape_ascii();
                let version = layout.version.0;
                return Err(format!(
                    "node {node} needs {needed:?} of block {block} of row {row}, and the owners in layout {version} \
                     have {all:?}"
                ));
            }
            converted += usize::from(is_due && needed != Share::Copy);
            (world.counters).allow_if(found != Pieces::from(needed), Allowance::DelayedConversion);
        }
    }
    world.counters.add("shares: an owner had exactly its share", converted);
    Ok(())
}

fn live_blocks(world: &World, layout: &Layout, buckets: &[BucketInfo]) -> BTreeMap<BlockName, Users> {
    let nodes = 0..world.cluster.len();
    let rows = Vec::from_iter(nodes.filter_map(|node| owned_rows(world, layout, node)).flatten());
    let mut blocks = BTreeMap::<_, Users>::new();
    for bucket in buckets {
        let address = Address::bucket(BucketId(bucket.id.0));
        let maps = [current_map(world, bucket)];
        let copies = rows.iter().filter(|(key, _)| *key == address.key);
        let newest = (copies.filter_map(|(_, cell)| cell.accepted.as_ref())).max_by_key(|accepted| accepted.ballot);
        let Some(bucket_row) = newest.and_then(|accepted| accepted.content.live()) else {
            continue;
        };
        // A current row only repeats a version's row, and can outlast a dead version until its key is read.
        for (key, cell) in rows.iter().filter(|(key, _)| key.first() != Some(&CURRENT_ROW)) {
            let object = object_of(cell).filter(|_| shard_of_row(key).is_some() && !is_unrouted(&maps, key));
            let Some(object) = object else { continue };
            for block in stored::blocks_of(cell) {
                let users = blocks.entry(block.name).or_default();
                users.versions.insert(object.body_owner());
                users.needs_copies |= !is_coded(bucket_row);
                users.row.clone_from(key);
            }
        }
    }
    blocks
}

/// The readable rows in the partitions that a node owns.
fn owned_rows(world: &World, layout: &Layout, node: usize) -> Option<Vec<(RowKey, Cell<Row>)>> {
    let id = world.cluster.id(node);
    let knowledge = world.cluster.layouts(node)?.knowledge();
    let scanned = (world.cluster.row_store(node)?).scan(&[stored::ROWS], &[stored::ROWS + 1], usize::MAX);
    let rows = scanned.ok()?.value.into_iter().filter_map(|(key, value)| {
        let (partition, entered, row) = stored::parse(&key)?;
        let is_owned = layout.holds(id, partition) && knowledge.entered(id, partition) == Some(entered);
        is_owned.then_some((row, decode(&value).ok()?))
    });
    Some(rows.collect())
}
