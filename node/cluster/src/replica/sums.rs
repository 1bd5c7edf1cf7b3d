//! Digest and totals of a partition's rows: the tree that replicas compare, and how much is there. Kept up to date with the rows
//! ([`Kept`]).
//!
//! Tombstones are summed up apart, by their periods ([`Periods`]), so that a comparison can omit old ones during a purge.
//! Syncs also look at the rows with a promise above what they hold, which are summed up apart too.

use std::collections::BTreeMap;

use trellis_env::seeded::NodeRules;
use trellis_spec::digest::comparison::Summed;
use trellis_spec::digest::leaves::Tree;
use trellis_spec::layout::{is_set_apart, name_of};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Accepted, Cell, Content};
use trellis_spec::row::Row;
use trellis_spec::tombstone::Periods;
use trellis_storage::{Position, Versioned};

use super::cells::Range;
use super::shards::sizes::{self, Sizes};
use super::tallies::{self, Tallies};
use crate::common::amount::Amount;
use crate::common::kept::{Kept, Read};

/// Digest and totals of some rows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sum {
    pub tree: Tree,
    pub amount: Amount,
}

impl Sum {
    /// Which value is held, not which promise was given: that differs from node to node, and a row with a promise is no less
    /// there.
    pub fn add(&mut self, key: &[u8], held: &Accepted<Row>) {
        self.tree.add(key, &[&name_of(held)]);
        self.amount = self.amount.plus(Amount::row(key, held));
    }

    fn remove(&mut self, key: &[u8], held: &Accepted<Row>) {
        self.tree.remove(key, &[&name_of(held)]);
        self.amount = self.amount.beyond(Amount::row(key, held));
    }

    fn add_all(&mut self, other: &Sum) {
        self.tree.add_all(&other.tree);
        self.amount = self.amount.plus(other.amount);
    }
}

/// Digest and totals of all rows of a partition's epoch, or of all before some key.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Total {
    periods: Periods,
    live: Sum,
    /// By the beginnings of their periods.
    tombstones: BTreeMap<u64, Sum>,
    /// Tombstones of periods that begin before this are not kept apart any more.
    since_us: u64,
    /// These are all of them.
    old_tombstones: Sum,
    /// Rows that a sync has to settle.
    apart: Tree,
    /// What the buckets hold.
    tallies: Tallies,
    sizes: Sizes,
}

impl Total {
    fn nothing(periods: Periods, since_us: u64) -> Self {
        Total {
            periods,
            live: Sum::default(),
            tombstones: BTreeMap::new(),
            since_us,
            old_tombstones: Sum::default(),
            apart: Tree::default(),
            tallies: Tallies::default(),
            sizes: Sizes::default(),
        }
    }

    /// Where a row is summed up.
    fn sum_of(&mut self, held: &Accepted<Row>) -> &mut Sum {
        match held.content {
            Content::Value(_) => &mut self.live,
            Content::Tombstone => match self.periods.begin(held.ballot.time) {
                begin if begin >= self.since_us => self.tombstones.entry(begin).or_default(),
                _ => &mut self.old_tombstones,
            },
        }
    }

    fn change(&mut self, key: &[u8], before: &Cell<Row>, after: &Cell<Row>) {
        let value = |cell: &Cell<Row>| cell.accepted.as_ref().map(|held| (held.ballot, held.op));
        // Otherwise a promise was given, and what is held needs no new sum.
        if value(before) != value(after) {
            if let Some(held) = &before.accepted {
                self.sum_of(held).remove(key, held);
            }
            if let Some(held) = &after.accepted {
                self.sum_of(held).add(key, held);
            }
            tallies::count(&mut self.tallies, key, before, after);
            sizes::count(&mut self.sizes, key, before, after);
        }
        match [before, after].map(is_set_apart::<Row, NodeRules>) {
            [true, false] => self.apart.remove(key, &[]),
            [false, true] => self.apart.add(key, &[]),
            [true, true] | [false, false] => {}
        }
    }

    /// Keeps tombstones from before this time apart no more.
    fn merge_old_tombstones(&mut self, since_us: u64) {
        if self.since_us < since_us {
            self.since_us = since_us;
            let kept = self.tombstones.split_off(&since_us);
            let old = std::mem::replace(&mut self.tombstones, kept);
            old.values()
                .for_each(|tombstones| self.old_tombstones.add_all(tombstones));
        }
    }

    /// Is this the sum of the same rows?
    fn is_like(&self, other: &Total) -> bool {
        self.everything() == other.everything() && self.apart == other.apart
    }

    /// The sum of everything but of tombstones from before this time.
    fn since(&self, tombstones_since_us: u64) -> Sum {
        let mut sum = self.live.clone();
        let compared = self.tombstones.range(tombstones_since_us..);
        compared.for_each(|(_, tombstones)| sum.add_all(tombstones));
        sum
    }

    fn everything(&self) -> Sum {
        let mut sum = self.since(0);
        sum.add_all(&self.old_tombstones);
        sum
    }

    /// As it is told by `me`.
    fn told(&self, summed: Summed, me: NodeId) -> Sum {
        match summed {
            Summed::ALL_ROWS => self.everything(),
            Summed::Values { tombstones_since_us } => self.since(tombstones_since_us),
            Summed::Everything => {
                let mut sum = self.everything();
                sum.tree.set_apart(&self.apart, me);
                sum
            }
        }
    }
}

/// See the module.
#[derive(Debug, Default)]
pub struct Sums(Kept<Total>);

impl Sums {
    /// A row was changed, or is gone.
    pub fn change(&mut self, key: &[u8], before: &Cell<Row>, after: &Cell<Row>, at: Position) {
        self.0.change(key, at, |total| total.change(key, before, after));
    }

    /// From where on rows are to be read next.
    pub fn next(&self) -> &[u8] {
        self.0.next()
    }

    /// These rows were read from there on. Tombstones since this time are kept apart.
    pub(crate) fn take_in(&mut self, read: Versioned<Range>, periods: Periods, since_us: u64) -> Read {
        let Range { cells, bound } = read.value;
        let bound = Versioned {
            value: bound,
            written_at: read.written_at,
        };
        let add = |total: &mut Total| {
            for (key, cell) in &cells {
                total.change(key, &Cell::default(), cell);
            }
        };
        self.0
            .take_in(bound, || Total::nothing(periods, since_us), add, Total::is_like)
    }

    /// Digest and totals of all rows of `me`, and how far the log must be durable before they may be told. `None` before
    /// the rows were read.
    pub fn sum(&self, summed: Summed, me: NodeId) -> Option<Versioned<Sum>> {
        let total = self.0.total()?;
        Some(Versioned {
            value: total.value.told(summed, me),
            written_at: total.written_at,
        })
    }

    /// What the buckets hold; nothing before the rows were read.
    pub(super) fn tallies(&self) -> Option<Tallies> {
        Some(self.0.total()?.value.tallies.clone())
    }

    /// The sizes of the shards; `None` before the rows were read.
    pub(super) fn sizes(&self) -> Option<Sizes> {
        Some(self.0.total()?.value.sizes.clone())
    }

    /// Are tombstones since this time not kept apart, though that will be asked for? So it is after the clock was ahead for a
    /// while.
    pub(super) fn is_of_later(&mut self, compared_since_us: u64) -> bool {
        self.0.totals().any(|total| total.since_us > compared_since_us)
    }

    /// Tombstones from before this time need not be kept apart any more.
    pub(crate) fn merge_old_tombstones(&mut self, since_us: u64) {
        self.0.totals().for_each(|total| total.merge_old_tombstones(since_us));
    }
}
