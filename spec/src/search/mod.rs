//! Search: a listing whose filter is evaluated by the replicas (model-checked as claim Q1).
//!
//! Each replica divides the range into [chunks](Chunk). For each chunk, it returns the matching rows and a digest of
//! *all* rows. If a majority reports the same bounds and digest, it holds the same rows, so a
//! [listing](crate::listing) would have found nothing to repair, and the matches are the result. The rest of the range
//! is *disputed*: the coordinator reads it as ordinary pages, which repairs it, and evaluates the filter itself.
//!
//! Reading the reported matches again would not be enough. Suppose that A and B acknowledged a matching object, a
//! failed write replaced it on A, and C never received it. Neither A nor C reports a match, but the object is still
//! current.

mod chunk;

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use crate::flaw::{Flaw, Rules};
use crate::gate::Gate;
use crate::machine::Machine;
use crate::peer::KeyRange;
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use crate::row::{RowKey, Summary};
pub use chunk::{Chunk, Chunker, is_boundary};

/// A request to search the current objects of one shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Request {
    /// The object keys. The scan stops at the end of the chunk in which it reaches `limit` matches, or earlier.
    pub range: KeyRange,
    /// The object key at which the shard ends, if that is within the range.
    pub end: Option<RowKey>,
    /// The filter, in the query language of the S3 front end.
    pub query: String,
}

/// A replica's reply to a [`Request`]. All rows that it covers are durable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Response {
    /// Consecutive chunks from the start of the range. They use object keys, so the chunks of two shards can be
    /// compared while a key range moves between them.
    pub chunks: Vec<Chunk<RowKey, Hit>>,
    /// The replica's [gate](crate::gate).
    pub gate: Gate,
}

/// An object that matches a query.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Hit {
    /// The fields that a listing returns.
    pub summary: Summary,
    /// The object's [headers](crate::row::Object::headers).
    pub headers: BTreeMap<String, String>,
}

/// One round of a search on its coordinator. All replies must be given under one view.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Search<K, M, R> {
    sets: ReplicaSets,
    from: K,
    replies: BTreeMap<NodeId, Vec<Chunk<K, M>>>,
    rules: PhantomData<R>,
}

/// The state of a round after a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchStep {
    /// A majority has not replied yet.
    Wait,
    /// The [sections](Search::sections) are available, but a further reply may resolve the disputed ones.
    Disputed,
    /// The sections are available, and no section is disputed or no reply is outstanding.
    Done,
}

/// A part of the range that a round covered.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Section<K, M> {
    /// The first key, inclusive.
    pub from: K,
    /// The end, exclusive; `None` at the end of the range.
    pub end: Option<K>,
    /// The matches in key order, or `None` if the section is disputed and must be read as ordinary pages.
    pub matches: Option<Vec<(K, M)>>,
}

impl<K: Ord + Clone, M, R: Rules> Machine<(NodeId, Vec<Chunk<K, M>>)> for Search<K, M, R> {
    type Step = SearchStep;

    fn on(&mut self, (from, chunks): (NodeId, Vec<Chunk<K, M>>)) -> SearchStep {
        self.replies.entry(from).or_insert(chunks);
        if !self.is_majority(|_| true) {
            return SearchStep::Wait;
        }
        let have_all_replied = self.sets.members().iter().all(|node| self.replies.contains_key(node));
        if have_all_replied || self.plan().iter().all(|(.., agreed)| agreed.is_some()) {
            SearchStep::Done
        } else {
            SearchStep::Disputed
        }
    }
}

/// The start and end of a section, and its chunk unless it is disputed.
type SectionRef<'s, K, M> = (&'s K, Option<&'s K>, Option<&'s Chunk<K, M>>);

impl<K: Ord + Clone, M, R: Rules> Search<K, M, R> {
    /// Creates a round in which the replicas of `sets` scan from the key `from`.
    pub fn new(sets: ReplicaSets, from: K) -> Self {
        Search { sets: sets.for_reads::<R>(), from, replies: BTreeMap::new(), rules: PhantomData }
    }

    /// Consecutive sections from the start of the range, as far as a majority has scanned. The search continues with
    /// another round at the end of the last one. Returns `None` until a majority has replied.
    pub fn sections(&self) -> Option<Vec<Section<K, M>>>
    where
        M: Clone,
    {
        let section = |(from, end, agreed): SectionRef<'_, K, M>| Section {
            from: from.clone(),
            end: end.cloned(),
            matches: match agreed {
                Some(chunk) => Some(chunk.matches.clone()),
                None => R::has_flaw(Flaw::DisputedChunkSkipped).then(Vec::new),
            },
        };
        self.is_majority(|_| true).then(|| self.plan().into_iter().map(section).collect())
    }

    fn plan(&self) -> Vec<SectionRef<'_, K, M>> {
        let chunks = self.replies.values().flatten();
        let agreed: BTreeMap<&K, _> =
            chunks.filter(|chunk| self.is_agreed(chunk)).map(|chunk| (&chunk.from, chunk)).collect();
        let mut plan = Vec::new();
        let mut next = Some(&self.from);
        for (from, chunk) in agreed {
            let Some(position) = next.filter(|position| *position <= from) else {
                continue;
            };
            if position < from {
                plan.push((position, Some(from), None));
            }
            next = chunk.end.as_ref();
            plan.push((from, next, Some(chunk)));
        }
        let bound = self.bound();
        if let Some(position) = next.filter(|position| bound.is_none_or(|bound| *position < bound)) {
            plan.push((position, bound, None));
        }
        plan
    }

    fn is_agreed(&self, chunk: &Chunk<K, M>) -> bool {
        let is_equal = |other: &Chunk<K, M>| {
            other.digest == chunk.digest && (other.end == chunk.end || R::has_flaw(Flaw::ChunkEndUnchecked))
        };
        chunk.digest.is_some()
            && self.is_majority(|chunks| {
                let found = chunks.binary_search_by(|other| other.from.cmp(&chunk.from));
                found.is_ok_and(|index| is_equal(&chunks[index]))
            })
    }

    /// The highest key up to which a majority has scanned; `None` if a majority has reached the end of the range.
    fn bound(&self) -> Option<&K> {
        if self.is_majority(|chunks| chunks.last().is_some_and(|last| last.end.is_none())) {
            return None;
        }
        let is_reached = |bound: &&K| {
            let reaches = |last: &Chunk<K, M>| last.end.as_ref().is_none_or(|end| end >= *bound);
            self.is_majority(|chunks| chunks.last().is_some_and(reaches))
        };
        let ends = self.replies.values().filter_map(|chunks| chunks.last()?.end.as_ref());
        ends.filter(is_reached).max()
    }

    fn is_majority(&self, counts: impl Fn(&[Chunk<K, M>]) -> bool) -> bool {
        let vote =
            |node| if self.replies.get(&node).is_some_and(|chunks| counts(chunks)) { Vote::Yes } else { Vote::No };
        let quorum_reduction = usize::from(R::has_flaw(Flaw::SearchBelowQuorum));
        self.sets.verdict_short_of(quorum_reduction, vote) == Verdict::Reached
    }
}

#[cfg(test)]
mod tests;
