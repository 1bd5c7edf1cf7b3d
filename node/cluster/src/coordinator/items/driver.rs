//! Runs a state machine of [`trellis_spec::causal`] against the replicas of a partition of K2V items.
//!
//! A *watch* is the registration of a client's poll with a replica. It *fires* when it must be sent again.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use trellis_env::Boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_s3api::budget;
use trellis_spec::causal::{Input, Rejection, Request, Response, Step, is_rejected_by_all};
use trellis_spec::listing::abridge::Omissions;
use trellis_spec::machine::Machine;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::trace::items::{ItemRecord, Redact};

use super::listeners::Subscription;
use super::traced::{RunOf, Traced};
use crate::coordinator::quorum::calls::Calls;
use crate::coordinator::quorum::driver::{Quorum, Timeout};
use crate::coordinator::quorum::replies::RoundReply;
use crate::coordinator::routing::place::Place;
use crate::coordinator::{AttemptResult, Coordinator};
use crate::replica::Payload;
use crate::replica::fencing::RequestContext;
use crate::replica::items::message::{ItemCall, ItemMessage, ItemReply, ItemResponse};
use crate::replica::items::watches::WatchId;
use crate::wire::{decode, encode, encoded_bytes};

/// Larger requests use the bulk lane, so that they do not delay small ones.
const CONTROL_REQUEST_MAX_BYTES: usize = 128 << 10;
/// The delay before a watch is sent again to a replica that could not serve it.
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A state machine that exchanges messages about items with replicas.
pub(super) trait Exchange:
    Machine<Input<Self::Response>, Step = Step<Self::Request, Self::Outcome>> + Send + Sized
{
    /// The argument of the constructor, other than the replicas.
    type Argument: Redact + Send;
    type Request: Redact + Send;
    type Response: Redact + Send;
    type Outcome: Redact + Send;

    fn create(argument: Self::Argument, sets: ReplicaSets) -> Self;

    /// Wraps a run of this machine for the trace.
    fn record(run: RunOf<Self>) -> ItemRecord;

    /// Extracts the response, unless the reply is of another kind.
    fn response(reply: ItemReply) -> Option<Self::Response>;

    /// Whether a quorum is watching, so that the machine may wait for longer than a request's deadline.
    fn is_waiting(&self) -> bool {
        false
    }

    /// Whether replicas rejected a write because its item cannot hold another value.
    fn is_item_full(_: &Self::Outcome) -> bool {
        false
    }
}

/// The result of a call to one replica.
enum Event {
    /// The response of a replica. If the request was a watch, its subscription is included.
    Reply(NodeId, ItemResponse, Option<Subscription>),
    /// A watch must be sent again. The flag is `false` if the replica may have lost it.
    Fired(NodeId, bool),
}

/// The request of the current round, and the calls that are outstanding.
struct Round {
    number: u32,
    call: Arc<ItemCall>,
    events: FuturesUnordered<Boxed<'static, Event>>,
    /// The number of replicas that have rejected the request because its item is full.
    rejections: usize,
    omissions: Omissions,
    /// Whether the round has ended because `omissions` did not admit a page.
    has_mismatch: bool,
}

impl Coordinator {
    /// Creates a machine, and runs it to its end. `call_for` converts its requests, and `timeout` limits the duration of
    /// a poll.
    pub(super) async fn exchange<M: Exchange>(
        &self,
        place: Place,
        argument: M::Argument,
        call_for: impl Fn(M::Request) -> ItemCall + Send,
        timeout: Option<Duration>,
    ) -> AttemptResult<M::Outcome> {
        let mut timeout = timeout.map(|timeout| self.env.clock.sleep(timeout));
        let mut machine = Traced::<M>::new(self.replica.recorder(), &place, argument);
        let mut quorum = Quorum::new(self, place);
        let mut current = None::<Round>;
        let mut step = machine.on(Input::Start);
        let outcome = loop {
            let round = match (step, &mut current) {
                (Step::Done(outcome), _) => break outcome,
                (Step::Wait, Some(round)) => round,
                (Step::Wait, None) => unreachable!("every machine starts with a request"),
                (Step::Send { round, request }, current) => {
                    let call = Arc::new(call_for(request));
                    quorum.retries_rejections = call.is_watch();
                    if let ItemCall::Item(_, Request::Write(value)) = &*call {
                        // An outstanding call holds the value and its encoded message.
                        let bytes = 2 * value.bytes.as_ref().map_or(0, |bytes| bytes.len());
                        quorum.proposal_bytes = quorum.proposal_bytes.max(bytes);
                    }
                    quorum.tracker.next_round(round, matches!(*call, ItemCall::Item(_, Request::Write(_))));
                    machine.record_sent(&quorum.place);
                    current.insert(self.start_round(&quorum.place, round, call))
                }
            };
            let has_timers = !machine.is_waiting();
            if has_timers {
                quorum.start_deadline()
            } else {
                quorum.stop_timers();
                budget::record_waiting();
            }
            let input = tokio::select! {
                biased;
                () = expiry(&mut timeout) => Some(Input::Deadline),
                Some(event) = round.events.next() => self.on_event::<M>(event, round, &mut quorum),
                expired = poll_fn(|context| quorum.poll_timers(context)), if has_timers => Some(match expired {
                    Timeout::Stragglers => Input::Timeout,
                    Timeout::Deadline => Input::Deadline,
                }),
            };
            step = input.map_or(Step::Wait, |input| machine.on(input));
        };
        let is_item_full = current.as_ref().is_some_and(|round| round.rejections > 0);
        let has_mismatch = current.as_ref().is_some_and(|round| round.has_mismatch);
        let mut is_rejected_by_all = false;
        if let Some(round) = current.as_mut().filter(|_| M::is_item_full(&outcome)) {
            is_rejected_by_all = Box::pin(self.await_rejections(round, &quorum.place)).await;
        }
        if let Some(round) = current.filter(|_| quorum.tracker.has_proposed()) {
            round.hand_over(&mut quorum);
        }
        let mut result = quorum.finish(outcome);
        result.rejections.by_all |= is_rejected_by_all;
        result.rejections.is_item_full = is_item_full;
        result.rejections.has_mismatch = has_mismatch;
        result
    }

    /// Waits briefly for the remaining replicas, and returns whether all have rejected a write. Otherwise it can still
    /// appear.
    async fn await_rejections(&self, round: &mut Round, place: &Place) -> bool {
        let mut remaining = (&mut round.events).take_until(self.straggler_timer(place));
        while let Some(Event::Reply(_, response, _)) = remaining.next().await {
            round.rejections += usize::from(is_item_full(response.reply.as_ref()));
        }
        is_rejected_by_all::<NodeRules>(round.number, &place.sets, round.rejections)
    }

    fn start_round(&self, place: &Place, number: u32, call: Arc<ItemCall>) -> Round {
        let nodes = self.nearest_first(place.sets.members()).into_iter();
        let events = nodes.map(|node| self.send_items(node, place, &call)).collect();
        Round { number, call, events, rejections: 0, omissions: Omissions::default(), has_mismatch: false }
    }

    fn on_event<M: Exchange>(
        &self,
        event: Event,
        round: &mut Round,
        quorum: &mut Quorum<'_>,
    ) -> Option<Input<M::Response>> {
        let (node, ItemResponse { call_reply, reply, fault, .. }, subscription) = match event {
            Event::Reply(node, response, subscription) => (node, response, subscription),
            Event::Fired(node, was_watching) => {
                // Every replica of an old view may be gone, so that none would report the new one.
                if let Some(sets) = quorum.follow_view() {
                    return Some(Input::View(sets));
                }
                round.events.push(self.send_items(node, &quorum.place, &round.call));
                return (!was_watching).then_some(Input::Disconnected(node));
            }
        };
        if let CallReply::Refused(_) = call_reply
            && let Some(sets) = quorum.follow_view()
        {
            return Some(Input::View(sets));
        }
        round.rejections += usize::from(is_item_full(reply.as_ref()));
        quorum.tracker.record(&RoundReply::new(round.number, node, call_reply, fault));
        if let (Some(ItemReply::Watching(nonce)), Some(mut subscription)) = (&reply, subscription) {
            subscription.confirm(*nonce);
            (round.events).push(Box::pin(async move { Event::Fired(node, subscription.fired().await) }));
        }
        if let Some(ItemReply::Abridged(_, omitted)) = &reply
            && !round.omissions.admit::<NodeRules>(*omitted)
        {
            round.has_mismatch = true;
            return Some(Input::Deadline);
        }
        match reply.and_then(M::response) {
            Some(response) => Some(Input::Response(round.number, node, response)),
            None if round.call.is_watch() => {
                let delay = self.env.clock.sleep(WATCH_RETRY_DELAY);
                round.events.push(Box::pin(async move {
                    delay.await;
                    Event::Fired(node, false)
                }));
                Some(Input::Disconnected(node))
            }
            None => quorum.should_give_up().then_some(Input::Deadline),
        }
    }

    fn send_items(&self, node: NodeId, place: &Place, call: &Arc<ItemCall>) -> Boxed<'static, Event> {
        let calls = self.calls.clone();
        let place = place.clone();
        let call = call.clone();
        if !call.is_watch() {
            return Box::pin(
                async move { Event::Reply(node, calls.call_items(node, &place, &call, None).await, None) },
            );
        }
        let mut subscription = self.listeners.subscribe(node);
        if subscription.is_offline {
            return Box::pin(async move { Event::Fired(node, subscription.fired().await) });
        }
        Box::pin(async move {
            let id = subscription.id;
            tokio::select! {
                biased;
                response = calls.call_items(node, &place, &call, Some(id)) => {
                    Event::Reply(node, response, Some(subscription))
                }
                was_watching = subscription.fired() => Event::Fired(node, was_watching),
            }
        })
    }
}

impl Round {
    /// Passes the outstanding calls to the quorum, which waits for them in the background.
    fn hand_over(self, quorum: &mut Quorum<'_>) {
        let round = self.number;
        for event in self.events {
            quorum.add_call(Box::pin(async move {
                match event.await {
                    Event::Reply(node, response, _) => {
                        RoundReply::new(round, node, response.call_reply, response.fault)
                    }
                    Event::Fired(node, _) => RoundReply::new(round, node, CallReply::Failed, None),
                }
            }));
        }
    }
}

impl Calls {
    /// Calls one replica until it responds.
    pub(crate) async fn call_items(
        &self,
        node: NodeId,
        place: &Place,
        call: &ItemCall,
        watch: Option<WatchId>,
    ) -> ItemResponse {
        if node == self.me {
            let context = RequestContext::of(&place.envelope(Call::Items));
            let response = self.replica.items().serve_items_here(context, call, watch).await;
            budget::record_received(|| encoded_bytes(&response.reply));
            budget::stop_if_exceeded().await;
            return response;
        }
        let mut is_bulk = matches!(call, ItemCall::Summary | ItemCall::Pull(_));
        loop {
            let body = encode(&ItemMessage { call, watch, is_bulk });
            let lane = if is_bulk || body.len() > CONTROL_REQUEST_MAX_BYTES { Lane::Bulk } else { Lane::Control };
            let (call_reply, body) =
                (self.call(node, lane, place.envelope(Call::Items), Payload::Received(body))).await;
            if !matches!(call_reply, CallReply::Items { .. }) {
                return ItemResponse::rejected((call_reply, body));
            }
            match decode(&body) {
                Ok(ItemReply::TooLarge) if !is_bulk => is_bulk = true,
                Ok(reply) => return ItemResponse::served(call_reply, reply),
                Err(error) => {
                    tracing::warn!(%error, "cannot decode a peer's response about items");
                    return ItemResponse::failed();
                }
            }
        }
    }
}

fn is_item_full(reply: Option<&ItemReply>) -> bool {
    matches!(reply, Some(ItemReply::Item(Response::Rejected(Rejection::ItemFull))))
}

/// Waits for a timer, or forever if it is not set.
async fn expiry(timer: &mut Option<Boxed<'static, ()>>) {
    match timer {
        Some(timer) => timer.await,
        None => pending().await,
    }
}
