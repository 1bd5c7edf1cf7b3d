//! The copies of each K2V value on all machines. A value's key consists of the key of its item, and of its dot.

use std::collections::{BTreeMap, BTreeSet};

use trellis_cluster::decode;
use trellis_spec::causal::Entry;
use trellis_spec::row::{Blob, BucketId, RowKey};

use super::owners::{Owners, Place};
use crate::stored;

/// The copies that one batch changes. `None` is a removal.
pub(super) type Changes = BTreeMap<(RowKey, Place), Option<ValueCopy>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueCopy {
    Intact,
    /// A tombstone, or a value whose content is lost.
    Empty,
}

#[derive(Default)]
pub(super) struct Items {
    copies: BTreeMap<RowKey, BTreeMap<Place, ValueCopy>>,
    /// The values that a write on any node has replaced.
    replaced: BTreeSet<RowKey>,
}

impl Items {
    /// Adds a write to the table of values to `changes`, and records the values that it replaces.
    pub(super) fn stage(&mut self, changes: &mut Changes, target: (RowKey, Place), row: Option<&[u8]>) {
        let mut copy = row.map(|_| ValueCopy::Empty);
        if let Some(Ok((entry, content))) = row.map(decode::<(Entry, Option<Blob>)>) {
            let replaced = entry.replaces.iter().map(|dot| stored::sibling_value(&target.0, *dot));
            self.replaced.extend(replaced);
            copy = content.map(|_| ValueCopy::Intact).or(copy);
        }
        changes.insert(target, copy);
    }

    /// Counts the intact values that a batch would remove, and returns those that an owner has a row for, and that no
    /// other disk has intact.
    pub(super) fn losses(
        &self,
        changes: &Changes,
        owners: &Owners,
        is_in_use: impl Fn(BucketId) -> bool,
    ) -> (usize, Vec<RowKey>) {
        let mut removals = 0;
        let mut lost = Vec::new();
        for ((key, place), new) in changes {
            let Some(copies) = self.copies.get(key) else { continue };
            if copies.get(place) != Some(&ValueCopy::Intact) || *new == Some(ValueCopy::Intact) {
                continue;
            }
            removals += 1;
            let is_last = copies.values().filter(|copy| **copy == ValueCopy::Intact).count() == 1;
            let is_named = || {
                !self.replaced.contains(key)
                    && copies.keys().any(|place| owners.includes(place))
                    && key.first_chunk().is_some_and(|bucket| is_in_use(BucketId(*bucket)))
            };
            if is_last && is_named() {
                lost.push(key.clone());
            }
        }
        (removals, lost)
    }

    pub(super) fn commit(&mut self, changes: Changes) {
        for ((key, place), copy) in changes {
            let copies = self.copies.entry(key).or_default();
            match copy {
                Some(copy) => copies.insert(place, copy),
                None => copies.remove(&place),
            };
        }
    }
}
