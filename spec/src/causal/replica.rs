//! The replica's side of the [K2V protocol](super). A *dot* identifies a write, and the partition's *vector* is the set
//! of dots that have arrived. An *early* dot belongs to a write that was replaced before it arrived.

use alloc::vec::Vec;
use core::slice;

use serde::{Deserialize, Serialize};

use super::item::{Item, ItemChange, ItemRows, Value};
use super::limits::{ContentDigests, exceeds_limits};
use super::merge::Merge;
use super::message::{Rejection, Request, Response};
use super::sync::SyncState;
use super::vector::VersionVector;
use crate::flaw::{Flaw, Rules};
use crate::gate::Gate;

/// The state that all items of a partition share on one replica. `K` is the key of an item.
///
/// The driver holds the partition's lock from loading the rows for a method until it has [committed](Self::commit) the
/// batch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Replica<K> {
    pub(super) vector: VersionVector,
    pub(super) generation: u64,
    /// The state of the sync in progress. It is not durable, so a restart abandons the sync.
    pub(super) sync: SyncState<K>,
}

/// Changes that must become durable atomically, and before any response that depends on them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch<K, B> {
    /// The changes of item rows and value rows.
    pub items: Vec<(K, ItemChange<B>)>,
    /// The dots to add to the partition's vector.
    pub received: VersionVector,
    /// The partition's new generation, if it changes.
    pub generation: Option<u64>,
}

impl<K, B> Default for Batch<K, B> {
    fn default() -> Self {
        Batch { items: Vec::new(), received: VersionVector::default(), generation: None }
    }
}

impl<K, B> Batch<K, B> {
    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty() && self.received.is_empty() && self.generation.is_none()
    }
}

impl<K> Default for Replica<K> {
    fn default() -> Self {
        Replica::new(VersionVector::default(), 0)
    }
}

impl<K> Replica<K> {
    /// Restores a replica from its durable state.
    pub fn new(vector: VersionVector, generation: u64) -> Self {
        Replica { vector, generation, sync: SyncState::default() }
    }

    /// The dots that have arrived. One that has no row on this replica was replaced or purged.
    pub fn vector(&self) -> &VersionVector {
        &self.vector
    }

    /// A counter that increases whenever early dots are [pruned](Self::prune).
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Updates the state in memory for a batch that the driver has written.
    pub fn commit<B, R: Rules>(&mut self, batch: &Batch<K, B>) {
        self.vector.merge(&batch.received);
        self.generation = batch.generation.unwrap_or(self.generation);
        if R::has_flaw(Flaw::VectorPurgedWithItem) && batch.items.iter().any(|(_, change)| change.item.is_empty()) {
            self.vector = VersionVector::default();
        }
    }
}

impl<K: Ord + Clone> Replica<K> {
    /// Serves a request whose [view](crate::layout::View) the replica has accepted. `rows` must include the content
    /// that the request [needs](Request::needs_bytes).
    ///
    /// Values with equal digests count once towards the item's limits. The digests can be empty unless the request is
    /// a write that [needs](super::needs_digests) them.
    pub fn serve<B: Clone, R: Rules>(
        &self,
        key: &K,
        rows: &ItemRows<B>,
        gate: Gate,
        request: &Request<B>,
        digests: &ContentDigests,
    ) -> (Response<B>, Batch<K, B>) {
        let reject = |rejection| (Response::Rejected(rejection), Batch::default());
        let (values, replaced_dots) = match request {
            Request::Read(_) => return (Response::Values(rows.to_values()), Batch::default()),
            Request::Write(value) => (slice::from_ref(value), &[][..]),
            Request::Offer(offer) | Request::Watch(_, offer) => (&offer.values[..], &offer.gone[..]),
        };
        if gate.is_closed() && values.iter().any(Value::is_live) && !R::has_flaw(Flaw::GateUnchecked) {
            return reject(Rejection::Gated);
        }
        if !values.iter().all(Value::is_complete) {
            return reject(Rejection::Incomplete);
        }
        let mut batch = Batch::default();
        let mut merge = Merge::<B, R>::new(rows, &self.vector, self.sync.imported::<R>(key), &mut batch.received);
        values.iter().for_each(|value| merge.apply(value));
        merge.mark_replaced(replaced_dots);
        let change = merge.finish();
        let item = change.as_ref().map_or(&rows.item, |change| &change.item);
        let response = match request {
            Request::Write(_) if exceeds_limits(&rows.item, item, digests) => return reject(Rejection::ItemFull),
            Request::Write(_) => Response::Written,
            Request::Watch(token, _) if !token.is_outdated_by::<R>(item.entries.keys().copied()) => Response::Watching,
            Request::Read(_) | Request::Offer(_) | Request::Watch(..) => {
                let after = ItemRows { item: item.clone(), values: rows.values.clone() };
                Response::Values(after.to_values())
            }
        };
        batch.items.extend(change.map(|change| (key.clone(), change)));
        (response, batch)
    }

    /// Removes the early dots of an item that the vector has since received.
    ///
    /// This restarts every sync that is reading from this replica, so the driver should postpone it during one.
    pub fn prune<B>(&self, key: &K, item: &Item) -> Batch<K, B> {
        let mut pruned = item.clone();
        pruned.early.retain(|dot| !self.vector.contains(*dot));
        if pruned == *item {
            return Batch::default();
        }
        let change = ItemChange { item: pruned, put: Default::default(), delete: Vec::new() };
        Batch {
            items: alloc::vec![(key.clone(), change)],
            received: VersionVector::default(),
            generation: Some(self.generation + 1),
        }
    }
}
