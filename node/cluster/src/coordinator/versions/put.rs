//! Drives the unconditional PUT of a version or a delete marker, which takes effect at most
//! [once](trellis_spec::register::Once).

use trellis_env::boxed;
use trellis_spec::machine::Machine;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::row::Object;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{Input, RowId, Step};

use super::{KeyCommand, KeyOperation, KeyOptions, KeyOutcome, KeyResult, KeyTarget};
use crate::coordinator::Coordinator;
use crate::coordinator::quorum::driver::Timeout;
use crate::coordinator::quorum::once::{OnceEvent, OnceQuorum};
use crate::coordinator::routing::place::Place;
use crate::coordinator::rows::operations::ClusterError;

impl Coordinator {
    /// Runs a `Put` or a `PutNull`. After any error but [`ClusterError::Unknown`], no replica holds the version, or ever
    /// will.
    #[boxed]
    pub(super) async fn run_put<'a>(
        &'a self,
        target: &'a KeyTarget,
        command: KeyCommand,
        place: Place,
        mut options: KeyOptions<'a>,
    ) -> KeyResult {
        let operation = KeyOperation::new(command, place.sets.clone(), options.op, options.until_us);
        let mut quorum = OnceQuorum::new(self, place);
        let mut operation = operation.with_route(quorum.route().clone());
        let call_of = |request| Call::Key { key: target.key.clone(), gate: target.gate, request };
        let current_row = || target.key.row(RowId::Current).key;
        let mut stamp = Stamp::ZERO;
        let mut step = Step::NeedStamp { above: stamp, is_retry: false, is_creation: true };
        let outcome = loop {
            step = match step {
                Step::Done(KeyOutcome::Gated) => break Err(ClusterError::Gated),
                Step::Done(KeyOutcome::Unknown) => break Err(ClusterError::Unknown),
                Step::Done(KeyOutcome::Unavailable) => break Err(quorum.unwritten_error()),
                Step::Done(outcome) => break Ok(outcome),
                // The operation requests a stamp only while no replica has held its version, so a failure here is definite.
                Step::NeedStamp { above, is_retry, .. } => {
                    let above =
                        if is_retry { quorum.prepare_retry(stamp, above, options.until_us).await } else { Some(above) };
                    let Some(above) = above else {
                        break Err(ClusterError::NoQuorum);
                    };
                    stamp = match options.creation_stamp(self, target, above).await {
                        Ok(stamp) => stamp,
                        // The outcome of an attempt log's row is not that of the version.
                        Err(ClusterError::Unknown) => break Err(ClusterError::NoQuorum),
                        Err(error) => break Err(error),
                    };
                    if let Some(route) = quorum.refresh_route() {
                        // No round is open, so the operation only stores the route.
                        operation.on(Input::Route(route));
                    }
                    operation.on(Input::Stamp(stamp))
                }
                Step::Send { round, audience, request } => {
                    quorum.send(round, audience, call_of(request));
                    Step::Wait
                }
                Step::Wait => operation.on(input_of(quorum.next(&current_row).await)),
            };
        };
        let gate = quorum.gate();
        quorum.finish();
        KeyResult { outcome, gate, stamp, chosen: operation.chosen() }
    }
}

fn input_of(event: OnceEvent) -> Input<Object> {
    match event {
        OnceEvent::Reply(round, member, CallReply::Key { response, .. }) => Input::Response(round, member, response),
        OnceEvent::Declined(round, member) => Input::Declined(round, member),
        OnceEvent::Inconclusive(round, member) | OnceEvent::Reply(round, member, _) => {
            Input::Inconclusive(round, member)
        }
        OnceEvent::Route(route) => Input::Route(route),
        OnceEvent::View(sets) => Input::View(sets),
        OnceEvent::Timeout(Timeout::Stragglers) => Input::Timeout,
        OnceEvent::Timeout(Timeout::Deadline) => Input::Deadline,
    }
}
