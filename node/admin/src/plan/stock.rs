//! How much there is of the partitions that a layout would move, so that people know what it costs before they decide.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use trellis_cluster::common::amount::{Amount, Count};
use trellis_cluster::coordinator::Coordinator;
use trellis_cluster::health::census::census;
use trellis_spec::layout::Partition;
use trellis_spec::quorum::NodeId;

use super::draft::Draft;

/// How much there is of partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stock {
    counts: BTreeMap<Partition, Count>,
    now_us: u64,
}

/// The amount of data that a migration has to copy, based on recent counts of rows and blocks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "MigrationSize"))]
pub struct Copies {
    /// The data in the partitions that have been counted.
    pub counted: Amount,
    /// The number of row and block partitions that also have to be copied, but have not been counted yet.
    pub uncounted: u64,
    /// The age of the oldest count.
    pub counted_seconds_ago: u64,
}

impl Stock {
    /// Has everything counted that moves, and takes what is known of the rest.
    pub async fn take(coordinator: &Coordinator, draft: &Draft) -> Self {
        let members = draft.next.members.iter();
        let gained: BTreeSet<Partition> = members.flat_map(|member| draft.gained(member.id)).collect();
        // In turn, so that something is known of rows and of blocks where there is no time for all.
        let lines = draft.next.row_partitions().zip(draft.next.block_partitions());
        let in_turn = lines.flat_map(|(rows, blocks)| [rows, blocks]);
        let in_turn = in_turn.filter(|partition| gained.contains(partition));
        let counts = census(coordinator, in_turn.collect()).await;
        Stock::of(counts, coordinator.env.clock.wall_us())
    }

    /// What was counted, as it is now.
    pub fn of(counts: BTreeMap<Partition, Count>, now_us: u64) -> Self {
        Stock { counts, now_us }
    }

    /// How much there is of a partition; nothing if nobody has counted it.
    pub fn bytes(&self, partition: Partition) -> Option<u64> {
        self.counts.get(&partition).map(|count| count.amount.bytes)
    }

    /// How much there is of one of these on average, as far as they were counted; nothing if none was.
    pub(super) fn average(&self, partitions: impl Iterator<Item = Partition>) -> Option<u64> {
        let counted: Vec<u64> = partitions.filter_map(|partition| self.bytes(partition)).collect();
        let sum = counted.iter().fold(0, |sum: u64, bytes| sum.saturating_add(*bytes));
        sum.checked_div(counted.len() as u64)
    }

    /// How much is copied if these are.
    pub fn copies(&self, partitions: impl Iterator<Item = Partition>) -> Copies {
        let copy = |partition| match self.counts.get(&partition) {
            Some(count) => Copies {
                counted: count.amount,
                uncounted: 0,
                counted_seconds_ago: self.now_us.saturating_sub(count.at_us) / 1_000_000,
            },
            None => Copies {
                uncounted: 1,
                ..Copies::default()
            },
        };
        partitions.map(copy).sum()
    }
}

impl Draft {
    /// What a node has to copy: rows and blocks of partitions that it does not hold yet.
    fn gained(&self, node: NodeId) -> impl Iterator<Item = Partition> {
        let all = self.next.partitions();
        all.filter(move |partition| self.next.holds(node, *partition) && !self.newest.holds(node, *partition))
    }

    /// How much a node has to copy.
    pub fn copies(&self, node: NodeId, stock: &Stock) -> Copies {
        stock.copies(self.gained(node))
    }

    /// The most bytes that one node has to copy. Nodes copy side by side, each at a rate of its own while clients are served.
    pub(crate) fn most_bytes(&self, stock: &Stock) -> u64 {
        let members = self.next.members.iter();
        let bytes = members.map(|member| self.copies(member.id, stock).counted.bytes);
        bytes.max().unwrap_or(0)
    }
}

impl std::iter::Sum for Copies {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Copies::default(), |sum, more| Copies {
            counted: Amount::plus(sum.counted, more.counted),
            uncounted: sum.uncounted + more.uncounted,
            counted_seconds_ago: sum.counted_seconds_ago.max(more.counted_seconds_ago),
        })
    }
}
