//! The state machines that coordinators run, behind the interface of an [`Operation`].

use trellis_spec::machine::Machine;
use trellis_spec::quorum::ReplicaSets;
use trellis_spec::register::{self, OpId, Settle};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{Command, Input, Operation, Outcome, Request, Response, RowId, Step, Version};

use super::script::{Expect, Object};
use crate::worlds::rules::Less;

/// A client's command, or the maintenance of one row.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Task {
    Command(Box<Operation<Object, Expect, Less>>),
    Settle(RowId, Box<Settle<Version<Object>, Less>>),
}

impl Task {
    /// The search for the newest live version starts with one row, so that short histories need several scans.
    pub(super) fn command(command: Command<Object, Expect>, sets: ReplicaSets, op: OpId) -> Self {
        Task::Command(Box::new(Operation::new(command, sets, op, u64::MAX).with_window(1)))
    }

    pub(super) fn settle(row: RowId, sets: ReplicaSets) -> Self {
        Task::Settle(row, Box::new(Settle::new(sets, 0)))
    }

    pub(super) fn first_rejected_attempt(&self) -> Option<Stamp> {
        match self {
            Task::Command(operation) => operation.rejected_attempts().first().copied(),
            Task::Settle(..) => None,
        }
    }

    pub(super) fn on(&mut self, input: Input<Object>) -> Step<Object> {
        let (row, settle) = match self {
            Task::Command(operation) => return operation.on(input),
            Task::Settle(row, settle) => (*row, settle),
        };
        let input = match input {
            Input::Start(stamp) | Input::Stamp(stamp) => register::Input::Start(stamp),
            Input::Response(round, from, Response::Current { reply, .. } | Response::Version { reply, .. }) => {
                register::Input::Reply(round, from, reply)
            }
            Input::Response(_, _, Response::Scan(_)) => return Step::Wait,
            Input::Timeout => register::Input::Patience,
            Input::View(sets) => register::Input::View(sets),
            Input::Deadline => return Step::Done(Outcome::Unavailable),
        };
        match settle.on(input) {
            register::Step::Wait => Step::Wait,
            register::Step::Ask(ask) => Step::Send {
                round: ask.round,
                audience: ask.audience,
                request: Request::Row(row, ask.request),
            },
            register::Step::Again { above } => Step::NeedStamp {
                above,
                is_retry: true,
                is_creation: false,
            },
            register::Step::Done(_) => Step::Done(Outcome::Completed),
        }
    }
}
