//! The rows that are visible but not yet in the index, and the queue for group commit.
//!
//! A *batch* is an atomic set of row changes, and its *position* is its sequence number in the commit log. A batch
//! passes through three stages:
//!
//! 1. *Visible*: it has a [`Position`] in the commit log, reads return its rows, and it waits in the queue.
//! 2. *Durable*: its [`Group`] is on disk.
//! 3. *Indexed*: the index has its rows. They leave this table unless a later batch has changed them.
//!
//! A read of a change that is not yet durable, including a removal, also returns the position to wait for. This module
//! is pure state: the engine provides locking, I/O and timing.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use crate::rows::{Batch, Change, Position, Versioned};

/// The unindexed rows and batches.
#[derive(Debug, Default)]
pub(crate) struct Dirty {
    visible: Position,
    /// The position up to which batches are to be written. Later ones are deferred.
    due: Position,
    durable: Position,
    indexed: Position,
    rows: BTreeMap<Bytes, DirtyRow>,
    queue: VecDeque<(Position, Arc<Batch>)>,
    /// The size of each unindexed batch.
    sizes: VecDeque<(Position, usize)>,
    unindexed_bytes: usize,
}

#[derive(Debug)]
struct DirtyRow {
    /// The position of the batch that last changed the row.
    at: Position,
    /// The position that must be durable before a reader may report the row.
    waits_for: Position,
    change: Change,
}

/// Batches that are written together.
pub(crate) type Group = Vec<(Position, Arc<Batch>)>;

/// Changed rows of a range, in key order.
pub(crate) type DirtyRange = Vec<(Bytes, Versioned<Change>)>;

impl Dirty {
    /// An empty table for a log that is durable up to `last`.
    pub(crate) fn new(last: Position) -> Self {
        Self { visible: last, due: last, durable: last, indexed: last, ..Self::default() }
    }

    /// The newest assigned position.
    pub(crate) fn visible(&self) -> Position {
        self.visible
    }

    /// The position up to which all batches are in the index.
    pub(crate) fn indexed(&self) -> Position {
        self.indexed
    }

    /// The bytes of keys and values in unindexed batches.
    pub(crate) fn unindexed_bytes(&self) -> usize {
        self.unindexed_bytes
    }

    /// Whether the write queue is empty.
    pub(crate) fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }

    /// The position up to which batches are to be written.
    pub(crate) fn due(&self) -> Position {
        self.due
    }

    /// Whether the write queue has a batch that is not deferred.
    pub(crate) fn is_due(&self) -> bool {
        self.queue.front().is_some_and(|(position, _)| *position <= self.due)
    }

    /// Ends the deferral of all batches up to `position`.
    pub(crate) fn make_due(&mut self, position: Position) {
        self.due = self.due.max(position.min(self.visible));
    }

    /// The batches in the write queue.
    pub(crate) fn queued(&self) -> impl ExactSizeIterator<Item = &Batch> {
        self.queue.iter().map(|(_, batch)| batch.as_ref())
    }

    /// Makes the batch visible and puts it in the queue.
    pub(crate) fn apply(&mut self, batch: Batch) -> Position {
        self.due = self.defer(batch);
        self.due
    }

    /// Like [`Self::apply`], but the batch need not be written before it, or a later one, is [due](Self::make_due).
    pub(crate) fn defer(&mut self, batch: Batch) -> Position {
        self.enqueue(batch, Position(self.visible.0 + 1))
    }

    /// Queues a copy of rows that are already durable elsewhere in the log. Readers need not wait for it.
    pub(crate) fn copy(&mut self, batch: Batch) -> Position {
        self.due = self.enqueue(batch, Position::default());
        self.due
    }

    fn enqueue(&mut self, batch: Batch, waits_for: Position) -> Position {
        self.visible.0 += 1;
        for (key, change) in &batch {
            let row = DirtyRow { at: self.visible, waits_for, change: change.clone() };
            self.rows.insert(key.clone(), row);
        }
        let bytes = content_bytes(&batch);
        self.unindexed_bytes += bytes;
        self.sizes.push_back((self.visible, bytes));
        self.queue.push_back((self.visible, Arc::new(batch)));
        self.visible
    }

    /// The unindexed change of this row, if any.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Versioned<Change>> {
        self.rows.get(key).map(|row| self.versioned(row))
    }

    /// The changed rows with `from <= key < to`, up to and including the `limit`-th that has a value. No later row can
    /// be among the first `limit` rows of a merge with the index.
    pub(crate) fn range(&self, from: &[u8], to: &[u8], limit: usize) -> DirtyRange {
        let mut changes = Vec::new();
        let mut values = 0;
        if from >= to {
            return changes;
        }
        for (key, row) in self.rows.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to))) {
            if values == limit {
                break;
            }
            values += usize::from(matches!(row.change, Change::Put(_)));
            changes.push((key.clone(), self.versioned(row)));
        }
        changes
    }

    fn versioned(&self, row: &DirtyRow) -> Versioned<Change> {
        let written_at = if row.waits_for <= self.durable { Position::default() } else { row.waits_for };
        Versioned { value: row.change.clone(), written_at }
    }

    /// Dequeues as many batches as fit into `max_bytes`, but at least one unless the queue is empty.
    pub(crate) fn take_group(&mut self, max_bytes: usize) -> Group {
        let mut group = Vec::new();
        let mut bytes = 0;
        while let Some((_, batch)) = self.queue.front() {
            let batch_bytes = content_bytes(batch);
            if bytes + batch_bytes > max_bytes && !group.is_empty() {
                break;
            }
            bytes += batch_bytes;
            group.extend(self.queue.pop_front());
        }
        group
    }

    /// Returns the most recently dequeued group to the front of the queue.
    pub(crate) fn requeue(&mut self, group: Group) {
        for entry in group.into_iter().rev() {
            self.queue.push_front(entry);
        }
    }

    /// Records that all groups up to `position` are durable.
    pub(crate) fn mark_durable(&mut self, position: Position) {
        self.durable = self.durable.max(position);
    }

    /// Records that the index has these rows as of `position`.
    pub(crate) fn mark_indexed<'a>(&mut self, position: Position, keys: impl IntoIterator<Item = &'a Bytes>) {
        self.indexed = self.indexed.max(position);
        for key in keys {
            if self.rows.get(key).is_some_and(|row| row.at <= position) {
                self.rows.remove(key);
            }
        }
        let indexed_batches = self.sizes.partition_point(|(at, _)| *at <= position);
        self.unindexed_bytes -= self.sizes.drain(..indexed_batches).map(|(_, bytes)| bytes).sum::<usize>();
    }
}

/// The total bytes of the batch's keys and values.
pub(crate) fn content_bytes(batch: &Batch) -> usize {
    let bytes = |(key, change): &(Bytes, Change)| match change {
        Change::Put(value) => key.len() + value.len(),
        Change::Remove => key.len(),
    };
    batch.iter().map(bytes).sum()
}

/// Overlays `dirty` on `indexed`, and returns the first `limit` rows. Both must be in key order. Unless its range is
/// exhausted, `indexed` must have `limit` rows plus one per dirty row. `convert` converts a dirty value to the type of
/// the indexed values.
pub(crate) fn merge<T>(
    indexed: Vec<(Bytes, T)>,
    dirty: DirtyRange,
    limit: usize,
    convert: impl Fn(Bytes) -> T,
) -> Versioned<Vec<(Bytes, T)>> {
    let mut value = Vec::new();
    let mut written_at = Position::default();
    let mut indexed = indexed.into_iter().peekable();
    let mut dirty = dirty.into_iter().peekable();
    while value.len() < limit {
        let is_dirty_next = match (indexed.peek(), dirty.peek()) {
            (None, None) => break,
            (Some(_), None) => false,
            (None, Some(_)) => true,
            (Some((old, _)), Some((new, _))) => new <= old,
        };
        if !is_dirty_next {
            value.extend(indexed.next());
            continue;
        }
        let Some((key, change)) = dirty.next() else { break };
        indexed.next_if(|(old, _)| *old == key);
        written_at = written_at.max(change.written_at);
        match change.value {
            Change::Put(bytes) => value.push((key, convert(bytes))),
            Change::Remove => {}
        }
    }
    Versioned { value, written_at }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str, value: &'static str) -> (Bytes, Change) {
        (Bytes::from_static(key.as_bytes()), Change::Put(Bytes::from_static(value.as_bytes())))
    }

    fn remove(key: &'static str) -> (Bytes, Change) {
        (Bytes::from_static(key.as_bytes()), Change::Remove)
    }

    fn row(key: &'static str, value: &'static str) -> (Bytes, Bytes) {
        (Bytes::from_static(key.as_bytes()), Bytes::from_static(value.as_bytes()))
    }

    #[test]
    fn a_row_is_reported_dirty_until_durable_and_kept_until_indexed() {
        let mut dirty = Dirty::new(Position(5));
        let at = dirty.apply(vec![put("a", "1"), remove("b")]);
        assert_eq!(at, Position(6));
        assert_eq!(dirty.get(b"b"), Some(Versioned { value: Change::Remove, written_at: at }));
        assert_eq!(dirty.take_group(100).len(), 1);
        dirty.mark_durable(at);
        assert_eq!(dirty.get(b"b"), Some(Versioned { value: Change::Remove, written_at: Position(0) }));
        let later = dirty.apply(vec![put("a", "2")]);
        dirty.mark_indexed(at, &[row("a", "").0, row("b", "").0]);
        assert_eq!(dirty.get(b"b"), None);
        assert_eq!(dirty.get(b"a").unwrap().written_at, later, "a later change stays");
    }

    #[test]
    fn copied_rows_are_written_and_indexed_without_delaying_readers() {
        let mut dirty = Dirty::new(Position(5));
        let at = dirty.copy(vec![put("a", "1")]);
        assert_eq!(dirty.get(b"a").unwrap().written_at, Position(0));
        assert_eq!(dirty.take_group(100).len(), 1);
        dirty.mark_indexed(Position(5), &[row("a", "").0]);
        assert!(dirty.get(b"a").is_some());
        dirty.mark_indexed(at, &[row("a", "").0]);
        assert!(dirty.get(b"a").is_none());
    }

    #[test]
    fn group_respects_size_limit_but_has_at_least_one_batch() {
        let mut dirty = Dirty::new(Position(0));
        for _ in 0..5 {
            dirty.apply(vec![put("key", "value")]);
        }
        let sizes: Vec<usize> = [16, 17, 1, 100].map(|max| dirty.take_group(max).len()).into();
        assert_eq!(sizes, [2, 2, 1, 0]);
        assert!(dirty.is_idle());
        assert_eq!(dirty.unindexed_bytes(), 40);
        dirty.mark_indexed(Position(4), []);
        assert_eq!(dirty.unindexed_bytes(), 8);
    }

    #[test]
    fn merge_overlays_dirty_rows_and_position_covers_scanned_removals() {
        let indexed = vec![row("a", "old"), row("b", "old"), row("d", "old")];
        let mut dirty = Dirty::new(Position(0));
        dirty.apply(vec![put("b", "new")]);
        dirty.apply(vec![remove("a"), put("c", "new")]);
        dirty.apply(vec![remove("d")]);
        let all = merge(indexed.clone(), dirty.range(b"a", b"z", 9), 9, |value| value);
        assert_eq!(all, Versioned { value: vec![row("b", "new"), row("c", "new")], written_at: Position(3) });
        let first = merge(indexed, dirty.range(b"a", b"z", 1), 1, |value| value);
        assert_eq!(first, Versioned { value: vec![row("b", "new")], written_at: Position(2) });
    }
}
