//! Where rows and blocks live under the layouts of now, and what is asked there.

use std::sync::Arc;

use trellis_env::seeded::NodeRules;
use trellis_spec::layout::{LayoutMark, Partition, View};
use trellis_spec::peer::{Call, Envelope};
use trellis_spec::quorum::ReplicaSets;
use trellis_spec::row::{Address, Placement, RowKey, gate_of};

use super::route::ShardRoute;
use crate::coordinator::Coordinator;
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

/// The row that an attempt is about, in a partition that is known.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'a> {
    pub key: &'a RowKey,
    /// The gate that writes to it must pass.
    pub gate: Option<&'a RowKey>,
}

impl<'a> From<&'a Target> for Subject<'a> {
    fn from(target: &'a Target) -> Self {
        Subject {
            key: &target.address.key,
            gate: target.gate.as_ref(),
        }
    }
}

/// Where something lives under a view.
#[derive(Clone, Debug)]
pub struct Place {
    pub partition: Partition,
    pub view: View,
    pub newest: LayoutMark,
    pub sets: ReplicaSets,
    pub(in crate::coordinator) spread: Spread,
    /// Set for the rows of a bucket that has shards. While they move, `sets` include the replicas of the destination.
    pub(in crate::coordinator) route: Option<Arc<ShardRoute>>,
}

impl Place {
    /// What epoch fencing has to know of a sync of this node here.
    pub fn sync_context(&self) -> RequestContext {
        RequestContext::of_sync(self.partition, self.view, self.newest)
    }

    /// A call to a replica of this place.
    pub fn envelope(&self, call: Call) -> Envelope {
        Envelope {
            partition: self.partition,
            view: self.view,
            newest: self.newest,
            call,
        }
    }
}

/// Whose answers an attempt needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spread {
    /// Those of a majority of every active layout.
    Majorities,
    /// Everybody's.
    Everybody,
}

impl Coordinator {
    /// Where a placement lives now.
    pub fn place(&self, placement: &Placement) -> Place {
        self.place_of(self.partition_of(placement), Spread::Majorities)
    }

    /// The partition of a placement.
    pub fn partition_of(&self, placement: &Placement) -> Partition {
        let known = self.layouts().now();
        let newest = known.peer.knowledge.newest();
        newest.map_or(Partition(0), |layout| placement.partition(layout))
    }

    /// The same for a partition.
    pub fn place_of(&self, partition: Partition, spread: Spread) -> Place {
        let known = self.layouts().now();
        let knowledge = &known.peer.knowledge;
        let view = knowledge.view(partition);
        let majorities = knowledge.replica_sets::<NodeRules>(partition, view);
        let sets = match spread {
            Spread::Majorities => majorities,
            // One set for each: a quorum is a majority of every set.
            Spread::Everybody => ReplicaSets::new(majorities.members().into_iter().map(|node| vec![node]).collect()),
        };
        Place {
            partition,
            view,
            newest: known.mark(),
            sets,
            spread,
            route: None,
        }
    }

    /// The place under the view of now, if that is another one.
    pub fn moved(&self, place: &Place) -> Option<Place> {
        let now = self.place_of(place.partition, place.spread);
        (now.view != place.view).then_some(now)
    }
}
