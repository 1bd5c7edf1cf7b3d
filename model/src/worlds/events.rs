//! Changes of one row through several nodes, each of which delivers the events for the changes that it coordinated.
//!
//! The row is reduced to what claims C1 and C3 guarantee: a write whose stamp is not above the row's is retried with a
//! new stamp.
//!
//! A [`DeliveryBarrier`] holds an event back until no node has a pending event for an earlier change. A *stamp* is the
//! version number of a change.

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::events::{DeliveryBarrier, OrderQuery, PendingChange, serve_query};
use trellis_spec::flaw::Flaw;
use trellis_spec::quorum::NodeId;
use trellis_spec::stamp::Stamp;

use super::rules::{MutantRules, select_rules};
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};

/// The changes, and the node that coordinates each.
#[derive(Clone, Debug)]
pub struct EventWorld {
    coordinators: Vec<NodeId>,
    missing_guard: Option<Flaw>,
}

/// The progress of a change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Stage {
    NotStarted,
    /// Its node has recorded it under this sequence number.
    Recorded(u64),
    /// It has a stamp, and is in flight to the row.
    Proposed(u64, Stamp),
    /// The row has accepted it, but its node has not received the reply.
    Accepted(u64, Stamp),
    Waiting(Stamp, DeliveryBarrier),
    Delivered,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    changes: Vec<Stage>,
    /// The last sequence number of each node.
    sequence_numbers: Vec<u64>,
    last_stamp_time: u64,
    row: Stamp,
    delivered: Vec<Stamp>,
}

/// One step. The number identifies a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The change advances to its next stage.
    MovesOn(usize),
    /// The change's coordinator queries a node for earlier events, and receives the reply.
    Receives(usize, NodeId, OrderQuery),
}

impl EventWorld {
    /// Each letter is a change through that node: `ABA` is three changes, the second through a different node.
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let node = |name: u8| NodeId(u64::from(name - b'A'));
        EventWorld { coordinators: script.bytes().map(node).collect(), missing_guard }
    }

    fn nodes(&self) -> impl Iterator<Item = NodeId> {
        let last = self.coordinators.iter().map(|node| node.0).max().unwrap_or(0);
        (0..=last).map(NodeId)
    }

    fn pending_changes(&self, state: &State, node_id: NodeId) -> Vec<PendingChange> {
        let coordinated = self.coordinators.iter().zip(&state.changes).filter(|(node, _)| **node == node_id);
        let pending = coordinated.filter_map(|(_, stage)| match stage {
            Stage::NotStarted | Stage::Delivered => None,
            Stage::Recorded(number) | Stage::Proposed(number, _) | Stage::Accepted(number, _) => {
                Some(PendingChange::Unsettled(*number))
            }
            Stage::Waiting(stamp, _) => Some(PendingChange::Made(*stamp)),
        });
        pending.collect()
    }

    fn advance(&self, state: &State, change: usize) -> State {
        let mut next = state.clone();
        let coordinator = self.coordinators[change];
        next.changes[change] = match &state.changes[change] {
            Stage::NotStarted => {
                let last = &mut next.sequence_numbers[coordinator.0 as usize];
                *last += 1;
                Stage::Recorded(*last)
            }
            Stage::Recorded(number) => {
                next.last_stamp_time += 1;
                Stage::Proposed(*number, Stamp::new(next.last_stamp_time, coordinator.0))
            }
            Stage::Proposed(number, stamp) if *stamp > state.row => {
                next.row = *stamp;
                Stage::Accepted(*number, *stamp)
            }
            Stage::Proposed(number, _) => Stage::Recorded(*number),
            Stage::Accepted(_, stamp) => {
                Stage::Waiting(*stamp, DeliveryBarrier::new::<MutantRules>(*stamp, coordinator, self.nodes()))
            }
            Stage::Waiting(stamp, _) => {
                next.delivered.push(*stamp);
                Stage::Delivered
            }
            Stage::Delivered => Stage::Delivered,
        };
        next
    }
}

impl Model for EventWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            changes: vec![Stage::NotStarted; self.coordinators.len()],
            sequence_numbers: vec![0; self.nodes().count()],
            last_stamp_time: 0,
            row: Stamp::ZERO,
            delivered: Vec::new(),
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (change, stage) in state.changes.iter().enumerate() {
            match stage {
                Stage::Delivered => {}
                Stage::Waiting(_, barrier) if !barrier.is_clear() => {
                    actions.extend(barrier.queries().map(|(node, query)| Action::Receives(change, node, query)));
                }
                Stage::Waiting(..)
                | Stage::NotStarted
                | Stage::Recorded(_)
                | Stage::Proposed(..)
                | Stage::Accepted(..) => {
                    actions.push(Action::MovesOn(change));
                }
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let next = match action {
            Action::MovesOn(change) => self.advance(last, change),
            Action::Receives(change, node, query) => {
                let mut next = last.clone();
                let reply = serve_query::<MutantRules>(
                    query,
                    last.sequence_numbers[node.0 as usize],
                    self.pending_changes(last, node),
                );
                if let Stage::Waiting(_, barrier) = &mut next.changes[change] {
                    barrier.on_reply(node, reply);
                }
                next
            }
        };
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("events are delivered in the order of their changes", |_, state: &State| {
                state.delivered.is_sorted()
            }),
            Property::always("a pending event is eventually delivered", |world: &EventWorld, state: &State| {
                let is_finished = world.next_steps(state).is_empty();
                !is_finished || state.changes.iter().all(|stage| *stage == Stage::Delivered)
            }),
            Property::sometimes("all events are delivered", |_, state: &State| {
                state.changes.iter().all(|stage| *stage == Stage::Delivered)
            }),
        ]
    }
}

const ROW: Party = Party::Node('R');
const LISTENER: Party = Party::Node('L');

impl Narrated for EventWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let change = |(change, stage): (usize, &Stage)| {
            let progress = match stage {
                Stage::NotStarted => "has not started".to_owned(),
                Stage::Recorded(number) => format!("is recorded as number {number}"),
                Stage::Proposed(_, stamp) => format!("has stamp {}", stamp.time),
                Stage::Accepted(..) => "is accepted".to_owned(),
                Stage::Waiting(_, barrier) if barrier.is_clear() => "can be delivered".to_owned(),
                Stage::Waiting(..) => "waits for earlier events".to_owned(),
                Stage::Delivered => "is delivered".to_owned(),
            };
            Lifeline::node(self.coordinators[change].0 as usize, "node").with_facts([format!("#{change} {progress}")])
        };
        let nodes = self.nodes().map(|node| Lifeline::node(node.0 as usize, "node"));
        let delivered = state.delivered.iter().map(|stamp| format!("stamp {}", stamp.time));
        let others = [
            Lifeline::new(ROW, "row").with_facts([format!("stamp {}", state.row.time)]),
            Lifeline::new(LISTENER, "webhook").with_facts(delivered),
        ];
        let changes = state.changes.iter().enumerate().map(change);
        nodes.chain(changes).chain(others).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        let (Action::MovesOn(change) | Action::Receives(change, ..)) = action;
        let coordinator = Party::node(self.coordinators[change].0 as usize);
        if let Action::Receives(_, node, _) = action {
            let peer = Party::node(node.0 as usize);
            let pending = self.pending_changes(last, node).len();
            return vec![
                coordinator.sends(peer, format!("#{change} query earlier events")),
                peer.replies(coordinator, format!("{pending} pending"), true),
            ];
        }
        vec![match &last.changes[change] {
            Stage::NotStarted => coordinator.note(format!("#{change} starts")),
            Stage::Recorded(_) => coordinator.note(format!("#{change} obtains a stamp")),
            Stage::Proposed(_, stamp) => coordinator.sends(ROW, format!("#{change} write with stamp {}", stamp.time)),
            Stage::Accepted(..) => ROW.replies(coordinator, format!("#{change} accepted"), true),
            Stage::Waiting(..) | Stage::Delivered => coordinator.sends(LISTENER, format!("event of #{change}")),
        }]
    }
}
