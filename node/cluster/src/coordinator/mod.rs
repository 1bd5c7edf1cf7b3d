//! The coordinator: runs attempts against the replicas of a row.
//!
//! What an attempt asks for is sent to all replicas at once; what they answer is told to the attempt; it says when it
//! is done. The driver adds what attempts cannot know: deadlines, pauses, fresh stamps, which replica is near.

pub mod blocks;
mod compat;
mod date;
pub mod items;
pub(crate) mod quorum;
pub(crate) mod ranges;
mod recovery;
pub mod routing;
pub(crate) mod rows;
pub(crate) mod versions;

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::FusedFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::Semaphore;
use trellis_env::seeded::{NodeFlaw, lacks};
use trellis_env::{Boxed, Env};
use trellis_link::{Lane, Network, PeerId};
use trellis_spec::gate::Gate;
use trellis_spec::peer::{Answer, Call, Envelope};
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Ask, Audience, Fetch, Input, Reply, Request, Step};
use trellis_spec::row::Row;
use trellis_spec::shard::shard_of_row;
use trellis_spec::stamp::{Incarnation, Issuer, Stamp};
use trellis_spec::trace::{AttemptRun, Traced};

use crate::common::limits::Limits;
use crate::common::turns::Turns;
use crate::common::watched::Watched;
use crate::coordinator::quorum::watched;
use crate::layouts::Layouts;
use crate::layouts::recovery::RecoveryState;
use crate::peers::standing::Moment;
use crate::replica::{Answered, Payload, Replica};
use items::Dots;
use items::listeners::Listeners;
use quorum::calls::Calls;
use quorum::misses::{Owed, took};
pub use quorum::retry::Contention;
use quorum::retry::Tries;
use quorum::throttle::Throttle;
use quorum::trouble::{Trouble, proposes};
use routing::place::{Place, Subject};
use routing::route::is_redirection;
use routing::shard_maps::ShardMaps;

/// The result of an attempt, and what its driver noticed on the way.
pub struct Ended<O> {
    pub outcome: O,
    /// The gate as the replicas reported it: closed if any did.
    pub gate: Gate,
    /// Every replica answered that it has no room, and that was all they were asked.
    pub full: bool,
}

/// Runs the operations of one node on the rows of the cluster.
pub struct Coordinator {
    pub env: Env,
    pub limits: Limits,
    pub turns: Turns,
    /// Memory for blocks on their way in, in KiB.
    pub(crate) upload_memory: Arc<Semaphore>,
    /// Memory for blocks fetched ahead of readers, in KiB.
    pub download_memory: Arc<Semaphore>,
    /// Memory for messages to replicas that were not needed any more, in KiB.
    linger_memory: Arc<Semaphore>,
    pub replica: Arc<Replica>,
    pub calls: Calls,
    pub shard_maps: ShardMaps,
    pub recovery: Arc<RecoveryState>,
    issuer: Mutex<Issuer>,
    /// When a replica last reported a ballot from the future.
    future_seen: Moment,
    dots: Dots,
    listeners: Listeners,
    /// How fast work in the background goes.
    pub throttle: Throttle,
}

type Heard = (u32, NodeId, Answer);

impl Coordinator {
    /// A coordinator in a process that starts now.
    pub fn new(env: Env, limits: Limits, replica: Arc<Replica>, network: Arc<dyn Network>) -> Self {
        let issuer = Mutex::new(Issuer::new(new_incarnation(&env)));
        let memory = |bytes: usize| Arc::new(Semaphore::new(bytes >> 10));
        let upload_memory = memory(limits.blocks_in_flight_bytes);
        let (download_memory, linger_memory) = (memory(limits.download_ahead_bytes), memory(limits.linger_bytes));
        let calls = Calls::new(env.clone(), &limits, replica.clone(), network);
        let throttle = Throttle::new(env.clone(), &limits, replica.clone());
        let recovery = Arc::new(RecoveryState::open(replica.layouts().clone()));
        Coordinator {
            shard_maps: ShardMaps::new(recovery.clone()),
            recovery,
            dots: Dots::default(),
            listeners: Listeners::new(calls.clone(), limits.request_deadline_ms),
            env,
            limits,
            turns: Turns::new(),
            upload_memory,
            download_memory,
            linger_memory,
            calls,
            replica,
            issuer,
            future_seen: Moment::default(),
            throttle,
        }
    }

    /// A client asks for something.
    pub fn note_operation(&self) {
        self.throttle.note_client();
    }

    /// Who issues this node's stamps now. An operation must not be tried again under another one, whose stamps may be
    /// lower than what it left behind.
    pub fn incarnation(&self) -> Incarnation {
        self.issuer().incarnation()
    }

    /// Runs `attempt` on a row to its end.
    pub async fn run<A: Traced>(
        &self,
        row: impl Into<Subject<'_>>,
        place: Place,
        attempt: A,
        first: Stamp,
        contention: Contention,
    ) -> Ended<A::Outcome> {
        let ready = std::future::ready(ControlFlow::Continue(()));
        self.run_when(row, place, attempt, first, contention, ready).await
    }

    /// The same, but answers are looked at only once `ready` says so: to the attempt, the network is slow until then.
    /// If it says that there is nothing to be done any more, the attempt ends as at a deadline.
    pub(crate) async fn run_when<A: Traced>(
        &self,
        row: impl Into<Subject<'_>>,
        mut place: Place,
        attempt: A,
        first: Stamp,
        contention: Contention,
        ready: impl Future<Output = ControlFlow<()>>,
    ) -> Ended<A::Outcome> {
        let row = row.into();
        let attempt = &mut watched::attempt(self.replica.recorder(), row, &place, attempt);
        let mut ready = pin!(ready.fuse());
        let mut deadline = self.deadline();
        let mut patience = self.patience(&place);
        let mut calls: FuturesUnordered<Boxed<'static, Heard>> = FuturesUnordered::new();
        let mut early = Vec::new();
        let mut trouble = Trouble::default();
        let mut tries = Tries::new(self.env.clock.monotonic());
        let (mut stamp, mut step) = (first, attempt.on(Input::Start(first)));
        let outcome = loop {
            match step {
                Step::Done(outcome) => break outcome,
                Step::Ask(ask) => {
                    let is_deferred = self.defers(&place, &ask.request) && shard_of_row(row.key).is_some();
                    if is_deferred && self.await_reconciliation().await.is_err() {
                        step = attempt.on(Input::Deadline);
                        continue;
                    }
                    trouble.next_round(ask.round, proposes(&ask.request));
                    patience = self.patience(&place);
                    self.send(row, &place, &ask, attempt, &mut calls);
                }
                Step::Again { above } if contention == Contention::GivesWay && self.is_recent(above) => {
                    step = attempt.on(Input::Deadline);
                    continue;
                }
                Step::Again { above } => {
                    self.pause(&mut tries, contention).await;
                    // Never below what it used before, even if the clock went back: an earlier value that a minority
                    // took would come back over what is acknowledged now.
                    stamp = self.stamp(above.max(stamp));
                    step = attempt.on(Input::Again(stamp));
                    continue;
                }
                Step::Wait => {}
            }
            let is_ready = ready.is_terminated();
            step = tokio::select! {
                biased;
                flow = &mut ready => if flow.is_break() {
                    attempt.on(Input::Deadline)
                } else {
                    deadline = self.deadline();
                    Step::Wait
                },
                Some(heard) = next(is_ready, &mut early, &mut calls) => if is_ready {
                    let (round, node, answer) = heard;
                    if is_redirection(&answer)
                        && let Some(moved) = self.redirect(&place, row.key, &answer).await
                    {
                        place = moved;
                        step = attempt.on(Input::View(place.sets.clone()));
                        continue;
                    }
                    if trouble.note(round, node, &answer) && let Answer::Row { reply, .. } = answer {
                        self.observe(&reply);
                        attempt.on(Input::Reply(round, node, reply))
                    } else if trouble.is_over(&place.sets) {
                        attempt.on(Input::Deadline)
                    } else {
                        Step::Wait
                    }
                } else {
                    early.push(heard);
                    Step::Wait
                },
                () = &mut patience => if trouble.is_hopeless(&place.sets) {
                    attempt.on(Input::Deadline)
                } else {
                    patience = self.patience(&place);
                    attempt.on(Input::Patience)
                },
                () = &mut deadline, if is_ready => attempt.on(Input::Deadline),
            };
        };
        self.end(outcome, trouble, &place, calls)
    }

    /// Ends an attempt. The replicas that have not yet responded to its last proposal get some more time.
    fn end<O>(
        &self,
        outcome: O,
        trouble: Trouble,
        place: &Place,
        calls: FuturesUnordered<Boxed<'static, Heard>>,
    ) -> Ended<O> {
        let (gate, full) = (trouble.gate, trouble.is_full(&place.sets));
        if !trouble.has_proposed() {
            // Who has not answered yet was only asked, and misses nothing.
            return Ended { outcome, gate, full };
        }
        let mut owed = trouble.taken(&place.sets).map(|(round, said)| {
            let mut owed = Owed::new(&self.calls, place);
            said.into_iter().for_each(|(node, took)| owed.hear(node, took));
            (round, owed)
        });
        self.linger(
            calls,
            self.limits.inline_max_bytes,
            move |(round, node, answer): Heard| {
                if let Some((proposed, owed)) = &mut owed
                    && *proposed == round
                {
                    owed.hear(node, took(&answer));
                }
            },
        );
        Ended { outcome, gate, full }
    }

    fn deadline(&self) -> Boxed<'static, ()> {
        let limit = Duration::from_millis(self.limits.request_deadline_ms);
        self.env.clock.sleep(limit)
    }

    fn send<A: Traced>(
        &self,
        row: Subject<'_>,
        place: &Place,
        ask: &Ask<Row>,
        attempt: &mut Watched<'_, A, AttemptRun>,
        calls: &mut FuturesUnordered<Boxed<'static, Heard>>,
    ) {
        let (nodes, whole) = self.recipients(place, ask.audience);
        for (rank, node) in nodes.into_iter().enumerate() {
            let request = match &ask.request {
                Request::Read(Fetch::Full) if rank >= whole => Request::Read(Fetch::Head),
                Request::Read(_) | Request::Prepare { .. } => ask.request.clone(),
                Request::Write(_) | Request::WriteBack(_) | Request::Accept(_) => ask.request.clone(),
            };
            attempt.also(|run| run.sent(node, &request));
            let call = Call::Row {
                key: row.key.clone(),
                gate: row.gate.cloned(),
                request,
            };
            let answered = self.call_member(place, node, Lane::Control, call);
            let round = ask.round;
            calls.push(Box::pin(async move { (round, node, answered.await.0) }));
        }
    }

    /// The recipients of a request, nearest first, and how many of them a read asks for the inline body. One suffices if it is
    /// this node.
    fn recipients(&self, place: &Place, audience: Audience) -> (Vec<NodeId>, usize) {
        let nodes = match audience {
            Audience::All => self.nearest_first(place.sets.members()),
            Audience::One(node) => vec![node],
        };
        let with_body = if nodes.first() == Some(&self.me()) { 1 } else { 2 };
        (nodes, with_body)
    }

    /// Calls one node until it answers. The caller drops the future when it has waited long enough.
    pub fn call(&self, node: NodeId, lane: Lane, envelope: Envelope, payload: Payload) -> Boxed<'static, Answered> {
        self.calls.call(node, lane, envelope, payload)
    }

    /// This node first, then the others by how long their answers take.
    pub(crate) fn nearest_first(&self, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
        let distance = |node: &NodeId| match *node == self.me() {
            true => Duration::ZERO,
            false => self.round_trip_to(*node).unwrap_or(Duration::MAX),
        };
        nodes.sort_by_cached_key(|node| (distance(node), *node));
        nodes
    }

    /// Gives replicas that were not needed for the answer some more time to hear of the operation, as far as there is
    /// memory for what they have not taken yet; `bytes` is about what each call holds. Who answers is heard by `hear`, which is
    /// dropped when nobody is waited for any more.
    pub(crate) fn linger<T: Send + 'static>(
        &self,
        calls: FuturesUnordered<Boxed<'static, T>>,
        bytes: usize,
        mut hear: impl FnMut(T) + Send + 'static,
    ) {
        // However small the message, a call that waits has a task and timers.
        const LEAST_BYTES: usize = 32 << 10;
        let kib = u32::try_from(bytes.max(LEAST_BYTES) >> 10).unwrap_or(u32::MAX);
        if calls.is_empty() {
            return;
        }
        let Ok(room) = self.linger_memory.clone().try_acquire_many_owned(kib) else {
            return;
        };
        let env = self.env.clone();
        let limit = Duration::from_millis(self.limits.linger_ms);
        let rest = async move {
            let listen = calls.for_each(|heard| {
                hear(heard);
                std::future::ready(())
            });
            let _ = env.timeout(limit, listen).await;
            drop(room);
        };
        self.env.spawner.spawn("linger", Box::pin(rest));
    }

    /// Lets clients go first: waits for as long as so many steps of work in the background are to take now.
    pub async fn rest(&self, steps: u64) {
        self.throttle.rest(steps).await;
    }

    /// Advances this node's stamps past the one in a reply.
    pub fn observe<V>(&self, reply: &Reply<V>) {
        let seen = match reply {
            Reply::Nack { seen } => Some(*seen),
            Reply::Row {
                accepted: Some(held), ..
            }
            | Reply::Promise {
                accepted: Some(held), ..
            } => Some(held.ballot),
            Reply::Row { accepted: None, .. } | Reply::Promise { accepted: None, .. } => None,
            Reply::Accept | Reply::Gated | Reply::TooFarAhead => None,
        };
        // A stamp from a clock that is far ahead concerns its own row, not everything that this node writes.
        let skew_us = self.limits.clock_skew_max_ms.saturating_mul(1000);
        let Some(seen) = seen else { return };
        match seen.time <= self.creation_us().saturating_add(skew_us) {
            true => self.issuer().observe(seen),
            false => self.future_seen.is(self.env.clock.monotonic()),
        }
    }

    /// Ends when replicas had time for two round trips to the farthest of them, or for what the limits say.
    pub(crate) fn patience(&self, place: &Place) -> Boxed<'static, ()> {
        let nodes = place.sets.members().into_iter().map(|member| place.node_of(member));
        let others = nodes.filter(|node| *node != self.me());
        let farthest = others.filter_map(|node| self.round_trip_to(node)).max();
        let least = Duration::from_millis(self.limits.patience_ms);
        self.env.clock.sleep(least.max(farthest.unwrap_or_default() * 2))
    }

    /// How long a small message takes to a node and back, as far as that is known.
    pub(crate) fn round_trip_to(&self, node: NodeId) -> Option<Duration> {
        self.calls.round_trip_to(node)
    }

    pub fn me(&self) -> NodeId {
        self.calls.me
    }

    /// These nodes are known, with or without a role: they are told of layouts.
    pub fn meet(&self, nodes: impl Iterator<Item = (NodeId, PeerId)>) {
        self.calls.meet(nodes);
    }

    /// What is known of layouts.
    pub fn layouts(&self) -> &Arc<Layouts> {
        self.replica.layouts()
    }

    fn issuer(&self) -> std::sync::MutexGuard<'_, Issuer> {
        self.issuer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What was heard before it could be looked at, then what is heard now.
async fn next(
    is_ready: bool,
    early: &mut Vec<Heard>,
    calls: &mut FuturesUnordered<Boxed<'static, Heard>>,
) -> Option<Heard> {
    match early.pop_if(|_| is_ready) {
        Some(heard) => Some(heard),
        None => calls.next().await,
    }
}

/// Who issues stamps from now on: nobody did before.
fn new_incarnation(env: &Env) -> Incarnation {
    match lacks(NodeFlaw::StampsShared) {
        true => Incarnation(1),
        false => Incarnation(env.random_u64()),
    }
}
