//! The states from which searches start: the prelude runs without faults, and the opening follows a fixed schedule.
//!
//! The *prelude* is the part of the script before `:`, and the *opening* is [`Setup::opening`](super::Setup::opening).
//!
//! [`shards`](crate::worlds::shards) defines *actor*, *map* and *ledger*.

use std::sync::Arc;

use trellis_spec::gate::GateState;
use trellis_spec::layout::LayoutVersion;
use trellis_spec::row::BucketState;
use trellis_spec::shard::ShardMap;
use trellis_spec::stamp::Stamp;
use trellis_spec::version::KeyRows;

use super::actor::{Actor, Job, shard_id};
use super::repair::Repair;
use super::replica::{Message, Replica, View};
use super::state::State;
use super::{Action, Bucket, Fate, Role, ShardWorld};
use crate::search::check::Rng;
use crate::worlds::versions::script::{NOW_MS, RETAIN_UNTIL_MS};
use crate::worlds::versions::{VersionWorld, initial_rows};

impl State {
    /// This state, with the actors' clocks in this order.
    fn with_clocks(&self, ranks: &[u64]) -> State {
        let mut state = self.clone();
        for (actor, rank) in state.actors.iter_mut().zip(ranks) {
            Arc::make_mut(actor).endpoint.issuer.observe(Stamp::new(100 * rank, 0));
        }
        state
    }
}

impl ShardWorld {
    /// The state after the prelude.
    pub(super) fn initial_state(&self) -> State {
        let mut replicas = Vec::new();
        for (shard, partition) in self.partitions.iter().enumerate() {
            for node in 0..partition.nodes() {
                let is_new = node == partition.replication;
                let is_fast = node == 0 && partition.replication > 1 && self.setup.bucket != Bucket::Unversioned;
                let has_legacy_object = self.setup.bucket == Bucket::Legacy && shard == 0 && !is_new;
                replicas.push(Arc::new(Replica {
                    shard,
                    keys: [initial_rows(has_legacy_object), KeyRows::default()],
                    watermark: Stamp::ZERO,
                    gate: self.versions().map(VersionWorld::initial_gate).unwrap_or_default(),
                    fence: None,
                    view: View::Old,
                    entered: LayoutVersion(1 + u64::from(is_new)),
                    raised: LayoutVersion(1),
                    synced: LayoutVersion(1),
                    clock_ms: if is_fast { RETAIN_UNTIL_MS } else { NOW_MS },
                    ledger: self.initial_ledger().filter(|_| !is_new),
                }));
            }
        }
        let empty = State {
            maps: vec![Arc::new(ShardMap::single(shard_id(0)))],
            bucket: BucketState::Active,
            bucket_ballot: 0,
            gate: GateState::default(),
            gate_map: 0,
            views: Default::default(),
            replicas,
            actors: (0..self.roles.len()).map(Actor::new).map(Arc::new).collect(),
            late: Vec::new(),
            moves: 0,
            repairs: 0,
            comparisons: 0,
            completions: Vec::new(),
            starting: None,
            history: Arc::new(self.clients.empty_history()),
            is_dead: false,
            violated: None,
        };
        let mut state = empty.with_clocks(&Vec::from_iter(1..=self.prelude as u64));
        let mut reliable = self.clone();
        (reliable.setup.delays, reliable.setup.rounds) = (true, u32::MAX);
        if self.setup.moves.starts_split() {
            reliable.apply(&mut state, Action::StartMove);
            let mover = self.roles.iter().position(|role| *role == Role::Mover);
            while let (Some(mover), Some(_)) = (mover, state.map().current_move()) {
                reliable.complete(&mut state, mover);
            }
        }
        (0..self.prelude).for_each(|op| reliable.complete(&mut state, op));
        state
    }

    /// The swaps of a shuffle of the clocks: the position of each swap, and its number of choices.
    fn clock_swaps(&self) -> impl Iterator<Item = (usize, usize)> {
        let positions = (self.prelude + 1..self.roles.len()).filter(|_| self.setup.skews_clocks);
        positions.map(|position| (position, position - self.prelude + 1))
    }

    /// Draws an order of all actors' clocks. The order is encoded as a mixed-radix number, with one digit for each swap
    /// of a shuffle.
    pub(super) fn random_clock_order(&self, rng: &mut Rng) -> usize {
        let mut order = 0;
        let mut scale = 1;
        for (_, choices) in self.clock_swaps() {
            order += scale * rng.below(choices as u64) as usize;
            scale *= choices;
        }
        order
    }

    /// The rank of each actor's clock in an order; `None` if there is no such order.
    pub(super) fn clock_ranks(&self, mut order: usize) -> Option<Vec<u64>> {
        let mut ranks: Vec<u64> = (1..=self.roles.len() as u64).collect();
        for (position, choices) in self.clock_swaps() {
            ranks.swap(position, self.prelude + order % choices);
            order /= choices;
        }
        (order == 0).then_some(ranks)
    }

    /// The state after the opening, with the actors' clocks in this order.
    pub(super) fn after_opening(&self, initial: &State, ranks: &[u64]) -> State {
        let mut state = initial.with_clocks(ranks);
        let mut world = self.clone();
        // Requests that the opening does not deliver during their round are lost.
        world.setup.delays = false;
        for word in self.setup.opening.split_whitespace() {
            let number = |position: usize| usize::from(word.as_bytes()[position] - b'0');
            let replica = |shard: &u8| self.partitions[usize::from(shard - b'X')].first + number(3);
            match word.as_bytes() {
                b"move" => world.apply(&mut state, Action::StartMove),
                b"full" => {}
                [shard @ (b'X' | b'Y')] => world.apply(&mut state, Action::AdvanceLayout(usize::from(shard - b'X'))),
                [_, b'r'] => world.reserve(&mut state, number(0)),
                [_] => world.next_step(&mut state, number(0), None),
                [_, b'*'] => world.complete(&mut state, number(0)),
                [_, b'?'] => world.run_until_settling(&mut state, number(0)),
                [_, b'!'] => world.apply(&mut state, Action::Crash(number(0))),
                [_, b'>', shard, _] => world.next_step(&mut state, number(0), Some(replica(shard))),
                [_, b'-', shard, _] => world.deliver_unstored(&mut state, number(0), replica(shard)),
                [_, b'@', shard, _] => {
                    let action = Action::StartRepair { actor: number(0), replica: replica(shard) };
                    world.apply(&mut state, action)
                }
                _ => unreachable!("openings of claims are well formed"),
            }
        }
        state
    }

    /// Runs an actor until it stops. Late requests arrive at once.
    fn complete(&self, state: &mut State, actor: usize) {
        loop {
            self.next_step(state, actor, None);
            while !state.late.is_empty() {
                self.apply(state, Action::DeliverLate(0));
            }
            if matches!(state.actors[actor].job, Job::Idle | Job::Finished) {
                return;
            }
        }
    }

    fn deliver_unstored(&self, state: &mut State, actor: usize, to: usize) {
        let Actor { job, endpoint } = &*state.actors[actor];
        let fate = Fate::Unstored;
        if job.repair().is_some_and(Repair::counts_unstored)
            && let Some(message) = endpoint.pending.iter().position(|message| message.to == to)
        {
            self.apply(state, Action::Deliver { actor, message, fate });
        }
    }

    fn run_until_settling(&self, state: &mut State, actor: usize) {
        while state.actors[actor].job.repair().is_some_and(|repair| !repair.is_settling()) {
            self.next_step(state, actor, None);
        }
    }

    /// Starts an actor under the current map if it is idle, and delivers its reservations, if it has any.
    fn reserve(&self, state: &mut State, actor: usize) {
        if state.actors[actor].job == Job::Idle {
            let map = state.maps.len() - 1;
            let knows_layouts = true;
            self.apply(state, Action::Start { actor, map, knows_layouts });
        }
        while state.actors[actor].endpoint.pending.first().is_some_and(Message::is_reservation) {
            let message = 0;
            let fate = Fate::Received;
            self.apply(state, Action::Deliver { actor, message, fate });
        }
    }

    /// Delivers an actor's request to this replica or to the first one, or takes its local step.
    fn next_step(&self, state: &mut State, actor: usize, to: Option<usize>) {
        self.reserve(state, actor);
        let mut pending = state.actors[actor].endpoint.pending.iter();
        let message = pending.position(|message| to.is_none_or(|to| message.to == to));
        let fate = Fate::Received;
        self.apply(state, message.map_or(Action::Advance(actor), |message| Action::Deliver { actor, message, fate }));
    }
}
