//! The merge rules: how values and replaced dots change the rows of one [K2V item](super).
//!
//! A [dot](Dot) identifies a write, and a replica's [vector](VersionVector) has all dots that it has received. An
//! *early* dot was replaced before it arrived. A [lost](ItemRows::lost) dot has a value row, but no entry in the item
//! row.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::marker::PhantomData;

use super::item::{Item, ItemChange, ItemRows, Value, ValueRow};
use super::vector::{Dot, VersionVector};
use crate::flaw::{Flaw, Rules};

/// An uncommitted change of one item.
pub(super) struct Merge<'a, B, R> {
    rows: &'a ItemRows<B>,
    /// The replica's own vector.
    vector: &'a VersionVector,
    /// The vectors of the sources from which a sync in progress has already imported this item.
    imported: Vec<&'a VersionVector>,
    /// The dots that the batch adds to the replica's vector.
    received: &'a mut VersionVector,
    item: Item,
    lost: BTreeSet<Dot>,
    put: BTreeMap<Dot, Option<B>>,
    rules: PhantomData<R>,
}

impl<'a, B: Clone, R: Rules> Merge<'a, B, R> {
    pub(super) fn new(
        rows: &'a ItemRows<B>,
        vector: &'a VersionVector,
        imported: Vec<&'a VersionVector>,
        received: &'a mut VersionVector,
    ) -> Self {
        Merge {
            rows,
            vector,
            imported,
            received,
            item: rows.item.clone(),
            lost: rows.lost(),
            put: BTreeMap::new(),
            rules: PhantomData,
        }
    }

    fn has_received(&self, dot: Dot) -> bool {
        self.vector.contains(dot) || self.received.contains(dot)
    }

    /// Adds a value unless it was replaced, and removes the values that it replaces.
    pub(super) fn apply(&mut self, value: &Value<B>) {
        let dot = value.dot;
        if self.item.entries.contains_key(&dot) {
            if matches!(self.rows.values.get(&dot), None | Some(ValueRow::Corrupt)) {
                self.put.insert(dot, value.bytes.clone());
            }
            return;
        }
        let is_lost = !R::has_flaw(Flaw::LostValueTakenForReplaced) && self.lost.remove(&dot);
        if !self.has_received(dot) {
            self.received.insert(dot);
        } else if !is_lost && !R::has_flaw(Flaw::DotAppliedTwice) {
            return;
        }
        // The dot stays in `early`: a sync may hold a copy of the vector from before its arrival.
        let is_early = if R::has_flaw(Flaw::EarlyDotDroppedOnArrival) {
            self.item.early.remove(&dot)
        } else {
            self.item.early.contains(&dot)
        };
        let is_replaced_at_source = !is_lost && self.imported.iter().any(|vector| vector.contains(dot));
        if !is_early && !is_replaced_at_source {
            self.item.entries.insert(dot, value.entry.clone());
            self.put.insert(dot, value.bytes.clone());
        }
        self.mark_replaced(&value.entry.replaces);
    }

    /// Removes these values, and records those that have not arrived yet.
    ///
    /// A dot that is only in the vector of a sync's source does not count as arrived, because the sync can still be
    /// abandoned.
    pub(super) fn mark_replaced(&mut self, dots: &[Dot]) {
        for dot in dots {
            self.item.entries.remove(dot);
            self.lost.remove(dot);
            if !self.has_received(*dot) && !R::has_flaw(Flaw::EarlyDotNotRecorded) {
                self.item.early.insert(*dot);
            }
        }
    }

    /// Returns the change, or `None` if the rows stay as they are.
    pub(super) fn finish(mut self) -> Option<ItemChange<B>> {
        let entries = &self.item.entries;
        self.put.retain(|dot, _| entries.contains_key(dot));
        let is_obsolete = |dot: &Dot| !entries.contains_key(dot) && !self.lost.contains(dot);
        let delete: Vec<Dot> = self.rows.values.keys().copied().filter(is_obsolete).collect();
        let is_changed = self.item != self.rows.item || !self.put.is_empty() || !delete.is_empty();
        is_changed.then_some(ItemChange { item: self.item, put: self.put, delete })
    }
}
