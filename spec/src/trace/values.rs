//! The values in a [trace](super) record, and the protocol's types with references in place of values.
//!
//! A value occurs many times in one step or attempt: it is stored, reported by each replica and returned. A record
//! holds it only once. Messages are recorded in the protocol's own types, which is possible because those types do not
//! inspect values.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::register::{Accepted, Cell, ConditionalOutcome, Content, Input, Reply, Request, RoundRequest, Step, Value};
use crate::row::{Blob, Row};

/// A reference to one of a record's [`Values`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ValueRef {
    /// The index of the value.
    pub value: u32,
    /// Whether the value was complete: it included its inline body, or has none.
    pub whole: bool,
}

/// The distinct values that a record refers to, without their inline bodies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Values(Vec<Row>);

impl Values {
    /// Returns a reference to `row`, and adds the row without its inline body if it is new.
    pub fn intern(&mut self, row: &Row) -> ValueRef {
        let existing = self.0.iter().position(|recorded| recorded.has_same_head(row));
        let value = existing.unwrap_or_else(|| {
            self.0.push(row.head());
            self.0.len() - 1
        });
        ValueRef { value: u32::try_from(value).unwrap_or(u32::MAX), whole: row.is_whole() }
    }

    /// Resolves a reference; `None` if it is out of range. If the inline body was present, an empty one stands in for
    /// it.
    pub fn get(&self, reference: ValueRef) -> Option<Row> {
        let mut row = self.0.get(usize::try_from(reference.value).ok()?)?.clone();
        if reference.whole && !row.is_whole() {
            row.attach(Blob::from(&[][..]));
        }
        Some(row)
    }
}

/// Maps the value in a [`Content`] with `replace`.
pub fn content<'a, V, W>(original: &'a Content<V>, replace: &mut impl FnMut(&'a V) -> W) -> Content<W> {
    match original {
        Content::Value(value) => Content::Value(replace(value)),
        Content::Tombstone => Content::Tombstone,
    }
}

/// Maps the value in an [`Accepted`] with `replace`.
pub fn accepted<'a, V, W>(original: &'a Accepted<V>, replace: &mut impl FnMut(&'a V) -> W) -> Accepted<W> {
    Accepted {
        ballot: original.ballot,
        op: original.op,
        base: original.base,
        content: content(&original.content, replace),
    }
}

/// Maps the value in a [`Cell`] with `replace`.
pub fn cell<'a, V, W>(original: &'a Cell<V>, replace: &mut impl FnMut(&'a V) -> W) -> Cell<W> {
    Cell { promised: original.promised, accepted: original.accepted.as_ref().map(|stored| accepted(stored, replace)) }
}

/// Maps the value in a [`Request`] with `replace`.
pub fn request<'a, V, W>(original: &'a Request<V>, replace: &mut impl FnMut(&'a V) -> W) -> Request<W> {
    match original {
        Request::Read(fetch) => Request::Read(*fetch),
        Request::Write(new) => Request::Write(accepted(new, replace)),
        Request::WriteBack(new) => Request::WriteBack(accepted(new, replace)),
        Request::Prepare { ballot, purpose } => Request::Prepare { ballot: *ballot, purpose: *purpose },
        Request::Accept(new) => Request::Accept(accepted(new, replace)),
    }
}

/// Maps the value in a [`Reply`] with `replace`.
pub fn reply<'a, V, W>(original: &'a Reply<V>, replace: &mut impl FnMut(&'a V) -> W) -> Reply<W> {
    match original {
        Reply::Row { accepted: stored } => {
            Reply::Row { accepted: stored.as_ref().map(|stored| accepted(stored, replace)) }
        }
        Reply::Accept => Reply::Accept,
        Reply::Promise { accepted: stored, watermark } => {
            Reply::Promise { accepted: stored.as_ref().map(|stored| accepted(stored, replace)), watermark: *watermark }
        }
        Reply::Nack { seen } => Reply::Nack { seen: *seen },
        Reply::Gated => Reply::Gated,
        Reply::TooFarAhead => Reply::TooFarAhead,
    }
}

/// Maps the value in an [`Input`] with `replace`.
pub fn input<'a, V, W>(original: &'a Input<V>, replace: &mut impl FnMut(&'a V) -> W) -> Input<W> {
    match original {
        Input::Start(stamp) => Input::Start(*stamp),
        Input::Again(stamp) => Input::Again(*stamp),
        Input::Reply(round, from, response) => Input::Reply(*round, *from, reply(response, replace)),
        Input::StragglerTimeout => Input::StragglerTimeout,
        Input::View(sets) => Input::View(sets.clone()),
        Input::Deadline => Input::Deadline,
        Input::Declined(round, from) => Input::Declined(*round, *from),
        Input::Inconclusive(round, from) => Input::Inconclusive(*round, *from),
        Input::Route(route) => Input::Route(route.clone()),
    }
}

/// Maps the value in a [`ConditionalOutcome`] with `replace`.
pub fn conditional<'a, V, W>(
    original: &'a ConditionalOutcome<V>,
    replace: &mut impl FnMut(&'a V) -> W,
) -> ConditionalOutcome<W> {
    match original {
        ConditionalOutcome::Written(value) => ConditionalOutcome::Written(accepted(value, replace)),
        ConditionalOutcome::Refused(value) => {
            ConditionalOutcome::Refused(value.as_ref().map(|value| accepted(value, replace)))
        }
        ConditionalOutcome::Gated => ConditionalOutcome::Gated,
        ConditionalOutcome::Unknown => ConditionalOutcome::Unknown,
        ConditionalOutcome::NoQuorum => ConditionalOutcome::NoQuorum,
    }
}

/// Maps the value in a [`Step`] with `replace`, and its outcome with `map_outcome`.
pub fn step<'a, V, W, O, P, F: FnMut(&'a V) -> W>(
    original: &'a Step<V, O>,
    replace: &mut F,
    map_outcome: impl FnOnce(&'a O, &mut F) -> P,
) -> Step<W, P> {
    match original {
        Step::Wait => Step::Wait,
        Step::Ask(round_request) => Step::Ask(RoundRequest {
            round: round_request.round,
            audience: round_request.audience,
            request: request(&round_request.request, replace),
        }),
        Step::Again { above } => Step::Again { above: *above },
        Step::Done(outcome) => Step::Done(map_outcome(outcome, replace)),
    }
}
