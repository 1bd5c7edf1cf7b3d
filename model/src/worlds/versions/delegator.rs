//! The driver of an operation that [delegates](Operation::delegating) its repairs, as the operations of a real node do.
//!
//! The repairs of a batch take turns, one round each. The first run of tombstones that a search finds is skipped down
//! to the oldest row, whatever the rows hold, to show that no result depends on a skip.

use std::collections::VecDeque;

use trellis_spec::machine::Machine;
use trellis_spec::register::Audience;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{Input, Operation, Outcome, Request, Step};

use super::script::{Expect, Object};
use crate::worlds::rules::MutantRules;

type KeyOperation = Operation<Object, Expect, MutantRules>;

/// An operation and its repairs, behind the interface of one operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Delegator {
    main: Participant,
    /// The first repair is the active one. Without repairs, `main` is.
    repairs: VecDeque<Participant>,
    /// The number of rounds of all participants so far.
    round: u32,
    has_skipped: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Participant {
    operation: KeyOperation,
    /// The operation's own number for its latest round, and the request of that round.
    request: Option<(u32, Request<Object>)>,
}

impl Participant {
    fn new(operation: KeyOperation) -> Self {
        let request = None;
        Participant { operation, request }
    }
}

impl Delegator {
    pub(super) fn new(operation: KeyOperation) -> Self {
        Delegator {
            main: Participant::new(operation.delegating()),
            repairs: VecDeque::new(),
            round: 0,
            has_skipped: false,
        }
    }

    pub(super) fn operation(&self) -> &KeyOperation {
        &self.main.operation
    }

    pub(super) fn on(&mut self, input: Input<Object>) -> Step<Object> {
        if matches!(input, Input::View(_) | Input::Deadline) {
            self.repairs.clear();
        }
        let active = self.repairs.front_mut().unwrap_or(&mut self.main);
        let step = match (input, &active.request) {
            (Input::Response(round, from, response), Some((own_round, _))) if round == self.round => {
                active.operation.on(Input::Response(*own_round, from, response))
            }
            (Input::Response(..), _) => Step::Wait,
            (input, _) => active.operation.on(input),
        };
        self.follow(step)
    }

    /// Handles a step of the active participant.
    fn follow(&mut self, step: Step<Object>) -> Step<Object> {
        match (step, self.repairs.front_mut()) {
            (Step::Send { round, request, .. }, Some(repair)) => {
                repair.request = Some((round, request));
                self.repairs.rotate_left(1);
            }
            (Step::Send { .. }, None) if self.main.operation.skippable().is_some() && !self.has_skipped => {
                self.has_skipped = true;
                let step = self.main.operation.skip(Stamp::ZERO, true);
                return self.follow(step);
            }
            (Step::Send { round, request, .. }, None) => {
                self.main.request = Some((round, request));
                let repairs = self.main.operation.take_repairs();
                self.repairs = repairs.into_iter().map(Participant::new).collect();
            }
            (Step::Done(Outcome::Completed), Some(_)) => drop(self.repairs.pop_front()),
            (Step::Done(_), Some(_)) => return self.on(Input::Deadline),
            (step, _) => return step,
        }
        self.resume()
    }

    /// Starts the next round of the active participant.
    fn resume(&mut self) -> Step<Object> {
        let Some((_, request)) = &self.repairs.front().unwrap_or(&self.main).request else {
            return Step::NeedStamp { above: Stamp::ZERO, is_retry: false, is_creation: false };
        };
        self.round += 1;
        Step::Send { round: self.round, audience: Audience::All, request: request.clone() }
    }
}
