//! Skipping runs of tombstones. Other [dead rows](super::abridge), such as finished uploads, count as tombstones here.
//!
//! A [listing](super) that finds only tombstones queries the replicas for the end of the run, and for its digest. If a
//! majority agrees on both, the range contains no live row and no row that needs a repair, and the listing continues
//! after it. Otherwise, it reads normal pages.
//!
//! Agreement on the end is not enough. A delete that reached only one replica could then take effect, and a later
//! listing could show the object again.

use alloc::collections::BTreeMap;
use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use super::abridge::is_dead;
use crate::digest::leaves::hash;
use crate::flaw::{Flaw, Rules};
use crate::layout::row_digest;
use crate::machine::Machine;
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use crate::register::{Accepted, Value};

/// The count and digest of a set of tombstones. Both are additive, so a replica can cache them for parts of a range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tombstones {
    /// The number of tombstones.
    pub count: u64,
    sum: u64,
}

impl Tombstones {
    /// Adds the tombstones of another range.
    pub fn add_all(&mut self, other: Tombstones) {
        self.count += other.count;
        self.sum = self.sum.wrapping_add(other.sum);
    }

    /// Adds the next row and returns true, unless the run ends before it because the row is live or `limit` has been
    /// reached.
    pub fn try_add<V: Value>(&mut self, key: &[u8], accepted: &Accepted<V>, limit: u64) -> bool {
        let is_added = is_dead(accepted) && self.count < limit;
        if is_added {
            self.insert(key, &[&row_digest(accepted)]);
        }
        is_added
    }

    pub(super) fn insert(&mut self, key: &[u8], fields: &[&[u8]]) {
        let sum = hash(key, fields);
        self.add_all(Tombstones { count: 1, sum });
    }
}

/// The run of tombstones at the start of a range on one replica. They are durable when this reply is sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TombstoneRun<K> {
    /// All tombstones in the range below `until`.
    pub tombstones: Tombstones,
    /// The key of the first row after the run; `None` if the range has no further row.
    pub until: Option<K>,
}

/// A query for a run of tombstones, in flight on its coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Skip<K, R> {
    sets: ReplicaSets,
    replies: BTreeMap<NodeId, TombstoneRun<K>>,
    rules: PhantomData<R>,
}

/// The state of a [`Skip`] after a reply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SkipStep<K> {
    /// More replies are needed.
    Wait,
    /// The listing continues at this key, or is finished if it is `None`.
    To(Option<K>),
    /// A majority has replied, but does not agree. The replicas may still agree on a run that is shorter than `fewest`.
    Differing {
        /// The smallest number of tombstones that any replica reported.
        fewest: u64,
    },
}

impl<K, R: Rules> Skip<K, R> {
    /// Creates a query that is sent to the replicas of `sets`.
    pub fn new(sets: ReplicaSets) -> Self {
        Skip { sets: sets.for_reads::<R>(), replies: BTreeMap::new(), rules: PhantomData }
    }

    fn is_majority(&self, counts: impl Fn(&TombstoneRun<K>) -> bool) -> bool {
        let vote = |node| if self.replies.get(&node).is_some_and(&counts) { Vote::Yes } else { Vote::No };
        let quorum_reduction = usize::from(R::has_flaw(Flaw::ListingFromOne));
        self.sets.verdict_short_of(quorum_reduction, vote) == Verdict::Reached
    }
}

/// The input is a replica's reply. Any output other than [`SkipStep::Wait`] finishes the query.
impl<K: Ord + Clone, R: Rules> Machine<(NodeId, TombstoneRun<K>)> for Skip<K, R> {
    type Step = SkipStep<K>;

    fn on(&mut self, (from, reply): (NodeId, TombstoneRun<K>)) -> SkipStep<K> {
        self.replies.entry(from).or_insert_with(|| reply.clone());
        let agrees = |other: &TombstoneRun<K>| {
            other.until == reply.until && (other.tombstones == reply.tombstones || R::has_flaw(Flaw::SkipWithoutDigest))
        };
        if self.is_majority(agrees) {
            return SkipStep::To(reply.until);
        }
        let counts = self.replies.values().map(|reply| reply.tombstones.count);
        match counts.min().filter(|_| self.is_majority(|_| true)) {
            Some(fewest) => SkipStep::Differing { fewest },
            None => SkipStep::Wait,
        }
    }
}
