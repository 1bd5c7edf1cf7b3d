//! Counts the data that a layout would move, so that operators know the cost before they apply it.
//!
//! A *draft* is a candidate for the next layout. The rows (metadata and small objects) and the blocks of a partition
//! are counted separately, as a *row partition* and a *block partition*.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trellis_cluster::common::amount::{Amount, Count};
use trellis_cluster::coordinator::Coordinator;
use trellis_cluster::health::census::census;
use trellis_spec::layout::Partition;
use trellis_spec::quorum::NodeId;

use super::draft::Draft;

/// The row, block and byte counts of partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionSizes {
    counts: BTreeMap<Partition, Count>,
    now_us: u64,
}

/// The amount of data that a migration has to copy, based on recent counts of rows and blocks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "MigrationSize"))]
pub struct MigrationSize {
    /// The data in the partitions that have been counted.
    pub counted: Amount,
    /// The number of row and block partitions that also have to be copied, but have not been counted yet.
    pub uncounted: u64,
    /// The age of the oldest count.
    pub counted_seconds_ago: u64,
}

impl PartitionSizes {
    /// Counts the partitions that the draft moves, and uses existing counts for the others.
    pub async fn count(coordinator: &Coordinator, draft: &Draft) -> Self {
        let members = draft.next.members.iter();
        let gained: BTreeSet<Partition> = members.flat_map(|member| draft.gained(member.id)).collect();
        // Row and block partitions alternate, so that some of each are counted even if time runs out.
        let pairs = draft.next.row_partitions().zip(draft.next.block_partitions());
        let interleaved = pairs.flat_map(|(rows, blocks)| [rows, blocks]);
        let interleaved = interleaved.filter(|partition| gained.contains(partition));
        let counts = census(coordinator, interleaved.collect()).await;
        PartitionSizes::of(counts, coordinator.env.clock.wall_us())
    }

    /// Wraps existing counts. Their age is measured from `now_us`.
    pub fn of(counts: BTreeMap<Partition, Count>, now_us: u64) -> Self {
        PartitionSizes { counts, now_us }
    }

    /// The size of a partition, or `None` if it has not been counted.
    pub fn bytes(&self, partition: Partition) -> Option<u64> {
        self.counts.get(&partition).map(|count| count.amount.bytes)
    }

    /// The average size in bytes of these partitions, ignoring any that have not been counted. `None` if none has been
    /// counted.
    pub(super) fn average(&self, partitions: impl Iterator<Item = Partition>) -> Option<u64> {
        let counted: Vec<u64> = partitions.filter_map(|partition| self.bytes(partition)).collect();
        let sum = counted.iter().fold(0, |sum: u64, bytes| sum.saturating_add(*bytes));
        sum.checked_div(counted.len() as u64)
    }

    /// The amount of data in these partitions.
    pub fn migration_size(&self, partitions: impl Iterator<Item = Partition>) -> MigrationSize {
        let size_of_partition = |partition| match self.counts.get(&partition) {
            Some(count) => MigrationSize {
                counted: count.amount,
                uncounted: 0,
                counted_seconds_ago: self.now_us.saturating_sub(count.at_us) / 1_000_000,
            },
            None => MigrationSize {
                uncounted: 1,
                ..MigrationSize::default()
            },
        };
        partitions.map(size_of_partition).sum()
    }
}

impl Draft {
    /// The row and block partitions that the draft adds to a node.
    fn gained(&self, node: NodeId) -> impl Iterator<Item = Partition> {
        let partitions = self.next.partitions();
        partitions.filter(move |partition| self.next.holds(node, *partition) && !self.newest.holds(node, *partition))
    }

    /// The amount of data that a node has to copy.
    pub fn migration_size(&self, node: NodeId, sizes: &PartitionSizes) -> MigrationSize {
        sizes.migration_size(self.gained(node))
    }

    /// The largest number of bytes that any node has to copy. It determines the duration of the migration, because
    /// nodes copy in parallel, and each has its own rate limit.
    pub(crate) fn max_bytes_per_node(&self, sizes: &PartitionSizes) -> u64 {
        let members = self.next.members.iter();
        let bytes = members.map(|member| self.migration_size(member.id, sizes).counted.bytes);
        bytes.max().unwrap_or(0)
    }
}

impl std::iter::Sum for MigrationSize {
    fn sum<I: Iterator<Item = Self>>(sizes: I) -> Self {
        sizes.fold(MigrationSize::default(), |sum, size| MigrationSize {
            counted: Amount::plus(sum.counted, size.counted),
            uncounted: sum.uncounted + size.uncounted,
            counted_seconds_ago: sum.counted_seconds_ago.max(size.counted_seconds_ago),
        })
    }
}
