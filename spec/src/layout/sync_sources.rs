//! The replicas from which a [sync](super::Sync) pulls, and on which it [settles](crate::register::Settle) rows.
//!
//! The syncing node is a new *owner*: the newest layout assigns the partition to it.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::retire::Announcement;
use super::table::Partition;
use super::view::{Knowledge, View};
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSet, ReplicaSets};

/// Whether a syncing node has kept its own state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Health {
    /// The node has everything that it ever acknowledged. It counts as a source for the layouts in which it is an
    /// owner.
    Whole,
    /// The node may have lost acknowledged state, so its replies do not count. Real nodes never sync in this state,
    /// because the model shows that it is unsafe.
    Damaged,
}

/// The replicas from which a sync pulls, and those on which it settles rows.
///
/// Traces record this value. A node must never sync on the basis of one that was read from a trace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Sources {
    /// The syncing node.
    pub(super) me: NodeId,
    pub(super) partition: Partition,
    pub(super) health: Health,
    pub(super) view: View,
    /// The sets from whose majorities the rows are pulled.
    pub(super) pulled: ReplicaSets,
    /// The sets whose majorities must accept a row that the sync settles.
    pub(super) settled: ReplicaSets,
}

impl Sources {
    /// Determines the sources for `me`, which is a replica of the partition in the newest layout.
    pub fn of<R: Rules>(knowledge: &Knowledge, me: NodeId, partition: Partition, health: Health) -> Self {
        let view = knowledge.view(partition);
        let mut sets = knowledge.sets::<R>(partition, view);
        let older = sets.len().saturating_sub(1);
        match health {
            Health::Damaged => {}
            Health::Whole if older == 0 => {}
            Health::Whole => sets.truncate(older),
        }
        if R::has_flaw(Flaw::SyncSkipsOlder) {
            sets.drain(..sets.len().saturating_sub(1));
        }
        if older == 0 && R::has_flaw(Flaw::SyncOfNothing) {
            sets.clear();
        }
        let mut settled = knowledge.sets::<R>(partition, view);
        if health == Health::Whole {
            // Every quorum must include the syncing node, so that it stores the settled value.
            settled.push(ReplicaSet::all(alloc::vec![me]));
        }
        Sources {
            me,
            partition,
            health,
            view,
            pulled: sets.into_iter().collect(),
            settled: settled.into_iter().collect(),
        }
    }

    /// The partition that is being synced.
    pub fn partition(&self) -> Partition {
        self.partition
    }

    /// The view that all requests of the sync carry.
    pub fn view(&self) -> View {
        self.view
    }

    /// The announcement that the node sends when the sync has finished.
    pub fn announcement(&self) -> Announcement {
        Announcement { node: self.me, partition: self.partition, version: self.view.hi }
    }

    /// The replica sets to pull from. A page needs a majority of each.
    pub fn pulled_sets(&self) -> &ReplicaSets {
        &self.pulled
    }

    /// The nodes to which pulls are sent.
    pub fn pull_nodes(&self) -> Vec<NodeId> {
        self.without_damaged(self.pulled.members())
    }

    /// Whether the syncing node pulls from no other node.
    pub fn is_only_source(&self) -> bool {
        self.pull_nodes() == [self.me]
    }

    /// The nodes to which requests to settle a row are sent.
    pub fn settle_nodes(&self) -> Vec<NodeId> {
        self.without_damaged(self.settled.members())
    }

    fn without_damaged(&self, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
        nodes.retain(|node| self.is_counted(*node));
        nodes
    }

    pub(super) fn is_counted(&self, node: NodeId) -> bool {
        node != self.me || self.health == Health::Whole
    }
}
