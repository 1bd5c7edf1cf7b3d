//! Queries about the real contents of the disks, against which the status and its advice are checked.
//!
//! A file that a disk has lost silently counts as present until its node fails to read it, or restarts.

use std::collections::{BTreeMap, BTreeSet};

use trellis_spec::layout::Layout;
use trellis_spec::quorum::NodeId;
use trellis_spec::share::Pieces;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::VersionId;
use trellis_storage::{BlockName, MemoryBlockDisk};

use super::blocks::pieces;
use super::owners::Place;
use super::rows::Piece;
use super::versions::{Ground, Version, Versions};
use super::{Removals, State};
use crate::allowances::Allowance;

impl Removals {
    /// Describes each block and row that the permanent loss of this many of the `running` nodes would destroy.
    pub(crate) fn endangered_by(&self, losses: usize, running: &BTreeSet<NodeId>) -> Vec<String> {
        let state = self.state.lock();
        (self.counters).allow_if(state.blocks.has_unnoticed_loss(), Allowance::UnnoticedLoss);
        [state.endangered_blocks(losses, running), state.endangered_rows(losses, running)].concat()
    }

    /// Describes each share that an owner in `layout` has found to be missing, and that a named version needs.
    pub(crate) fn missing_shares(&self, layout: &Layout) -> Vec<String> {
        let state = self.state.lock();
        let mut descriptions = Vec::new();
        for node in layout.members.iter().map(|member| member.id) {
            let missing = state.blocks.stored_files(node, true);
            let mut blocks = BTreeSet::from_iter(missing.filter_map(|file| state.rows.listed_block(file)));
            if blocks.is_empty() {
                continue;
            }
            let files = state.blocks.apparent_files(node);
            blocks.retain(|block| {
                let share = layout.share(node, layout.block_partition_of(&block.0));
                share.is_some_and(|share| !pieces(*block, |file| files.contains(&file)).covers(share))
            });
            let index = state.machines[&node].index;
            let users = blocks.into_iter().filter_map(|block| state.describe_block(block));
            descriptions.extend(users.map(|block| format!("node {index} has lost its share of {block}")));
        }
        descriptions
    }

    /// Whether the rows name this version of the object, or some version if `id` is `None`, and an operator can recover
    /// every one. Blocks can be imported from any disk, but rows cannot.
    ///
    /// A disaster can bring back a deleted version whose blocks were collected. Clients see it again, so a superseded value
    /// counts if its row has no other.
    pub(crate) fn is_recoverable(&self, key: &str, id: Option<VersionId>) -> bool {
        let state = self.state.lock();
        let versions = |includes_superseded| Versions { needs_owners: true, includes_superseded, ..state.versions() };
        let mut named = versions(false).of_object(key.as_bytes());
        let mut superseded = versions(true).of_object(key.as_bytes());
        superseded.retain(|version| named.iter().all(|other| other.key != version.key));
        named.append(&mut superseded);
        named.retain(|version| id.is_none_or(|id| version.has_id(id)));
        !named.is_empty() && named.iter().all(|version| versions(false).is_readable(version, None))
    }

    /// Describes a version that the owners' rows name, and that the cluster can still recover: one of the `running` nodes
    /// has its row intact, and the owners and all block disks have the rest.
    pub(crate) fn recoverable_version(&self, key: &str, id: VersionId, running: &BTreeSet<NodeId>) -> Option<String> {
        let state = self.state.lock();
        let versions = Versions { needs_owners: true, ..state.versions() };
        let has_row = |version: &Version| {
            let copies = state.rows.of(&version.key);
            let mut reachable = copies.filter(|(place, _)| running.contains(&place.node));
            reachable.any(|(_, copy)| copy.piece(&version.key).as_ref() == version.pieces.first())
        };
        let mut named = versions.of_object(key.as_bytes());
        named.retain(|version| matches!(version.ground, Ground::Named) && version.has_id(id));
        let version = (named.iter()).find(|version| has_row(version) && versions.is_readable(version, None))?;
        Some(state.describe(version))
    }

    /// Copies of the block disks of all machines that still have theirs, except for these.
    pub(crate) fn block_disks_except(&self, excluded: &BTreeSet<NodeId>) -> Vec<MemoryBlockDisk> {
        let state = self.state.lock();
        let disks = state.blocks.disks().filter(|(node, _)| !excluded.contains(node));
        disks.map(|(_, disk)| disk.copy()).collect()
    }
}

impl State {
    /// Names a block and one version that needs it, if there is one.
    fn describe_block(&self, block: BlockName) -> Option<String> {
        let version = self.versions().named_users(&Piece::Block(block)).pop()?;
        Some(format!("block {block} of {version}"))
    }

    fn endangered_blocks(&self, losses: usize, running: &BTreeSet<NodeId>) -> Vec<String> {
        let mut holders: BTreeMap<BlockName, BTreeMap<usize, Pieces>> = BTreeMap::new();
        for node in running.iter().filter(|node| self.machines.contains_key(node)) {
            for file in self.blocks.apparent_files(*node) {
                let Some(block) = self.rows.listed_block(file) else {
                    continue;
                };
                let held = holders.entry(block).or_default();
                let held = held.entry(self.machines[node].index).or_insert(Pieces::NONE);
                *held = *held | pieces(block, |other| other == file);
            }
        }
        holders.retain(|_, held| !survives(&Vec::from_iter(held.values().copied()), losses));
        let describe = |(block, held): (BlockName, BTreeMap<usize, Pieces>)| {
            Some(format!("{} is only on {held:?}", self.describe_block(block)?))
        };
        holders.into_iter().filter_map(describe).collect()
    }

    /// Only a value that has reached a quorum can have been acknowledged.
    fn endangered_rows(&self, losses: usize, running: &BTreeSet<NodeId>) -> Vec<String> {
        let mut descriptions = Vec::new();
        // A quorum outnumbers the tolerated losses, unless some of its nodes are down.
        if self.machines.keys().all(|node| running.contains(node)) {
            return descriptions;
        }
        for key in self.rows.keys() {
            let ballot_at = |place: &Place| {
                let head = self.rows.at(key, place).and_then(|copy| copy.head.as_ref());
                head.map_or(Stamp::ZERO, |head| head.ballot)
            };
            let places = || self.rows.of(key).map(|(place, _)| place);
            let Some(partition) = places().next().map(|place| place.partition) else {
                continue;
            };
            let reached = self.owners.quorum_ballot(partition, ballot_at);
            let holders = places().filter(|place| running.contains(&place.node) && ballot_at(place) >= reached);
            let holders = BTreeSet::from_iter(holders.map(|place| self.machines[&place.node].index));
            let is_live = self.rows.of(key).any(|(place, copy)| ballot_at(place) == reached && copy.intact().is_some());
            if is_live && holders.len() <= losses {
                descriptions.push(format!("the row {} is only on {holders:?}", key.escape_ascii()));
            }
        }
        descriptions
    }
}

/// Whether a block can be decoded after the loss of any `losses` of its holders.
fn survives(holders: &[Pieces], losses: usize) -> bool {
    if losses == 0 || holders.is_empty() {
        return holders.iter().fold(Pieces::NONE, |all, held| all | *held).decodes();
    }
    (0..holders.len()).all(|lost| survives(&[&holders[..lost], &holders[lost + 1..]].concat(), losses - 1))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use trellis_s3api::object::Timestamp;

    use super::*;
    use crate::simulation::lasting::keys::{Key, Kind, send};
    use crate::simulation::lasting::workload::create_bucket;
    use crate::simulation::workloads::Workloads;
    use crate::simulation::{FaultProfile, Setup, conclude, run_catching_panics};

    #[test]
    fn object_is_recoverable_while_a_running_node_has_its_body() {
        let mut setup = Setup::with_profile(FaultProfile::Disasters, 1, 3);
        setup.scale.excluded.extend(crate::simulation::Feature::all());
        let run = run_catching_panics(setup, async move |setup, simulation, world| {
            let workloads = Box::pin(Workloads::create(&world, &simulation)).await;
            let bucket = create_bucket(&world, Kind::Plain).await.unwrap();
            let key = Key::new(Kind::Plain, bucket, "letter".to_owned());
            let body = Bytes::from_static(b"an inline body");
            let put = |store| key.put(store, body.clone(), Timestamp::from_ms(0));
            send(&world, 0, put).await.unwrap();

            let removals = world.cluster.removals();
            let all_nodes = BTreeSet::from_iter(world.running_nodes().into_iter().map(|node| world.cluster.id(node)));
            let is_recoverable = |running: &BTreeSet<NodeId>| {
                let version = removals.recoverable_version("letter", VersionId::Null, running);
                version.is_some()
            };
            assert!(is_recoverable(&all_nodes));
            assert!(!is_recoverable(&BTreeSet::new()));
            removals.record_damaged_value(&body);
            assert!(!is_recoverable(&all_nodes));
            conclude(setup, &simulation, &world, &workloads)
        });
        assert!(run.is_good(), "{:?}", run.violations);
    }
}
