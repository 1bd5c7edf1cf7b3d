//! Enabling versioning: the gate of each replica, and coordinators that still treat the bucket as unversioned.
//!
//! A *gate* records the versioning state on a replica, which *adopts* a newer one from any request. The bucket is first
//! unversioned, then suspended, and then enabled. Nothing waits for a cache to expire, and no gate is written except by
//! adoption, so a coordinator can work from any of these states at any time.

use trellis_spec::gate::{Gate, GateState};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::ReplicaSets;
use trellis_spec::register::{
    self, Accepted, Change, Conditional, ConditionalOutcome, Content, Decision, Fetch, OpId, Read, ReadOutcome, Reply,
    Write, WriteMode, WriteOutcome,
};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{Condition, KeyRows, Outcome, Request, Response, RowId, Version, VersionId};

use super::script::{Expect, Kind, Object, Unversioned};
use crate::worlds::rules::MutantRules;

/// The value of an unversioned object's row.
type Legacy = Version<Object>;

/// The bucket's state according to the sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Sender {
    /// The world has no gates.
    Ungated,
    Unversioned,
    Versioned(GateState),
}

/// An operation on the object's row, as a bucket without versioning runs it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum StaleOperation {
    Put(Write<Legacy, MutantRules>),
    PutIf(Conditional<Legacy, Replace, MutantRules>),
    Get(Read<Legacy, MutantRules>),
}

/// Replaces the object if it is the expected one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Replace(Expect, Object);

impl Change<Legacy> for Replace {
    fn decide(&self, row: Option<&Accepted<Legacy>>) -> Decision<Legacy> {
        match self.0.holds(row.and_then(|row| row.content.live()?.body.object())) {
            true => Decision::Write(Content::Value(Version::legacy(self.1))),
            false => Decision::Refuse,
        }
    }
}

impl Sender {
    /// The state in which a coordinator would run this operation. With `suspends_last`, versioning is enabled before it
    /// is suspended.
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

    /// Applies the gate's rules to a request. Returns the response unless the versioning protocol serves the request.
    pub(crate) fn intercept(
        self,
        gate: &mut GateState,
        rows: &mut KeyRows<Object>,
        floor: Stamp,
        request: &Request<Object>,
    ) -> Option<Response<Object>> {
        if let Sender::Versioned(carried) = self {
            *gate = gate.adopted::<MutantRules>(carried).unwrap_or(*gate);
        }
        let Request::Row(row, request) = request else {
            return None;
        };
        let reply = match (self, request) {
            (Sender::Versioned(carried), _) if gate.refuses_versioned::<_, MutantRules>(carried, request) => {
                Reply::Gated
            }
            (Sender::Unversioned, _) if gate.gate.refuses_unversioned::<_, MutantRules>(request) => Reply::Gated,
            (Sender::Unversioned, register::Request::Write(_)) => {
                let cell = rows.versions.get(&VersionId::Null).cloned().unwrap_or_default();
                let served = cell.serve::<MutantRules>(floor, request);
                rows.versions.extend(served.changed.map(|cell| (VersionId::Null, cell)));
                served.reply
            }
            _ => return None,
        };
        Some(match row {
            RowId::Current => Response::Current {
                reply,
                agrees: true,
                null: None,
            },
            RowId::Version(_) => Response::Version { reply, clock_ms: 0 },
        })
    }
}

impl StaleOperation {
    pub(super) fn new(kind: Unversioned, object: Object, sets: ReplicaSets, op: OpId) -> Self {
        let content = Content::Value(Version::legacy(object));
        match kind {
            Unversioned::Put => StaleOperation::Put(Write::new(WriteMode::Available, sets, op, content, u64::MAX)),
            Unversioned::PutIf(expect) => {
                StaleOperation::PutIf(Conditional::new(sets, op, Replace(expect, object), u64::MAX))
            }
            Unversioned::Get => StaleOperation::Get(Read::new(sets, Fetch::Full)),
        }
    }

    /// `gate` combines the gates in all replies so far. A request that has to be repeated as a versioned one ends here.
    pub(super) fn on(&mut self, input: register::Input<Legacy>, gate: Gate) -> register::Step<Legacy, Outcome<Object>> {
        let is_valid_read = !gate.invalidates_unversioned_read::<MutantRules>();
        let version = |row: Option<Accepted<Legacy>>| row?.content.live().cloned();
        match self {
            StaleOperation::Put(write) => map_outcome(write.on(input), |outcome| match outcome {
                WriteOutcome::Written(_) => Outcome::Completed,
                WriteOutcome::Gated | WriteOutcome::Unknown => Outcome::Unknown,
            }),
            StaleOperation::PutIf(swap) => map_outcome(swap.on(input), |outcome| match outcome {
                ConditionalOutcome::Written(_) if !gate.invalidates_unversioned_swap::<MutantRules>() => {
                    Outcome::Completed
                }
                ConditionalOutcome::Refused(row) if is_valid_read => Outcome::PreconditionFailed(version(row)),
                ConditionalOutcome::Written(_)
                | ConditionalOutcome::Refused(_)
                | ConditionalOutcome::Gated
                | ConditionalOutcome::Unknown
                | ConditionalOutcome::Unreached => Outcome::Unknown,
            }),
            StaleOperation::Get(read) => map_outcome(read.on(input), |outcome| match outcome {
                ReadOutcome::Found(row) if is_valid_read => Outcome::Found(version(row)),
                ReadOutcome::Found(_) | ReadOutcome::Gated | ReadOutcome::Unreached => Outcome::Unavailable,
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
