//! What all actors share: a cached map and views, routing, and rounds of requests.
//!
//! [`shards`](crate::worlds::shards) defines *actor*, *map*, *header* and *joint*.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

use trellis_spec::gate::Gate;
use trellis_spec::quorum::{NodeId, ReplicaSets, Verdict, Vote};
use trellis_spec::register::{Attempt, Audience, Step};
use trellis_spec::row::BucketId;
use trellis_spec::shard::{Header, Route, ShardId, ShardMap, destination_member, joint_quorum};
use trellis_spec::stamp::{Incarnation, Issuer, Stamp};
use trellis_spec::version::{Request, Response};

use super::client::Operation;
use super::local::Comparer;
use super::mover::Mover;
use super::purge::Purge;
use super::repair::Repair;
use super::replica::{Call, Message, Reply, Row, Value, View};
use super::state::State;
use super::{Role, SHARDS, ShardWorld};
use crate::worlds::rules::MutantRules;
use crate::worlds::versions::{Sender, is_inconclusive};

/// A client or a background task, with the state of its communication.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Actor {
    pub(super) job: Job,
    pub(super) endpoint: Endpoint,
}

/// The work that an actor is doing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Job {
    Idle,
    Client(Operation),
    Move(Mover),
    Repair(Repair),
    Purge(Purge),
    Compare(Comparer),
    /// A client or the collector, which runs only once.
    Finished,
}

/// An actor's knowledge of the cluster, and its current round.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Endpoint {
    /// The version of the cached map.
    pub(super) map: usize,
    pub(super) views: [View; SHARDS],
    /// The shard whose row the actor repairs.
    pub(super) repaired_shard: Option<usize>,
    pub(super) issuer: Issuer,
    /// The number of stamps that it has used.
    pub(super) stamps: u8,
    pub(super) round: u32,
    /// The shards that the round addresses.
    pub(super) addressed: [bool; SHARDS],
    pub(super) pending: Vec<Message>,
    /// The recipients of an offer whose response was lost.
    pub(super) lost: BTreeSet<NodeId>,
    /// The combined gates in the replies to an operation whose result depends on them.
    pub(super) gate: Gate,
}

/// An input to a job.
#[derive(Clone, Debug)]
pub(super) enum Event {
    Start,
    Reply(NodeId, Reply),
    /// A replica rejected the map, and the actor has read the current one.
    NewMap,
    /// A replica rejected the view, and the actor has adopted the replica's.
    NewView,
    Advance,
    Timeout,
    Crash,
}

/// The context of one step of an actor.
pub(super) struct StepContext<'a> {
    pub(super) world: &'a ShardWorld,
    pub(super) state: &'a mut State,
    pub(super) actor: usize,
    pub(super) endpoint: &'a mut Endpoint,
}

/// The ID of a shard. Shard 0 has the bucket's ID.
pub(super) fn shard_id(shard: usize) -> ShardId {
    BucketId([shard as u8; 16])
}

pub(super) fn shard_index(id: ShardId) -> usize {
    id.0[0].into()
}

pub(super) fn is_quorum(sets: &ReplicaSets, has_voted: impl Fn(NodeId) -> bool) -> bool {
    sets.verdict(|node| if has_voted(node) { Vote::Yes } else { Vote::No }) == Verdict::Reached
}

impl Job {
    pub(super) fn repair(&self) -> Option<&Repair> {
        match self {
            Job::Repair(repair) => Some(repair),
            Job::Compare(comparer) => comparer.repair(),
            Job::Idle | Job::Client(_) | Job::Move(_) | Job::Purge(_) | Job::Finished => None,
        }
    }
}

impl Actor {
    /// An idle actor. Incarnations are even, because a version that is proposed but not yet live is stored under the
    /// stamp just below its own, which must not be the stamp of another coordinator.
    pub(super) fn new(index: usize) -> Self {
        Actor::idle(Issuer::new(Incarnation(2 * (index as u64 + 1))), 0)
    }

    pub(super) fn idle(issuer: Issuer, stamps: u8) -> Self {
        let endpoint = Endpoint {
            map: 0,
            views: Default::default(),
            repaired_shard: None,
            issuer,
            stamps,
            round: 0,
            addressed: Default::default(),
            pending: Vec::new(),
            lost: BTreeSet::new(),
            gate: Gate::Open,
        };
        Actor { job: Job::Idle, endpoint }
    }
}

impl StepContext<'_> {
    pub(super) fn map(&self) -> &ShardMap {
        &self.state.maps[self.endpoint.map]
    }

    pub(super) fn read_map(&mut self) {
        self.endpoint.map = self.state.maps.len() - 1;
    }

    pub(super) fn route(&self, key: &[u8]) -> Route {
        let repair_route = |shard| self.map().repair_route::<MutantRules>(shard_id(shard), key);
        (self.endpoint.repaired_shard.and_then(repair_route)).unwrap_or_else(|| self.map().route::<MutantRules>(key))
    }

    pub(super) fn sets(&self, shard: usize) -> &ReplicaSets {
        self.world.partitions[shard].sets(self.endpoint.views[shard])
    }

    /// The quorum of the shards that serve a key.
    pub(super) fn quorum(&self, key: &[u8]) -> ReplicaSets {
        let route = self.route(key);
        let source = self.sets(shard_index(route.shard));
        match route.joint {
            Some(destination) => joint_quorum::<MutantRules>(source, self.sets(shard_index(destination))),
            None => source.clone(),
        }
    }

    /// A fresh stamp, unless the actor has used all that it may.
    pub(super) fn stamp(&mut self, above: Stamp) -> Option<Stamp> {
        let is_client = matches!(self.world.roles[self.actor], Role::Client | Role::Collector);
        let stamps = self.world.setup.stamps;
        (self.endpoint.stamps < if is_client { stamps } else { stamps.div_ceil(2) }).then(|| {
            self.endpoint.stamps += 1;
            self.endpoint.issuer.issue(0, above)
        })
    }

    pub(super) fn end_round(&mut self) {
        self.endpoint.addressed = Default::default();
        self.endpoint.lost.clear();
        for message in self.endpoint.pending.drain(..) {
            if self.world.setup.delays
                && message.writes()
                && let Err(position) = self.state.late.binary_search(&message)
            {
                self.state.late.insert(position, message);
            }
        }
    }

    /// Sends the request of an attempt. If it adds recipients to the round in progress, the earlier requests remain.
    pub(super) fn send_round(&mut self, key: &[u8], round: u32, audience: Audience, call: Call) {
        let continues = matches!(audience, Audience::Several(_)) && round == self.endpoint.round;
        let earlier = continues.then(|| (take(&mut self.endpoint.pending), take(&mut self.endpoint.lost)));
        self.endpoint.round = round;
        self.send_by_key(key, call);
        if audience != Audience::All {
            let recipients = audience.recipients(&self.quorum(key));
            self.endpoint.pending.retain(|message| recipients.contains(&message.member));
        }
        if let Some((pending, lost)) = earlier {
            self.endpoint.pending.extend(pending);
            self.endpoint.pending.sort();
            self.endpoint.lost = lost;
        }
    }

    /// Starts a round to the shards that serve a key.
    pub(super) fn send_by_key(&mut self, key: &[u8], call: Call) {
        let route = self.route(key);
        self.send_to_shard(shard_index(route.shard), call.clone());
        if let Some(destination) = route.joint.map(shard_index) {
            let first = self.endpoint.pending.len();
            let nodes = self.sets(destination).members();
            self.push(destination, &nodes, self.header(destination), call);
            for message in &mut self.endpoint.pending[first..] {
                message.member = destination_member(message.member);
            }
        }
    }

    /// Starts a round to all replicas of a shard.
    pub(super) fn send_to_shard(&mut self, shard: usize, call: Call) {
        self.send(shard, &self.sets(shard).members(), self.header(shard), call);
    }

    pub(super) fn send(&mut self, shard: usize, nodes: &[NodeId], header: Option<Header>, call: Call) {
        self.end_round();
        self.push(shard, nodes, header, call);
    }

    fn header(&self, shard: usize) -> Option<Header> {
        (self.endpoint.map > 0).then(|| self.map().header::<MutantRules>(shard_id(shard)))
    }

    fn push(&mut self, shard: usize, nodes: &[NodeId], header: Option<Header>, call: Call) {
        let header = header.map(Arc::new);
        let call = Arc::new(call);
        self.endpoint.addressed[shard] = true;
        self.endpoint.pending.extend(nodes.iter().map(|node| Message {
            to: self.world.partitions[shard].replica(*node),
            member: *node,
            view: self.endpoint.views[shard],
            header: header.clone(),
            call: call.clone(),
        }));
    }

    /// Starts an attempt on a row under a stamp above `above`, or without a stamp.
    pub(super) fn start_attempt<A: Attempt<Value>>(
        &mut self,
        attempt: &mut A,
        row: Row,
        above: Option<Stamp>,
    ) -> Option<A::Outcome> {
        let Some(stamp) = above.map_or(Some(Stamp::ZERO), |above| self.stamp(above)) else {
            return Some(attempt.on_deadline());
        };
        let step = attempt.start(stamp);
        self.perform(attempt, row, step)
    }

    /// Passes an event to an attempt on a row, and returns the outcome if it finishes.
    pub(super) fn drive<A: Attempt<Value>>(&mut self, attempt: &mut A, row: Row, event: Event) -> Option<A::Outcome> {
        let was_lost = matches!(event, Event::Reply(from, _) if self.endpoint.lost.contains(&from));
        let step = match event {
            Event::Reply(from, Reply::Key(response, _)) if is_inconclusive(&response, was_lost) => {
                attempt.on_inconclusive(self.endpoint.round, from)
            }
            Event::Reply(from, Reply::Key(Response::Current { reply, .. } | Response::Version { reply, .. }, _)) => {
                attempt.on_reply(self.endpoint.round, from, reply)
            }
            Event::NewMap | Event::NewView => attempt.on_view(self.quorum(row.key_name())),
            Event::Timeout => attempt.on_straggler_timeout(),
            Event::Start | Event::Reply(..) | Event::Advance | Event::Crash => Step::Wait,
        };
        self.perform(attempt, row, step)
    }

    pub(super) fn perform<A: Attempt<Value>>(
        &mut self,
        attempt: &mut A,
        row: Row,
        mut step: Step<Value, A::Outcome>,
    ) -> Option<A::Outcome> {
        loop {
            step = match step {
                Step::Wait => return None,
                Step::Done(outcome) => return Some(outcome),
                Step::Again { above } => match self.stamp(above) {
                    Some(stamp) => attempt.again(stamp),
                    None => Step::Done(attempt.on_deadline()),
                },
                Step::Ask(round_request) => {
                    let request = Request::Row(row.id, round_request.request);
                    let call = Call::Key(row.key, Sender::Unversioned, request);
                    self.send_round(row.key_name(), round_request.round, round_request.audience, call);
                    Step::Wait
                }
            };
        }
    }
}
