//! The coordinator of one operation in the [world of reservations](super).

use trellis_spec::hold::{Escalation, Retry};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{
    Accepted, Change, Conditional, Content, Decision, Fetch, Input, Once, OnceOutcome, OpId, Read, RoundRequest, Route,
    Step,
};
use trellis_spec::stamp::Stamp;
use trellis_spec::upload::renews_claim;

use super::REPLICAS;
use crate::worlds::rules::MutantRules;
use crate::worlds::versions::script::Object;

/// The kind of an operation, as in the [table of letters](super).
#[derive(Clone, Debug)]
pub(super) enum Kind {
    Write(Route),
    Complete(Route),
    Read { is_holding: bool },
    Swap { is_holding: bool },
}

/// An operation in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Coordinator {
    attempt: Attempt,
    stamp: Stamp,
    retries: u8,
    escalation: Escalation,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Attempt {
    Write(Once<Object, MutantRules>),
    Read(Read<Object, MutantRules>),
    Swap(Conditional<Object, Replace, MutantRules>),
}

/// A change whose condition always holds.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Replace(Object);

/// What a coordinator does after an input.
pub(super) enum Move {
    Wait,
    Ask(RoundRequest<Object>),
    /// It abandons the requests and the reservations of its previous stamp, and then makes this move.
    Restart(Box<Move>),
    /// It has finished. Only an unconditional write has an outcome.
    Finish(Option<OnceOutcome>),
}

impl Change<Object> for Replace {
    fn decide(&self, _: Option<&Accepted<Object>>) -> Decision<Object> {
        Decision::Write(Content::Value(self.0))
    }
}

pub(super) fn replica_sets() -> ReplicaSets {
    ReplicaSets::new(vec![(0..REPLICAS as u64).map(NodeId).collect()])
}

impl Kind {
    pub(super) fn is_unconditional(&self) -> bool {
        matches!(self, Kind::Write(_) | Kind::Complete(_))
    }

    /// A read needs one retry to hold its key, and another to settle it.
    fn retries_max(&self) -> u8 {
        match self {
            Kind::Read { is_holding: false } => 2,
            Kind::Read { is_holding: true } | Kind::Write(_) | Kind::Complete(_) | Kind::Swap { .. } => 1,
        }
    }

    /// The issuer of a stamp is the number of its operation.
    fn attempt(&self, stamp: Stamp) -> Attempt {
        let object = Object(stamp.by.0 as u8);
        let op = OpId([object.0 + 1; 16]);
        let write = |route: &Route, until| Once::new(replica_sets(), route.clone(), op, Content::Value(object), until);
        match self {
            Kind::Write(route) => Attempt::Write(write(route, u64::MAX)),
            Kind::Complete(route) => Attempt::Write(write(route, stamp.time)),
            Kind::Read { .. } => Attempt::Read(Read::new(replica_sets(), Fetch::Full)),
            Kind::Swap { .. } => Attempt::Swap(Conditional::new(replica_sets(), op, Replace(object), u64::MAX)),
        }
    }
}

impl Coordinator {
    pub(super) fn new(kind: &Kind, stamp: Stamp) -> Self {
        let is_holding = matches!(kind, Kind::Read { is_holding: true } | Kind::Swap { is_holding: true });
        Coordinator { attempt: kind.attempt(stamp), stamp, retries: 0, escalation: Escalation::new(is_holding) }
    }

    pub(super) fn stamp(&self) -> Stamp {
        self.stamp
    }

    pub(super) fn is_holding(&self) -> bool {
        self.escalation.is_holding()
    }

    /// Handles an input. `now_us` is later than every stamp so far.
    pub(super) fn on(&mut self, kind: &Kind, input: Input<Object>, now_us: u64) -> Move {
        let may_retry = self.retries < kind.retries_max();
        match self.attempt.on(input) {
            Step::Wait => Move::Wait,
            Step::Ask(request) => {
                self.escalation.on_request(request.audience, &request.request);
                Move::Ask(request)
            }
            // A completion has only the stamp of its claim.
            Step::Again { .. } if matches!(kind, Kind::Complete(_)) || !may_retry => {
                self.on(kind, Input::Deadline, now_us)
            }
            Step::Again { above } => {
                let is_reread = matches!(kind, Kind::Read { .. }) && self.escalation.on_rejection() == Retry::Reread;
                self.retry(kind, above.max(self.stamp).time + 1, is_reread, now_us)
            }
            Step::Done(Some(outcome))
                if matches!(kind, Kind::Complete(_)) && may_retry && renews_claim::<MutantRules>(outcome) =>
            {
                self.retry(kind, now_us, true, now_us)
            }
            Step::Done(outcome) => Move::Finish(outcome),
        }
    }

    fn retry(&mut self, kind: &Kind, time: u64, is_new_attempt: bool, now_us: u64) -> Move {
        self.retries += 1;
        self.stamp.time = time;
        let input = if is_new_attempt {
            self.attempt = kind.attempt(self.stamp);
            Input::Start(self.stamp)
        } else {
            Input::Again(self.stamp)
        };
        Move::Restart(Box::new(self.on(kind, input, now_us)))
    }
}

impl Attempt {
    fn on(&mut self, input: Input<Object>) -> Step<Object, Option<OnceOutcome>> {
        match self {
            Attempt::Write(write) => map_outcome(write.on(input), Some),
            Attempt::Read(read) => map_outcome(read.on(input), |_| None),
            Attempt::Swap(swap) => map_outcome(swap.on(input), |_| None),
        }
    }
}

fn map_outcome<A, B>(step: Step<Object, A>, convert: impl FnOnce(A) -> B) -> Step<Object, B> {
    match step {
        Step::Wait => Step::Wait,
        Step::Ask(request) => Step::Ask(request),
        Step::Again { above } => Step::Again { above },
        Step::Done(outcome) => Step::Done(convert(outcome)),
    }
}
