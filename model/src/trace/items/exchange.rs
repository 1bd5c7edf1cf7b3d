//! Replays the state machine of a K2V coordinator, and checks that its driver did what the machine requested.
//!
//! An *exchange* is one run of such a machine, and the *driver* is the node's code that performs its I/O.

use std::collections::BTreeSet;
use std::fmt::Debug;

use trellis_spec::causal::{Input, Step};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::trace::items::{ExchangeEvent, ExchangeRun};

use super::describe;
use crate::trace::machines::replayer::Replayer;
use crate::trace::rules::layouts::Layouts;
use crate::trace::{Mismatch, describe as names};

/// The exchanges of one node.
pub(super) struct Exchanges<'a> {
    pub(super) node: NodeId,
    pub(super) layouts: &'a Layouts,
}

/// The progress of a driver.
enum Phase {
    Unstarted,
    /// The machine has requested this round, which the driver must send next.
    Requested(u32),
    /// This round was sent to these replicas.
    Sent(u32, BTreeSet<NodeId>),
    Finished,
}

impl Exchanges<'_> {
    /// Replays a machine that `create` builds, and returns whether its record was truncated.
    pub(super) fn replay<A, T, Q, O, M>(
        &self,
        kind: &str,
        run: ExchangeRun<A, T, Q, O>,
        create: impl FnOnce(A, ReplicaSets) -> M,
    ) -> Result<bool, Mismatch>
    where
        T: Clone + Debug,
        Q: PartialEq + Debug,
        O: PartialEq + Debug,
        M: Machine<Input<T>, Step = Step<Q, O>>,
    {
        let name = format!("{kind} in partition {} at {}", run.partition.0, names::node(self.node));
        let mut replayer = Replayer::new(name, create(run.argument, run.sets.clone()));
        let mut phase = Phase::Unstarted;
        let mut sets = run.sets;
        for event in run.events {
            match event {
                ExchangeEvent::Sent(view, recipients) => {
                    let input = format!("a request to {}", names::sets(&recipients));
                    let Phase::Requested(round) = phase else {
                        return Err(replayer.invalid_input(&input, "only the requests that the machine asked for"));
                    };
                    if recipients != sets {
                        return Err(replayer.invalid_input(&input, &format!("a request to {}", names::sets(&sets))));
                    }
                    self.layouts.check_replicas(self.node, (run.partition, view), &sets)?;
                    phase = Phase::Sent(round, sets.members().into_iter().collect());
                }
                ExchangeEvent::Input(input, recorded) => {
                    if let Some(requirement) = phase.violated_requirement(&input) {
                        return Err(replayer.invalid_input(&describe(&input), requirement));
                    }
                    let expected = replayer.machine.on(input.clone());
                    let describe_both =
                        |expected: &Step<Q, O>, recorded: &Step<Q, O>| (describe(expected), describe(recorded));
                    replayer.check_output(|| describe(&input), &expected, &recorded, describe_both)?;
                    if let Input::View(new_sets) = input {
                        sets = new_sets;
                    }
                    match expected {
                        Step::Wait => {}
                        Step::Send { round, .. } => phase = Phase::Requested(round),
                        Step::Done(_) => phase = Phase::Finished,
                    }
                }
            }
        }
        Ok(run.is_truncated)
    }
}

impl Phase {
    /// The requirement on the driver that this input violates, if any.
    fn violated_requirement<T>(&self, input: &Input<T>) -> Option<&'static str> {
        match (self, input) {
            (Phase::Unstarted, Input::Start) => None,
            (Phase::Unstarted, _) => Some("the start as the first input"),
            (Phase::Requested(_), _) => Some("that the requested round is sent before the next input"),
            (Phase::Finished, _) => Some("no input after the outcome"),
            (Phase::Sent(..), Input::Start) => Some("only one start"),
            (Phase::Sent(round, recipients), Input::Response(number, from, _)) => {
                let is_unrequested = number > round || (number == round && !recipients.contains(from));
                is_unrequested.then_some("only responses to requests that were sent")
            }
            (Phase::Sent(..), Input::Timeout | Input::Disconnected(_) | Input::View(_) | Input::Deadline) => None,
        }
    }
}
