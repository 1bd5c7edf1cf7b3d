//! The faults of the `decay` profile, which repeatedly and permanently corrupts, truncates and deletes the files of one
//! node.
//!
//! Three replicas tolerate this on one node. The node must either repair itself from its peers or stop serving. If it
//! stops, a new machine replaces it, as an operator would arrange, and no further file is damaged until the replacement
//! is complete.
//!
//! A replacement needs a new *layout*, the table that assigns partitions to nodes, which the nodes *elect* by consensus
//! (docs/design/layouts.md).

use std::time::Duration;

use trellis_node::storage::{Blocks, FileDamage, StoreFile};
use trellis_spec::layout::Layout;

use super::relayout;
use crate::simulation::World;

/// The node whose files are damaged.
pub(crate) const VICTIM: usize = 0;
/// A node whose files are not damaged.
const SURVIVOR: usize = 1;
/// The longest that the node runs on a damaged file before it is restarted.
const RUNNING_MAX: Duration = Duration::from_secs(3);
const ELECTION_RETRY: Duration = Duration::from_millis(500);
/// The maximum number of elections that are tried after the faults have ended.
const ELECTIONS_MAX: usize = 20;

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
const FILES: [StoreFile; 5] = [
    StoreFile::Log,
    StoreFile::Log,
    StoreFile::Log,
    StoreFile::Index,
    StoreFile::Note,
];

/// Damages one file after another until `until`.
pub(super) async fn run(world: &World, until: Duration) {
    while world.sim.now() < until {
        world.sim.sleep_up_to(world.params.fault_gap).await;
        if elect_replacement(world).await || relayout::unfinished_transitions(world).is_some() {
            continue;
        }
        match world.sim.percent(20) {
            true => damage_block(world).await,
            false => damage_rows(world).await,
        }
    }
}

/// Gives a new machine its role, if that was not possible during the faults.
pub(crate) async fn finish(world: &World) {
    for _ in 0..ELECTIONS_MAX {
        if !elect_replacement(world).await {
            return;
        }
        world.sim.sleep(ELECTION_RETRY).await;
    }
    world
        .journal
        .fail("without faults, a lost node cannot be replaced".to_owned());
}

async fn damage_rows(world: &World) {
    let (kind, damage) = (*world.sim.pick(&FILES), *world.sim.pick(&DAMAGES));
    // Corruption of the last commit before a crash is indistinguishable from a torn write. A restart appends a record
    // after it.
    let old_id = world.cluster.id(VICTIM);
    world.cluster.start(VICTIM);
    if world.cluster.id(VICTIM) != old_id {
        return;
    }
    let seed = world.sim.between(0, u64::MAX);
    let Some(path) = world.cluster.row_disk(VICTIM).damage(kind, damage, seed) else {
        return;
    };
    world.counters.count(match (kind, damage) {
        (StoreFile::Log, FileDamage::FlipBit) => "a bit was flipped in a log",
        (StoreFile::Log, FileDamage::OverwriteSector) => "a sector was overwritten in a log",
        (StoreFile::Log, FileDamage::Truncate) => "a segment was truncated",
        (StoreFile::Log, FileDamage::Remove) => "a segment was lost",
        (StoreFile::Index, _) => "an index file was damaged",
        (StoreFile::Note, _) => "the list of segments was damaged",
    });
    world
        .journal
        .log_fault(format!("{damage:?} of {} at node {VICTIM}", path.display()));
    if world.sim.percent(70) {
        world.sim.sleep_up_to(RUNNING_MAX).await;
    }
    world.cluster.start(VICTIM);
    if world.cluster.lists_corrupt_rows(VICTIM) {
        world.counters.count("a node started with corrupt rows");
    }
}

async fn damage_block(world: &World) {
    let (Some(blocks), disk) = (world.cluster.blocks(VICTIM), world.cluster.block_disk(VICTIM)) else {
        return;
    };
    let names = blocks
        .list(None, usize::MAX)
        .await
        .map(|names| names.found)
        .unwrap_or_default();
    if names.is_empty() {
        return;
    }
    let name = *world.sim.pick(&names);
    let is_damaged = match world.sim.percent(50) {
        true => disk.corrupt(name),
        false => disk.lose(name),
    };
    if is_damaged {
        world.counters.count("a block file was damaged");
        world
            .journal
            .log_fault(format!("block {name} is damaged at node {VICTIM}"));
    }
}

/// Proposes a layout in which the victim's new machine replaces its old one. Returns false if there is nothing to
/// replace.
async fn elect_replacement(world: &World) -> bool {
    // A log that has lost its last commits looks intact. Only the peers notice.
    if world.cluster.is_rejected(VICTIM) {
        world.counters.count("a node with a damaged log was rejected");
        world
            .journal
            .log_fault(format!("node {VICTIM} is rejected, and gets a new machine"));
        world.cluster.replace_machine(VICTIM);
        world.cluster.start(VICTIM);
    }
    let Some(layout_state) = world.cluster.layouts(SURVIVOR).map(|layouts| layouts.now()) else {
        return true;
    };
    let new_id = world.cluster.id(VICTIM);
    let Some(newest) = layout_state
        .peer
        .knowledge
        .newest()
        .filter(|newest| newest.member(new_id).is_none())
    else {
        return false;
    };
    let members = world.cluster.members();
    // An assignment refers to members by their position in the layout's list.
    let new_position = |old: &u16| {
        let id = newest.members[usize::from(*old)].id;
        let id = world.cluster.index_of(id).map_or(new_id, |_| id);
        (0..)
            .zip(&members)
            .find_map(|(position, member)| (member.id == id).then_some(position))
    };
    let new_positions = |old: &Vec<u16>| {
        let mut positions: Vec<u16> = old.iter().filter_map(new_position).collect();
        positions.sort_unstable();
        positions
    };
    let next = Layout {
        version: newest.version.next(),
        previous: newest.hash(),
        assignment: newest.assignment.iter().map(new_positions).collect(),
        members: members.clone(),
        ..newest.clone()
    };
    let outcome = world.cluster.elect(SURVIVOR, next).await;
    world
        .journal
        .log_fault(format!("node {VICTIM} is to be replaced: {outcome:?}"));
    true
}
