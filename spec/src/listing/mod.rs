//! Listing: reading a range of rows from a majority (model-checked as claim C11).
//!
//! Replicas send their raw rows in key order, including tombstones, with the bound up to which they scanned. The
//! coordinator merges the replies of a majority row by row, *before* any filtering, up to the smallest bound. A row or
//! tombstone on which a majority does not agree is a *suspect*. It is read with [`Read`](crate::register::Read), which
//! repairs it, before the page is returned. Only then are tombstones removed and keys grouped into common prefixes.

pub mod abridge;
mod merge;
mod skip;
pub mod unreadable;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::gate::{Emptiness, GateState};
use crate::machine::Machine;
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use crate::register::{Accepted, Value};
use crate::stamp::Stamp;
pub use skip::{Skip, SkipStep, TombstoneRun, Tombstones};

/// One replica's reply to a range read. All state that it reports is durable when it is sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Scanned<K, V> {
    /// The rows that hold a value or a tombstone, in key order and without inline bodies.
    pub rows: Vec<(K, Accepted<V>)>,
    /// The reply includes every row below this key. `None` if the replica scanned to the end of the range.
    pub bound: Option<K>,
    /// The bucket's [gate](crate::gate), as it was before the rows were read.
    pub gate: GateState,
}

/// A merged page.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound(deserialize = "K: Ord + Deserialize<'de>, V: Deserialize<'de>"))]
pub struct Page<K, V> {
    /// The newest version of every row below the bound, tombstones included.
    pub rows: BTreeMap<K, Accepted<V>>,
    /// The rows on which no quorum agrees. Each must be read individually before the page is used.
    pub suspects: Vec<K>,
    /// The end of the page, exclusive; `None` at the end of the range.
    pub bound: Option<K>,
}

/// Selects the replies that count towards a listing's quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ReplyFilter {
    /// All replies.
    All,
    /// Only replies from replicas that reject writes because a bucket deletion closed their gate under this ballot.
    GateClosedUnder(Stamp),
}

/// A range read in flight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Listing<K, V, R> {
    sets: ReplicaSets,
    filter: ReplyFilter,
    replies: BTreeMap<NodeId, Scanned<K, V>>,
    rules: PhantomData<R>,
}

/// The state of a listing after a reply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound(deserialize = "K: Ord + Deserialize<'de>, V: Deserialize<'de>"))]
pub enum ListingStep<K, V> {
    /// More replies are needed.
    Wait,
    /// A quorum has replied, and this is the merged page.
    Done(Page<K, V>),
    /// Too few replicas have the required gate, because another deletion took over.
    Overtaken,
}

/// The input is a replica's reply.
impl<K: Ord + Clone, V: Value, R: Rules> Machine<(NodeId, Scanned<K, V>)> for Listing<K, V, R> {
    type Step = ListingStep<K, V>;

    fn on(&mut self, (from, scanned): (NodeId, Scanned<K, V>)) -> ListingStep<K, V> {
        self.on_scanned(from, scanned)
    }
}

impl<K: Ord + Clone, V: Value, R: Rules> Listing<K, V, R> {
    /// Creates a listing whose request is sent to every replica of `sets`.
    pub fn new(sets: ReplicaSets, filter: ReplyFilter) -> Self {
        Listing { sets: sets.for_reads::<R>(), filter, replies: BTreeMap::new(), rules: PhantomData }
    }

    /// Handles one replica's reply. Any result other than [`ListingStep::Wait`] finishes the listing.
    pub fn on_scanned(&mut self, from: NodeId, scanned: Scanned<K, V>) -> ListingStep<K, V> {
        self.replies.entry(from).or_insert(scanned);
        let quorum_reduction = usize::from(R::has_flaw(Flaw::ListingFromOne));
        match self.sets.verdict_short_of(quorum_reduction, |node| self.vote(node)) {
            Verdict::Pending => ListingStep::Wait,
            Verdict::Impossible => ListingStep::Overtaken,
            Verdict::Reached => {
                let replies = core::mem::take(&mut self.replies).into_iter();
                let matching = replies.filter(|(_, scanned)| self.counts(scanned)).collect();
                ListingStep::Done(merge::merge::<K, V, R>(&self.sets, matching))
            }
        }
    }

    fn counts(&self, scanned: &Scanned<K, V>) -> bool {
        match self.filter {
            ReplyFilter::All => true,
            ReplyFilter::GateClosedUnder(ballot) => scanned.gate.counts_for::<R>(ballot),
        }
    }

    fn vote(&self, node: NodeId) -> Vote {
        match self.replies.get(&node) {
            Some(scanned) if self.counts(scanned) => Vote::Yes,
            Some(_) => Vote::No,
            None => Vote::Open,
        }
    }
}

impl<K: Ord + Clone, V: Value> Page<K, V> {
    /// Replaces a suspect with the result of reading it.
    pub fn resolve_suspect(&mut self, key: &K, repaired_row: Option<Accepted<V>>) {
        self.suspects.retain(|suspect| suspect != key);
        match repaired_row {
            Some(repaired_row) => self.rows.insert(key.clone(), repaired_row),
            None => self.rows.remove(key),
        };
    }

    /// Whether the page shows the bucket to be empty, for a deletion. A live row on any counted replica makes it
    /// non-empty.
    ///
    /// Model checking showed that a deletion must not read suspects again. Replicas whose gate is still open could
    /// report the row as absent, and one of them could accept it immediately afterwards, which would put the row on a
    /// majority.
    pub fn emptiness<R: Rules>(&self) -> Emptiness {
        let is_skipped = |key: &K| R::has_flaw(Flaw::DeletionSkipsSuspects) && self.suspects.contains(key);
        let is_live = |(key, accepted): (&K, &Accepted<V>)| accepted.content.live().is_some() && !is_skipped(key);
        if self.rows.iter().any(is_live) { Emptiness::Live } else { Emptiness::Empty }
    }

    /// The live rows, in key order. Meaningful once no suspect is left.
    pub fn live(&self) -> impl Iterator<Item = (&K, &V)> {
        self.rows.iter().filter_map(|(key, accepted)| Some((key, accepted.content.live()?)))
    }
}

#[cfg(test)]
mod tests;
