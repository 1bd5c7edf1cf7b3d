//! [Trace](super) records of a [layout election](crate::layout::election), on the proposer and on the electors.
//!
//! The election rules read nothing from a layout except the candidate's version, so records identify layouts by their
//! [marks](LayoutMark), which are prefixes of their hashes.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::attempt::{Event, Outcome};
use super::values::{self, cell, reply, request};
use super::{Record, RecordsInput, Replacement, Run};
use crate::flaw::Rules;
use crate::layout::{Election, Layout, LayoutMark, LayoutVersion};
use crate::quorum::{NodeId, ReplicaSets};
use crate::register::{Cell, ConditionalOutcome, Input, OpId, Reply, Request, Served, Step, Value};

/// A layout that is proposed in an election, identified by its mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Candidate(pub LayoutMark);

/// The record of one attempt to have a layout elected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectionRun {
    /// The layout version that the election decides.
    pub version: LayoutVersion,
    /// The electors.
    pub sets: ReplicaSets,
    /// The operation.
    pub op: OpId,
    /// The proposed layout.
    pub candidate: Candidate,
    /// The events, in order. They can end at any point.
    pub events: Vec<Event<Candidate>>,
}

impl ElectionRun {
    /// Records a request that the driver sends for the election.
    pub fn record_sent(&mut self, to: NodeId, original: &Request<Layout>) {
        self.events.push(Event::Sent(to, request(original, &mut Candidate::of)));
    }
}

impl<R: Rules> Run<Election<Layout, R>> for ElectionRun {
    fn record(self, _: &Election<Layout, R>) -> Record {
        Record::Election(self)
    }
}

impl<R: Rules> RecordsInput<Election<Layout, R>, Input<Layout>> for ElectionRun {
    type Heard = Input<Candidate>;

    fn receive(&mut self, input: &Input<Layout>) -> Input<Candidate> {
        values::input(input, &mut Candidate::of)
    }

    fn note(&mut self, recorded: Input<Candidate>, output: &Step<Layout, ConditionalOutcome<Layout>>) {
        let output = values::step(output, &mut Candidate::of, |outcome, _| elected(outcome, Candidate::of));
        self.events.push(Event::Stepped(recorded, output));
    }
}

/// One step of [`serve_elector`](crate::layout::serve_elector).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElectorStep {
    /// The layout version that the election decides.
    pub version: LayoutVersion,
    /// The elector's stored state before the step.
    pub cell: Cell<Candidate>,
    /// The request.
    pub request: Request<Candidate>,
    /// The reply that the rule produced.
    pub reply: Reply<Candidate>,
    /// The elector's new state, if it changes.
    pub changed: Option<Cell<Candidate>>,
    /// Whether the change was stored.
    pub kept: Replacement,
}

impl Candidate {
    /// The candidate that identifies `layout`.
    pub fn of(layout: &Layout) -> Self {
        Candidate(LayoutMark::of(&layout.hash()))
    }
}

impl Value for Candidate {
    fn head(&self) -> Self {
        *self
    }

    fn is_whole(&self) -> bool {
        true
    }
}

impl ElectorStep {
    /// Records a step that the elector has just taken.
    pub fn from_served(
        version: LayoutVersion,
        stored: &Cell<Layout>,
        original: &Request<Layout>,
        served: &Served<Layout>,
        replacement: Replacement,
    ) -> Self {
        let mut identify = Candidate::of;
        ElectorStep {
            version,
            cell: cell(stored, &mut identify),
            request: request(original, &mut identify),
            reply: reply(&served.reply, &mut identify),
            changed: served.changed.as_ref().map(|changed| cell(changed, &mut identify)),
            kept: replacement,
        }
    }
}

/// Converts the outcome of an election to its recorded form.
pub fn elected<V>(outcome: &ConditionalOutcome<V>, mut identify: impl FnMut(&V) -> Candidate) -> Outcome<Candidate> {
    Outcome::Conditional(values::conditional(outcome, &mut identify))
}
