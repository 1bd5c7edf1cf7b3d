//! Repeatedly and permanently corrupts, truncates and deletes the files of one node.
//!
//! Three replicas tolerate this on one node. The node must either repair itself from its peers or stop serving. If it
//! stops, a new machine [replaces](super::replacement) it, as an operator would arrange.

use std::time::Duration;

use serde::Deserialize;
use trellis_storage::{FileDamage, Flush, MemoryRows, Rows, StoreFile};

use super::relayout;
use super::replacement::{self, VICTIM};
use crate::simulation::backup::LAYOUTS;
use crate::simulation::config::forced::Choice;
use crate::simulation::inspection::pieces::count_damage;
use crate::simulation::records::outages::Impairment;
use crate::simulation::{Feature, World};

/// The longest that the node runs on a damaged file before it is restarted.
const RUNNING_MAX: Duration = Duration::from_secs(3);

/// The most sectors that are tried for [`Target::Rows`].
const SECTORS_TRIED_MAX: usize = 50;

/// The kinds of damage, repeated by weight. Flipped bits are the most frequent, because a node survives them and they
/// accumulate.
const DAMAGES: [FileDamage; 8] = [
    FileDamage::FlipBit,
    FileDamage::FlipBit,
    FileDamage::FlipBit,
    FileDamage::FlipBit,
    FileDamage::OverwriteSector,
    FileDamage::OverwriteSector,
    FileDamage::Truncate,
    FileDamage::Remove,
];
const FILES: [StoreFile; 5] = [StoreFile::Log, StoreFile::Log, StoreFile::Log, StoreFile::Index, StoreFile::Note];

/// Damage that a setup can force.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Target {
    Block,
    LogBit,
    LogSector,
    LogEnd,
    Segment,
    Index,
    SegmentList,
    /// A sector of the log whose loss corrupts rows, but does not keep the node from starting.
    Rows,
}

/// Damages one file after another until `until`.
pub(super) async fn run(world: &World, until: Duration) {
    while world.sim.now() < until {
        world.sim.sleep_up_to(world.params.fault_gap).await;
        // Wait until a replacement machine has received its data. A run that keeps reassigning partitions does not
        // wait, because some migration is always unfinished.
        let is_filling = || !world.params.has(Feature::Layouts) && relayout::unfinished_transitions(world).is_some();
        if replacement::propose(world).await || is_filling() {
            continue;
        }
        let any_damage = || *world.sim.pick(&DAMAGES);
        let target = world.sim.forced(Choice::DecayTarget);
        let row_damage = match target {
            None => (!world.sim.percent(20)).then(|| (*world.sim.pick(&FILES), any_damage())),
            Some(Target::Block) => None,
            Some(Target::LogBit) => Some((StoreFile::Log, FileDamage::FlipBit)),
            Some(Target::LogSector | Target::Rows) => Some((StoreFile::Log, FileDamage::OverwriteSector)),
            Some(Target::LogEnd) => Some((StoreFile::Log, FileDamage::Truncate)),
            Some(Target::Segment) => Some((StoreFile::Log, FileDamage::Remove)),
            Some(Target::Index) => Some((StoreFile::Index, any_damage())),
            Some(Target::SegmentList) => Some((StoreFile::Note, any_damage())),
        };
        match row_damage {
            Some((kind, damage)) => damage_rows(world, kind, damage, matches!(target, Some(Target::Rows))).await,
            None => damage_block(world).await,
        }
    }
}

async fn damage_rows(world: &World, kind: StoreFile, damage: FileDamage, must_corrupt_rows: bool) {
    // Corruption of the last commit before a crash is indistinguishable from a torn write. The node is therefore
    // restarted first, which appends a record after that commit.
    let old_id = world.cluster.id(VICTIM);
    world.cluster.start(VICTIM);
    if world.cluster.id(VICTIM) != old_id {
        return;
    }
    let mut seeds = (0..SECTORS_TRIED_MAX).map(|_| world.sim.between(0, u64::MAX));
    let Some(seed) = seeds.find(|seed| !must_corrupt_rows || corrupts_rows(world, kind, damage, *seed)) else {
        return;
    };
    let Some(path) = world.cluster.row_disk(VICTIM).damage(kind, damage, seed) else {
        return;
    };
    world.journal.record_fault(Feature::Corruption);
    world.cluster.outages().begin(Impairment::Disk(VICTIM));
    world.counters.count(match (kind, damage) {
        (StoreFile::Log, FileDamage::FlipBit) => "a bit was flipped in a log",
        (StoreFile::Log, FileDamage::OverwriteSector) => "a sector was overwritten in a log",
        (StoreFile::Log, FileDamage::Truncate) => "a segment was truncated",
        (StoreFile::Log, FileDamage::Remove) => "a segment was lost",
        (StoreFile::Index, _) => "an index file was damaged",
        (StoreFile::Note, _) => "the list of segments was damaged",
    });
    world.journal.log_fault(format!("{damage:?} of {} at node {VICTIM}", path.display()));
    // A running node could repair the rows before its restart.
    if !must_corrupt_rows && world.sim.percent(70) {
        world.sim.sleep_up_to(RUNNING_MAX).await;
    }
    world.cluster.start(VICTIM);
    if world.cluster.lists_corrupt_rows(VICTIM) {
        world.counters.count("a node started with corrupt rows");
    }
}

/// Tries the damage on a copy of the disk, and returns whether a node would then start with corrupt rows.
fn corrupts_rows(world: &World, kind: StoreFile, damage: FileDamage, seed: u64) -> bool {
    let disk = world.cluster.row_disk(VICTIM).copy();
    disk.damage(kind, damage, seed);
    let opened = MemoryRows::open(&disk, world.cluster.node(VICTIM).env(), Flush::ByHand).ok();
    let listed = opened.and_then(|(rows, _)| rows.scan(b"!", b"\"", usize::MAX).ok());
    // The table `!` lists the keys of corrupt rows. A node with a corrupt layout record does not start.
    listed.is_some_and(|listed| {
        !listed.value.is_empty() && listed.value.iter().all(|(key, _)| key.get(1) != Some(&LAYOUTS))
    })
}

async fn damage_block(world: &World) {
    let (Some(blocks), disk) = (world.cluster.blocks(VICTIM), world.cluster.block_disk(VICTIM)) else {
        return;
    };
    let names = blocks.list(None, usize::MAX).await.map(|names| names.found).unwrap_or_default();
    if names.is_empty() {
        return;
    }
    let name = *world.sim.pick(&names);
    let is_damaged = if world.sim.percent(50) { world.cluster.corrupt_block(VICTIM, name) } else { disk.lose(name) };
    if is_damaged {
        world.journal.record_fault(Feature::Corruption);
        world.counters.count("a block file was damaged");
        count_damage(world, VICTIM, name);
        world.journal.log_fault(format!("block {name} is damaged at node {VICTIM}"));
    }
}
