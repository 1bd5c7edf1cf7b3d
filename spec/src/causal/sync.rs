//! Copying a partition of [K2V items](super) from other replicas, for a layout transition or for anti-entropy.
//!
//! A replica requests each source's [vector](VersionVector), the set of writes (*dots*) that it has received, and then
//! its rows, page by page. Joining a row applies the source's values, and removes the values that are in the source's
//! vector but not in its row. From that moment the source's vector applies to that row. After the last page it is
//! merged into the replica's own vector.
//!
//! An *early* dot belongs to a write that was replaced before it arrived. A source's *generation* increases whenever it
//! prunes such dots from its rows.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::item::{ItemRows, Value};
use super::merge::Merge;
use super::replica::{Batch, Replica};
use super::vector::{Dot, VersionVector};
use crate::flaw::{Flaw, Rules};
use crate::quorum::{NodeId, ReplicaSets, Verdict, Vote};

/// A request to a source. The source adopts the request's view before it responds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Pull<K> {
    /// Requests the [`Summary`].
    Summary,
    /// Requests the [`SourcePage`] that starts at this key, or at the first key.
    Page(Option<K>),
}

/// The partition-wide state of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Summary {
    vector: VersionVector,
    generation: u64,
}

impl Summary {
    /// The dots that the source has received. Anti-entropy can skip a source if it has received them all.
    pub fn vector(&self) -> &VersionVector {
        &self.vector
    }

    /// The single, empty page that stands for the source's items. It is valid only if those items, at the time of this
    /// summary, were identical to the receiver's items now.
    pub fn page_without_differences<K, B>(&self) -> SourcePage<K, B> {
        SourcePage { rows: BTreeMap::new(), bound: None, generation: self.generation }
    }
}

/// An item as a source [exports](ItemRows::export) it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SourceRow<B> {
    pub(crate) values: Vec<Value<B>>,
    pub(crate) early: Vec<Dot>,
    pub(crate) lost: BTreeSet<Dot>,
}

impl<B> SourceRow<B> {
    /// The values that the source cannot supply. A new owner must [rescue](super::rescue) them.
    pub fn lost(&self) -> &BTreeSet<Dot> {
        &self.lost
    }

    /// Whether joining this item needs no content that `rows` lack.
    ///
    /// A replica without free space joins only such items, and then abandons the sync. Items are independent, so that
    /// equals a sync in another order of keys that was interrupted. Skipping a single value instead would remove the
    /// values that it replaces, and leave nothing in their place.
    pub fn adds_no_content(&self, rows: &ItemRows<B>) -> bool {
        let is_stored = |dot| rows.item.entries.contains_key(dot) && rows.values.contains_key(dot);
        self.lost.iter().all(is_stored) && self.values.iter().all(|value| !value.is_live() || is_stored(&value.dot))
    }
}

/// Consecutive items of a source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound(deserialize = "K: Ord + Deserialize<'de>, B: Deserialize<'de>"))]
pub struct SourcePage<K, B> {
    /// Every key in the page's range that has an item row *or a value row*.
    pub rows: BTreeMap<K, SourceRow<B>>,
    /// The exclusive end of the range, or `None` if this is the last page.
    pub bound: Option<K>,
    /// The source's [generation](Replica::generation) after it read the rows.
    pub generation: u64,
}

impl<K: Ord + Clone + Default, B: Clone> SourcePage<K, B> {
    /// The part of the page that a replica without free space joins: its stored items that [need no new
    /// content](SourceRow::adds_no_content). Removes all other items from `local_rows`. `is_omitted` is whether the source
    /// has omitted an item as identical.
    ///
    /// The replica passes both to [`Replica::on_page`] in a new sync, and then abandons that sync.
    pub fn without_new_content<R: Rules>(
        &self,
        local_rows: &mut BTreeMap<K, ItemRows<B>>,
        is_omitted: impl Fn(&K) -> bool,
    ) -> Self {
        // An item that is in `local_rows` but not in the page counts as purged on the source.
        local_rows.retain(|key, rows| {
            let is_identical = is_omitted(key) && !R::has_flaw(Flaw::OmittedItemTakenForDeleted);
            !is_identical && self.rows.get(key).is_none_or(|row| row.adds_no_content(rows))
        });
        let source_row = |key: &K| Some((key.clone(), self.rows.get(key)?.clone()));
        SourcePage {
            rows: local_rows.keys().filter_map(source_row).collect(),
            // With a bound, the page is not the last one, after which the source's vector would be merged.
            bound: (!R::has_flaw(Flaw::PartialPageMergesVector)).then(K::default),
            generation: self.generation,
        }
    }
}

/// The next action of a sync.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncStep<K> {
    /// Wait for other sources.
    Wait,
    /// Send this request to the source that just responded, and pass the ID back with the response.
    Send(u64, Pull<K>),
    /// A quorum of the sources is imported. The sync is complete once all of its batches are durable.
    Done,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct SyncState<K> {
    sets: ReplicaSets,
    sources: BTreeMap<NodeId, Source<K>>,
    last_id: u64,
}

/// The progress with one source, and the ID of the outstanding request. Each request has a separate ID, so that a page
/// is never combined with a vector that was read after it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Source<K> {
    Starting(u64),
    /// The items below the key are imported.
    Importing(u64, Summary, Option<K>),
    Finished,
}

impl<K> Default for SyncState<K> {
    fn default() -> Self {
        SyncState { sets: ReplicaSets::default(), sources: BTreeMap::new(), last_id: 0 }
    }
}

impl<K: Ord + Clone> SyncState<K> {
    /// The vectors of the unfinished sources from which this item was imported.
    pub(super) fn imported<R: Rules>(&self, key: &K) -> Vec<&VersionVector> {
        let mut vectors = Vec::new();
        for source in self.sources.values() {
            if let Source::Importing(_, summary, cursor) = source {
                let is_imported = cursor.as_ref().is_some_and(|cursor| key < cursor);
                if (is_imported && !R::has_flaw(Flaw::SourceVectorAppliesLate))
                    || R::has_flaw(Flaw::SourceVectorAppliesEarly)
                {
                    vectors.push(&summary.vector);
                }
            }
        }
        vectors
    }

    /// Requests the next page from a source, or its summary if there is no `progress`.
    fn request(&mut self, from: NodeId, progress: Option<(Summary, Option<K>)>) -> SyncStep<K> {
        self.last_id += 1;
        let id = self.last_id;
        let (source, pull) = match progress {
            None => (Source::Starting(id), Pull::Summary),
            Some((summary, cursor)) => (Source::Importing(id, summary, cursor.clone()), Pull::Page(cursor)),
        };
        self.sources.insert(from, source);
        SyncStep::Send(id, pull)
    }

    fn finish<R: Rules>(&mut self, from: NodeId) -> SyncStep<K> {
        self.sources.insert(from, Source::Finished);
        let vote = |node| match self.sources.get(&node) {
            Some(Source::Finished) => Vote::Yes,
            Some(Source::Starting(_) | Source::Importing(..)) | None => Vote::Open,
        };
        let quorum_reduction = usize::from(R::has_flaw(Flaw::SyncFromOne));
        if self.sets.verdict_short_of(quorum_reduction, vote) != Verdict::Reached {
            return SyncStep::Wait;
        }
        self.sources.clear();
        SyncStep::Done
    }
}

impl<B: Clone> ItemRows<B> {
    /// Returns the item for a [`SourcePage`]. The content of all values must be loaded.
    ///
    /// A value whose entry or content is missing is reported as lost, so that the receiver does not treat it as
    /// replaced.
    pub fn export<R: Rules>(&self) -> SourceRow<B> {
        let (values, incomplete): (Vec<_>, Vec<_>) = self.to_values().into_iter().partition(Value::is_complete);
        let mut lost = self.lost();
        lost.extend(incomplete.iter().map(|value| value.dot));
        if R::has_flaw(Flaw::LostValueNotReported) {
            lost.clear();
        }
        let early = self.item.early.iter().copied();
        SourceRow { values, early: early.filter(|_| !R::has_flaw(Flaw::EarlyDotsNotExported)).collect(), lost }
    }
}

impl<K: Ord + Clone> Replica<K> {
    /// Responds to [`Pull::Summary`].
    pub fn summary(&self) -> Summary {
        Summary { vector: self.vector.clone(), generation: self.generation }
    }

    /// Starts a sync, abandoning any other, and returns the ID under which to send [`Pull::Summary`] to all sources.
    ///
    /// A new owner passes [`Sources::pulled_sets`](crate::layout::Sources::pulled_sets), and starts again when its view
    /// advances. Anti-entropy passes a set of one replica.
    pub fn start_sync(&mut self, sets: ReplicaSets) -> u64 {
        self.sync.last_id += 1;
        let id = self.sync.last_id;
        let sources = sets.members().into_iter().map(|node| (node, Source::Starting(id)));
        (self.sync.sources, self.sync.sets) = (sources.collect(), sets);
        id
    }

    /// Abandons the sync. The driver must call this if it cannot write a batch of [`on_page`](Self::on_page).
    pub fn abandon_sync(&mut self) {
        self.sync.sources.clear();
    }

    /// Handles a source's summary.
    pub fn on_summary(&mut self, id: u64, from: NodeId, summary: Summary) -> SyncStep<K> {
        match self.sync.sources.get(&from) {
            Some(Source::Starting(expected)) if *expected == id => self.sync.request(from, Some((summary, None))),
            Some(_) | None => SyncStep::Wait,
        }
    }

    /// Joins a source's page with `local_rows`, which must have every key of this replica in the page's range.
    ///
    /// An item that is identical on both replicas at this moment, including its early dots and the keys of its value
    /// rows, can be omitted from both arguments. That is how equal digests save a transfer.
    pub fn on_page<B: Clone, R: Rules>(
        &mut self,
        id: u64,
        from: NodeId,
        page: &SourcePage<K, B>,
        local_rows: &BTreeMap<K, ItemRows<B>>,
    ) -> (SyncStep<K>, Batch<K, B>) {
        let mut batch = Batch::default();
        let mut summary = match self.sync.sources.get(&from) {
            Some(Source::Importing(expected, summary, _)) if *expected == id => summary.clone(),
            Some(_) | None => return (SyncStep::Wait, batch),
        };
        // If the source has pruned early dots since its summary, such a dot could be in neither the summary nor the
        // page.
        if page.generation != summary.generation && !R::has_flaw(Flaw::SyncIgnoresGeneration) {
            return (self.sync.request(from, None), batch);
        }
        for dot in page.rows.values().flat_map(|row| &row.lost) {
            summary.vector.remove(*dot);
        }
        let absent = ItemRows::default();
        for key in page.rows.keys().chain(local_rows.keys()).collect::<BTreeSet<_>>() {
            let rows = local_rows.get(key).unwrap_or(&absent);
            let mut merge = Merge::<B, R>::new(rows, &self.vector, self.sync.imported::<R>(key), &mut batch.received);
            let mut replaced: BTreeSet<Dot> = rows.item.entries.keys().chain(rows.values.keys()).copied().collect();
            replaced.retain(|dot| summary.vector.contains(*dot));
            if let Some(row) = page.rows.get(key) {
                for value in &row.values {
                    merge.apply(value);
                    replaced.remove(&value.dot);
                }
                merge.mark_replaced(&row.early);
            }
            merge.mark_replaced(&Vec::from_iter(replaced));
            batch.items.extend(merge.finish().map(|change| (key.clone(), change)));
        }
        if page.bound.is_some() {
            return (self.sync.request(from, Some((summary, page.bound.clone()))), batch);
        }
        if !R::has_flaw(Flaw::SourceVectorNotMerged) {
            batch.received.merge(&summary.vector);
        }
        (self.sync.finish::<R>(from), batch)
    }
}
