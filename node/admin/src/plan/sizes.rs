//! Counts the data that a layout would move, so that operators know the cost before they apply it.
//!
//! A *draft* is a candidate for the next layout. The rows (metadata and small objects) and the blocks of a partition
//! are counted separately, as a *row partition* and a *block partition*.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};
use trellis_cluster::DiskReport;
use trellis_cluster::common::amount::{Amount, Count};
use trellis_cluster::coordinator::Coordinator;
use trellis_cluster::health::census::census;
use trellis_cluster::health::condition::Inquiry;
use trellis_env::CollectTree;
use trellis_spec::layout::{Knowledge, Layout, Member, Partition};
use trellis_spec::quorum::NodeId;

use super::draft::Draft;
use super::footprint::{Footprint, downloads};

/// How long a preview waits for a node to report its disks.
const DISKS_TIMEOUT: Duration = Duration::from_secs(3);

/// The row, block and byte counts of partitions, and the disks of the nodes that would receive them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionSizes {
    counts: BTreeMap<Partition, Count>,
    now_us: u64,
    disks: BTreeMap<NodeId, Vec<DiskReport>>,
    coded_bytes: Option<u64>,
    object_bytes: Option<u64>,
    /// The block partitions that return to a node which still has its share of them.
    retained: BTreeSet<(NodeId, Partition)>,
}

/// The amount of data that a migration has to copy, based on recent counts of rows and blocks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
        let gained: BTreeSet<Partition> = members.flat_map(|member| draft.gained(member.id)).collect_tree();
        // Row and block partitions alternate, so that some of each are counted even if time runs out.
        let pairs = draft.next.row_partitions().zip(draft.next.block_partitions());
        let interleaved = pairs.flat_map(|(rows, blocks)| [rows, blocks]);
        let interleaved = interleaved.filter(|partition| gained.contains(partition));
        let query = |node: NodeId| async move {
            let inquiry = Inquiry::Condition;
            let reply = coordinator.env.timeout(DISKS_TIMEOUT, coordinator.calls.inquire(node, &inquiry)).await.ok()?;
            Some((node, reply.condition()?.disks.clone()))
        };
        let queries: Vec<_> = draft.receivers().map(|member| query(member.id)).collect();
        let (counts, disks) = join(census(coordinator, interleaved.collect()), join_all(queries)).await;
        PartitionSizes::of(counts, coordinator.env.clock.wall_us())
            .with_disks(disks.into_iter().flatten().collect_tree())
            .with_retained(&coordinator.layouts().now().peer.knowledge, draft)
    }

    /// Wraps existing counts. Their age is measured from `now_us`.
    pub fn of(counts: BTreeMap<Partition, Count>, now_us: u64) -> Self {
        PartitionSizes {
            counts,
            now_us,
            disks: BTreeMap::new(),
            coded_bytes: None,
            object_bytes: None,
            retained: BTreeSet::new(),
        }
    }

    /// Adds the disks that nodes have reported.
    pub(crate) fn with_disks(self, disks: BTreeMap<NodeId, Vec<DiskReport>>) -> Self {
        PartitionSizes { disks, ..self }
    }

    /// Records the shares that receivers still have from before an unfinished migration.
    pub(crate) fn with_retained(mut self, knowledge: &Knowledge, draft: &Draft) -> Self {
        for &Member { id, .. } in &draft.next.members {
            let retained = draft.gained(id).filter(|partition| knowledge.retains_share(&draft.next, id, *partition));
            self.retained.extend(retained.map(|partition| (id, partition)));
        }
        self
    }

    /// Sets [`Self::coded_bytes`].
    pub(crate) fn set_coded_bytes(&mut self, bytes: u64) {
        self.coded_bytes = Some(bytes);
    }

    /// The total size of the objects in coded buckets, if it is known.
    pub(super) fn coded_bytes(&self) -> Option<u64> {
        self.coded_bytes
    }

    /// Sets [`Self::object_bytes`].
    pub(crate) fn set_object_bytes(&mut self, bytes: u64) {
        self.object_bytes = Some(bytes);
    }

    /// The total size of the objects in all buckets, if it is known.
    pub(super) fn object_bytes(&self) -> Option<u64> {
        self.object_bytes
    }

    /// The disks of a node. Empty if it has not reported them.
    pub(super) fn disks(&self, node: NodeId) -> &[DiskReport] {
        self.disks.get(&node).map(Vec::as_slice).unwrap_or_default()
    }

    /// A function that returns the size of a partition or, if it has not been counted, the average size of its kind.
    pub(crate) fn estimator(&self, layout: &Layout) -> impl Fn(Partition) -> u64 {
        let rows = self.average(layout.row_partitions());
        let blocks = self.average(layout.block_partitions());
        move |partition| {
            let average = if layout.is_block_partition(partition) { blocks } else { rows };
            self.bytes(partition).or(average).unwrap_or(0)
        }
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
            None => MigrationSize { uncounted: 1, ..MigrationSize::default() },
        };
        partitions.map(size_of_partition).sum()
    }
}

impl Draft {
    /// The nodes that gain partitions.
    pub(super) fn receivers(&self) -> impl Iterator<Item = &Member> {
        self.next.members.iter().filter(|member| self.gained(member.id).next().is_some())
    }

    /// The row and block partitions that are new to a node, or of which its share changes.
    pub(super) fn gained(&self, node: NodeId) -> impl Iterator<Item = Partition> {
        let partitions = self.next.partitions();
        partitions.filter(move |partition| downloads(&self.newest, &self.next, node, *partition))
    }

    /// The [gained](Self::gained) partitions, without those whose share the node has retained.
    pub(super) fn missing(&self, node: NodeId, sizes: &PartitionSizes) -> impl Iterator<Item = Partition> {
        self.gained(node).filter(move |partition| !sizes.retained.contains(&(node, *partition)))
    }

    /// The amount of data that a node has to copy.
    pub fn migration_size(&self, node: NodeId, sizes: &PartitionSizes) -> MigrationSize {
        let footprint = Footprint::new(&self.newest, &self.next, sizes);
        let size_of = |partition| {
            let mut size = sizes.migration_size(std::iter::once(partition));
            size.counted.bytes = footprint.added(node, partition, size.counted.bytes);
            size
        };
        self.missing(node, sizes).map(size_of).sum()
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
