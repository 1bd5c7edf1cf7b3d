//! The partitions that the layouts assign to this node.

use trellis_spec::layout::Partition;

use super::Replica;
use crate::inventory::evidence::assigned_partitions;

impl Replica {
    /// The partitions that this node must store.
    pub fn partitions(&self) -> Vec<Partition> {
        assigned_partitions(&self.layouts().now())
    }

    /// This node's partitions of rows.
    pub fn partitions_of_rows(&self) -> Vec<Partition> {
        let all = self.partitions().into_iter();
        all.filter(|partition| !self.is_of_blocks(*partition)).collect()
    }

    /// This node's partitions of blocks.
    pub(crate) fn partitions_of_blocks(&self) -> Vec<Partition> {
        let all = self.partitions().into_iter();
        all.filter(|partition| self.is_of_blocks(*partition)).collect()
    }
}
