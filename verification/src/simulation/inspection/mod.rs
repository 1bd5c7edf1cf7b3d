//! Compares the disks of all nodes with the acknowledged operations, repeatedly while layouts change. These are the
//! invariants that the model checks in every state (`model/src/worlds/rows/search/invariant.rs`).
//!
//! A short history rarely reveals a missing replica: no client may read it before anti-entropy repair restores it. The
//! simulation therefore checks the durable state directly:
//!
//! - An acknowledged value, or a newer one, is on a majority of the oldest layout that no node has seen retired.
//! - A node that reported itself synced for a layout holds every value acknowledged before any node knew that layout.
//! - When a node drops a row, every replica in the newest layout that it knows holds the row.
//! - The blocks of a current acknowledged object, and their references, satisfy the same rules as rows. In a
//!   layout with shares, an owner needs only its share, and every majority must be able to decode the block.
//! - A report of full redundancy is true, and is based on evidence from every node.
//!
//! A correct node must never fail these checks, so a check passes if it has too little information. For example, a node
//! that is down may have dropped rows for reasons that no other node knows yet. Deletes are not checked. An inspection
//! takes no virtual time, draws no random number and changes nothing.
//!
//! The acknowledged values are in the [ledger](super::records::ledger). An *owner* of a partition is a node that is one
//! of its replicas in a layout, and it *entered* the partition with the first layout of that period.
//!
//! The checks are exact only without clock errors, lost data and the purging of tombstones, so storms with those omit
//! them.

mod acknowledged;
pub(crate) mod disks;
pub(crate) mod holders;
pub(crate) mod location;
pub(crate) mod pieces;
pub(crate) mod readable;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::{LayoutSnapshot, Redundancy};
use trellis_spec::layout::{Layout, LayoutVersion, Partition};
use trellis_spec::quorum::{NodeId, majority};
use trellis_spec::row::{Address, Block, BucketId, Placement, RowKey, VersionId};
use trellis_spec::share::Pieces;
use trellis_spec::stamp::Stamp;

use super::World;
use super::records::journal::scope;
use super::records::ledger::Acknowledged;
use crate::allowances::Allowance;
use crate::stored::blocks_of;
use disks::{
    ballot_of, cell, cells, has_reference, is_excused_as_down, layout_state, name_of, nodes_of, purge_watermark,
    version_of,
};
use location::{Location, stored_map};
use pieces::{are_shares_derivable, has_share, holds_for_every_majority, pieces};

pub(crate) use acknowledged::acknowledge;

/// The interval between two checks for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// After this many checks without a change, everything is inspected anyway, because dropping a row is not a tracked
/// change.
const IDLE_POLLS_MAX: u32 = 8;
/// The maximum number of failures that are reported. One missing replica usually causes many.
const FAILURES_MAX: usize = 3;

/// The state kept between inspections: facts that stay true even if the nodes lose them.
#[derive(Default)]
pub(crate) struct Inspection {
    /// The knowledge of layouts of the node that has had the newest one.
    newest: Option<Arc<LayoutSnapshot>>,
    /// For each partition, the oldest layout that no node has seen retired.
    oldest: BTreeMap<Partition, LayoutVersion>,
    /// The newest layout for which each node has reported itself synced.
    synced: BTreeMap<(Partition, NodeId), LayoutVersion>,
    /// The key is a row, a node that stores it, and the layout with which that node entered the partition. The value is
    /// the newest layout that the node knew when it was last seen with the row.
    holders: BTreeMap<(RowKey, usize, LayoutVersion), LayoutVersion>,
    changes: u64,
    idle_polls: u32,
    failures: usize,
}

/// The current value of a row, if it was acknowledged, with its blocks.
struct CurrentValue<'a> {
    row: &'a RowKey,
    acked: &'a Acknowledged,
    version: VersionId,
    blocks: Vec<Block>,
}

/// The row key of an object in the main bucket, given its name in the history.
fn row_of(world: &World, name: &str) -> Option<RowKey> {
    let bucket = world.journal.main_bucket()?;
    let key = name.strip_prefix(&scope(&bucket))?;
    Some(Address::object(BucketId(bucket.id.0), 1, key.as_bytes()).key)
}

/// The partition of all rows of the main bucket, as long as it has not been split.
pub(crate) fn partition_of(world: &World, layout: &Layout) -> Option<Partition> {
    let bucket = world.journal.main_bucket()?;
    Some(Placement::Index(BucketId(bucket.id.0), 0).partition(layout))
}

/// Inspects the disks repeatedly, until that has failed too often.
pub(crate) async fn run(world: &World) {
    let mut inspection = Inspection::default();
    while inspection.failures < FAILURES_MAX {
        world.sim.sleep(POLL_INTERVAL).await;
        inspection.inspect_if_changed(world);
    }
}

/// Compares a node's redundancy report with the disks.
pub(crate) fn check_redundancy(world: &World, node_index: usize, report: &Redundancy) {
    let mut inspection = Inspection::default();
    inspection.learn(world);
    let (Some(until_us), Some(newest)) = (report.full_until_us, inspection.newest.clone()) else {
        return;
    };
    // A node that knows a newer layout may have dropped data that the reported layout requires.
    let Some(layout) = newest.peer.knowledge.newest().filter(|layout| layout.version == report.layout) else {
        return world.counters.allow(Allowance::OutdatedRedundancyReport);
    };
    let has_role = |node: &NodeId| layout.partitions().any(|partition| layout.holds(*node, partition));
    let mut roles = layout.members.iter().map(|member| member.id).filter(has_role);
    let unreported = roles.find(|node| !report.nodes.contains_key(node));
    if let Some(unreported) = unreported.and_then(|node| world.cluster.index_of(node)) {
        world
            .journal
            .fail(format!("node {node_index} reports full redundancy without evidence from node {unreported}"));
    }
    inspection.find_missing(world, layout, until_us, &format!("node {node_index} reports full redundancy"));
}

impl Inspection {
    /// Checks all invariants on the current state.
    pub(crate) fn inspect(&mut self, world: &World) {
        self.learn(world);
        self.check_all(world);
    }

    /// Checks the invariants if anything may have changed.
    fn inspect_if_changed(&mut self, world: &World) {
        let before = (self.oldest.clone(), self.synced.clone(), self.changes);
        self.learn(world);
        self.changes = world.ledger.changes();
        let has_changed = (&before.0, &before.1, before.2) != (&self.oldest, &self.synced, self.changes);
        self.idle_polls = if has_changed { 0 } else { self.idle_polls + 1 };
        if self.idle_polls.is_multiple_of(IDLE_POLLS_MAX) {
            self.check_all(world);
        }
    }

    /// Merges in the nodes' current knowledge of layouts.
    pub(crate) fn learn(&mut self, world: &World) {
        for node in 0..world.cluster.len() {
            let Some(state) = layout_state(world, node) else {
                continue;
            };
            if self.newest.as_ref().is_none_or(|newest| newest.newest() < state.newest()) {
                self.newest = Some(state.clone());
            }
            let Some(layout) = state.peer.knowledge.newest() else {
                continue;
            };
            for partition in layout.partitions() {
                let oldest = self.oldest.entry(partition).or_default();
                *oldest = (*oldest).max(state.peer.knowledge.view(partition).lo);
                let synced = self.synced.entry((partition, state.peer.me)).or_default();
                *synced = (*synced).max(state.synced(partition, state.peer.me));
            }
        }
    }

    /// Checks every row in the ledger.
    fn check_all(&mut self, world: &World) {
        let Some(newest) = self.newest.clone() else { return };
        let Some(layout) = newest.peer.knowledge.newest() else {
            return;
        };
        for (Location { partition, row, has_moved }, acked) in self.ledger(world, layout) {
            self.check_majority(world, partition, &row, &acked);
            if !world.counters.allow_if(has_moved, Allowance::MovedRowOnQuorum) {
                self.check_synced(world, partition, &row, &acked);
                self.check_dropped(world, partition, &row, &acked);
            }
            if let Some(current) = self.current(world, partition, &row, &acked) {
                self.check_blocks(world, layout, &current);
            }
        }
    }

    /// The rows in the ledger, each at its current location.
    fn ledger(&self, world: &World, layout: &Layout) -> Vec<(Location, Vec<Acknowledged>)> {
        let (Some(state), Some(bucket)) = (&self.newest, world.journal.main_bucket()) else {
            return Vec::new();
        };
        let map = stored_map(world, state, &bucket);
        let rows = world.ledger.rows().into_iter();
        rows.map(|(row, acked)| (Location::of(&map, layout, row), acked)).collect()
    }

    /// The oldest active layout, according to the node that has advanced furthest.
    pub(crate) fn oldest(&self, partition: Partition) -> Option<&Layout> {
        let oldest = self.oldest.get(&partition)?;
        self.newest.as_ref()?.peer.knowledge.layout(*oldest)
    }

    fn check_majority(&mut self, world: &World, partition: Partition, row: &RowKey, acked: &[Acknowledged]) {
        let (Some(last), Some(oldest)) = (acked.last(), self.oldest(partition)) else {
            return;
        };
        let version = oldest.version;
        let replicas = nodes_of(world, oldest, partition);
        let holders = replicas.iter().filter(|node| self.holds(world, **node, partition, version, row, last.ballot));
        let count = holders.count();
        if count < majority(replicas.len()) {
            self.fail(
                world,
                row,
                &format!(
                    "{last} is at {count} of {replicas:?}, the replicas of layout {}, the oldest active one",
                    version.0
                ),
            );
        }
    }

    fn check_synced(&mut self, world: &World, partition: Partition, row: &RowKey, acked: &[Acknowledged]) {
        for (node, version) in self.synced_nodes(world, partition) {
            let before = acked.iter().rev().find(|acked| acked.newest_layout < version);
            if let Some(acked) = before
                && !self.holds(world, node, partition, version, row, acked.ballot)
            {
                self.fail(
                    world,
                    row,
                    &format!("node {node} reports itself synced for layout {}, but is missing {acked}", version.0),
                );
            }
        }
    }

    /// The nodes that reported themselves synced and have owned the partition ever since, with the layout of each
    /// report.
    fn synced_nodes(&self, world: &World, partition: Partition) -> Vec<(usize, LayoutVersion)> {
        let newest = self.newest.as_ref().and_then(|state| state.peer.knowledge.newest());
        let Some(newest) = newest else { return Vec::new() };
        let synced = self.synced.range((partition, NodeId(0))..=(partition, NodeId(u64::MAX)));
        let still_owners = synced.filter(|((_, node), version)| {
            newest.holds(*node, partition)
                && self.entered(*node, partition, newest.version) == self.entered(*node, partition, **version)
        });
        still_owners.filter_map(|((_, node), version)| Some((world.cluster.index_of(*node)?, *version))).collect()
    }

    fn check_dropped(&mut self, world: &World, partition: Partition, row: &RowKey, acked: &[Acknowledged]) {
        for node in 0..world.cluster.len() {
            let Some(state) = layout_state(world, node) else {
                continue;
            };
            let Some(entered) = state.peer.knowledge.entered(state.peer.me, partition) else {
                continue;
            };
            let holder = (row.clone(), node, entered);
            if cell(world, node, partition, entered, row).is_some() {
                self.holders.insert(holder, state.newest());
                continue;
            }
            // If the node has learned a layout since it was last seen with the row, it is unknown under which layout it
            // dropped the row, so nothing is checked.
            if let Some(last_layout) = self.holders.remove(&holder) {
                world.counters.count("a former owner dropped a row");
                if !(world.counters).allow_if(last_layout != state.newest(), Allowance::DropUnchecked) {
                    self.check_new_owners(world, node, &state, partition, row, acked);
                }
            }
        }
    }

    fn check_new_owners(
        &mut self,
        world: &World,
        node_index: usize,
        state: &LayoutSnapshot,
        partition: Partition,
        row: &RowKey,
        acked: &[Acknowledged],
    ) {
        let Some(layout) = state.peer.knowledge.newest() else {
            return;
        };
        let Some(acked) = acked.iter().rev().find(|acked| acked.newest_layout < layout.version) else {
            return;
        };
        let newest = self.newest.as_ref().map_or(layout.version, |state| state.newest());
        for owner in nodes_of(world, layout, partition) {
            let node = world.cluster.id(owner);
            let is_still_owner = self.entered(node, partition, newest) == self.entered(node, partition, layout.version);
            if is_still_owner && !self.holds(world, owner, partition, layout.version, row, acked.ballot) {
                self.fail(
                    world,
                    row,
                    &format!(
                        "node {node_index} dropped it, and node {owner}, a replica of layout {}, is missing {acked}",
                        layout.version.0
                    ),
                );
            }
        }
    }

    /// The newest value of a row on any disk, if it was acknowledged.
    fn current<'a>(
        &self,
        world: &World,
        partition: Partition,
        row: &'a RowKey,
        acked: &'a [Acknowledged],
    ) -> Option<CurrentValue<'a>> {
        let cells = cells(world, self.newest.as_ref()?, partition, row);
        let newest = cells.into_iter().max_by_key(ballot_of)?;
        let version = version_of(&newest)?;
        let acked = acked.iter().find(|acked| acked.version == Some(version))?;
        let blocks = blocks_of(&newest);
        Some(CurrentValue { row, acked, version, blocks })
    }

    fn check_blocks(&mut self, world: &World, newest: &Layout, current: &CurrentValue<'_>) {
        for block in &current.blocks {
            let partition = newest.block_partition_of(&block.name.0);
            let Some(oldest) = self.oldest(partition) else { continue };
            let version = oldest.version;
            let replicas = nodes_of(world, oldest, partition);
            let holders = replicas.iter().filter(|node| {
                is_excused_as_down(world, **node)
                    || has_reference(world, **node, partition, block, current.version)
                        && has_share(world, oldest, **node, block.name)
            });
            let count = holders.count();
            let found =
                Vec::from_iter(replicas.iter().map(|&node| {
                    if world.cluster.is_up(node) { pieces(world, node, block.name) } else { Pieces::COPY }
                }));
            if count < majority(replicas.len()) || !holds_for_every_majority(&found, Pieces::decodes) {
                self.fail(
                    world,
                    current.row,
                    &format!(
                        "block {} of {} is, with its reference, at {count} of {replicas:?}, the replicas of layout {}, \
                         the oldest active one, which have {found:?}",
                        block.name, current.acked, version.0
                    ),
                );
            }
            for (node, version) in self.synced_nodes(world, partition) {
                let last_synced = self.last_layout_with_sync(partition, version);
                world.counters.allow_if(last_synced < version, Allowance::SkippedSync);
                let is_due = current.acked.newest_layout < last_synced && world.cluster.is_up(node);
                let layout = (self.newest.as_ref()).and_then(|state| state.peer.knowledge.layout(version));
                if is_due && !has_share(world, layout.unwrap_or(newest), node, block.name) {
                    self.fail(
                        world,
                        current.row,
                        &format!(
                            "node {node} reports itself synced for layout {}, but is missing block {} of {}",
                            version.0, block.name, current.acked
                        ),
                    );
                }
            }
        }
    }

    /// Checks that every replica in `layout` holds everything that was acknowledged before `until_us`.
    fn find_missing(&mut self, world: &World, layout: &Layout, until_us: u64, context: &str) {
        for (Location { partition, row, has_moved }, acked) in self.ledger(world, layout) {
            let Some(acked) = acked.iter().rev().find(|acked| acked.at_us < until_us) else {
                continue;
            };
            for node in nodes_of(world, layout, partition) {
                if !has_moved && !self.holds(world, node, partition, layout.version, &row, acked.ballot) {
                    self.fail(world, &row, &format!("{context}, but node {node} is missing {acked}"));
                }
            }
            let current = self.current(world, partition, &row, std::slice::from_ref(acked));
            for block in current.iter().flat_map(|current| &current.blocks) {
                for node in nodes_of(world, layout, layout.block_partition_of(&block.name.0)) {
                    if !has_share(world, layout, node, block.name) {
                        self.fail(
                            world,
                            &row,
                            &format!("{context}, but node {node} is missing block {} of {acked}", block.name),
                        );
                    }
                }
            }
        }
    }

    /// The newest layout, up to `version`, that has required the owners of a block partition to copy data. They
    /// [skip the sync](trellis_spec::share::may_skip_sync) of a layout with shares that moves nothing, and repair a
    /// missed block afterwards, which [`Self::find_missing`] checks.
    fn last_layout_with_sync(&self, partition: Partition, version: LayoutVersion) -> LayoutVersion {
        let Some(state) = &self.newest else { return version };
        let moves_nothing = |later: &Layout, earlier: &Layout| {
            let shares = |layout: &Layout| layout.shares(partition).collect();
            later.forced.is_none() && are_shares_derivable(&shares(earlier), &shares(later))
        };
        let known = state.peer.knowledge.newest_first();
        let layouts = Vec::from_iter(known.skip_while(|layout| layout.version > version));
        let skipped = layouts.windows(2).take_while(|pair| moves_nothing(pair[0], pair[1]));
        skipped.last().map_or(version, |pair| pair[1].version)
    }

    /// The layout since which a node has owned the partition continuously, up to layout `version`.
    fn entered(&self, node: NodeId, partition: Partition, version: LayoutVersion) -> Option<LayoutVersion> {
        let knowledge = &self.newest.as_ref()?.peer.knowledge;
        let owned_layouts = knowledge
            .newest_first()
            .skip_while(|layout| layout.version > version)
            .take_while(|layout| layout.holds(node, partition));
        owned_layouts.last().map(|layout| layout.version)
    }

    /// Whether a replica in layout `version` has a value at or above `ballot_min` on its disk, or has purged a newer
    /// tombstone.
    fn holds(
        &self,
        world: &World,
        node: usize,
        partition: Partition,
        version: LayoutVersion,
        row: &RowKey,
        ballot_min: Stamp,
    ) -> bool {
        let Some(entered) = self.entered(world.cluster.id(node), partition, version) else {
            return false;
        };
        match cell(world, node, partition, entered, row).filter(|cell| cell.accepted.is_some()) {
            Some(cell) => ballot_of(&cell) >= ballot_min,
            None => purge_watermark(world, node, partition, entered) >= ballot_min || is_excused_as_down(world, node),
        }
    }

    fn fail(&mut self, world: &World, row: &RowKey, problem: &str) {
        self.failures += 1;
        if self.failures <= FAILURES_MAX {
            world.journal.fail_key(name_of(world, row), problem.to_owned());
        }
    }
}
