//! The partitions that the layouts assign to this node.

use trellis_spec::layout::Partition;

use super::Replica;
use crate::inventory::evidence::mine;

impl Replica {
    /// Partitions that this node is to hold.
    pub fn partitions(&self) -> Vec<Partition> {
        mine(&self.layouts().now())
    }

    /// Those of rows.
    pub fn partitions_of_rows(&self) -> Vec<Partition> {
        let all = self.partitions().into_iter();
        all.filter(|partition| !self.is_of_blocks(*partition)).collect()
    }

    /// Those of blocks.
    pub(crate) fn partitions_of_blocks(&self) -> Vec<Partition> {
        let all = self.partitions().into_iter();
        all.filter(|partition| self.is_of_blocks(*partition)).collect()
    }
}
