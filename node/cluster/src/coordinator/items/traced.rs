//! Records the state machine of an [`Exchange`] in the node's trace while it runs.

use trellis_spec::causal::{Input, Step};
use trellis_spec::trace::items::{ExchangeEvent, ExchangeRun, Redact};

use super::driver::Exchange;
use crate::coordinator::routing::place::Place;
use crate::trace::Recorder;

/// The maximum number of events in one record. Only a long poll of an unreachable replica comes near it.
const EVENTS_MAX: usize = 1_024;

/// The record of the state machine `M`.
pub(super) type RunOf<M> = ExchangeRun<
    <<M as Exchange>::Argument as Redact>::Output,
    <<M as Exchange>::Response as Redact>::Output,
    <<M as Exchange>::Request as Redact>::Output,
    <<M as Exchange>::Outcome as Redact>::Output,
>;

/// A state machine, with its record if its partition is traced. Dropping it finishes the record.
pub(super) struct Traced<'a, M: Exchange> {
    machine: M,
    log: Option<(&'a Recorder, Box<RunOf<M>>)>,
}

impl<'a, M: Exchange> Traced<'a, M> {
    /// Creates the state machine.
    pub(super) fn new(recorder: Option<&'a Recorder>, place: &Place, argument: M::Argument) -> Self {
        let recorder = recorder.filter(|recorder| recorder.traces_items(place.partition));
        let log = recorder.map(|recorder| {
            let run = ExchangeRun {
                partition: place.partition,
                sets: place.sets.clone(),
                argument: argument.redact(),
                events: Vec::new(),
                is_truncated: false,
            };
            (recorder, Box::new(run))
        });
        let machine = M::create(argument, place.sets.clone());
        Traced { machine, log }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.machine.is_waiting()
    }

    /// Passes an input to the machine, and records it with the output.
    pub(super) fn on(&mut self, input: Input<M::Response>) -> Step<M::Request, M::Outcome> {
        let recorded = self.current_run().map(|_| input.redact());
        let step = self.machine.on(input);
        if let Some((input, (_, run))) = recorded.zip(self.log.as_mut()) {
            run.events.push(ExchangeEvent::Input(input, step.redact()));
        }
        step
    }

    /// Records that the request of the last step is sent to the replicas of this place.
    pub(super) fn record_sent(&mut self, place: &Place) {
        if let Some(run) = self.current_run() {
            run.events.push(ExchangeEvent::Sent(place.view, place.sets.clone()));
        }
    }

    /// The record in progress, unless it is full.
    fn current_run(&mut self) -> Option<&mut RunOf<M>> {
        let (_, run) = self.log.as_mut()?;
        run.is_truncated = run.events.len() >= EVENTS_MAX;
        (!run.is_truncated).then_some(&mut **run)
    }
}

impl<M: Exchange> Drop for Traced<'_, M> {
    fn drop(&mut self) {
        if let Some((recorder, run)) = self.log.take() {
            recorder.record_item(|| M::record(*run));
        }
    }
}
