//! Iterates over the memtable and several runs in key order.
//!
//! The [parent module](super) defines the memtable and runs. A [`Slot`] is an encoded entry or removal.

use std::collections::btree_map::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::entry::Slot;
use super::page::Page;
use super::run::Run;
use super::table::{ReadHint, Table};
use super::{IndexError, Memtable};

/// A position at a slot of one source.
trait Cursor {
    fn key(&self) -> &[u8];
    fn slot(&self) -> &[u8];
    /// Moves to the next slot. Returns `false` at the end.
    fn advance(&mut self) -> Result<bool, IndexError>;
    /// The current table, if the cursor is at its first slot.
    fn table_at_start(&self) -> Option<&Arc<Table>>;
}

struct InMemory<'a> {
    current: (&'a Vec<u8>, &'a Bytes),
    rest: Range<'a, Vec<u8>, Bytes>,
}

impl Cursor for InMemory<'_> {
    fn key(&self) -> &[u8] {
        self.current.0
    }

    fn slot(&self) -> &[u8] {
        self.current.1
    }

    fn advance(&mut self) -> Result<bool, IndexError> {
        Ok(self.rest.next().map(|next| self.current = next).is_some())
    }

    fn table_at_start(&self) -> Option<&Arc<Table>> {
        None
    }
}

struct InRun<'a> {
    /// The current table and all later ones.
    tables: &'a [Arc<Table>],
    /// The pages from the root to the leaf, with the position in each.
    path: Vec<(Page, usize)>,
    key: Vec<u8>,
}

impl InRun<'_> {
    /// Extends the path to the first slot at or after `from`. Returns `false` if no table is left.
    fn descend(&mut self, from: &[u8], hint: ReadHint) -> Result<bool, IndexError> {
        let Some(table) = self.tables.first() else {
            return Ok(false);
        };
        while self.path.len() <= table.summary.depth {
            let page = match self.path.last() {
                Some((branch, number)) => table.child(branch.value(*number), hint)?,
                None => table.root.clone(),
            };
            let number = page.seek(from);
            self.path.push((page, number));
        }
        let (leaf, number) = &self.path[table.summary.depth];
        self.key.clear();
        for part in leaf.key(*number) {
            self.key.extend_from_slice(part);
        }
        Ok(true)
    }
}

impl Cursor for InRun<'_> {
    fn key(&self) -> &[u8] {
        &self.key
    }

    fn slot(&self) -> &[u8] {
        let (leaf, number) = &self.path[self.path.len() - 1];
        leaf.value(*number)
    }

    fn advance(&mut self) -> Result<bool, IndexError> {
        while self.path.pop_if(|(page, number)| *number + 1 == page.len()).is_some() {}
        match self.path.last_mut() {
            Some((_, number)) => *number += 1,
            None => self.tables = &self.tables[1..],
        }
        self.descend(&[], ReadHint::Once)
    }

    fn table_at_start(&self) -> Option<&Arc<Table>> {
        let is_first = self.path.iter().all(|(_, number)| *number == 0);
        self.tables.first().filter(|_| is_first)
    }
}

/// A merging cursor. It holds the unfinished cursors with their ages, sorted by key and then from newest to oldest.
pub(super) struct MergingCursor<'a>(Vec<(Box<dyn Cursor + 'a>, usize)>);

impl<'a> MergingCursor<'a> {
    /// Starts at the first key at or after `from`. `runs` must be ordered from oldest to newest.
    pub(super) fn new(memtable: Option<&'a Memtable>, runs: &'a [Run], from: &[u8]) -> Result<Self, IndexError> {
        let mut cursors: Vec<(Box<dyn Cursor>, usize)> = Vec::with_capacity(runs.len() + 1);
        if let Some(memtable) = memtable {
            let mut rest = memtable.slots_from(from);
            if let Some(current) = rest.next() {
                cursors.push((Box::new(InMemory { current, rest }), 0));
            }
        }
        for (run, age) in runs.iter().rev().zip(1..) {
            let from = from.max(&run.from);
            let mut cursor = InRun { tables: run.tables_from(from), path: Vec::new(), key: Vec::new() };
            if cursor.descend(from, ReadHint::Again)? {
                cursors.push((Box::new(cursor), age));
            }
        }
        cursors.sort_by(|(left, _), (right, _)| left.key().cmp(right.key()));
        Ok(Self(cursors))
    }

    /// The current key and its newest slot.
    pub(super) fn current(&self) -> Option<(&[u8], Slot<'_>)> {
        self.0.first().map(|(cursor, _)| (cursor.key(), Slot(cursor.slot())))
    }

    /// Whether the current key has an entry in a run that is older than all sources of this cursor.
    pub(super) fn shadows(&self) -> bool {
        Slot(self.0[self.sources() - 1].0.slot()).shadows()
    }

    /// The table that starts with the current key, if no other source overlaps it.
    pub(super) fn non_overlapping_table(&self) -> Option<&Arc<Table>> {
        let table = self.0.first()?.0.table_at_start()?;
        let is_disjoint = self.0.get(1).is_none_or(|(next, _)| *next.key() > *table.summary.last);
        is_disjoint.then_some(table)
    }

    /// Moves to the next key. Returns the number of stale slots of the previous key, which its newest slot shadows.
    pub(super) fn advance(&mut self) -> Result<usize, IndexError> {
        let sources = self.sources();
        for at in (0..sources).rev() {
            if !self.0[at].0.advance()? {
                self.0.remove(at);
                continue;
            }
            let rank = |at: usize| (self.0[at].0.key(), self.0[at].1);
            let overtaken = (at + 1..self.0.len()).take_while(|other| rank(*other) < rank(at)).count();
            self.0[at..=at + overtaken].rotate_left(1);
        }
        Ok(sources - 1)
    }

    /// The number of sources that have the current key.
    fn sources(&self) -> usize {
        let key = self.0[0].0.key();
        1 + self.0[1..].iter().take_while(|(other, _)| other.key() == key).count()
    }
}

/// The smallest key that is greater than `key`.
pub(super) fn next_key(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
