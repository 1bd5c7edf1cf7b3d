//! Runs a state machine of [`trellis_spec::register`] against the replicas of a row.
//!
//! One run of such a state machine is an *attempt*.

use std::ops::ControlFlow;

use trellis_env::Boxed;
use trellis_s3api::budget;
use trellis_spec::hold::Escalation;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Fetch, Input, Request, Step, may_settle_instead};
use trellis_spec::row::Row;
use trellis_spec::shard::shard_of_row;
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::Traced;

use crate::coordinator::quorum::driver::{AttemptResult, Event, Quorum, Timeout};
use crate::coordinator::quorum::hold::Hold;
use crate::coordinator::quorum::recorded;
use crate::coordinator::quorum::replies::proposes;
use crate::coordinator::quorum::retry::Retries;
use crate::coordinator::routing::place::{Place, Subject};
use crate::coordinator::{Contention, Coordinator};

impl Coordinator {
    /// Runs `attempt` on a row to its end.
    pub fn run<'a, A: Traced>(
        &'a self,
        row: impl Into<Subject<'a>>,
        place: Place,
        attempt: A,
        first_stamp: Stamp,
        contention: Contention,
    ) -> impl Future<Output = AttemptResult<A::Outcome>> {
        // An `async fn` would hold a second copy of the arguments.
        self.run_when(row.into(), place, attempt, first_stamp, contention, None)
    }

    /// Like [`Self::run`], but holds back replies until `ready` completes, which the attempt sees as a slow network. If
    /// `ready` returns `Break`, the attempt ends as it would at its deadline.
    pub(crate) async fn run_when<A: Traced>(
        &self,
        row: Subject<'_>,
        place: Place,
        attempt: A,
        first_stamp: Stamp,
        contention: Contention,
        mut ready: Option<Boxed<'_, ControlFlow<()>>>,
    ) -> AttemptResult<A::Outcome> {
        let attempt = &mut recorded::attempt(self.replica.recorder(), row, &place, attempt);
        let mut quorum = Quorum::new(self, place);
        let mut retries = Retries::new(self.env.clock.monotonic());
        let mut escalation = Escalation::new(row.hold.is_some_and(Hold::is_placed));
        let mut stamp = first_stamp;
        let mut step = attempt.on(Input::Start(first_stamp));
        // Whether the attempt needs only the head, and whether it is fetching the body in order to write it back.
        let is_head_read = matches!(&step, Step::Ask(first) if matches!(first.request, Request::Read(Fetch::Metadata)));
        let mut is_fetching = false;
        loop {
            let input = match step {
                Step::Done(outcome) => return quorum.finish(outcome),
                Step::Ask(broadcast) => {
                    is_fetching = may_settle_instead(is_head_read, broadcast.audience);
                    let is_deferred = self.defers(&quorum.place, &broadcast.request) && shard_of_row(row.key).is_some();
                    if is_deferred && self.await_reconciliation().await.is_err() {
                        Some(Input::Deadline)
                    } else {
                        escalation.on_request(broadcast.audience, &broadcast.request);
                        if let Some(hold) = row.hold.filter(|_| escalation.is_holding()) {
                            hold.attach(&mut quorum.place);
                        }
                        let own_reply = match ready {
                            None => quorum.try_own_read(row, &broadcast),
                            Some(_) => None,
                        };
                        let call_for = &mut |node: NodeId, needs_body: bool| {
                            let request = request_for(&broadcast.request, needs_body);
                            attempt.record_event(|run| run.record_sent(node, &request));
                            let key = row.key.clone();
                            let gate = row.gate.cloned();
                            Call::Row { key, gate, request }
                        };
                        quorum.send(broadcast.round, proposes(&broadcast.request), broadcast.audience, call_for);
                        if let Some(reply) = own_reply {
                            self.observe(&reply);
                            step = attempt.on(Input::Reply(broadcast.round, self.me(), reply));
                            budget::stop_if_exceeded().await;
                            continue;
                        }
                        None
                    }
                }
                Step::Again { above } if contention == Contention::Yielding && self.is_recent(above) => {
                    Some(Input::Deadline)
                }
                Step::Again { above } => {
                    let retry = row.hold.and_then(|hold| hold.on_rejection(&mut escalation));
                    if retry.is_none_or(|retry| retry.needs_backoff) {
                        self.back_off(&mut retries, retry.map_or(contention, |_| Contention::Queued)).await;
                    }
                    // Stay above the previous stamp even if the clock went back. Otherwise an earlier value that a
                    // minority accepted could override the one that is acknowledged now.
                    stamp = self.stamp(above.max(stamp));
                    if row.hold.zip(retry).is_some_and(|(hold, retry)| hold.ends_read(retry)) {
                        Some(Input::Deadline)
                    } else {
                        Some(Input::Again(stamp))
                    }
                }
                Step::Wait => self.next_input(&mut quorum, row, &mut ready, is_fetching).await,
            };
            step = input.map_or(Step::Wait, |input| attempt.on(input));
        }
    }

    /// Waits for the next event, and returns the attempt's input, if there is one. Clears `ready` once it completes.
    async fn next_input(
        &self,
        quorum: &mut Quorum<'_>,
        row: Subject<'_>,
        ready: &mut Option<Boxed<'_, ControlFlow<()>>>,
        is_fetching: bool,
    ) -> Option<Input<Row>> {
        let event = match ready.take() {
            None => quorum.next(&|| row.key.clone()).await,
            Some(mut pending) => tokio::select! {
                biased;
                flow = &mut pending => return flow.is_break().then_some(Input::Deadline),
                event = quorum.hold_replies() => {
                    *ready = Some(pending);
                    event
                }
            },
        };
        if is_fetching && quorum.is_held_up_by_corruption(&event) {
            return Some(Input::Again(self.stamp(Stamp::ZERO)));
        }
        match event {
            Event::Reply(round, node, CallReply::Row { reply, .. }) => {
                self.observe(&reply);
                Some(Input::Reply(round, node, reply))
            }
            Event::Reply(..) => None,
            Event::View(sets) => Some(Input::View(sets)),
            Event::Timeout(Timeout::Stragglers) => Some(Input::StragglerTimeout),
            Event::Timeout(Timeout::Deadline) | Event::Rejected => Some(Input::Deadline),
        }
    }
}

/// The request to one replica. Only some replicas return the inline body for a read.
pub(in crate::coordinator) fn request_for<V: Clone>(request: &Request<V>, needs_body: bool) -> Request<V> {
    if matches!(request, Request::Read(Fetch::Full)) && !needs_body {
        Request::Read(Fetch::Metadata)
    } else {
        request.clone()
    }
}
