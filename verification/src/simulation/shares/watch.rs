//! Follows the blocks of objects that are known to be live, checks the claims E1 to E3, and counts conversions.
//!
//! A node that [can lose data](VICTIM) counts as having a copy. Every majority without it must still be able to read
//! the block, which is E3.

use std::collections::BTreeMap;

use trellis_spec::quorum::NodeId;
use trellis_spec::row::BlockName;
use trellis_spec::share::Pieces;

use crate::allowances::Allowance;
use crate::simulation::clients::session::ObjectPath;
use crate::simulation::collection::may_retain;
use crate::simulation::faults::replacement::VICTIM;
use crate::simulation::inspection::Inspection;
use crate::simulation::inspection::location::stored_blocks;
use crate::simulation::inspection::pieces::{holds_for_every_majority, pieces};
use crate::simulation::{Feature, World};

#[derive(Default)]
pub(super) struct Watch {
    layouts: Inspection,
    blocks: BTreeMap<BlockName, WatchedBlock>,
    has_failed: bool,
    /// Whether clients and faults are active.
    pub(super) is_under_load: bool,
}

#[derive(Default)]
struct WatchedBlock {
    /// The name of an object that uses the block.
    object: String,
    /// Whether a bucket that was never coded uses the block.
    needs_copies: bool,
    /// The pieces on each machine at the last inspection.
    seen: BTreeMap<NodeId, Pieces>,
}

impl Watch {
    /// Adds an acknowledged object, which no client overwrites.
    pub(super) fn add(&mut self, world: &World, path: &ObjectPath, needs_copies: bool) {
        for block in stored_blocks(world, &path.bucket, &path.key) {
            let watched = self.blocks.entry(block.name).or_default();
            watched.object = path.name();
            watched.needs_copies |= needs_copies;
        }
        self.inspect(world);
    }

    /// Compares the disks with the claims, and reports the first violation of the run.
    pub(super) fn inspect(&mut self, world: &World) {
        self.layouts.learn(world);
        for (&block, watched) in &mut self.blocks {
            let partition = world.cluster.first_layout().block_partition_of(&block.0);
            let Some(oldest) = self.layouts.oldest(partition) else {
                continue;
            };
            for node in 0..world.cluster.len() {
                let id = world.cluster.id(node);
                let now = pieces(world, node, block);
                let before = watched.seen.insert(id, now).unwrap_or(now);
                count_change(world, before, now, oldest.witness() == Some(id), self.is_under_load);
            }
            // A node that is down may have retired this layout without any other node knowing.
            let is_known = |node| {
                (node != VICTIM || !world.params.has_victim())
                    && (world.cluster.is_up(node) || !world.params.has(Feature::Layouts))
            };
            let owners = oldest.replicas(partition);
            let found = Vec::from_iter(owners.iter().map(|id| match world.cluster.index_of(*id) {
                Some(node) if is_known(node) => watched.seen[id],
                Some(_) | None => {
                    world.counters.allow(Allowance::StoppedNodeHoldsData);
                    Pieces::COPY
                }
            }));
            let problem = if !holds_for_every_majority(&found, Pieces::decodes) {
                "cannot decode"
            } else if watched.needs_copies && !holds_for_every_majority(&found, Pieces::has_copy) {
                "has no copy of the uncoded"
            } else {
                continue;
            };
            if !std::mem::replace(&mut self.has_failed, true) {
                let found = Vec::from_iter(owners.iter().map(|id| (world.cluster.index_of(*id), watched.seen.get(id))));
                let version = oldest.version.0;
                let problem = format!("a majority of layout {version} {problem} block {block}: {found:?}");
                world.journal.fail_key(watched.object.clone(), problem);
            }
        }
    }

    /// Describes a piece that remains although all objects have been deleted.
    pub(super) fn check_collected(&self, world: &World) -> Result<(), String> {
        for (block, watched) in &self.blocks {
            for node in 0..world.cluster.len() {
                let found = pieces(world, node, *block);
                if !found.is_empty() && !may_retain(world, node, block) {
                    return Err(format!("node {node} has {found:?} of block {block} of {}", watched.object));
                }
            }
        }
        Ok(())
    }
}

fn count_change(world: &World, before: Pieces, now: Pieces, is_witness: bool, is_under_load: bool) {
    let is_coded = |pieces: Pieces| !pieces.is_empty() && !pieces.has_copy();
    let event = if before.has_copy() && is_coded(now) {
        world.journal.record_fault(Feature::Coding);
        if is_under_load { "coding: a copy was trimmed under load" } else { "coding: a copy was trimmed" }
    } else if is_witness && !before.is_empty() && now.is_empty() {
        world.journal.record_fault(Feature::Witness);
        if is_under_load { "witness: a block was trimmed under load" } else { "witness: a block was trimmed" }
    } else if is_coded(before) && now.has_copy() {
        "coding: a copy was rebuilt"
    } else if before.is_empty() && is_coded(now) {
        "coding: a missing fragment was rebuilt"
    } else if is_coded(now) && !(before - now).is_empty() {
        "coding: the fragment of an earlier layout was trimmed"
    } else {
        return;
    };
    world.counters.count(event);
}
