//! Reads of the totals that replicas keep for each partition key: the index of a bucket, and the emptiness check of its
//! deletion (model-checked as claim K6).
//!
//! The items are those of [K2V](super), and a [dot](super::Dot) identifies one write.

use alloc::collections::{BTreeMap, BTreeSet};
use core::marker::PhantomData;

use serde::{Deserialize, Serialize};

use super::item::Counts;
use super::round::{Input, Round, Step};
use crate::flaw::{Flaw, Rules};
use crate::gate::{Emptiness, GateState};
use crate::machine::Machine;
use crate::quorum::{ReplicaSets, Verdict};
use crate::stamp::Stamp;

/// The totals of the items that have a live value on one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Totals {
    /// The sum of their counts.
    pub counts: Counts,
    /// A digest of their dots. Two replicas that missed different writes can have equal counts, but differ here.
    pub digest: u64,
}

/// One replica's response to an index scan.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound(deserialize = "K: Ord + Deserialize<'de>"))]
pub struct IndexReport<K> {
    /// The totals of every partition key below the bound that has a live value.
    pub totals: BTreeMap<K, Totals>,
    /// The exclusive end of the scanned keys, or `None` if the scan reached the end of the range.
    pub bound: Option<K>,
}

/// A merged page of the index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound(deserialize = "K: Ord + Deserialize<'de>"))]
pub struct IndexPage<K> {
    /// The counts of each partition key on which a quorum agrees. `None` marks a key whose items must be read and
    /// counted.
    pub counts: BTreeMap<K, Option<Counts>>,
    /// The start of the next page, if there is one.
    pub bound: Option<K>,
}

/// The read of one page of the index in one partition. Its outcome is `None` if the deadline passed without a quorum.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IndexScan<K, R> {
    round: Round<IndexReport<K>>,
    rules: PhantomData<R>,
}

impl<K: Ord + Clone, R: Rules> IndexScan<K, R> {
    /// Creates the scan.
    pub fn new(sets: ReplicaSets) -> Self {
        IndexScan { round: Round::new(sets), rules: PhantomData }
    }

    fn decide(&self) -> Step<(), Option<IndexPage<K>>> {
        match self.merge() {
            Some(page) if page.counts.values().all(Option::is_some) || !self.round.awaits_stragglers() => {
                Step::Done(Some(page))
            }
            Some(_) | None => Step::Wait,
        }
    }

    fn merge(&self) -> Option<IndexPage<K>> {
        let is_quorum_reduced = R::has_flaw(Flaw::UsageBelowQuorum);
        if !self.round.has_quorum(is_quorum_reduced, &|_| true) {
            return None;
        }
        let reports = self.round.responses.values();
        let bounds = reports.clone().filter_map(|report| report.bound.as_ref());
        let bound = bounds.min().filter(|_| !R::has_flaw(Flaw::MergeBeyondBound));
        let keys: BTreeSet<&K> = reports.clone().flat_map(|report| report.totals.keys()).collect();
        let mut counts = BTreeMap::new();
        for key in keys.into_iter().filter(|key| bound.is_none_or(|bound| *key < bound)) {
            let totals = |report: &IndexReport<K>| report.totals.get(key).copied().unwrap_or_default();
            let is_equal =
                |a: Totals, b: Totals| a == b || (R::has_flaw(Flaw::UsageComparesTotals) && a.counts == b.counts);
            let is_agreed = |candidate: &Totals| {
                (self.round).has_quorum(is_quorum_reduced, &|report| is_equal(totals(report), *candidate))
            };
            match reports.clone().map(totals).find(is_agreed) {
                Some(agreed) if agreed.counts.entries == 0 => {}
                agreed => _ = counts.insert(key.clone(), agreed.map(|totals| totals.counts)),
            }
        }
        let bound = bound.cloned();
        Some(IndexPage { counts, bound })
    }
}

impl<K: Ord + Clone, R: Rules> Machine<Input<IndexReport<K>>> for IndexScan<K, R> {
    type Step = Step<(), Option<IndexPage<K>>>;

    fn on(&mut self, input: Input<IndexReport<K>>) -> Self::Step {
        match input {
            Input::Start => self.round.send(()),
            Input::Response(round, from, report) if round == self.round.number => {
                self.round.insert(from, report);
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

/// One replica's response to an emptiness check. Both fields are read in one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Occupancy {
    /// The gate of the bucket's items.
    pub gate: GateState,
    /// Whether an item of the bucket has a live value.
    pub has_live_value: bool,
}

/// The [listing step](crate::gate::DeletionStep::List) of a bucket's deletion, for its items in one partition.
///
/// The partition is empty if a quorum has no live value and has a gate that this deletion closed, so that it rejects
/// writes. Such a quorum includes a replica of every acknowledged write, and accepts no further value. The outcome is
/// `None` if the deadline passed or the view advanced.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EmptinessCheck<R> {
    ballot: Stamp,
    /// Whether each counted replica has a live value.
    round: Round<bool>,
    rules: PhantomData<R>,
}

impl<R: Rules> EmptinessCheck<R> {
    /// Creates the check for the deletion that closed the gates under `ballot`.
    pub fn new(ballot: Stamp, sets: ReplicaSets) -> Self {
        EmptinessCheck { ballot, round: Round::new(sets), rules: PhantomData }
    }

    fn decide(&self) -> Step<(), Option<Emptiness>> {
        let is_final = self.round.has_quorum(false, &|_| true) && !self.round.awaits_stragglers();
        match (self.round).verdict(R::has_flaw(Flaw::ListingFromOne), &|has_live_value| !has_live_value) {
            Verdict::Reached => Step::Done(Some(Emptiness::Empty)),
            Verdict::Pending if !is_final => Step::Wait,
            Verdict::Pending | Verdict::Impossible => Step::Done(Some(Emptiness::Live)),
        }
    }
}

impl<R: Rules> Machine<Input<Occupancy>> for EmptinessCheck<R> {
    type Step = Step<(), Option<Emptiness>>;

    fn on(&mut self, input: Input<Occupancy>) -> Self::Step {
        match input {
            Input::Start => self.round.send(()),
            Input::Response(round, from, occupancy)
                if round == self.round.number && occupancy.gate.counts_for::<R>(self.ballot) =>
            {
                self.round.insert(from, occupancy.has_live_value);
                self.decide()
            }
            Input::Response(..) | Input::Disconnected(_) => Step::Wait,
            Input::Timeout => {
                self.round.has_timed_out = true;
                self.decide()
            }
            Input::View(_) | Input::Deadline => Step::Done(None),
        }
    }
}
