//! Two keys whose range moves between shards, with the rules of [`trellis_spec::shard`] and the protocols that run on
//! them.
//!
//! The bucket's *map* lists its shards. Each replica stores a fence, a gate and a purge watermark, and a
//! request's *header* carries all three. A *mover* transfers a range in *stages*; in the *joint* stage, a request needs
//! quorums in both shards. See `docs/design/sharding.md`.
//!
//! Clients, movers, repairs and purges are *actors*, which send one round of requests at a time. As in
//! [`versions`](super::versions), a replica serves a request and the actor receives the response in one step. The
//! bucket's row is one atomic register. Each shard has its own partition and its own replicas.
//!
//! A script is in the notation of [`crate::operations::script`] or, for a versioned key, of
//! [`super::versions::script`]. Operations before a `:` run first, without faults. A final `|GC` adds the block
//! collector, which checks whether any object of key 0 can still become current. Those objects share their blocks.
//!
//! Epoch fencing is a comparison of views, and an elected layout is known to every node that needs it. Some mutants
//! need so rare an order of events that their walks start after a fixed *opening*. A defect of similar depth can
//! therefore escape the walks of the claims.
//!
//! With [`LocalReads`], replicas also keep *ledgers* of the rows that are known to be chosen, and compare their
//! digests, and every state is checked against every local read.

mod actor;
mod check;
mod client;
mod describe;
mod listing;
mod local;
mod mover;
mod opening;
mod purge;
mod repair;
mod replica;
mod setup;
mod slot;
mod state;
mod step;
mod walk;

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::Flaw;
use trellis_spec::layout::Knowledge;
use trellis_spec::quorum::{NodeId, ReplicaSets};

use self::client::Clients;
pub use self::local::{Guarantee, LocalReads};
use self::replica::{Message, View};
pub use self::setup::{Bucket, Moves, Setup};
pub use self::state::State;
use super::rows::layout_knowledge;
use super::rules::{MutantRules, PARTITION, select_rules};
use super::versions::VersionWorld;
use crate::search::check::{Report, Search};
use crate::search::trail::{self, Trail};

/// The number of shards that a world can use.
const SHARDS: usize = 3;
const PROPERTY: &str = "the claims hold across every move";

/// A name, and a situation that must be reachable for a size to be meaningful.
type Witness = (&'static str, fn(&ShardWorld, &State) -> bool);

const WITNESSES: [Witness; 7] = [
    ("all operations, moves and layout changes finish", ShardWorld::has_finished),
    ("a layout changes in the joint stage", ShardWorld::has_overlap),
    ("a sync settles a row with an unstored vote", ShardWorld::settles_unstored),
    ("a session reads locally", ShardWorld::serves_locally),
    ("a content-addressed read finds an object", ShardWorld::serves_immutable),
    ("an offline read finds an object", ShardWorld::serves_offline),
    ("an offline read returns an unconfirmed write", ShardWorld::serves_unconfirmed),
];

/// A script, its moves and faults, and the guard that is missing, if any.
#[derive(Clone, Debug)]
pub struct ShardWorld {
    clients: Clients,
    /// The role of each actor. The clients come first, in the order of the script.
    roles: Vec<Role>,
    /// The number of operations that run before the search starts.
    prelude: usize,
    partitions: Vec<Partition>,
    setup: Setup,
    missing_guard: Option<Flaw>,
}

/// The kind of work that an actor does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Client,
    Collector,
    Mover,
    Repairer,
    Purger,
    Comparer,
}

/// The partition of one shard. In its second layout, a new node replaces node 0.
#[derive(Clone, Debug)]
struct Partition {
    /// The index of node 0 among all replicas.
    first: usize,
    replication: usize,
    /// For each view that the partition can reach, what a node knows about the layouts, and the replica sets of a
    /// quorum.
    views: Vec<(Knowledge, ReplicaSets)>,
}

/// One step. Actors, replicas and shards are identified by their index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// A client, the collector or a mover starts.
    Start {
        /// The actor.
        actor: usize,
        /// The version of its cached map.
        map: usize,
        /// Whether it knows the current layouts, rather than only the first.
        knows_layouts: bool,
    },
    /// A replica starts a layout sync, a repair or a comparison.
    StartRepair {
        /// The actor.
        actor: usize,
        /// The replica.
        replica: usize,
    },
    /// A replica starts to purge a tombstone, by checking that all replicas hold it.
    StartPurge {
        /// The actor.
        actor: usize,
        /// The replica.
        replica: usize,
        /// The index of the tombstone among the replica's rows.
        row: usize,
    },
    /// An outstanding request of an actor arrives.
    Deliver {
        /// The actor.
        actor: usize,
        /// The index of the request.
        message: usize,
        /// What becomes of it.
        fate: Fate,
    },
    /// The actor takes a step that needs no request: it reads or changes the bucket's row, or stores rows locally.
    Advance(usize),
    /// The actor's straggler timeout expires.
    Timeout(usize),
    /// The actor's node crashes.
    Crash(usize),
    /// A request of a finished round arrives.
    DeliverLate(usize),
    /// The next move is entered in the map.
    StartMove,
    /// The move is abandoned.
    Abandon,
    /// The second layout of the shard's partition is elected, or the first one is retired.
    AdvanceLayout(usize),
    /// A replica removes a row whose range has moved to another shard.
    Remove {
        /// The replica.
        replica: usize,
        /// The index of the row.
        row: usize,
    },
    /// The replica purges a recent tombstone of another bucket.
    RaiseWatermark(usize),
    /// The replica restarts, and loses its ledger.
    Restart(usize),
}

/// What becomes of a request. Unless the response is received, the request can arrive again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fate {
    /// It is served, and the response is received.
    Received,
    /// It is served, and the response is lost.
    ResponseLost,
    /// The replica crashes after it has stored the header's gate and watermark.
    CrashBeforeFence,
    /// The replica crashes after it has stored the whole header.
    CrashAfterFence,
    /// The replica is full. It stores the view and the header, and replies with a vote that it has not stored.
    Unstored,
}

impl Partition {
    fn nodes(&self) -> usize {
        self.replication + usize::from(self.changes())
    }

    /// The index of a node among all replicas. Node IDs start at 1.
    fn replica(&self, node: NodeId) -> usize {
        self.first + node.0 as usize - 1
    }

    fn node(&self, replica: usize) -> NodeId {
        NodeId((replica - self.first) as u64 + 1)
    }

    fn changes(&self) -> bool {
        self.views.len() > 1
    }

    fn knowledge(&self, view: View) -> &Knowledge {
        &self.views[view as usize].0
    }

    fn sets(&self, view: View) -> &ReplicaSets {
        &self.views[view as usize].1
    }
}

impl ShardWorld {
    pub(crate) fn new(script: &'static str, setup: Setup, missing_guard: Option<Flaw>) -> Self {
        select_rules(missing_guard);
        let operations = script.trim_end_matches("|GC");
        let instances = 1 + usize::from(setup.duplicates);
        let repairs = setup.repairs > 0 || setup.layouts.contains(&true);
        let compares = setup.local.is_some_and(|local| local.comparisons > 0);
        let roles = [
            (Role::Client, operations.split([':', ';', '|']).count()),
            (Role::Collector, usize::from(operations != script)),
            (Role::Mover, if setup.moves == Moves::Fixed { 0 } else { instances }),
            (Role::Repairer, if repairs { instances } else { 0 }),
            (Role::Purger, usize::from(setup.purges)),
            (Role::Comparer, usize::from(compares)),
        ];
        let mut partitions: Vec<Partition> = Vec::new();
        for shard in 0..setup.moves.shards() {
            let replication = setup.replicas[shard.min(1)];
            let layouts = 0..=u8::from(setup.layouts.get(shard) == Some(&true));
            let layouts: Vec<Vec<u8>> = layouts.map(|first| (first..).take(replication).collect()).collect();
            let views = layout_knowledge(replication as u8 + 1, &layouts, None).into_iter();
            let views = views
                .map(|(view, knowledge)| (knowledge.clone(), knowledge.replica_sets::<MutantRules>(PARTITION, view)));
            partitions.push(Partition {
                first: partitions.iter().map(Partition::nodes).sum(),
                replication,
                views: views.collect(),
            });
        }
        ShardWorld {
            clients: Clients::new(operations, setup.bucket),
            roles: roles.into_iter().flat_map(|(role, count)| vec![role; count]).collect(),
            prelude: script.split_once(':').map_or(0, |(first, _)| first.split(';').count()),
            partitions,
            setup,
            missing_guard,
        }
    }

    /// The same world with the block collector, as if its script ended with `|GC`.
    pub(crate) fn with_collector(mut self) -> Self {
        self.roles.insert(self.operations(), Role::Collector);
        self
    }

    /// Selects this world's rules for the current thread.
    fn select_rules(&self) {
        select_rules(self.missing_guard);
    }

    fn versions(&self) -> Option<&VersionWorld> {
        match &self.clients {
            Clients::Rows(_) => None,
            Clients::Versions(versions) => Some(versions),
        }
    }

    fn operations(&self) -> usize {
        self.roles.iter().filter(|role| **role == Role::Client).count()
    }

    /// Whether swapping the recipient with an earlier replica of its shard leaves the state unchanged. Delivering the
    /// request to either then leads to symmetric states, so only the earlier one is explored.
    fn has_earlier_twin(&self, state: &State, replica: usize) -> bool {
        let shard = state.replicas[replica].shard;
        let is_twin = |other: usize| {
            let is_either = |to: usize| to == replica || to == other;
            let mut endpoints = state.actors.iter().map(|actor| &actor.endpoint);
            state.replicas[other] == state.replicas[replica]
                && !state.late.iter().any(|late| is_either(late.to))
                && endpoints.all(|endpoint| {
                    let is_same =
                        |message: &&Message| is_either(message.to) && !endpoint.lost.contains(&message.member);
                    !endpoint.addressed[shard] || endpoint.pending.iter().filter(is_same).count() == 2
                })
        };
        let repairs = self.roles.contains(&Role::Repairer) || self.roles.contains(&Role::Comparer);
        !repairs && !self.setup.has_near_replicas && (self.partitions[shard].first..replica).any(is_twin)
    }
}

impl Model for ShardWorld {
    type State = State;
    type Action = Action;

    /// One state for each explored order of the clients' clocks. Movers and repairs have the slowest clocks.
    fn init_states(&self) -> Vec<State> {
        self.select_rules();
        let mut orders: Vec<Vec<u64>> = vec![(1..=self.operations() as u64).collect()];
        for position in (self.prelude + 1..self.operations()).filter(|_| self.setup.skews_clocks) {
            let swapped = |(mut order, other): (Vec<u64>, usize)| {
                order.swap(position, other);
                order
            };
            let choices =
                (orders.iter()).flat_map(|order| (self.prelude..=position).map(|other| (order.clone(), other)));
            orders = choices.map(swapped).collect();
        }
        let start = self.initial_state();
        orders.iter().map(|ranks| self.after_opening(&start, ranks)).collect()
    }

    /// A client that has started takes the next step, because an earlier start would only allow more linearizations.
    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        match state.starting {
            Some(actor) => self.agent_actions(state, actor, actions),
            None => (0..self.agents()).for_each(|agent| self.agent_actions(state, agent, actions)),
        }
        actions.retain(|action| {
            !matches!(*action, Action::Deliver { actor, message, .. }
                if self.has_earlier_twin(state, state.actors[actor].endpoint.pending[message].to))
        });
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        self.select_rules();
        let mut next = last.clone();
        self.apply(&mut next, action);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![Property::always(PROPERTY, |_, state: &State| state.violated.is_none())];
        properties.extend(WITNESSES.map(|(name, is_reached)| Property::sometimes(name, is_reached)));
        properties
    }
}

/// Searches a world.
pub(crate) fn search(world: &ShardWorld, strategy: Search) -> Report<Trail<Action>> {
    world.select_rules();
    if let Search::Biased { seed, walks } = strategy {
        return walk::search(world, seed, walks);
    }
    trail::search(world, strategy)
}
