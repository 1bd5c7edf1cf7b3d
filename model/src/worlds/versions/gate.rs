//! Enabling versioning: the gate of each replica, and coordinators that still treat the bucket as unversioned.
//!
//! A replica *adopts* a newer gate from any request. The bucket is first unversioned, then suspended, and then enabled.
//! Nothing waits for a cache to expire, and no gate is written except by adoption, so a coordinator can work from any
//! of these states at any time.

use trellis_spec::gate::{Gate, GateState};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::ReplicaSets;
use trellis_spec::register::{
    self, Accepted, Change, Conditional, ConditionalOutcome, Content, Decision, Fetch, Once, OnceOutcome, OpId, Read,
    ReadOutcome, Route,
};
use trellis_spec::replica::{Operation, Reply};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{Condition, Outcome, Request, Response, RowId, Version, VersionId};

use super::VersionWorld;
use super::script::{Expect, Kind, Object, Unversioned};
use super::state::State;
use crate::worlds::rules::MutantRules;

/// The gate of every replica and coordinator in a world whose bucket was versioned before the script starts.
pub(crate) const ALREADY_VERSIONED: GateState = GateState { gate: Gate::Enabled, ballot: Stamp::ZERO };

/// The value of an unversioned object's row.
type Legacy = Version<Object>;

/// The bucket's state according to the sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Sender {
    /// The request is for a single row: it comes from an unversioned client, or from maintenance.
    Unversioned,
    Versioned(GateState),
}

/// An operation on the object's row, as a bucket without versioning runs it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum StaleOperation {
    Put(Once<Legacy, MutantRules>),
    PutIf(Conditional<Legacy, Replace, MutantRules>),
    Get(Read<Legacy, MutantRules>),
}

/// Replaces the object if it is the expected one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Replace(Expect, Object);

impl Change<Legacy> for Replace {
    fn decide(&self, row: Option<&Accepted<Legacy>>) -> Decision<Legacy> {
        if self.0.holds(row.and_then(|row| row.content.live()?.body.object())) {
            Decision::Write(Content::Value(Version::legacy(self.1)))
        } else {
            Decision::Refuse
        }
    }
}

impl Sender {
    /// The bucket state that a coordinator must assume in order to run this operation. With `suspends_last`, versioning
    /// is enabled before it is suspended.
    pub(super) fn of(kind: Kind, suspends_last: bool) -> Self {
        if matches!(kind, Kind::Unversioned(_)) {
            return Sender::Unversioned;
        }
        let (gate, time) = match kind.writes_null() {
            true if suspends_last => (Gate::Suspended, 3),
            true => (Gate::Suspended, 1),
            false => (Gate::Enabled, 2),
        };
        let ballot = Stamp::new(time, 0);
        Sender::Versioned(GateState { gate, ballot })
    }

    /// Converts a request of this sender into the row that it addresses and the operation for the replica's step.
    pub(crate) fn operation(self, request: &Request<Object>) -> (RowId, Operation<'_, Legacy, Object>) {
        match (self, request) {
            (Sender::Versioned(gate), _) => (RowId::Current, Operation::Key(gate, request)),
            (Sender::Unversioned, Request::Row(row, request)) => (*row, Operation::Row(request)),
            (Sender::Unversioned, Request::Scan(_)) => unreachable!("only a versioned operation scans a key"),
        }
    }
}

impl VersionWorld {
    /// Whether no replica holds an unversioned PUT that started after a quorum had served a versioned request, and so
    /// adopted the gate. A coordinator of release 0.5.0 does not guarantee that.
    pub(super) fn rejects_stale_puts(&self, state: &State) -> bool {
        let lines = &self.script.lines;
        let has_set_gates = |op: usize| {
            let has_result = !matches!(state.calls[op].outcome(), None | Some(Outcome::Unknown | Outcome::Unavailable));
            has_result && !matches!(lines[op].kind, Kind::Unversioned(_))
        };
        let is_stale = |op: &usize| {
            let mut earlier = (0..lines.len()).filter(|other| state.calls[*op].after & 1 << other != 0);
            lines[*op].kind.writes_legacy() && !lines[*op].is_unreserved() && earlier.any(has_set_gates)
        };
        let is_stored = |op: usize| {
            let rows = state.replicas.iter().filter_map(|replica| replica.cell(RowId::Version(VersionId::Null)));
            let mut versions = rows.filter_map(|row| row.accepted.as_ref()?.content.live());
            versions.any(|version| version.body.object() == Some(&Object(op as u8)))
        };
        !(0..lines.len()).filter(is_stale).any(is_stored)
    }
}

/// The replica's reply to a request for `row`, as the input of a [`Task`](super::Task), and the replica's gate.
pub(crate) fn task_response(row: RowId, reply: Reply<Legacy, Object>) -> (Response<Object>, Gate) {
    match (reply, row) {
        (Reply::Key(response, gate), _) => (response, gate),
        // A task on a single row reads only the register's reply.
        (Reply::Row(reply, gate), RowId::Version(_)) => (Response::Version { reply, clock_ms: 0 }, gate),
        (Reply::Row(reply, gate), RowId::Current) => {
            let agrees = true;
            let null = None;
            (Response::Current { reply, agrees, null }, gate)
        }
        (Reply::Entered | Reply::Report { .. } | Reply::Copied(_), _) => unreachable!("no task sends such a request"),
    }
}

impl StaleOperation {
    pub(super) fn new(kind: Unversioned, object: Object, sets: ReplicaSets, op: OpId) -> Self {
        let content = Content::Value(Version::legacy(object));
        match kind {
            Unversioned::Put => StaleOperation::Put(Once::new(sets, Route::default(), op, content, u64::MAX)),
            Unversioned::PutIf(expect) => {
                StaleOperation::PutIf(Conditional::new(sets, op, Replace(expect, object), u64::MAX))
            }
            Unversioned::Get => StaleOperation::Get(Read::new(sets, Fetch::Full)),
        }
    }

    /// Handles an input. `gate` combines the gates in all replies so far. If the request would have to be repeated as a
    /// versioned request, the operation ends instead. `ballot` receives the ballot of the row that was written or read.
    pub(super) fn on(
        &mut self,
        input: register::Input<Legacy>,
        gate: Gate,
        ballot: &mut Option<Stamp>,
    ) -> register::Step<Legacy, Outcome<Object>> {
        let version = |row: Option<Accepted<Legacy>>| row?.content.live().cloned();
        match self {
            StaleOperation::Put(write) => map_outcome(write.on(input), |outcome| match outcome {
                OnceOutcome::Written(stamp) => {
                    *ballot = Some(stamp);
                    Outcome::Completed
                }
                OnceOutcome::Gated | OnceOutcome::NoQuorum => Outcome::Unavailable,
                OnceOutcome::Unknown => Outcome::Unknown,
            }),
            StaleOperation::PutIf(swap) => {
                map_outcome(swap.on(input), |outcome| match outcome.behind_gate::<MutantRules>(gate, true) {
                    ConditionalOutcome::Written(row) => {
                        *ballot = Some(row.ballot);
                        Outcome::Completed
                    }
                    ConditionalOutcome::Refused(row) => Outcome::PreconditionFailed(version(row)),
                    ConditionalOutcome::Gated | ConditionalOutcome::Unknown | ConditionalOutcome::NoQuorum => {
                        Outcome::Unknown
                    }
                })
            }
            StaleOperation::Get(read) => map_outcome(read.on(input), |outcome| match outcome {
                ReadOutcome::Found(row) if !gate.effect_on_read::<MutantRules>().needs_versioning => {
                    *ballot = row.as_ref().map(|row| row.ballot);
                    Outcome::Found(version(row))
                }
                ReadOutcome::Found(_) | ReadOutcome::Gated | ReadOutcome::NoQuorum => Outcome::Unavailable,
            }),
        }
    }
}

/// Translates the outcome of a step.
pub(super) fn map_outcome<O>(
    step: register::Step<Legacy, O>,
    outcome: impl FnOnce(O) -> Outcome<Object>,
) -> register::Step<Legacy, Outcome<Object>> {
    match step {
        register::Step::Wait => register::Step::Wait,
        register::Step::Ask(round_request) => register::Step::Ask(round_request),
        register::Step::Again { above } => register::Step::Again { above },
        register::Step::Done(result) => register::Step::Done(outcome(result)),
    }
}
