//! The part of driving an attempt that all protocols share: its deadline, stragglers, changes of view, rejections, and
//! the replicas that miss a write.
//!
//! The drivers of rows, versioned keys and K2V items translate between their state machines and a [`Quorum`].
//!
//! A *straggler* is a replica that replies later than the others.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use trellis_env::Boxed;
use trellis_env::seeded::NodeRules;
use trellis_link::Lane;
use trellis_s3api::budget;
use trellis_spec::gate::Gate;
use trellis_spec::peer::{Call, CallReply};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{Audience, Reply, Request, RoundRequest};
use trellis_spec::row::{Row, RowKey};
use trellis_spec::shard::UnstoredVote;

use super::misses::{PendingAcks, ack_of};
use super::replies::{Rejections, ReplyTracker, RoundReply, repairs_row};
use crate::coordinator::Coordinator;
use crate::coordinator::routing::place::{Place, Subject};
use crate::coordinator::routing::route::is_redirection;
use crate::replica::fencing::RequestContext;
use crate::wire::{decode, encoded_bytes};

/// The outcome of an attempt, and what the replies showed about gates and disks.
pub struct AttemptResult<O> {
    pub outcome: O,
    /// The gate as the replicas reported it: closed if any did.
    pub gate: Gate,
    pub rejections: Rejections,
}

/// An input for the state machine of an attempt.
pub(in crate::coordinator) enum Event {
    /// A replica has replied in this round.
    Reply(u32, NodeId, CallReply),
    /// The view or the shard map has changed, and these are the new replicas.
    View(ReplicaSets),
    /// So many replicas have rejected the round that it cannot reach a quorum.
    Rejected,
    Timeout(Timeout),
}

/// A timer that has expired.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::coordinator) enum Timeout {
    /// Some replicas are slow, so the attempt should not depend on them.
    Stragglers,
    /// The attempt must end.
    Deadline,
}

/// The state of an attempt's deadline. Each stage is created only when it is reached, because most attempts end early.
enum Deadline {
    Stopped,
    /// The deadline started at this monotonic time, and the attempt has not had to wait yet.
    Started(Duration),
    FirstHalf(Boxed<'static, ()>),
    /// The second half of the deadline, which is extended while a slow link is busy.
    SecondHalf(Boxed<'static, ()>),
    Expired,
}

/// The replicas of one attempt, its outstanding calls and its timers. A timer that is not running starts with the next
/// wait.
pub(in crate::coordinator) struct Quorum<'a> {
    coordinator: &'a Coordinator,
    pub place: Place,
    pub tracker: ReplyTracker,
    /// `None` until the first call, because even an empty set allocates.
    calls: Option<FuturesUnordered<Boxed<'static, RoundReply>>>,
    /// The replies that [`Self::hold_replies`] has received.
    buffered_replies: Vec<RoundReply>,
    deadline: Deadline,
    stragglers: Option<Boxed<'static, ()>>,
    /// Whether the deadline takes precedence over replies that have already arrived.
    has_strict_deadline: bool,
    /// Whether the driver sends a rejected request again, so that rejections do not end the attempt.
    pub retries_rejections: bool,
    /// The memory that outstanding proposals hold after the attempt has ended.
    pub proposal_bytes: usize,
    /// Whether the attempt has tried to write back or settle a value.
    is_repairing: bool,
    /// Whether the straggler timer has expired in this round.
    is_late: bool,
    /// If set, only these full replicas are asked for their values.
    sources: Option<BTreeSet<NodeId>>,
    /// The replica that has replied to the next round before it is sent.
    early_replica: Option<NodeId>,
}

impl<'a> Quorum<'a> {
    pub(in crate::coordinator) fn new(coordinator: &'a Coordinator, place: Place) -> Self {
        Quorum {
            coordinator,
            place,
            tracker: ReplyTracker::default(),
            calls: None,
            buffered_replies: Vec::new(),
            deadline: Deadline::Stopped,
            stragglers: None,
            has_strict_deadline: false,
            retries_rejections: false,
            is_repairing: false,
            is_late: false,
            sources: None,
            early_replica: None,
            proposal_bytes: coordinator.limits.inline_max_bytes,
        }
    }

    /// Starts the deadline now, and checks it before each reply. This bounds an attempt whose rounds can repeat without
    /// ever waiting.
    pub(in crate::coordinator) fn with_strict_deadline(mut self) -> Self {
        self.start_deadline();
        self.has_strict_deadline = true;
        self
    }

    /// The reply of this node's replica to a round that reads a row, if it is available at once. [`Self::send`] must
    /// follow, and then omits this node. That saves building a message and its futures for most reads of objects.
    pub(in crate::coordinator) fn try_own_read(
        &mut self,
        row: Subject<'_>,
        round: &RoundRequest<Row>,
    ) -> Option<Reply<Row>> {
        let place = &self.place;
        let me = self.coordinator.me();
        let (Request::Read(_), Audience::All) = (&round.request, round.audience) else {
            return None;
        };
        let is_plain = place.route.is_none() && place.holder.is_none() && self.sources.is_none();
        if !is_plain || !place.sets.iter().any(|set| set.nodes().contains(&me)) {
            return None;
        }
        let context = RequestContext::of_reader(place.partition, place.view, place.newest);
        let (reply, gate) =
            self.coordinator.replica.try_serve_row(context, row.key, Some(row.gate?), &round.request)?;
        budget::record_received(|| encoded_bytes(&reply));
        self.tracker.gate = self.tracker.gate.combined(gate);
        self.early_replica = Some(me);
        Some(reply)
    }

    /// Starts a round. `call_for` builds the call to each replica, given whether a read must return the inline body.
    pub(in crate::coordinator) fn send(
        &mut self,
        round: u32,
        is_proposal: bool,
        audience: Audience,
        call_for: &mut dyn FnMut(NodeId, bool) -> Call,
    ) {
        self.start_round(round, is_proposal);
        let (mut nodes, with_body) = self.coordinator.recipients(&self.place, audience);
        if let Some(sources) = self.sources.as_ref().filter(|_| !is_proposal && audience == Audience::All) {
            nodes.retain(|node| sources.contains(node));
        }
        let counts_unstored = self.place.joint_repair.is_some();
        let early_replica = self.early_replica.take();
        for (rank, node) in nodes.into_iter().enumerate().filter(|(_, node)| Some(*node) != early_replica) {
            let call = call_for(node, rank < with_body);
            self.is_repairing |= repairs_row(&call);
            let pending = self.coordinator.call_member(&self.place, node, Lane::Control, call);
            self.add_call(Box::pin(async move {
                let (reply, body) = pending.await;
                let mut received = RoundReply::with_body(round, node, reply, &body);
                if counts_unstored && received.reply == CallReply::Full {
                    received.unstored = decode(&body).ok();
                }
                received
            }));
        }
    }

    /// Starts a round whose calls the driver [adds](Self::add_call).
    pub(super) fn start_round(&mut self, round: u32, is_proposal: bool) {
        self.tracker.next_round(round, is_proposal);
        (self.stragglers, self.is_late) = (None, false);
    }

    /// Discards the calls and replies so far, for a new attempt that numbers its rounds from the start. The deadline
    /// keeps running.
    pub(in crate::coordinator) fn restart(&mut self) {
        (self.calls, self.tracker) = Default::default();
    }

    /// Completes at the deadline, for a driver that waits for something other than replies.
    pub(in crate::coordinator) async fn deadline(&mut self) {
        poll_fn(|context| self.poll_deadline(context)).await;
    }

    /// Adds an outstanding call.
    pub(in crate::coordinator) fn add_call(&mut self, call: Boxed<'static, RoundReply>) {
        self.calls.get_or_insert_default().push(call);
    }

    /// Waits for the next event. `row` returns the key that determines the attempt's shard.
    pub(in crate::coordinator) async fn next(&mut self, row: &(dyn Fn() -> RowKey + Sync)) -> Event {
        loop {
            let mut received = match poll_fn(|context| self.poll_reply(context)).await {
                Ok(received) => received,
                Err(timeout) => return Event::Timeout(timeout),
            };
            if is_redirection(&received.reply)
                && let Some(new_place) = self.coordinator.redirect(&self.place, &row(), &received.reply).await
            {
                return Event::View(self.move_to(new_place));
            }
            if let Some(sets) = self.on_unstored(&mut received) {
                return Event::View(sets);
            }
            if self.tracker.record(&received) {
                return Event::Reply(received.round, received.node, received.reply);
            }
            // A write that failed on a full quorum has left its value on the other replicas, and that value cannot be
            // written back. The attempt starts again as if those replicas were slow, which any result must allow for.
            if self.is_repairing
                && self.sources.is_none()
                && let Some(full) = self.tracker.full_quorum(&self.place.sets)
            {
                self.sources = Some(full);
                return Event::View(self.place.sets.clone());
            }
            if self.should_give_up() {
                return Event::Rejected;
            }
        }
    }

    /// Turns an unstored vote into an ordinary reply if it counts, or returns the quorum on which to start again.
    fn on_unstored(&mut self, received: &mut RoundReply) -> Option<ReplicaSets> {
        let reply = *received.unstored.take()?;
        // A new view or map replaces the place, and thereby ends the counting.
        match self.place.joint_repair.as_mut()?.on_unstored::<NodeRules>(received.node) {
            UnstoredVote::Count => {
                let gate = Gate::Open;
                received.reply = CallReply::Row { reply, gate };
                return None;
            }
            UnstoredVote::Restart(sets) => self.place.sets = sets,
            UnstoredVote::Abandon(sets) => (self.place.sets, self.place.joint_repair) = (sets, None),
        }
        Some(self.place.sets.clone())
    }

    /// Keeps the calls running until the straggler timer expires, but holds back their replies for [`Self::next`]. The
    /// deadline does not start.
    pub(in crate::coordinator) async fn hold_replies(&mut self) -> Event {
        poll_fn(|context| {
            while let Poll::Ready(received) = self.poll_calls(context) {
                self.buffered_replies.push(received);
            }
            self.poll_stragglers(context).map(Event::Timeout)
        })
        .await
    }

    /// Whether a round is late or has failed, after a replica has abstained from a corrupt row.
    pub(in crate::coordinator) fn is_held_up_by_corruption(&self, event: &Event) -> bool {
        self.tracker.has_met_corruption && matches!(event, Event::Rejected | Event::Timeout(Timeout::Stragglers))
    }

    /// Whether only a node that is known to be offline could make up for a corrupt replica. That can last for days, and
    /// a listing must not wait for the deadline of each such row.
    fn is_blocked_by_corruption(&self) -> bool {
        if !self.tracker.has_met_corruption {
            return false;
        }
        let contact = &self.coordinator.replica.repairs().contact;
        let offline = contact.unreachable(|node| !self.coordinator.is_connected(node));
        let is_offline = |member| offline.contains(&self.place.node_of(member));
        self.tracker.is_quorum_impossible_without(&self.place.sets, is_offline)
    }

    /// Stops both timers.
    pub(in crate::coordinator) fn stop_timers(&mut self) {
        (self.deadline, self.stragglers) = (Deadline::Stopped, None);
    }

    /// Moves to the current view if it has changed, and returns the new replicas.
    pub(in crate::coordinator) fn follow_view(&mut self) -> Option<ReplicaSets> {
        let new_place = self.coordinator.changed_place(&self.place)?;
        Some(self.move_to(new_place))
    }

    pub(super) fn move_to(&mut self, place: Place) -> ReplicaSets {
        let holder = self.place.holder.take();
        self.sources = None;
        self.place = Place { holder, ..place };
        self.place.sets.clone()
    }

    /// Whether further waiting for this round is pointless.
    pub(in crate::coordinator) fn should_give_up(&self) -> bool {
        self.tracker.should_give_up(&self.place.sets)
    }

    /// Starts the deadline, unless it is running.
    pub(in crate::coordinator) fn start_deadline(&mut self) {
        if matches!(self.deadline, Deadline::Stopped) {
            self.deadline = Deadline::Started(self.coordinator.env.clock.monotonic());
        }
    }

    fn poll_calls(&mut self, context: &mut Context<'_>) -> Poll<RoundReply> {
        match self.calls.as_mut().map(|calls| calls.poll_next_unpin(context)) {
            Some(Poll::Ready(Some(received))) => Poll::Ready(received),
            Some(Poll::Ready(None) | Poll::Pending) | None => Poll::Pending,
        }
    }

    pub(super) fn poll_reply(&mut self, context: &mut Context<'_>) -> Poll<Result<RoundReply, Timeout>> {
        self.start_deadline();
        if self.has_strict_deadline && self.poll_deadline(context).is_ready() {
            return Poll::Ready(Err(Timeout::Deadline));
        }
        if let Some(received) = self.buffered_replies.pop() {
            return Poll::Ready(Ok(received));
        }
        if let Poll::Ready(received) = self.poll_calls(context) {
            return Poll::Ready(Ok(received));
        }
        self.poll_timers(context).map(Err)
    }

    /// Polls both timers, for a driver that receives replies itself.
    pub(in crate::coordinator) fn poll_timers(&mut self, context: &mut Context<'_>) -> Poll<Timeout> {
        match self.poll_stragglers(context) {
            Poll::Pending => self.poll_deadline(context).map(|()| Timeout::Deadline),
            expired @ Poll::Ready(_) => expired,
        }
    }

    fn poll_deadline(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Coordinator { env, limits, calls, .. } = self.coordinator;
        let timeout = Duration::from_millis(limits.request_deadline_ms);
        loop {
            self.deadline = match &mut self.deadline {
                Deadline::Stopped => Deadline::Started(env.clock.monotonic()),
                Deadline::Started(at) => {
                    let remaining = (*at + timeout / 2).saturating_sub(env.clock.monotonic());
                    Deadline::FirstHalf(env.clock.sleep(remaining))
                }
                Deadline::FirstHalf(timer) => {
                    ready!(timer.as_mut().poll(context));
                    Deadline::SecondHalf(calls.second_half_of_deadline(&self.place, timeout))
                }
                Deadline::SecondHalf(timer) => {
                    ready!(timer.as_mut().poll(context));
                    Deadline::Expired
                }
                Deadline::Expired => return Poll::Ready(()),
            };
        }
    }

    /// If the round can no longer reach a quorum, the attempt ends instead of waiting for stragglers again.
    fn poll_stragglers(&mut self, context: &mut Context<'_>) -> Poll<Timeout> {
        let start = || self.coordinator.quorum_timer(&self.place);
        ready!(self.stragglers.get_or_insert_with(start).as_mut().poll(context));
        self.stragglers = None;
        let cannot_succeed = !self.retries_rejections && self.tracker.is_quorum_impossible(&self.place.sets);
        // After the first expiry, the attempt may still continue in another way.
        let is_blocked = std::mem::replace(&mut self.is_late, true) && self.is_blocked_by_corruption();
        Poll::Ready(if cannot_succeed || is_blocked { Timeout::Deadline } else { Timeout::Stragglers })
    }

    /// Ends the attempt.
    pub(in crate::coordinator) fn finish<O>(self, outcome: O) -> AttemptResult<O> {
        let gate = self.tracker.gate;
        let rejections = self.tracker.rejections(&self.place.sets);
        // If no value was proposed, the replicas of the outstanding requests miss nothing, so there is no need to wait.
        if self.tracker.has_proposed() {
            self.linger();
        }
        AttemptResult { outcome, gate, rejections }
    }

    /// Gives the replicas that have not yet responded to the last proposal some more time, and records those that miss
    /// it.
    fn linger(self) {
        let coordinator = self.coordinator;
        let mut pending_acks = self.tracker.acknowledged(&self.place.sets).map(|(round, acks)| {
            let mut pending_acks = PendingAcks::new(&coordinator.calls, &self.place);
            acks.into_iter().for_each(|(node, ack)| pending_acks.record(node, ack));
            (round, pending_acks)
        });
        let record = move |received: RoundReply| {
            if let Some((proposal_round, pending_acks)) = &mut pending_acks
                && *proposal_round == received.round
            {
                pending_acks.record(received.node, ack_of(&received.reply));
            }
        };
        if let Some(calls) = self.calls {
            coordinator.linger(calls, self.proposal_bytes, record);
        }
    }
}
