//! Reading the memtable and several runs together, in the order of their keys.

use std::collections::btree_map::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::entry::Slot;
use super::page::Page;
use super::run::Run;
use super::table::{Table, Wanted};
use super::{IndexError, Memtable};

/// Stands at a slot of one source.
trait Cursor {
    fn key(&self) -> &[u8];
    fn slot(&self) -> &[u8];
    /// Goes to the next slot; false if there is none.
    fn advance(&mut self) -> Result<bool, IndexError>;
    /// The table whose first slot this is.
    fn begins(&self) -> Option<&Arc<Table>>;
}

struct InMemory<'a> {
    now: (&'a Vec<u8>, &'a Bytes),
    rest: Range<'a, Vec<u8>, Bytes>,
}

impl Cursor for InMemory<'_> {
    fn key(&self) -> &[u8] {
        self.now.0
    }

    fn slot(&self) -> &[u8] {
        self.now.1
    }

    fn advance(&mut self) -> Result<bool, IndexError> {
        Ok(self.rest.next().map(|next| self.now = next).is_some())
    }

    fn begins(&self) -> Option<&Arc<Table>> {
        None
    }
}

struct InRun<'a> {
    /// The table that it stands in, and those behind it.
    tables: &'a [Arc<Table>],
    /// The pages from the root to the leaf, and where it stands in each.
    path: Vec<(Page, usize)>,
    key: Vec<u8>,
}

impl InRun<'_> {
    /// Completes the path, to the first slot that is not below `from`; false if no table is left.
    fn descend(&mut self, from: &[u8], wanted: Wanted) -> Result<bool, IndexError> {
        let Some(table) = self.tables.first() else {
            return Ok(false);
        };
        while self.path.len() <= table.summary.depth {
            let page = match self.path.last() {
                Some((branch, number)) => table.child(branch.value(*number), wanted)?,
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
        self.descend(&[], Wanted::Once)
    }

    fn begins(&self) -> Option<&Arc<Table>> {
        let is_first = self.path.iter().all(|(_, number)| *number == 0);
        self.tables.first().filter(|_| is_first)
    }
}

/// See the module. It has the cursors that are not at their end with their ages, sorted by key and then the newest first.
pub(super) struct Merged<'a>(Vec<(Box<dyn Cursor + 'a>, usize)>);

impl<'a> Merged<'a> {
    /// Stands at the first key that is not below `from`. Runs come the oldest first.
    pub(super) fn new(memtable: Option<&'a Memtable>, runs: &'a [Run], from: &[u8]) -> Result<Self, IndexError> {
        let mut cursors: Vec<(Box<dyn Cursor>, usize)> = Vec::with_capacity(runs.len() + 1);
        if let Some(memtable) = memtable {
            let mut rest = memtable.slots_from(from);
            if let Some(now) = rest.next() {
                cursors.push((Box::new(InMemory { now, rest }), 0));
            }
        }
        for (run, age) in runs.iter().rev().zip(1..) {
            let from = from.max(&run.from);
            let mut cursor = InRun {
                tables: run.tables_from(from),
                path: Vec::new(),
                key: Vec::new(),
            };
            if cursor.descend(from, Wanted::Again)? {
                cursors.push((Box::new(cursor), age));
            }
        }
        cursors.sort_by(|(one, _), (other, _)| one.key().cmp(other.key()));
        Ok(Self(cursors))
    }

    /// The key that it stands at, and its newest slot.
    pub(super) fn now(&self) -> Option<(&[u8], Slot<'_>)> {
        self.0.first().map(|(cursor, _)| (cursor.key(), Slot(cursor.slot())))
    }

    /// Whether that key has an entry in a run that is older than all of these.
    pub(super) fn hides(&self) -> bool {
        Slot(self.0[self.sources() - 1].0.slot()).hides()
    }

    /// The table that begins with that key, if no other source has a key before its end.
    pub(super) fn lone_table(&self) -> Option<&Arc<Table>> {
        let table = self.0.first()?.0.begins()?;
        let is_alone = self.0.get(1).is_none_or(|(next, _)| *next.key() > *table.summary.last);
        is_alone.then_some(table)
    }

    /// Goes from that key to the next. Returns the number of its stale slots, which the newest one hides.
    pub(super) fn advance(&mut self) -> Result<usize, IndexError> {
        let sources = self.sources();
        for at in (0..sources).rev() {
            if !self.0[at].0.advance()? {
                self.0.remove(at);
                continue;
            }
            let rank = |at: usize| (self.0[at].0.key(), self.0[at].1);
            let passed = (at + 1..self.0.len())
                .take_while(|other| rank(*other) < rank(at))
                .count();
            self.0[at..=at + passed].rotate_left(1);
        }
        Ok(sources - 1)
    }

    /// How many sources have that key.
    fn sources(&self) -> usize {
        let key = self.0[0].0.key();
        1 + self.0[1..].iter().take_while(|(other, _)| other.key() == key).count()
    }
}

/// The first key above this one.
pub(super) fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
