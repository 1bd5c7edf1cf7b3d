//! A read of one row on three replicas, concurrent with writers that never stop. A read that writers have preempted
//! *holds* its key: replicas then delay new ballots for that key.
//!
//! Before each round of the read, a writer may send a new ballot to one replica or to all. The replicas then respond in
//! any order, and the last one receives the request only if the round is still undecided. Holds do not expire, and a
//! delayed request waits until the read has finished. See [`trellis_spec::hold`].

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::Flaw;
use trellis_spec::hold::{self, Admission, Arrival, Escalation, HoldId, Holds, Retry};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{
    Accepted, Attempt, Cell, Content, Fetch, Purpose, Read, ReadOutcome, Reply, Request, Step,
};
use trellis_spec::stamp::Stamp;

use super::rules::{MutantRules, select_rules};
use super::versions::script::Object;
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};

const REPLICAS: usize = 3;
/// The most rounds that the read may need: a read and a write-back, the same two while it holds the key, and then a
/// Paxos prepare and accept.
const ROUNDS_MAX: u64 = 6;
const KEY: &[u8] = b"key";
const READER: HoldId = HoldId(Stamp::new(1, 0));
const YOUNGER_HOLDER: HoldId = HoldId(Stamp::new(2, 0));

/// The kinds of writer, and the guard that is missing, if any.
#[derive(Clone, Debug)]
pub struct HoldWorld {
    writers: Vec<char>,
    missing_guard: Option<Flaw>,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    replicas: [Replica; REPLICAS],
    read: Read<Object, MutantRules>,
    escalation: Escalation,
    /// The read's next request, with its own number for that round. `None` once the read has finished.
    request: Option<(u32, Request<Object>)>,
    /// The number of rounds that have been completed.
    rounds: u64,
    /// Whether a writer has acted since the last round.
    has_interference: bool,
    /// Whether a writer's delayed request would also have to wait for a hold that was placed after the request arrived.
    starves_writer: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Replica {
    cell: Cell<Object>,
    holds: Holds,
}

/// One step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The writer with this letter sends a new ballot to this replica, or else to all.
    Interfere(char, Option<usize>),
    /// The read completes a round, in which this replica is the last to respond.
    Round(usize),
}

impl HoldWorld {
    /// `W` writes unconditionally, `P` prepares a conditional write, and `H` does so while it holds the key.
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let writers = script.chars().collect();
        HoldWorld { writers, missing_guard }
    }
}

impl Replica {
    /// Serves a request, or returns why it was not admitted.
    fn serve(&mut self, request: &Request<Object>, holder: Option<HoldId>) -> Result<Reply<Object>, Admission> {
        if let Some(id) = holder {
            self.holds.place(KEY, id, u64::MAX);
        }
        let admission = self.holds.admit::<MutantRules>(KEY, holder, Arrival::Plain);
        if hold::new_ballot(request).is_some() && admission != Admission::Serve {
            return Err(admission);
        }
        let served = self.cell.serve::<MutantRules>(Stamp::ZERO, request);
        if let Some(cell) = served.changed {
            self.cell = cell;
        }
        Ok(served.reply)
    }
}

fn new_read() -> Read<Object, MutantRules> {
    let replicas = (0..REPLICAS as u64).map(NodeId).collect();
    Read::new(ReplicaSets::new(vec![replicas]), Fetch::Full)
}

impl State {
    fn interfere(&mut self, writer: char, target: Option<usize>) {
        let ballot = Stamp::new(10 * (self.rounds + 1), 1);
        let request = match writer {
            'W' => Request::Write(Accepted::anonymous(ballot, Content::Value(Object(0)))),
            _ => Request::Prepare { ballot, purpose: Purpose::Propose },
        };
        for index in (0..REPLICAS).filter(|index| target.is_none_or(|target| target == *index)) {
            let replica = &mut self.replicas[index];
            if let Err(Admission::Delay(ticket)) = replica.serve(&request, (writer == 'H').then_some(YOUNGER_HOLDER)) {
                let mut later = replica.holds.clone();
                later.place(KEY, HoldId(ballot), u64::MAX);
                [READER, YOUNGER_HOLDER].into_iter().for_each(|id| later.release(id));
                self.starves_writer |= later.blocked_until::<MutantRules>(KEY, ticket).is_some();
            }
        }
        self.has_interference = true;
    }

    fn run_round(&mut self, last: usize) -> Option<()> {
        let (round, request) = self.request.take()?;
        let holder = self.escalation.is_holding().then_some(READER);
        (self.rounds, self.has_interference) = (self.rounds + 1, false);
        for index in (1..=REPLICAS).map(|offset| (last + offset) % REPLICAS) {
            let reply = self.replicas[index].serve(&request, holder).ok()?;
            let step = self.read.on_reply(round, NodeId(index as u64), reply);
            if step != Step::Wait {
                self.follow(step);
                break;
            }
        }
        Some(())
    }

    fn follow(&mut self, step: Step<Object, ReadOutcome<Object>>) {
        match step {
            Step::Ask(broadcast) => {
                self.escalation.on_request(broadcast.audience, &broadcast.request);
                self.request = Some((broadcast.round, broadcast.request));
            }
            Step::Again { above } => {
                let step = match self.escalation.on_rejection() {
                    Retry::Settle => self.read.again(Stamp::new(above.time + 1, 0)),
                    Retry::Reread => {
                        self.read = new_read();
                        self.read.start(Stamp::ZERO)
                    }
                };
                self.follow(step);
            }
            Step::Wait | Step::Done(_) => {}
        }
    }
}

impl Model for HoldWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        select_rules(self.missing_guard);
        let mut state = State {
            replicas: Default::default(),
            read: new_read(),
            escalation: Escalation::default(),
            request: None,
            rounds: 0,
            has_interference: false,
            starves_writer: false,
        };
        let step = state.read.start(Stamp::ZERO);
        state.follow(step);
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.request.is_none() || state.rounds >= ROUNDS_MAX {
            return;
        }
        actions.extend((0..REPLICAS).map(Action::Round));
        for writer in self.writers.iter().filter(|_| !state.has_interference) {
            let targets = (0..REPLICAS).map(Some).chain([None]);
            actions.extend(targets.map(|target| Action::Interfere(*writer, target)));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = last.clone();
        match action {
            Action::Interfere(writer, target) => next.interfere(writer, target),
            Action::Round(last) => next.run_round(last)?,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("the read finishes within six rounds", |_, state: &State| {
                state.rounds < ROUNDS_MAX || state.request.is_none()
            }),
            Property::always("a write waits only for earlier holds", |_, state: &State| !state.starves_writer),
            Property::sometimes("the read finishes while it holds the key", |_, state: &State| {
                state.request.is_none() && state.escalation.is_holding()
            }),
        ]
    }
}

impl Narrated for HoldWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let replica = |(index, Replica { cell, holds }): (usize, &Replica)| {
            Lifeline::node(index, "replica")
                .with_facts([format!("value at {}", cell.ballot().time), format!("promise at {}", cell.promised.time)])
                .with_facts((!holds.is_empty()).then_some("the key is held"))
        };
        let reader = Lifeline::new(Party::client(0), "reader")
            .with_facts([format!("{} rounds", state.rounds)])
            .with_facts(state.request.is_none().then_some("has finished"));
        let writer = Lifeline::new(Party::client(1), "writers")
            .with_facts(state.starves_writer.then_some("would wait for a later hold"));
        let replicas = state.replicas.iter().enumerate().map(replica);
        [reader, writer].into_iter().chain(replicas).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        match action {
            Action::Interfere(writer, target) => {
                let request = match writer {
                    'W' => "write",
                    'P' => "prepare",
                    _ => "prepare, and hold the key",
                };
                let targets = (0..REPLICAS).filter(|index| target.is_none_or(|target| target == *index));
                targets.map(|index| Party::client(1).sends(Party::node(index), request)).collect()
            }
            Action::Round(slowest) => {
                let request = match last.request {
                    Some((_, Request::WriteBack(_))) => "write back",
                    Some((_, Request::Prepare { .. })) => "prepare",
                    Some((_, Request::Accept(_) | Request::Write(_))) => "accept",
                    Some((_, Request::Read(_))) | None => "read",
                };
                let send = |offset| Party::client(0).sends(Party::node((slowest + offset) % REPLICAS), request);
                (1..=REPLICAS).map(send).collect()
            }
        }
    }
}
