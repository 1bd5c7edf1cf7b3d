//! The recent writes to a partition of [K2V items](super), with which a replica finds the items that outdate a
//! [marker](Marker) without reading its whole range. A [dot](Dot) identifies a write. A marker is the set of dots that
//! a polling client has already received, and a replica's *vector* is the set of dots that have arrived there.
//!
//! The log is not durable, and has two generations, of which the older is dropped when a new one starts.

use alloc::collections::{BTreeMap, BTreeSet};
use core::mem;
use core::ops::Bound;

use super::replica::Batch;
use super::token::Marker;
use super::vector::{Dot, VersionVector};
use crate::flaw::{Flaw, Rules};

/// Maps the dot of each recent value to the key of its item. The dot of every other value on the replica is in the
/// log's *base*, the replica's vector at the start of the older generation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ChangeLog<K> {
    older: Generation<K>,
    newer: Generation<K>,
    /// The replica's vector.
    received: VersionVector,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Generation<K> {
    /// The replica's vector when this generation started.
    base: VersionVector,
    keys: BTreeMap<Dot, K>,
}

impl<K> Generation<K> {
    fn after(base: &VersionVector) -> Self {
        let base = base.clone();
        let keys = BTreeMap::new();
        Generation { base, keys }
    }
}

impl<K: Ord + Clone> ChangeLog<K> {
    /// Starts the log of a replica that has this vector. The driver must [record](Self::record) every later batch.
    pub fn new(vector: &VersionVector) -> Self {
        ChangeLog { older: Generation::after(vector), newer: Generation::after(vector), received: vector.clone() }
    }

    /// The number of values in the older and in the newer generation.
    pub fn lengths(&self) -> (usize, usize) {
        (self.older.keys.len(), self.newer.keys.len())
    }

    /// Records a committed batch. Replaced values leave the log, so an item that is written often takes little space.
    pub fn record<B>(&mut self, batch: &Batch<K, B>) {
        self.received.merge(&batch.received);
        for (key, change) in &batch.items {
            for dot in &change.delete {
                self.older.keys.remove(dot);
                self.newer.keys.remove(dot);
            }
            (self.newer.keys).extend(change.put.keys().map(|dot| (*dot, key.clone())));
        }
    }

    /// Drops the older generation, and starts a new one.
    pub fn rotate<R: Rules>(&mut self) {
        let previous = mem::replace(&mut self.newer, Generation::after(&self.received));
        let dropped = mem::replace(&mut self.older, previous);
        if R::has_flaw(Flaw::DroppedChangesNotInBase) {
            self.older.base = dropped.base;
        }
    }

    /// Returns a superset of the items that outdate the marker, or `None` if the marker is older than the log.
    pub fn keys_since<R: Rules>(&self, marker: &Marker) -> Option<BTreeSet<&K>> {
        if !marker.covers(&self.older.base) && !R::has_flaw(Flaw::ChangeLogAssumedComplete) {
            return None;
        }
        let mut changed = BTreeSet::new();
        for keys in [&self.older.keys, &self.newer.keys] {
            let mut start = Bound::Unbounded;
            while let Some((dot, key)) = keys.range::<Dot, _>((start, Bound::Unbounded)).next() {
                // Skipping each run of consecutive dots that the marker covers keeps the work proportional to the
                // changes.
                let run = marker.0.run_of(*dot);
                changed.extend(run.is_none().then_some(key));
                let number = run.map_or(dot.number, |run| run.last);
                start = Bound::Excluded(Dot { number, ..*dot });
            }
        }
        Some(changed)
    }
}
