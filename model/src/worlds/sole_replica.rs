//! One version whose replicas have lost its inline body or its head, while it is settled and discarded.
//!
//! A replica stores what it accepts, as released versions do, so a value without its body replaces an intact copy.
//!
//! The *head* is the row without its inline body. To *settle* a row is to have its newest value accepted under a new
//! ballot. The *ceiling* is an upper bound on the ballots that a replica has promised. See `docs/design/register.md`.

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::Flaw;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{Accepted, Attempt, Cell, Content, OpId, Request, Settle, Step};
use trellis_spec::replica::{Operation, Reply};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::{self, KeyRows, RowId, Version, VersionId};

use super::key_store::{KeyStore, commit};
use super::rules::{MutantRules, select_rules};
use super::versions::ALREADY_VERSIONED;
use crate::operations::value::{Body, OpIndex, RowValue};
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};

/// The times of the version, of the ceiling, of the discarding tombstone and of the attempt to settle.
const WRITE_TIME: u64 = 1;
const CEILING_TIME: u64 = 2;
const DISCARD_TIME: u64 = 4;
const SETTLE_TIME: u64 = 5;
const VERSION: VersionId = VersionId::Stamped(Stamp::new(WRITE_TIME, 1));

type Value = Version<RowValue>;

/// A world, defined by the initial state of each replica.
#[derive(Clone, Debug)]
pub struct SoleReplicaWorld {
    replicas: Vec<Option<Cell<Value>>>,
    missing_guard: Option<Flaw>,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// `None` is a lost head.
    replicas: Vec<Option<Cell<Value>>>,
    settle: Settle<Value, MutantRules>,
    /// The current round and its request; `None` once the attempt has ended.
    request: Option<(u32, Request<Value>)>,
    is_settled: bool,
}

/// One step. The number identifies a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The replica serves the current request of the attempt to settle.
    Settle(usize),
    /// The replica serves a request to discard the version.
    Discard(usize),
}

fn accepted(time: u64, content: Content<Value>) -> Accepted<Value> {
    Accepted { ballot: Stamp::new(time, 1), op: OpId([time as u8; 16]), base: None, content }
}

fn is_intact(replica: &Option<Cell<Value>>) -> bool {
    let value = replica.as_ref().and_then(|cell| cell.accepted.as_ref());
    value.is_some_and(|value| value.content.live().is_some() && value.content.is_whole())
}

impl SoleReplicaWorld {
    /// Each letter is a replica that is intact (`I`), has lost the body (`B`) or the head (`H`), or missed the write
    /// (`-`).
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let cell_with = |body| Cell {
            promised: Stamp::new(WRITE_TIME, 1),
            accepted: Some(accepted(
                WRITE_TIME,
                Content::Value(Version {
                    id: VERSION,
                    stamp: Stamp::new(WRITE_TIME, 1),
                    ..Version::legacy(RowValue::Object(OpIndex(0), body))
                }),
            )),
        };
        let replica = |letter| match letter {
            'I' => Some(cell_with(Body::Here)),
            'B' => Some(cell_with(Body::Detached)),
            'H' => None,
            _ => Some(Cell::default()),
        };
        let replicas = script.chars().map(replica).collect();
        SoleReplicaWorld { replicas, missing_guard }
    }

    /// Serves a request for the version's row. Returns `None` if the replica sends no reply because its row is corrupt.
    fn serve(
        &self,
        replica: &mut Option<Cell<Value>>,
        operation: Operation<'_, Value, RowValue>,
    ) -> Option<Reply<Value, RowValue>> {
        let mut rows = KeyRows::default();
        let row = RowId::Version(VERSION);
        rows.versions.extend(replica.clone().map(|cell| (VERSION, cell)));
        let mut store = KeyStore {
            gate: ALREADY_VERSIONED,
            lost_head: replica.is_none().then_some((row, Stamp::new(CEILING_TIME, 0))),
            is_sole_replica: self.replicas.len() == 1,
            ..KeyStore::new(&rows, row)
        };
        let served = store.serve_unfenced(operation).ok()?;
        if let Some(transaction) = &served.transaction {
            commit(&mut rows, row, transaction);
            *replica = rows.versions.remove(&VERSION);
        }
        Some(served.reply)
    }

    fn settle(&self, state: &mut State, index: usize) -> Option<()> {
        let (round, request) = state.request.clone()?;
        let Reply::Row(reply, _) = self.serve(&mut state.replicas[index], Operation::Row(&request))? else {
            unreachable!("the request is for a single row");
        };
        match state.settle.on_reply(round, NodeId(index as _), reply) {
            Step::Wait => {}
            Step::Ask(round_request) => state.request = Some((round_request.round, round_request.request)),
            Step::Again { .. } => state.request = None,
            Step::Done(_) => (state.request, state.is_settled) = (None, true),
        }
        Some(())
    }
}

impl Model for SoleReplicaWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let nodes = (0..self.replicas.len()).map(|index| NodeId(index as _)).collect();
        let mut settle = Settle::new(ReplicaSets::new(vec![nodes]), 0);
        let Step::Ask(round_request) = settle.start(Stamp::new(SETTLE_TIME, 1)) else {
            unreachable!("an attempt starts with a request");
        };
        vec![State {
            replicas: self.replicas.clone(),
            settle,
            request: Some((round_request.round, round_request.request)),
            is_settled: false,
        }]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        actions.extend((0..self.replicas.len()).flat_map(|index| [Action::Settle(index), Action::Discard(index)]));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = last.clone();
        match action {
            Action::Settle(index) => self.settle(&mut next, index)?,
            Action::Discard(index) => {
                let request = version::Request::Row(
                    RowId::Version(VERSION),
                    Request::Write(accepted(DISCARD_TIME, Content::Tombstone)),
                );
                self.serve(&mut next.replicas[index], Operation::Key(ALREADY_VERSIONED, &request))?;
            }
        }
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("an intact replica stays intact", |world: &Self, state: &State| {
                let mut replicas = world.replicas.iter().zip(&state.replicas);
                replicas.all(|(before, now)| !is_intact(before) || is_intact(now))
            }),
            Property::sometimes("consensus on the row succeeds", |_, state: &State| state.is_settled),
        ]
    }
}

const SETTLER: Party = Party::Client(0);
const DISCARDER: Party = Party::Client(1);

fn describe_value(value: &Accepted<Value>) -> String {
    let content = match (value.content.live(), value.content.is_whole()) {
        (None, _) => "tombstone",
        (Some(_), true) => "intact version",
        (Some(_), false) => "version without its body",
    };
    format!("{content} at {}", value.ballot.time)
}

impl Narrated for SoleReplicaWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let coordinators = [
            Lifeline::new(SETTLER, "settling node").with_facts(state.is_settled.then_some("the row is settled")),
            Lifeline::new(DISCARDER, "discarding node"),
        ];
        let replica = |(index, cell): (usize, &Option<Cell<Value>>)| {
            let facts = match cell {
                None => vec!["the head is lost".to_owned()],
                Some(cell) => vec![
                    cell.accepted.as_ref().map_or("no row".to_owned(), describe_value),
                    format!("promised {}", cell.promised.time),
                ],
            };
            Lifeline::node(index, "replica").with_facts(facts)
        };
        let replicas = state.replicas.iter().enumerate().map(replica);
        coordinators.into_iter().chain(replicas).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        vec![match (action, &last.request) {
            (Action::Discard(index), _) => DISCARDER.sends(Party::node(index), "discard the version"),
            (Action::Settle(_), None) => SETTLER.note("has finished"),
            (Action::Settle(index), Some((_, request))) => {
                let text = match request {
                    Request::Read(_) => "read".to_owned(),
                    Request::Prepare { ballot, .. } => format!("prepare at {}", ballot.time),
                    Request::Write(new) | Request::WriteBack(new) | Request::Accept(new) => {
                        format!("accept {}", describe_value(new))
                    }
                };
                SETTLER.sends(Party::node(index), text)
            }
        }]
    }
}
