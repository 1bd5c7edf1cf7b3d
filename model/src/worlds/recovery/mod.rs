//! One bucket whose partitions are rolled back by a forced layout, and the [reconciliation](trellis_spec::recovery)
//! that follows.
//!
//! Each partition is a set of atomic registers, as claims C1 to C6 allow. A *force* (a layout that an operator imposes
//! after a loss of nodes) leaves a partition intact, or replaces each of its rows with any earlier value, as the other
//! sizes of C13 allow. The world follows one object key, which can be on either side of every boundary, and one K2V
//! item. The shard map, the fences, the gates and the reconciliation are those of `spec`.
//!
//! A bucket's *map* lists the shards of its index. Each shard stores a fence and a gate, and a request's *header*
//! carries both. The *mover* transfers a range between shards, after which the source's rows have *departed*. See
//! `docs/design/sharding.md` and `docs/design/forced-layouts.md`.
//!
//! All nodes learn of a force at once. A request under the forced layout makes its replicas reject the old layout, so
//! the steps of a node that learns of the force later can be reordered to precede it.
//!
//! In a script, `;` separates the operations of one client, `|` separates clients, and the operations before a `:` run
//! first. Clients are assigned to the nodes round-robin. A force can occur between any two steps. Writes also run after the
//! deletion of the bucket, as on a node that has cached it.
//!
//! | Operation | Meaning |
//! |---|---|
//! | `W`, `DEL` | Write or delete the object, according to the versioning state in the bucket's row. |
//! | `ON`, `OFF` | Enable or suspend versioning. |
//! | `LOCK`, `K` | Enable Object Lock; lock the key's versions. |
//! | `I` | Write the K2V item. |
//! | `GC` | Collect the blocks of all objects that are found dead. |
//! | `DROP` | Delete the bucket. |

mod check;
mod client;
mod describe;
mod force;
mod guidance;
mod mover;
mod rebuild;
mod reconciliation;
mod state;
mod walk;

use std::fmt;

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::Flaw;

use self::client::Operation;
pub use self::state::State;
use super::rules::select_rules;
use crate::search::check::{Report, Search};
use crate::search::trail::{self, Trail};

const PROPERTY: &str = "reconciliation preserves the surviving data";

/// The moves and faults of a world.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setup {
    /// The number of keys at which a move can start, from 1 to 3.
    pub keys: usize,
    /// The number of splits that finish before the search starts. A force can undo them too.
    pub splits: usize,
    /// The number of moves that can start, before or after a force.
    pub moves: u8,
    /// The number of nodes that serve clients and reconcile the bucket.
    pub nodes: usize,
    /// The number of forced layouts.
    pub forces: u8,
    /// Whether a node can restart, and a survivor can hold a map that was proposed but not chosen.
    pub faults: bool,
}

/// A script, its moves and faults, and the guard that is missing, if any.
#[derive(Clone, Debug)]
pub struct RecoveryWorld {
    /// The operations of each client. The first client runs before the search starts.
    clients: Vec<Vec<Operation>>,
    setup: Setup,
    missing_guard: Option<Flaw>,
}

/// One step. Clients, nodes, shards and keys are identified by their index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// A client takes its next step.
    Client(usize),
    /// A move is proposed.
    StartMove {
        /// Its first key.
        from: usize,
        /// Whether the destination is the next shard, rather than a new one.
        merges: bool,
        /// Whether the proposal is chosen, rather than accepted by a minority.
        is_chosen: bool,
    },
    /// The move is proposed to be abandoned.
    Abandon {
        /// Whether the proposal is chosen, rather than accepted by a minority.
        is_chosen: bool,
    },
    /// The mover takes its next step.
    Mover,
    /// Some request delivers the current header to a shard of the move.
    Fence(usize),
    /// A shard removes its departed rows.
    Remove(usize),
    /// A shard purges the object's tombstone.
    Purge(usize),
    /// Nodes fail permanently. The next steps decide whether each partition survives, and the last one forces a layout.
    Fail,
    /// The next partition keeps its majority.
    Survive,
    /// The next partition is rolled back to one of its possible states.
    RollBack(usize),
    /// A node takes the next step of its reconciliation.
    Reconcile(usize),
    /// The search for locked versions that follows a reconciliation finishes.
    Audit,
    /// A node restarts.
    Restart(usize),
}

impl fmt::Display for Setup {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = [
            (self.splits + 1, "shard"),
            (self.moves.into(), "move"),
            (self.nodes, "node"),
            (self.forces.into(), "force"),
        ];
        let counts = counts.map(|(count, noun)| format!("{count} {noun}{}", if count == 1 { "" } else { "s" }));
        write!(out, "{}{}", counts.join(", "), if self.faults { ", faults" } else { "" })
    }
}

impl RecoveryWorld {
    pub(crate) fn new(script: &str, setup: Setup, missing_guard: Option<Flaw>) -> Self {
        let (first, others) = script.split_once(':').unwrap_or(("", script));
        let client = |operations: &str| Vec::from_iter(operations.split_terminator(';').map(Operation::parse));
        let clients = [first].into_iter().chain(others.split('|')).map(client).collect();
        RecoveryWorld { clients, setup, missing_guard }
    }

    /// Selects this world's rules for the current thread.
    fn select_rules(&self) {
        select_rules(self.missing_guard);
    }

    fn has(&self, operation: Operation) -> bool {
        self.clients.iter().flatten().any(|other| *other == operation)
    }

    /// The state after the first client and the splits.
    fn initial_state(&self, key: usize, ids_descend: bool) -> State {
        let mut state = State::new(self, key, ids_descend);
        while let Some(next) = self.step(&state, Action::Client(0)) {
            state = next;
        }
        for from in 1..=self.setup.splits {
            let merges = false;
            let is_chosen = true;
            let mut actions = vec![Action::StartMove { from, merges, is_chosen }];
            while let Some(next) = actions.iter().find_map(|action| self.step(&state, *action)) {
                (state, actions) = (next, vec![Action::Mover, Action::Remove(from - 1)]);
            }
        }
        state.moves = self.setup.moves;
        state
    }

    /// The state after an action; `None` if the action must wait, or changes nothing.
    fn step(&self, last: &State, action: Action) -> Option<State> {
        let mut next = last.clone();
        match action {
            Action::Client(client) => self.run_client(&mut next, client)?,
            Action::StartMove { from, merges, is_chosen } => next.start_move(from, merges, is_chosen)?,
            Action::Abandon { is_chosen } => next.abandon_move(is_chosen)?,
            Action::Mover => next.drive_move()?,
            Action::Fence(shard) => next.send_header(&last.row().map, shard)?,
            Action::Remove(shard) => next.remove_departed(shard),
            Action::Purge(shard) => next.purge(shard),
            Action::Fail => next.fail(),
            Action::Survive => self.decide_partition(&mut next, None),
            Action::RollBack(choice) => self.decide_partition(&mut next, Some(choice)),
            Action::Reconcile(node) => next.reconcile(node),
            Action::Audit => next.audit(),
            Action::Restart(node) => next.restart(node),
        }
        next.record_history();
        (next != *last).then_some(next)
    }
}

impl Model for RecoveryWorld {
    type State = State;
    type Action = Action;

    /// A rebuild of the map breaks ties by shard ID, so both cases are explored: later shards have higher IDs, or lower
    /// ones.
    fn init_states(&self) -> Vec<State> {
        self.select_rules();
        let orders = [false, true].into_iter().take(1 + usize::from(self.setup.moves > 0));
        let choices = orders.flat_map(|order| (0..self.setup.keys).map(move |key| (key, order)));
        choices.map(|(key, order)| self.initial_state(key, order)).collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.select_rules();
        if let Some(failure) = &state.failure {
            actions.push(Action::Survive);
            return actions.extend((0..self.rollbacks(state, failure.next)).map(Action::RollBack));
        }
        let has_work = |client: &usize| state.clients[*client].finished_count < self.clients[*client].len();
        actions.extend((1..self.clients.len()).filter(has_work).map(Action::Client));
        state.background_actions(self.setup.keys, actions);
        for (index, node) in state.nodes.iter().enumerate() {
            actions.extend(node.recovery.is_pending().then_some(Action::Reconcile(index)));
            actions.extend((state.may_restart && state.is_forced()).then_some(Action::Restart(index)));
        }
        let is_auditing = self.has(Operation::Lock) && state.is_reconciled && !state.is_audited;
        actions.extend(is_auditing.then_some(Action::Audit));
        actions.extend((state.forces > 0).then_some(Action::Fail));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        self.select_rules();
        self.step(last, action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![Property::always(PROPERTY, |world: &RecoveryWorld, state: &State| {
            world.select_rules();
            state.violation().is_none()
        })];
        let witnesses = self.witnesses().into_iter();
        properties.extend(witnesses.map(|(name, is_reached)| Property::sometimes(name, is_reached)));
        properties
    }
}

/// Searches a world.
pub(crate) fn search(world: &RecoveryWorld, strategy: Search) -> Report<Trail<Action>> {
    if let Search::Biased { seed, walks } = strategy {
        return walk::search(world, seed, walks);
    }
    trail::search(world, strategy)
}
