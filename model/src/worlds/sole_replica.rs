//! One version whose replicas have lost its inline body or its head, while it is settled and discarded.
//!
//! A replica stores what it accepts, as released versions do, so a value without its body replaces an intact copy.
//!
//! The *head* is the row without its inline body. To *settle* a row is to have its newest value accepted under a new
//! ballot. The *ceiling* is an upper bound on the ballots that a replica has promised. See `docs/design/register.md`.

use stateright::{Model, Path, Property};

use trellis_spec::flaw::Flaw;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::corrupt::{abstains, discards_version, promises_without_body, substitute};
use trellis_spec::register::{Accepted, Attempt, Cell, Content, OpId, Reply, Request, Settle, Step};
use trellis_spec::stamp::Stamp;

use super::rules::{MutantRules, select_rules};
use crate::operations::value::{Body, OpIndex, RowValue};
use crate::search::check::{Report, Search, explore};

/// The times of the version, of the ceiling, of the discarding tombstone and of the attempt to settle.
const WRITE_TIME: u64 = 1;
const CEILING_TIME: u64 = 2;
const DISCARD_TIME: u64 = 4;
const SETTLE_TIME: u64 = 5;

/// The replicas at the start.
#[derive(Clone, Debug)]
pub struct SoleReplicaWorld {
    replicas: Vec<Option<Cell<RowValue>>>,
    missing_guard: Option<Flaw>,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// `None` is a lost head.
    replicas: Vec<Option<Cell<RowValue>>>,
    settle: Settle<RowValue, MutantRules>,
    /// The current round and its request; `None` once the attempt has ended.
    request: Option<(u32, Request<RowValue>)>,
    is_settled: bool,
}

/// One step. The number identifies a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The replica serves the current request of the attempt to settle.
    Settle(usize),
    /// The replica serves a request to discard the version.
    Discard(usize),
}

fn accepted(time: u64, content: Content<RowValue>) -> Accepted<RowValue> {
    Accepted {
        ballot: Stamp::new(time, 1),
        op: OpId([time as u8; 16]),
        base: None,
        content,
    }
}

fn is_intact(replica: &Option<Cell<RowValue>>) -> bool {
    let value = replica.as_ref().and_then(|cell| cell.accepted.as_ref());
    value.is_some_and(|value| value.content.live().is_some() && value.content.is_whole())
}

fn apply(replica: &mut Option<Cell<RowValue>>, request: &Request<RowValue>) -> Reply<RowValue> {
    let cell = replica.clone();
    let cell = cell.unwrap_or_else(|| substitute::<RowValue, MutantRules>(Stamp::new(CEILING_TIME, 0)));
    let served = cell.serve::<MutantRules>(Stamp::ZERO, request);
    *replica = served.changed.or(replica.take());
    served.reply
}

impl SoleReplicaWorld {
    /// Each letter is a replica that is intact (`I`), has lost the body (`B`) or the head (`H`), or missed the write
    /// (`-`).
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let cell_with = |body| Cell {
            promised: Stamp::new(WRITE_TIME, 1),
            accepted: Some(accepted(WRITE_TIME, Content::Value(RowValue::Object(OpIndex(0), body)))),
        };
        let replica = |letter| match letter {
            'I' => Some(cell_with(Body::Here)),
            'B' => Some(cell_with(Body::Detached)),
            'H' => None,
            _ => Some(Cell::default()),
        };
        let replicas = script.chars().map(replica).collect();
        SoleReplicaWorld {
            replicas,
            missing_guard,
        }
    }

    fn settle(&self, state: &mut State, index: usize) -> Option<()> {
        let (round, request) = state.request.clone()?;
        let is_served = match &state.replicas[index] {
            Some(cell) if cell.accepted.as_ref().is_none_or(|value| value.content.is_whole()) => true,
            Some(_) if promises_without_body::<_, MutantRules>(&request, self.replicas.len() == 1) => true,
            Some(_) | None => !abstains::<_, MutantRules>(&request),
        };
        let reply = is_served.then(|| apply(&mut state.replicas[index], &request))?;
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
                let request = Request::Write(accepted(DISCARD_TIME, Content::Tombstone));
                if discards_version::<_, MutantRules>(
                    &request,
                    last.replicas[index].is_none(),
                    self.replicas.len() == 1,
                ) {
                    apply(&mut next.replicas[index], &request);
                }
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

/// Searches a world.
pub(crate) fn search(world: SoleReplicaWorld, strategy: Search) -> Report<String> {
    explore(world, strategy, |path: Path<State, Action>| {
        let steps = path.into_vec().into_iter().filter_map(|(_, action)| action);
        let steps: Vec<String> = steps.map(|action| format!("{action:?}")).collect();
        steps.join("\n")
    })
}
