//! The location of rows and blocks under the current layouts.
//!
//! A [`Placement`] determines the partition of a row or block. A [`Place`] is that partition with its replicas under
//! one [view](trellis_spec::layout::View).

use std::cell::Cell;
use std::sync::Arc;

use trellis_env::seeded::NodeRules;
use trellis_spec::layout::{Layout, LayoutMark, Partition, View};
use trellis_spec::peer::{Call, Envelope};
use trellis_spec::quorum::ReplicaSets;
use trellis_spec::row::{Address, BucketId, Placement, RowKey, gate_of};
use trellis_spec::shard::JointRepair;

use super::route::ShardRoute;
use crate::coordinator::Coordinator;
use crate::coordinator::quorum::hold::{Hold, Holder};
use crate::replica::fencing::RequestContext;

/// A row, and the gate that writes to it must pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The row.
    pub address: Address,
    /// The gate, for rows that make a bucket non-empty.
    pub gate: Option<RowKey>,
}

impl Target {
    /// A row, with the gate that follows from its key.
    pub fn of(address: Address) -> Self {
        let gate = gate_of(&address.key);
        Target { address, gate }
    }
}

/// The row that an attempt operates on, within a known partition.
#[derive(Clone, Copy)]
pub struct Subject<'a> {
    pub key: &'a RowKey,
    /// The gate that writes to it must pass.
    pub gate: Option<&'a RowKey>,
    /// The *hold* with which the attempt makes replicas delay other writes of the key, once such a write has preempted
    /// it.
    pub hold: Option<&'a Hold<'a>>,
}

impl<'a> From<&'a Target> for Subject<'a> {
    fn from(target: &'a Target) -> Self {
        Subject { key: &target.address.key, gate: target.gate.as_ref(), hold: None }
    }
}

/// A partition and its replica sets under one view.
#[derive(Clone, Debug)]
pub struct Place {
    pub partition: Partition,
    pub view: View,
    /// Identifies the newest layout that this node knows, so that replicas can detect a conflicting one.
    pub newest: LayoutMark,
    /// The replicas in each active layout. A quorum is a majority of every set.
    pub sets: ReplicaSets,
    pub(in crate::coordinator) spread: Spread,
    /// Set for the rows of a bucket that has shards. While they move, `sets` include the replicas of the destination.
    pub(in crate::coordinator) route: Option<Arc<ShardRoute>>,
    /// Set if the requests to this place hold their key, so that replicas delay other writes of it.
    pub(in crate::coordinator) holder: Option<Arc<Holder>>,
    /// Set if an attempt counts the votes that full replicas have not stored.
    pub(in crate::coordinator) joint_repair: Option<Box<JointRepair>>,
}

impl Place {
    /// The context in which this node's replica checks the view of this node's own sync, which copies the partition to
    /// it.
    pub fn sync_context(&self) -> RequestContext {
        RequestContext::of_sync(self.partition, self.view, self.newest)
    }

    /// A call to a replica of this place.
    pub fn envelope(&self, call: Call) -> Envelope {
        Envelope { partition: self.partition, view: self.view, newest: self.newest, call }
    }
}

/// The replicas whose replies an attempt needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spread {
    /// A majority in every active layout.
    Majorities,
    /// All replicas.
    AllReplicas,
}

impl Coordinator {
    /// The current place of a placement.
    pub fn place(&self, placement: &Placement) -> Place {
        self.place_of(self.partition_of(placement), Spread::Majorities)
    }

    /// The partition of a placement.
    pub fn partition_of(&self, placement: &Placement) -> Partition {
        let snapshot = self.layouts().now();
        let newest = snapshot.newest_layout();
        newest.map_or(Partition(0), |layout| cached_partition(placement, layout))
    }

    /// The current place of a partition.
    pub fn place_of(&self, partition: Partition, spread: Spread) -> Place {
        let snapshot = self.layouts().now();
        let knowledge = &snapshot.peer.knowledge;
        let view = knowledge.view(partition);
        let majorities = knowledge.replica_sets::<NodeRules>(partition, view);
        let sets = match spread {
            Spread::Majorities => majorities,
            // A quorum is a majority of every set, so one set per node requires all nodes.
            Spread::AllReplicas => ReplicaSets::new(majorities.members().into_iter().map(|node| vec![node]).collect()),
        };
        Place { partition, view, newest: snapshot.mark(), sets, spread, route: None, holder: None, joint_repair: None }
    }

    /// The place under the current view, if the view has changed.
    pub fn changed_place(&self, place: &Place) -> Option<Place> {
        let current = self.place_of(place.partition, place.spread);
        (current.view != place.view).then_some(current)
    }
}

/// The partition of a placement. Each thread caches its last result for an index, because consecutive requests often
/// address the same bucket, and the hash costs as much as looking up a row.
fn cached_partition(placement: &Placement, layout: &Layout) -> Partition {
    /// The shard and the length of the layout's table, which together determine the partition.
    type Key = (BucketId, u16, usize);
    thread_local! {
        static LAST: Cell<Option<(Key, Partition)>> = const { Cell::new(None) };
    }
    let &Placement::Index(bucket, shard) = placement else {
        return placement.partition(layout);
    };
    let key = (bucket, shard, layout.assignment.len());
    let cached = LAST.get().filter(|(cached_key, _)| *cached_key == key);
    let partition = cached.map_or_else(|| placement.partition(layout), |(_, partition)| partition);
    LAST.set(Some((key, partition)));
    partition
}
