//! The owners of each partition in the surviving cluster, according to the layout records that any node has written.

use std::collections::{BTreeMap, BTreeSet};

use trellis_cluster::decode;
use trellis_spec::layout::{Epoch, Knowledge, Layout, LayoutVersion, Partition, View};
use trellis_spec::quorum::{NodeId, majority};
use trellis_spec::row::BlockName;
use trellis_spec::stamp::Stamp;

use crate::stored;

/// Where a copy of a row is stored. A node that has entered a partition twice can have two copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) node: NodeId,
    pub(super) partition: Partition,
    pub(super) entered: LayoutVersion,
}

#[derive(Default)]
pub(super) struct Owners {
    knowledge: Knowledge,
    /// The replicas of each row partition, in each active layout.
    active: BTreeMap<Partition, Vec<Replicas>>,
}

/// The replicas of a partition in one layout.
struct Replicas {
    /// Those that no forced layout has declared lost.
    survivors: Vec<Place>,
    /// A majority of all replicas, or the number of survivors if that is lower.
    quorum: usize,
}

impl Owners {
    /// Learns from a layout record that a node writes. If the record is an entire layout, returns its version.
    pub(super) fn observe(&mut self, key: &[u8], value: Option<&[u8]>) -> Option<LayoutVersion> {
        let value = value?;
        if key.starts_with(stored::LAYOUT_CONTENTS) {
            let layout: Layout = decode(value).expect("a node writes valid layouts");
            let version = layout.version;
            self.learn(layout);
            return Some(version);
        }
        if let Some(&[high, low]) = key.strip_prefix(stored::OLDEST_LAYOUTS) {
            let partition = Partition(u16::from_be_bytes([high, low]));
            let lo = decode(value).expect("a node writes valid versions");
            self.knowledge.adopt_view(partition, View { lo, hi: lo });
            self.update(partition);
        }
        None
    }

    /// The layout in a record that a node writes, if it is forced and no node has written it before.
    pub(super) fn new_forced_layout(&self, key: &[u8], value: Option<&[u8]>) -> Option<Layout> {
        let layout: Layout = decode(value.filter(|_| key.starts_with(stored::LAYOUT_CONTENTS))?).ok()?;
        (layout.forced.as_ref()?.epoch > self.epoch()).then_some(layout)
    }

    /// Adds a layout. If it conflicts with a known one, the higher epoch survives.
    fn learn(&mut self, layout: Layout) {
        let overrules = (layout.forced.as_ref()).is_some_and(|forced| forced.epoch > self.epoch());
        if self.knowledge.learn(layout.clone()).is_err() && overrules {
            let known = std::mem::take(&mut self.knowledge);
            let common = known.since(LayoutVersion::default());
            for common in common.take_while(|common| common.version < layout.version) {
                _ = self.knowledge.learn(common.clone());
            }
            for partition in layout.partitions() {
                let lo = known.view(partition).lo.min(LayoutVersion(layout.version.0 - 1));
                self.knowledge.adopt_view(partition, View { lo, hi: lo });
            }
            _ = self.knowledge.learn(layout.clone());
        }
        layout.row_partitions().for_each(|partition| self.update(partition));
    }

    fn update(&mut self, partition: Partition) {
        let knowledge = &self.knowledge;
        let replicas_in = |layout: &Layout| {
            let place = |node| {
                let earlier = knowledge.newest_first().skip_while(|later| later.version > layout.version);
                let first = earlier.take_while(|earlier| earlier.holds(node, partition)).last();
                Place { node, partition, entered: first.map_or(layout.version, |first| first.version) }
            };
            let nodes = layout.replicas(partition);
            let survivors = nodes.iter().copied().filter(|node| !knowledge.lost().contains(node));
            let survivors = Vec::from_iter(survivors.map(place));
            let quorum = majority(nodes.len()).min(survivors.len());
            Replicas { survivors, quorum }
        };
        let active = knowledge.since(knowledge.view(partition).lo).map(replicas_in);
        self.active.insert(partition, active.collect());
    }

    /// The epoch of the newest forced layout.
    pub(super) fn epoch(&self) -> Epoch {
        self.knowledge.epoch()
    }

    /// Whether an active layout uses the rows at this place, even if their node is down.
    pub(super) fn includes(&self, place: &Place) -> bool {
        let mut active = self.active.get(&place.partition).into_iter().flatten();
        active.any(|replicas| replicas.survivors.contains(place))
    }

    /// Whether each active layout has a quorum that includes none of these copies of one row.
    pub(super) fn has_quorum_without(&self, places: &[Place]) -> bool {
        let partitions = places.iter().filter_map(|place| self.active.get(&place.partition));
        partitions.flatten().all(|replicas| {
            let others = replicas.survivors.iter().filter(|place| !places.contains(place));
            others.count() >= replicas.quorum
        })
    }

    /// The active layouts of a block's partition.
    pub(super) fn layouts_of_block(&self, block: BlockName) -> impl Iterator<Item = &Layout> {
        let partition = self.knowledge.newest().map(|newest| newest.block_partition_of(&block.0));
        let oldest = partition.map(|partition| self.knowledge.view(partition).lo);
        self.knowledge.since(oldest.unwrap_or_default())
    }

    /// The owners of a block in all active layouts, even if they are down, unless they were declared lost.
    pub(super) fn of_block(&self, block: BlockName) -> BTreeSet<NodeId> {
        let layouts = self.layouts_of_block(block);
        let owners = layouts.flat_map(|layout| layout.replicas(layout.block_partition_of(&block.0)));
        owners.filter(|node| !self.knowledge.lost().contains(node)).collect()
    }

    /// The highest ballot that a quorum of some active layout has reached. No read returns a value below it.
    pub(super) fn quorum_ballot(&self, partition: Partition, ballot_at: impl Fn(&Place) -> Stamp) -> Stamp {
        let reached = |replicas: &Replicas| {
            let mut ballots = Vec::from_iter(replicas.survivors.iter().map(&ballot_at));
            ballots.sort_unstable();
            ballots.get(ballots.len() - replicas.quorum).copied()
        };
        let active = self.active.get(&partition).into_iter().flatten();
        active.filter_map(reached).max().unwrap_or(Stamp::ZERO)
    }
}
