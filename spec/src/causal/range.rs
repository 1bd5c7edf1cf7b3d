//! Reading and polling a range of [K2V items](super).
//!
//! The driver adds the range to each request. `K` must be ordered in the direction of the scan.
//!
//! To read a range, run a [`Scan`] for each page, and [`Command::Resolve`](super::Command::Resolve) for each *suspect*,
//! an item on which no quorum agrees. Apply filters and limits only afterwards.
//!
//! To poll a range, run a [`RangeWatch`], resolve the item that it reports, and then read the range through
//! [`Changes`]. If no item is new, start again with the new [marker](Marker). A replica finds the changed items in its
//! [`ChangeLog`](super::ChangeLog), or else by reading the range.
//!
//! A *dot* identifies a write, and a replica's *vector* is the set of dots that it has received. A marker is the set of
//! dots that a polling client has already received, and an item with any other dot *outdates* it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use super::item::{Siblings, Value};
use super::observed::{Observed, dots_of};
use super::round::{Input, Round, Step};
use super::token::Marker;
use super::vector::{Dot, VersionVector};
use crate::flaw::{Flaw, Rules};
use crate::machine::Machine;
use crate::quorum::ReplicaSets;

/// One replica's response to a scan.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound(deserialize = "K: Ord + Deserialize<'de>, B: Deserialize<'de>"))]
pub struct Scanned<K, B> {
    /// The replica's vector from *before* it read the items. It can be empty if the caller needs no marker.
    pub vector: VersionVector,
    /// The values of every item below the bound, including tombstones. One replica's content is enough. For a range
    /// poll, all replicas may omit the items that do not [outdate](Marker::is_outdated_by) its marker.
    pub items: BTreeMap<K, Vec<Value<B>>>,
    /// The exclusive end of the scanned keys, or `None` if the scan reached the end of the range.
    pub bound: Option<K>,
}

/// A merged page.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound(deserialize = "K: Ord + Deserialize<'de>, B: Deserialize<'de>"))]
pub struct Page<K, B> {
    /// The items on which a quorum agrees.
    pub items: BTreeMap<K, Siblings<B>>,
    /// The items that must be resolved before the page is used, with the values that replicas reported.
    pub suspects: BTreeMap<K, Vec<Value<B>>>,
    /// The start of the next page, if there is one.
    pub bound: Option<K>,
    /// The dots that every responding replica had received.
    pub(crate) vector: VersionVector,
}

/// The read of one page. Its outcome is `None` if the deadline passed without a quorum.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Scan<K, B, R> {
    round: Round<Scanned<K, B>>,
    rules: PhantomData<R>,
}

impl<K: Ord + Clone, B: Clone, R: Rules> Scan<K, B, R> {
    /// Creates the scan.
    pub fn new(sets: ReplicaSets) -> Self {
        Scan { round: Round::new(sets), rules: PhantomData }
    }

    fn decide(&self) -> Step<(), Option<Page<K, B>>> {
        match self.merge() {
            Some(page) if page.suspects.is_empty() || !self.round.awaits_stragglers() => Step::Done(Some(page)),
            Some(_) | None => Step::Wait,
        }
    }

    fn merge(&self) -> Option<Page<K, B>> {
        if !self.round.has_quorum(R::has_flaw(Flaw::ListingFromOne), &|_| true) {
            return None;
        }
        let responses = self.round.responses.values();
        let bounds = responses.clone().filter_map(|scanned| scanned.bound.as_ref());
        let bound = bounds.min().filter(|_| !R::has_flaw(Flaw::MergeBeyondBound));
        let vectors = responses.clone().map(|scanned| scanned.vector.clone());
        let mut page = Page {
            items: BTreeMap::new(),
            suspects: BTreeMap::new(),
            bound: bound.cloned(),
            vector: vectors
                .reduce(|combined, vector| common_dots(combined, &vector, R::has_flaw(Flaw::MarkerOfAnyReplica)))?,
        };
        let mut cursors: Vec<_> = responses.map(|scanned| scanned.items.iter().peekable()).collect();
        let mut items = Vec::new();
        let mut reports = Vec::new();
        while let Some(key) = cursors.iter_mut().filter_map(|cursor| Some(cursor.peek()?.0)).min()
            && bound.is_none_or(|bound| key < bound)
        {
            reports.clear();
            for cursor in &mut cursors {
                let item = cursor.next_if(|(next, _)| *next == key);
                reports.push(item.map_or(&[][..], |(_, values)| values.as_slice()));
            }
            match self.merge_item(key, &reports) {
                Ok(siblings) if siblings.values().is_empty() => {}
                Ok(siblings) => items.push((key.clone(), siblings)),
                Err(values) => _ = page.suspects.insert(key.clone(), values),
            }
        }
        page.items = items.into_iter().collect();
        Some(page)
    }

    /// Returns the values of an item on which a quorum agrees, or all values of a suspect as the error. `reports` has
    /// the item's values from each response, and the responses must form a quorum.
    fn merge_item(&self, key: &K, reports: &[&[Value<B>]]) -> Result<Siblings<B>, Vec<Value<B>>> {
        // If all responses agree, a quorum does. Nearly all items take this path, which copies each value only once.
        let dot = |value: &Value<B>| value.dot;
        if let Some(complete) = reports.iter().find(|values| values.iter().all(Value::is_complete))
            && (reports.iter()).all(|values| values.iter().map(dot).eq(complete.iter().map(dot)))
        {
            return Ok(Siblings::new(complete.to_vec()));
        }
        let dots = |scanned: &Scanned<K, B>| scanned.items.get(key).map_or(Vec::new(), |values| dots_of(values));
        let is_agreed = |candidate: &Vec<Dot>| {
            R::has_flaw(Flaw::ListingWithoutRepair)
                || (self.round).has_quorum(R::has_flaw(Flaw::ListingFromOne), &|scanned| dots(scanned) == *candidate)
        };
        let mut observed = Observed::default();
        observed.add(reports.iter().copied().flatten().cloned());
        let agreed = self.round.responses.values().map(dots).find(is_agreed);
        let siblings = agreed.and_then(|dots| observed.siblings(&dots));
        siblings.ok_or_else(|| observed.into_values())
    }
}

/// Returns the intersection of two vectors, or their union under flawed rules.
fn common_dots(mut left: VersionVector, right: &VersionVector, is_flawed: bool) -> VersionVector {
    if !is_flawed {
        return left.intersection(right);
    }
    left.merge(right);
    left
}

impl<K: Ord + Clone, B: Clone, R: Rules> Machine<Input<Scanned<K, B>>> for Scan<K, B, R> {
    type Step = Step<(), Option<Page<K, B>>>;

    fn on(&mut self, input: Input<Scanned<K, B>>) -> Self::Step {
        match input {
            Input::Start => self.round.send(()),
            Input::Response(round, from, scanned) if round == self.round.number => {
                self.round.insert(from, scanned);
                self.decide()
            }
            Input::Response(..) | Input::Disconnected(_) => Step::Wait,
            Input::Timeout => {
                self.round.has_timed_out = true;
                self.decide()
            }
            Input::View(sets) => self.round.resend::<_, _, R>(sets, ()),
            Input::Deadline => Step::Done(self.merge()),
        }
    }
}

/// Selects the items that a range poll returns, and computes its next marker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Changes {
    previous: Marker,
    /// The dots that had arrived before every page was read.
    common: Option<VersionVector>,
    returned: BTreeSet<Dot>,
}

impl Changes {
    /// Starts from the client's marker, or from the default marker if it has none.
    pub fn since(previous: Marker) -> Self {
        Changes { previous, common: None, returned: BTreeSet::new() }
    }

    /// Records a page.
    pub fn add_page<K, B, R: Rules>(&mut self, page: &Page<K, B>) {
        self.common = Some(match self.common.take() {
            Some(combined) => common_dots(combined, &page.vector, R::has_flaw(Flaw::MarkerOfAnyPage)),
            None => page.vector.clone(),
        });
    }

    /// Records an item of a page or a resolved suspect, and returns whether the client must receive it.
    pub fn add_item<B>(&mut self, siblings: &Siblings<B>) -> bool {
        let dots = siblings.values().iter().map(|value| value.dot);
        self.returned.extend(dots.clone());
        self.previous.is_outdated_by(dots)
    }

    /// Bounds the memory for a long range: beyond `dots_max` returned dots, it forgets those that the pages so far
    /// cover. If a later page does not cover them, the next poll repeats their items.
    pub fn compact(&mut self, dots_max: usize) {
        if let Some(common) = self.common.as_ref().filter(|_| self.returned.len() > dots_max) {
            self.returned.retain(|dot| !common.contains(*dot));
        }
    }

    /// Returns the next marker. All pages of the range and all of their items must have been recorded.
    pub fn finish(self) -> Marker {
        let mut marker = self.previous;
        marker.0.merge(&self.common.unwrap_or_default());
        marker.0.merge(&self.returned.into_iter().collect());
        marker
    }
}

/// One replica's response to a range watch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RangeReport<K, B> {
    /// No item outdates the marker. The driver proceeds as after [`Response::Watching`](super::Response::Watching).
    Watching,
    /// This item [outdates](Marker::is_outdated_by) the marker. Its values include their content.
    Changed(K, Vec<Value<B>>),
}

/// The result of a range watch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RangeOutcome<K, B> {
    /// A replica reported this item. The caller must resolve the item first. Otherwise, a scan of a quorum could miss
    /// the change, and the replica would report it again.
    Changed(K, Vec<Value<B>>),
    /// The deadline passed while a quorum was watching.
    Unchanged,
    /// The deadline passed without a quorum.
    Unavailable,
}

/// The waiting phase of a range poll.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RangeWatch<R> {
    marker: Marker,
    round: Round<()>,
    rules: PhantomData<R>,
}

impl<R: Rules> RangeWatch<R> {
    /// Creates the watch.
    pub fn new(marker: Marker, sets: ReplicaSets) -> Self {
        RangeWatch { marker, round: Round::new(sets), rules: PhantomData }
    }

    /// Whether a quorum is watching the range, so that the poll cannot miss an acknowledged write.
    pub fn is_watching(&self) -> bool {
        self.round.has_quorum(R::has_flaw(Flaw::PollBelowQuorum), &|()| true)
    }
}

impl<K, B, R: Rules> Machine<Input<RangeReport<K, B>>> for RangeWatch<R> {
    type Step = Step<Marker, RangeOutcome<K, B>>;

    fn on(&mut self, input: Input<RangeReport<K, B>>) -> Self::Step {
        match input {
            Input::Start => return self.round.send(self.marker.clone()),
            Input::Response(round, ..) if round != self.round.number => {}
            Input::Response(_, from, RangeReport::Watching) => self.round.insert(from, ()),
            Input::Response(_, _, RangeReport::Changed(key, values)) => {
                return Step::Done(RangeOutcome::Changed(key, values));
            }
            Input::Timeout => {}
            Input::Disconnected(node) => _ = self.round.responses.remove(&node),
            Input::View(sets) => return self.round.resend::<_, _, R>(sets, self.marker.clone()),
            Input::Deadline if self.is_watching() => return Step::Done(RangeOutcome::Unchanged),
            Input::Deadline => return Step::Done(RangeOutcome::Unavailable),
        }
        Step::Wait
    }
}
