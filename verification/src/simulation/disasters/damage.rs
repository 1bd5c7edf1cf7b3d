//! Destroys the same data on several nodes at once.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;
use trellis_storage::{CORRUPT_VALUE, Change, SpaceClass, corrupt_key, fragment};

use crate::simulation::World;
use crate::simulation::config::forced::Choice;
use crate::stored;

/// The percentage of the data of one kind that is hit.
const HIT_PERCENT: u32 = 30;
/// The tables of objects, current rows, versions, parts and pages.
const OBJECT_TABLES: &[u8] = b"ocvpm";

/// The data that several nodes lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Destruction {
    /// Copies and fragments of blocks are corrupted or deleted.
    Blocks,
    /// One node loses all its blocks, and the others lose some.
    BlockDisk,
    /// The inline bodies of objects and parts.
    Bodies,
    /// The metadata of objects, parts and pages.
    Metadata,
    /// The values of K2V items.
    Values,
}

/// Selects the data to destroy, with the same result on every node.
struct Targets<'a> {
    world: &'a World,
    hits: BTreeMap<Vec<u8>, bool>,
    /// The percentage of the copies of a target that survive.
    spared_percent: u32,
}

impl Targets<'_> {
    fn hits(&mut self, identity: &[u8]) -> bool {
        let sim = &self.world.sim;
        let is_target = (self.hits.entry(identity.to_vec())).or_insert_with(|| sim.percent(HIT_PERCENT));
        *is_target && !sim.percent(self.spared_percent)
    }
}

/// Destroys up to three kinds of data on all running nodes, except on the `exempt` ones.
pub(super) fn destroy(world: &World, exempt: &[usize]) {
    use Destruction::{BlockDisk, Blocks, Bodies, Metadata, Values};
    let sim = &world.sim;
    let cluster = &world.cluster;
    let mut nodes = world.running_nodes();
    nodes.retain(|node| !exempt.contains(node));
    for _ in 0..sim.choose(Choice::Destructions, sim.below(4)) {
        let destruction = *sim.pick(&[Blocks, BlockDisk, Bodies, Metadata, Values]);
        let destruction = sim.choose(Choice::Destruction, destruction);
        let mut targets = Targets {
            world,
            hits: BTreeMap::new(),
            spared_percent: sim.choose(Choice::SparedPercent, *sim.pick(&[0, 0, 30])),
        };
        let failed_disk = (destruction == BlockDisk).then(|| *sim.pick(&nodes));
        let destroy_on = |&node: &usize| match destruction {
            Blocks | BlockDisk => destroy_blocks(&mut targets, node, failed_disk == Some(node)),
            Bodies => destroy_rows(&mut targets, node, stored::INLINE_BODIES),
            Metadata => destroy_rows(&mut targets, node, stored::ROWS),
            Values => destroy_rows(&mut targets, node, stored::ITEM_VALUES),
        };
        let copies = nodes.iter().map(destroy_on).sum();
        let event = match destruction {
            Blocks | BlockDisk => "disasters: a block or a fragment was destroyed",
            Bodies => "disasters: an inline body was destroyed",
            Metadata => "disasters: the metadata of a row was destroyed",
            Values => "disasters: a K2V value was destroyed",
        };
        cluster.removals().record_disaster();
        world.counters.add(event, copies);
        (world.journal).log_fault(format!("{destruction:?}: the nodes {nodes:?} lose {copies} copies"));
    }
}

/// Returns the number of destroyed files.
fn destroy_blocks(targets: &mut Targets<'_>, node: usize, has_disk_failed: bool) -> usize {
    let world = targets.world;
    let disk = targets.world.cluster.block_disk(node);
    let mut files = disk.names();
    files.retain(|file| has_disk_failed || targets.hits(fragment::common_prefix(file)));
    for &file in &files {
        if has_disk_failed || world.sim.percent(50) {
            disk.lose(file)
        } else {
            world.cluster.corrupt_block(node, file)
        };
    }
    files.len()
}

/// Leaves rows of a table as compaction does if it cannot recover them. Returns their number.
fn destroy_rows(targets: &mut Targets<'_>, node: usize, table: u8) -> usize {
    let cluster = &targets.world.cluster;
    let store = cluster.row_store(node).expect("the node is up");
    let mut rows = store.scan(&[table], &[table + 1], usize::MAX).expect("the store is open").value;
    rows.retain(|(physical, value)| {
        let (_, _, key) = stored::parse(physical).expect("the key has a partition");
        // The current row of a versioned key repeats the body of a version.
        let identity = if table == stored::INLINE_BODIES { &value[..] } else { &key };
        (table == stored::ITEM_VALUES || OBJECT_TABLES.contains(&key[0])) && targets.hits(identity)
    });
    for (key, _) in &rows {
        let change = match table {
            stored::INLINE_BODIES => Change::Remove,
            _ => Change::Put(Bytes::from_static(CORRUPT_VALUE)),
        };
        let batch = vec![(corrupt_key(key), Change::Put(Bytes::new())), (key.clone(), change)];
        let applied = cluster.removals().inject(|| store.apply_within(batch, SpaceClass::Upkeep));
        applied.expect("the disk has space");
    }
    rows.len()
}
