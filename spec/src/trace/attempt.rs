//! The [trace](super) record of one [attempt](Attempt), which is one register operation on its coordinator.
//!
//! An *inquiry* is the garbage collector's check whether an object version is *dead*, which means that it can never be
//! current again.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::values::{self, ValueRef, Values};
use super::{Record, RecordsInput, Run};
use crate::layout::{Partition, View};
use crate::quorum::{NodeId, ReplicaSets};
use crate::register::{
    self, Accepted, Attempt, ConditionalOutcome, Content, Fetch, OnceOutcome, OpId, ReadOutcome, Request, Route,
    SettleOutcome, Step, WriteMode, WriteOutcome,
};
use crate::row::{Address, Guard, Row, RowKey, Swap, VersionId};

/// The record of one attempt: its inputs, its outputs and the requests that were sent for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptRun {
    /// The key of the attempt's row.
    pub key: RowKey,
    /// The [gate](crate::gate) that its requests name.
    pub gate_key: Option<RowKey>,
    /// The partition of the row.
    pub partition: Partition,
    /// The view under which the attempt started.
    pub view: View,
    /// The replicas under that view.
    pub sets: ReplicaSets,
    /// The kind of attempt and its arguments.
    pub kind: AttemptKind,
    /// The events, in order. They can end at any point, because an attempt can be abandoned at any moment.
    pub events: Vec<Event>,
    /// The values that the record refers to.
    pub values: Values,
}

/// The kind of an attempt and the arguments of its constructor, from which a replay recreates it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttemptKind {
    /// A [`Read`](crate::register::Read).
    Read {
        /// The part of the row to read.
        fetch: Fetch,
    },
    /// A [`Write`](crate::register::Write).
    Write {
        /// The behaviour after a rejection.
        mode: WriteMode,
        /// The operation.
        op: OpId,
        /// The value.
        content: Content<ValueRef>,
        /// The time of the last stamp under which the value may be written, in microseconds.
        until: u64,
    },
    /// A [`Conditional`](crate::register::Conditional).
    Conditional {
        /// The operation.
        op: OpId,
        /// The condition and the value; `None` if the attempt ended before they were determined.
        swap: Option<(Guard, Content<ValueRef>)>,
        /// The time of the last stamp under which the value may be proposed, in microseconds.
        until: u64,
    },
    /// A [`Settle`](crate::register::Settle).
    Settle,
    /// An [`Inquiry`](crate::block::Inquiry).
    Inquiry {
        /// The row that is queried.
        owner: Address,
        /// The version whose liveness is in question.
        version: VersionId,
        /// The time of the last stamp under which the version may be proposed, in microseconds.
        until: u64,
        /// Whether the subject is an attempt to write a version.
        is_attempt: bool,
    },
    /// A [`Once`](crate::register::Once).
    Once {
        /// The route with which the write started.
        route: Route,
        /// The operation.
        op: OpId,
        /// The value.
        content: Content<ValueRef>,
        /// The time of the last stamp under which the value may be written, in microseconds.
        until: u64,
    },
}

/// One event of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event<T = ValueRef> {
    /// The attempt received this input and returned this action.
    Stepped(Input<T>, Step<T, Outcome<T>>),
    /// The driver sent this request to this replica.
    Sent(NodeId, Request<T>),
}

/// A recorded input of an attempt.
pub type Input<T = ValueRef> = register::Input<T>;

/// The recorded outcome of an attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome<T = ValueRef> {
    /// A read.
    Read(ReadOutcome<T>),
    /// A write.
    Write(WriteOutcome),
    /// A conditional write.
    Conditional(ConditionalOutcome<T>),
    /// A row was settled.
    Settle(SettleOutcome<T>),
    /// An inquiry found its version dead. Unlike [`Dead`](crate::block::Dead), this record does not authorise a
    /// deletion.
    Dead,
    /// An inquiry found its version alive in this value.
    Alive(Accepted<T>),
    /// An inquiry was inconclusive.
    Undetermined,
    /// A write that takes effect at most once.
    Once(OnceOutcome),
}

/// An attempt that can be recorded.
pub trait Traced: Attempt<Row> {
    /// The kind of the attempt and its arguments.
    fn kind(&self, values: &mut Values) -> AttemptKind;
    /// Converts an outcome to its recorded form.
    fn outcome<F: FnMut(&Row) -> ValueRef>(outcome: &Self::Outcome, intern: &mut F) -> Outcome;
}

impl AttemptRun {
    /// Records a request that the driver sends for the attempt.
    pub fn record_sent(&mut self, to: NodeId, original: &Request<Row>) {
        let request = values::request(original, &mut |row| self.values.intern(row));
        self.events.push(Event::Sent(to, request));
    }
}

impl<A: Traced> Run<A> for AttemptRun {
    fn record(mut self, attempt: &A) -> Record {
        // The change of a conditional write may not be determined until the attempt ends.
        self.kind = attempt.kind(&mut self.values);
        Record::Attempt(self)
    }
}

impl<A: Traced> RecordsInput<A, Input<Row>> for AttemptRun {
    type Heard = Input;

    fn receive(&mut self, input: &Input<Row>) -> Input {
        values::input(input, &mut |row| self.values.intern(row))
    }

    fn note(&mut self, recorded: Input, output: &Step<Row, A::Outcome>) {
        let mut intern = |row: &Row| self.values.intern(row);
        let output = values::step(output, &mut intern, |outcome, intern| A::outcome(outcome, intern));
        self.events.push(Event::Stepped(recorded, output));
    }
}

/// A conditional change that is a [`Swap`], or that is resolved to one during the attempt.
pub trait Guarded {
    /// The swap, if it is known.
    fn swap(&self) -> Option<&Swap>;
}

impl Guarded for Swap {
    fn swap(&self) -> Option<&Swap> {
        Some(self)
    }
}
