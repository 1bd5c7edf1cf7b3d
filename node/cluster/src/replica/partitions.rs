//! The partitions that the layouts assign to this node.

use trellis_spec::layout::Partition;
use trellis_spec::quorum::NodeId;

use super::Replica;
use crate::inventory::repair_state::assigned_partitions;

impl Replica {
    /// The partitions that this node must store.
    pub fn partitions(&self) -> Vec<Partition> {
        assigned_partitions(&self.layouts().now())
    }

    /// This node's partitions of rows.
    pub fn partitions_of_rows(&self) -> Vec<Partition> {
        let partitions = self.partitions().into_iter();
        partitions.filter(|partition| !self.is_block_partition(*partition)).collect()
    }

    /// This node's partitions of blocks.
    pub(crate) fn partitions_of_blocks(&self) -> Vec<Partition> {
        let partitions = self.partitions().into_iter();
        partitions.filter(|partition| self.is_block_partition(*partition)).collect()
    }

    /// Whether a partition holds blocks rather than rows.
    pub fn is_block_partition(&self, partition: Partition) -> bool {
        let snapshot = self.layouts().now();
        let newest = snapshot.newest_layout();
        newest.is_some_and(|newest| newest.is_block_partition(partition))
    }

    /// Whether a layout change has yet to copy the partition to this node.
    pub(crate) fn is_syncing(&self, partition: Partition) -> bool {
        let snapshot = self.layouts.now();
        snapshot.synced(partition, snapshot.peer.me) < snapshot.newest()
            && (snapshot.newest_layout()).is_some_and(|newest| newest.holds(snapshot.peer.me, partition))
    }

    /// Whether no other replica of the partition can replace this one in a quorum.
    pub(crate) fn is_sole_replica(&self, partition: Partition) -> bool {
        self.sole_replica(partition) == Some(self.layouts.now().peer.me)
    }

    /// The replica of a partition, if its oldest active layout has only one.
    pub fn sole_replica(&self, partition: Partition) -> Option<NodeId> {
        let snapshot = self.layouts.now();
        let knowledge = &snapshot.peer.knowledge;
        let replicas = knowledge.layout(knowledge.view(partition).lo)?.replicas(partition);
        replicas.first().copied().filter(|_| replicas.len() == 1)
    }
}
