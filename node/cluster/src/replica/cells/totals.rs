//! The digest tree and the size of a partition's rows, maintained as running totals.
//!
//! Tombstones are totalled separately for each time period ([`Periods`]), so that a comparison can omit old ones during
//! a purge. Rows with a promise above their accepted ballot also have a separate digest, because syncs must settle
//! them.
//!
//! To *settle* a row is to have a quorum accept its newest value again under a new ballot.

use std::collections::BTreeMap;

use trellis_env::seeded::NodeRules;
use trellis_spec::digest::comparison::DigestScope;
use trellis_spec::digest::leaves::Tree;
use trellis_spec::layout::{needs_settling, row_digest};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Cell, Content};
use trellis_spec::row::{BucketId, Row, RowKey, bucket_of};
use trellis_spec::tombstone::Periods;
use trellis_storage::{Position, Versioned};

use super::Range;
use super::counters::{self, BucketCounters};
use super::object_counts::{BucketRowCounts, ObjectCounts, ShadowChanges};
use crate::common::amount::Amount;
use crate::common::running_total::{RunningTotal, ScanProgress};
use crate::replica::shards::sizes::{self, Sizes};

/// The digest tree and the size of a set of rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RowSum {
    pub tree: Tree,
    pub amount: Amount,
}

impl RowSum {
    /// Adds a row. The digest covers its value but not its promise, which differs between nodes that have the same
    /// data.
    pub fn add(&mut self, key: &[u8], accepted: &Accepted<Row>) {
        self.tree.add(key, &[&row_digest(accepted)]);
        self.amount = self.amount.plus(Amount::row(key, accepted));
    }

    fn remove(&mut self, key: &[u8], accepted: &Accepted<Row>) {
        self.tree.remove(key, &[&row_digest(accepted)]);
        self.amount = self.amount.saturating_sub(Amount::row(key, accepted));
    }

    fn add_all(&mut self, other: &RowSum) {
        self.tree.add_all(&other.tree);
        self.amount = self.amount.plus(other.amount);
    }
}

/// The totals of all rows of a partition's epoch, or of those that a scan has passed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Total {
    periods: Periods,
    live: RowSum,
    /// The tombstones of each period, by its start.
    tombstones: BTreeMap<u64, RowSum>,
    /// The tombstones of periods that start before this time are merged into `old_tombstones`.
    since_us: u64,
    /// The total of the merged periods.
    old_tombstones: RowSum,
    /// Rows that a sync has to settle.
    unsettled: Tree,
    /// The usage counters of the buckets.
    counters: BucketCounters,
    sizes: Sizes,
    row_counts: BucketRowCounts,
}

impl Total {
    fn empty(periods: Periods, since_us: u64) -> Self {
        Total {
            periods,
            live: RowSum::default(),
            tombstones: BTreeMap::new(),
            since_us,
            old_tombstones: RowSum::default(),
            unsettled: Tree::default(),
            counters: BucketCounters::default(),
            sizes: Sizes::default(),
            row_counts: BucketRowCounts::default(),
        }
    }

    /// The total that a row belongs to.
    fn sum_of(&mut self, accepted: &Accepted<Row>) -> &mut RowSum {
        match accepted.content {
            Content::Value(_) => &mut self.live,
            Content::Tombstone => match self.periods.start_of(accepted.ballot.time) {
                period_start if period_start >= self.since_us => self.tombstones.entry(period_start).or_default(),
                _ => &mut self.old_tombstones,
            },
        }
    }

    fn change(&mut self, key: &[u8], before: &Cell<Row>, after: &Cell<Row>) {
        let value = |cell: &Cell<Row>| cell.accepted.as_ref().map(|accepted| (accepted.ballot, accepted.op));
        // A promise alone does not change these totals.
        if value(before) != value(after) {
            if let Some(accepted) = &before.accepted {
                self.sum_of(accepted).remove(key, accepted);
            }
            if let Some(accepted) = &after.accepted {
                self.sum_of(accepted).add(key, accepted);
            }
            counters::count(&mut self.counters, key, before, after);
            sizes::count(&mut self.sizes, key, before, after);
            self.row_counts.change(key, before, after);
        }
        match [before, after].map(needs_settling::<Row, NodeRules>) {
            [true, false] => self.unsettled.remove(key, &[]),
            [false, true] => self.unsettled.add(key, &[]),
            [true, true] | [false, false] => {}
        }
    }

    /// Merges the periods before this time into `old_tombstones`.
    fn merge_old_tombstones(&mut self, since_us: u64) {
        if self.since_us < since_us {
            self.since_us = since_us;
            let recent = self.tombstones.split_off(&since_us);
            let old = std::mem::replace(&mut self.tombstones, recent);
            old.values().for_each(|tombstones| self.old_tombstones.add_all(tombstones));
        }
    }

    /// Whether both totals cover the same rows.
    fn has_same_rows(&self, other: &Total) -> bool {
        self.everything() == other.everything() && self.unsettled == other.unsettled
    }

    /// The total of all live rows, and of the tombstones since this time.
    fn since(&self, tombstones_since_us: u64) -> RowSum {
        let mut sum = self.live.clone();
        let compared = self.tombstones.range(tombstones_since_us..);
        compared.for_each(|(_, tombstones)| sum.add_all(tombstones));
        sum
    }

    fn everything(&self) -> RowSum {
        let mut sum = self.since(0);
        sum.add_all(&self.old_tombstones);
        sum
    }

    /// The total that the node `me` reports for this scope.
    fn reported(&self, scope: DigestScope, me: NodeId) -> RowSum {
        match scope {
            DigestScope::ALL_ROWS => self.everything(),
            DigestScope::Values { tombstones_since_us } => self.since(tombstones_since_us),
            DigestScope::Everything => {
                let mut sum = self.everything();
                sum.tree.salt_leaves(&self.unsettled, me);
                sum
            }
        }
    }
}

/// The running totals of one epoch's rows.
#[derive(Debug, Default)]
pub struct EpochTotals(RunningTotal<Total>);

impl EpochTotals {
    /// Applies the change or removal of a row.
    pub fn change(&mut self, key: &[u8], before: &Cell<Row>, after: &Cell<Row>, position: Position) {
        self.0.change(key, position, |total| total.change(key, before, after));
    }

    /// Applies the effect of a batch on [shadowed](super::object_counts) null versions.
    pub(super) fn change_shadowed(&mut self, changes: &ShadowChanges, position: Position) {
        for (key, difference) in changes {
            let change = |total: &mut Total| total.row_counts.change_shadowed(key, *difference);
            self.0.change(key, position, change);
        }
    }

    /// Whether the totals include a row that could shadow the row with this key, or be shadowed by it.
    pub(super) fn may_have_counterpart(&self, key: &[u8]) -> bool {
        let has_candidates =
            |bucket| (self.0.iter()).any(|total| total.row_counts.of(bucket).may_have_counterpart(key));
        bucket_of(key).is_some_and(has_candidates)
    }

    /// The objects of a bucket or shard by kind; `None` until the first scan has finished.
    pub(super) fn object_counts(&self, bucket: BucketId) -> Option<ObjectCounts> {
        Some(self.0.total()?.value.row_counts.of(bucket).object_counts())
    }

    /// The key at which the scan continues.
    pub fn next(&self) -> &[u8] {
        self.0.next()
    }

    /// Records one step of the scan. Tombstones since `since_us` are totalled by period. `shadowed` are the page's
    /// shadowed null versions.
    pub(crate) fn add_step(
        &mut self,
        page: Versioned<Range>,
        shadowed: &[RowKey],
        periods: Periods,
        since_us: u64,
    ) -> ScanProgress {
        let Range { cells, bound } = page.value;
        let bound = Versioned { value: bound, written_at: page.written_at };
        let add = |total: &mut Total| {
            for (key, cell) in &cells {
                total.change(key, &Cell::default(), cell);
            }
            for key in shadowed {
                total.row_counts.change_shadowed(key, 1);
            }
        };
        self.0.add_step(bound, || Total::empty(periods, since_us), add, Total::has_same_rows)
    }

    /// The digest and size that the node `me` reports, with the log position that must be durable first. `None` until
    /// the first scan has finished.
    pub fn sum(&self, scope: DigestScope, me: NodeId) -> Option<Versioned<RowSum>> {
        let total = self.0.total()?;
        Some(Versioned { value: total.value.reported(scope, me), written_at: total.written_at })
    }

    /// The usage counters of the buckets; `None` until the first scan has finished.
    pub(in crate::replica) fn counters(&self) -> Option<BucketCounters> {
        Some(self.0.total()?.value.counters.clone())
    }

    /// The sizes of the shards; `None` before the rows were read.
    pub(in crate::replica) fn sizes(&self) -> Option<Sizes> {
        Some(self.0.total()?.value.sizes.clone())
    }

    /// Whether periods that a comparison needs separately have already been merged. That happens after the clock was
    /// ahead.
    pub(super) fn has_merged_since(&mut self, compared_since_us: u64) -> bool {
        self.0.totals().any(|total| total.since_us > compared_since_us)
    }

    /// Merges the tombstone periods before this time.
    pub(crate) fn merge_old_tombstones(&mut self, since_us: u64) {
        self.0.totals().for_each(|total| total.merge_old_tombstones(since_us));
    }
}
