//! Concurrent changes of one object's tags and ACL, whose compare-and-swaps can have unknown outcomes.
//!
//! The row is a register, which claims C5 and V1 justify, and each step accesses it once. The proposal of a
//! compare-and-swap with an unknown outcome stays on a minority. It can take effect at any later time, until the row is
//! written or settled. Reads do not prevent that. The request then determines its fate, or fails at its deadline.
//!
//! `|` separates clients, and `;` the requests of one client. In a script that starts with `V:`, the object is a null
//! version. A change then applies to whatever the row holds, and is not conditional on the value that it has read.
//!
//! | Letter | Request |
//! |---|---|
//! | `G` | Get the tags and the ACL. |
//! | `T`, `X` | Set the tags to one of two values. |
//! | `U` | Remove the tags, which restores the initial state. |
//! | `A` | Set the ACL. |
//! | `P` | Replace the object with one that has neither. |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::Flaw;
use trellis_spec::register::OpId;
use trellis_spec::row::attribute::{AttributeChange, Fate, settles_version};
use trellis_spec::row::{Body, Object, VersionId};

use super::rules::{MutantRules, select_rules};
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};

/// The headers of the tags and of the ACL.
const HEADERS: [&str; 2] = ["tags", "acl"];
/// The number of unknown outcomes in one request.
const UNKNOWN_MAX: u8 = 2;
const ROW: Party = Party::Node('R');

/// The values of the [`HEADERS`].
type Values = [Option<char>; 2];

/// The requests of all clients.
#[derive(Clone, Debug)]
pub struct AttributeWorld {
    requests: Vec<Request>,
    is_versioned: bool,
    missing_guard: Option<Flaw>,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    client: usize,
    kind: Kind,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Get,
    /// Sets or removes the header with this index.
    Change(usize, Option<char>),
    Put,
}

/// One step of the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// A request takes its next step.
    Step(usize),
    /// The compare-and-swap of a request reaches only a minority, and has an unknown outcome. It builds on the proposal
    /// at this position, if any, which it has found on a minority.
    Interrupt(usize, Option<usize>),
    /// A request reaches its deadline, and fails with an unknown outcome.
    Abandon(usize),
    /// The proposal at this position reaches a majority.
    Spread(usize),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Start,
    /// The request has read this object, and is about to change it.
    Swap(Object),
    /// The request had read this object, and must determine its fate.
    Decide(Object),
    /// The request has succeeded. A `Get` has these values.
    Returned(Option<Values>),
    /// The request has failed. It may take effect once, at any time, or never.
    Abandoned,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    object: Object,
    /// The proposals that a minority holds, in the order of their ballots.
    proposals: Vec<Object>,
    phases: Vec<Phase>,
    unknown_outcomes: Vec<u8>,
    /// For each request, a bit set of the requests that had succeeded before it started.
    predecessors: Vec<u8>,
}

impl State {
    fn has_succeeded(&self, request: usize) -> bool {
        matches!(self.phases[request], Phase::Returned(_))
    }

    fn has_returned(&self, request: usize) -> bool {
        self.has_succeeded(request) || self.phases[request] == Phase::Abandoned
    }

    fn is_finished(&self) -> bool {
        (0..self.phases.len()).all(|request| self.has_returned(request))
    }

    /// Stores a value under a ballot above those of all proposals.
    fn write(&mut self, object: Object) {
        self.object = object;
        self.proposals.clear();
    }
}

fn new_object(id: u8) -> Object {
    Object {
        version: VersionId([id; 16]),
        modified_ms: 0,
        size: 0,
        etag: String::new(),
        headers: BTreeMap::new(),
        body: Body::Blocks(Vec::new()),
    }
}

fn values_of(object: &Object) -> Values {
    HEADERS.map(|name| object.headers.get(name)?.chars().next())
}

impl AttributeWorld {
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let mut requests = Vec::new();
        for (client, letters) in script.trim_start_matches("V:").split('|').enumerate() {
            for letter in letters.split(';') {
                let kind = match letter {
                    "G" => Kind::Get,
                    "T" | "X" => Kind::Change(0, letter.chars().next()),
                    "U" => Kind::Change(0, None),
                    "A" => Kind::Change(1, Some('A')),
                    "P" => Kind::Put,
                    _ => unreachable!("unknown request {letter:?} in {script}"),
                };
                requests.push(Request { client, kind });
            }
        }
        AttributeWorld { requests, is_versioned: script.starts_with("V:"), missing_guard }
    }

    /// Runs the next step of a request, and returns its new phase.
    fn step(&self, state: &mut State, request: usize, action: Action) -> Option<Phase> {
        let id = request as u8 + 1;
        let change = match self.requests[request].kind {
            Kind::Get => return Some(Phase::Returned(Some(values_of(&state.object)))),
            Kind::Put => {
                state.write(new_object(id));
                return Some(Phase::Returned(None));
            }
            Kind::Change(header, value) => {
                let values = BTreeMap::from([(HEADERS[header].to_owned(), value.map(String::from))]);
                AttributeChange::new(values, OpId([id; 16]))
            }
        };
        Some(match state.phases[request].clone() {
            Phase::Start => Phase::Swap(state.object.clone()),
            // The marks make every value unique, like the operation ID on which the node's condition is.
            Phase::Swap(before) if !self.is_versioned && before != state.object => Phase::Decide(before),
            Phase::Swap(before) if let Action::Interrupt(_, position) = action => {
                let base = position.map_or(&state.object, |position| &state.proposals[position]);
                let proposal = change.apply(base.clone());
                state.proposals.push(proposal);
                state.unknown_outcomes[request] += 1;
                Phase::Decide(before)
            }
            Phase::Swap(_) => {
                state.write(change.apply(state.object.clone()));
                Phase::Returned(None)
            }
            Phase::Decide(_) if action == Action::Abandon(request) => Phase::Abandoned,
            Phase::Decide(before) => {
                if self.is_versioned && settles_version::<MutantRules>() {
                    state.proposals.clear();
                }
                match change.fate::<MutantRules>(&before, Some(&state.object)) {
                    Fate::Applied | Fate::Superseded => Phase::Returned(None),
                    Fate::Void => Phase::Swap(state.object.clone()),
                }
            }
            Phase::Returned(_) | Phase::Abandoned => return None,
        })
    }

    /// Whether the requests that are not in `done` have a sequential order that explains their responses and the final
    /// values, and in which each takes effect once, or not at all if it has failed.
    fn has_order(&self, state: &State, done: u8, values: Values) -> bool {
        if done.count_ones() as usize == self.requests.len() {
            return values == values_of(&state.object);
        }
        let is_next = |request: &usize| done & (1 << request) == 0 && state.predecessors[*request] & !done == 0;
        (0..self.requests.len()).filter(is_next).any(|request| {
            let mut next = values;
            match self.requests[request].kind {
                Kind::Get if state.phases[request] != Phase::Returned(Some(values)) => return false,
                Kind::Get => {}
                Kind::Change(header, value) => next[header] = value,
                Kind::Put => next = Values::default(),
            }
            let done = done | (1 << request);
            let may_be_void = state.phases[request] == Phase::Abandoned;
            self.has_order(state, done, next) || (may_be_void && self.has_order(state, done, values))
        })
    }
}

impl Model for AttributeWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let count = self.requests.len();
        vec![State {
            object: new_object(0),
            proposals: Vec::new(),
            phases: vec![Phase::Start; count],
            unknown_outcomes: vec![0; count],
            predecessors: vec![0; count],
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (index, request) in self.requests.iter().enumerate() {
            let follows = index > 0 && self.requests[index - 1].client == request.client;
            if state.has_returned(index) || (follows && !state.has_returned(index - 1)) {
                continue;
            }
            actions.push(Action::Step(index));
            if matches!(state.phases[index], Phase::Swap(_)) && state.unknown_outcomes[index] < UNKNOWN_MAX {
                actions.push(Action::Interrupt(index, None));
                // Without versioning, the condition holds only for a value that a read has returned.
                if self.is_versioned {
                    actions.extend((0..state.proposals.len()).map(|position| Action::Interrupt(index, Some(position))));
                }
            }
            if matches!(state.phases[index], Phase::Decide(_)) && state.unknown_outcomes[index] > 0 {
                actions.push(Action::Abandon(index));
            }
        }
        actions.extend((0..state.proposals.len()).map(Action::Spread));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = last.clone();
        let request = match action {
            Action::Step(request) | Action::Interrupt(request, _) | Action::Abandon(request) => request,
            Action::Spread(position) => {
                next.write(last.proposals.get(position)?.clone());
                return Some(next);
            }
        };
        if last.phases[request] == Phase::Start {
            let succeeded = (0..self.requests.len()).filter(|other| last.has_succeeded(*other));
            next.predecessors[request] = succeeded.fold(0, |all, other| all | (1 << other));
        }
        next.phases[request] = self.step(&mut next, request, action)?;
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("the requests have a legal order", |world: &Self, state: &State| {
                !state.is_finished() || world.has_order(state, 0, Values::default())
            }),
            Property::sometimes("a change succeeds after two unknown outcomes", |_, state: &State| {
                let is_repeated = |request: &usize| state.unknown_outcomes[*request] == UNKNOWN_MAX;
                let mut repeated = (0..state.phases.len()).filter(is_repeated);
                state.is_finished() && repeated.any(|request| state.has_succeeded(request))
            }),
            Property::sometimes("a proposal outlasts its request", |_, state: &State| {
                state.is_finished() && !state.proposals.is_empty()
            }),
        ]
    }
}

fn describe(values: Values) -> String {
    let [tags, acl] = values.map(|value| value.map_or_else(|| "none".to_owned(), String::from));
    format!("tags {tags}, ACL {acl}")
}

impl Narrated for AttributeWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let client = |(index, request): (usize, &Request)| {
            let name = match request.kind {
                Kind::Get => "get".to_owned(),
                Kind::Change(header, Some(value)) => format!("set {} {value}", HEADERS[header]),
                Kind::Change(header, None) => format!("remove {}", HEADERS[header]),
                Kind::Put => "put".to_owned(),
            };
            let result = match state.phases[index] {
                Phase::Returned(Some(values)) => Some(format!("#{index} returns {}", describe(values))),
                Phase::Returned(None) => Some(format!("#{index} succeeds")),
                Phase::Abandoned => Some(format!("#{index} has an unknown outcome")),
                Phase::Start | Phase::Swap(_) | Phase::Decide(_) => None,
            };
            Lifeline::client(request.client, format!("#{index} {name}")).with_facts(result)
        };
        let proposal = |object| format!("a minority has {}", describe(values_of(object)));
        let row = Lifeline::new(ROW, "row")
            .with_facts([describe(values_of(&state.object))])
            .with_facts(state.proposals.iter().map(proposal));
        self.requests.iter().enumerate().map(client).chain([row]).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        let (Action::Step(request) | Action::Interrupt(request, _) | Action::Abandon(request)) = action else {
            return vec![ROW.note("a proposal reaches a majority")];
        };
        let Request { client, kind } = self.requests[request];
        if action == Action::Abandon(request) {
            return vec![Party::client(client).note(format!("#{request} reaches its deadline"))];
        }
        let text = match (&last.phases[request], kind) {
            (_, Kind::Put) => "put",
            (Phase::Swap(_), _) if action != Action::Step(request) => "compare and swap, with an unknown outcome",
            (Phase::Swap(_), _) => "compare and swap",
            (Phase::Decide(_), _) => "determine the fate of the change",
            (Phase::Start | Phase::Returned(_) | Phase::Abandoned, _) => "read",
        };
        vec![Party::client(client).sends(ROW, format!("#{request} {text}"))]
    }
}
