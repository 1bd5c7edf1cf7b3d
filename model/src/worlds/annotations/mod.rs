//! Requests for one annotation, concurrent with changes of its version's lock.
//!
//! Both rows are atomic registers, which claims C5 and V1 justify, and each step accesses one of them. Any step can be
//! delayed indefinitely, which covers a write that takes effect after its request has failed. Every coordinator's clock
//! is ahead by the maximum skew, and shows the retention periods as expired. To *seal* an annotation is to relabel it
//! with the current revision of the lock, which makes earlier writers fail. See `docs/design/versioning.md`.
//!
//! `|` separates clients, and `;` the requests of one client. A script that starts with `A:` starts with an annotation.
//! The compare-and-swap of a request that ends in `?` has an unknown outcome, whether or not it takes effect.
//!
//! | Letter | Request |
//! |---|---|
//! | `G`, `P`, `D` | Get, put or delete the annotation. |
//! | `B` | Put it, bypassing governance mode. |
//! | `H`, `U` | Place or remove a legal hold. |
//! | `V`, `C` | Set a retention period in governance or compliance mode. |

mod fate;

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::Flaw;
use trellis_spec::register::{Accepted, Change, Content, Decision, OpId};
use trellis_spec::row::{Gate, Row, Swap};
use trellis_spec::stamp::Stamp;
use trellis_spec::version::annotation::{Fate, Protection, Verdict, guard, rereads_lock};
use trellis_spec::version::lock::{Bypass, Lock, LockChange, Mode, Retention};

use self::fate::Doubt;
use super::rules::{MutantRules, select_rules};
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};
use crate::workbench::show::words;

const NOW_MS: u64 = 10;
const RETAINED_UNTIL_MS: u64 = 12;
const SKEW_MS: u64 = 5;

/// A text is identified by the index of the request that put it.
type Text = usize;
const INITIAL_TEXT: Text = usize::MAX;

/// The requests of all clients.
#[derive(Clone, Debug)]
pub struct AnnotationWorld {
    requests: Vec<Request>,
    initial: Option<Text>,
    missing_guard: Option<Flaw>,
}

/// One request of the script.
#[derive(Clone, Copy, Debug)]
struct Request {
    kind: Kind,
    /// Whether its client sends it only after the previous request has returned.
    follows: bool,
    /// Whether its compare-and-swap has an unknown outcome.
    is_uncertain: bool,
}

/// The next step of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Action {
    request: usize,
    /// Whether another ballot has interfered. A compare-and-swap with an unknown outcome then has no effect, and a
    /// settled value has a recent base.
    is_preempted: bool,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Get,
    /// Puts this text, or deletes the annotation.
    Write(Option<Text>, Bypass),
    Lock(LockChange),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Response {
    Found(Option<Text>),
    Done,
    Denied,
    Unknown,
}

/// The next step of a request. The operation ID is that of the value that the request has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Start,
    Read(Protection),
    Check(Protection, OpId),
    Seal(Protection, OpId),
    Swap(Protection, Option<OpId>),
    Settle(Protection, Doubt),
    /// Another client has superseded the change, which succeeds if the version is still unlocked.
    Recheck(Protection),
    Returned(Response),
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    version: Protection,
    annotation: Option<(OpId, Text)>,
    phases: Vec<Phase>,
    /// For each request, a bit set of the requests that had returned before it started.
    predecessors: Vec<u8>,
}

impl State {
    fn response(&self, request: usize) -> Option<Response> {
        let Phase::Returned(response) = self.phases[request] else {
            return None;
        };
        Some(response)
    }

    /// Stores a text or a tombstone.
    fn write(&mut self, op: OpId, text: Option<Text>) {
        self.annotation = text.map(|text| (op, text));
        for phase in &mut self.phases {
            if let Phase::Settle(_, doubt) = phase {
                doubt.on_write(op);
            }
        }
    }

    /// Whether a compare-and-swap succeeds for a writer that found this value.
    fn admits(&self, current: Option<OpId>) -> bool {
        let stored = self.annotation.map(|(op, _)| Accepted {
            ballot: Stamp::ZERO,
            op,
            base: None,
            // The compare-and-swap checks only the operation ID, so the content is arbitrary.
            content: Content::Value(Row::Gate(Gate::Open)),
        });
        let guard = guard::<MutantRules>(current);
        let content = Content::Tombstone;
        Swap { guard, content }.decide(stored.as_ref()) != Decision::Refuse
    }
}

impl AnnotationWorld {
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let initial = script.starts_with("A:").then_some(INITIAL_TEXT);
        let retain = |mode| {
            let until_ms = RETAINED_UNTIL_MS;
            Kind::Lock(LockChange::Retention(Some(Retention { mode, until_ms }), Bypass::Governance))
        };
        let mut requests = Vec::new();
        for client in script.trim_start_matches("A:").split('|') {
            for (position, letter) in client.split(';').enumerate() {
                let kind = match letter.trim_end_matches('?') {
                    "G" => Kind::Get,
                    "P" => Kind::Write(Some(requests.len()), Bypass::None),
                    "B" => Kind::Write(Some(requests.len()), Bypass::Governance),
                    "D" => Kind::Write(None, Bypass::None),
                    "H" | "U" => Kind::Lock(LockChange::LegalHold(letter == "H")),
                    "V" => retain(Mode::Governance),
                    "C" => retain(Mode::Compliance),
                    _ => unreachable!("unknown request {letter:?} in {script}"),
                };
                requests.push(Request { kind, follows: position > 0, is_uncertain: letter.ends_with('?') });
            }
        }
        AnnotationWorld { requests, initial, missing_guard }
    }

    /// Runs the next step of a request, and returns its new phase.
    fn step(&self, state: &mut State, Action { request, is_preempted }: Action) -> Option<Phase> {
        let fresh_id = OpId([request as u8 + 1; 16]);
        Some(match (state.phases[request], self.requests[request].kind) {
            (Phase::Start, Kind::Lock(change)) => Phase::Returned(match state.version.lock.changed(change, NOW_MS) {
                Some(lock) => {
                    let revision = state.version.revision + 1;
                    state.version = Protection { lock, revision };
                    Response::Done
                }
                None => Response::Denied,
            }),
            (Phase::Start, _) => Phase::Read(state.version),
            (Phase::Read(protection), Kind::Write(text, _)) => match state.annotation {
                Some((op, _)) => Phase::Check(protection, op),
                None if text.is_some() => Phase::Swap(protection, None),
                None => Phase::Returned(Response::Done),
            },
            (Phase::Read(protection), _) => match state.annotation {
                Some((op, _)) if protection.needs_seal::<MutantRules>(op) => Phase::Seal(protection, op),
                current => Phase::Returned(Response::Found(current.map(|(_, text)| text))),
            },
            (Phase::Check(protection, op), Kind::Write(_, bypass)) => {
                let checked = if rereads_lock::<MutantRules>() { state.version } else { protection };
                match checked.check_replacement::<MutantRules>(op, NOW_MS + SKEW_MS, SKEW_MS, bypass) {
                    Verdict::Allow => Phase::Swap(protection, Some(op)),
                    Verdict::Seal => Phase::Seal(checked, op),
                    Verdict::Deny => Phase::Returned(Response::Denied),
                }
            }
            (Phase::Seal(protection, op), _) => {
                if let Some((_, text)) = state.annotation.filter(|(stored_op, _)| *stored_op == op) {
                    state.write(protection.label(fresh_id), Some(text));
                }
                Phase::Read(protection)
            }
            (Phase::Swap(protection, current), Kind::Write(text, _)) if state.admits(current) => {
                state.phases[request] = if self.requests[request].is_uncertain {
                    Phase::Settle(protection, Doubt::new(state.annotation))
                } else {
                    Phase::Returned(Response::Done)
                };
                if !is_preempted {
                    state.write(protection.label(fresh_id), text);
                }
                state.phases[request]
            }
            (Phase::Swap(protection, _), _) => Phase::Read(protection),
            (Phase::Settle(protection, doubt), Kind::Write(text, _)) => {
                match doubt.fate(text, state.annotation, is_preempted) {
                    Fate::Applied => Phase::Returned(Response::Done),
                    Fate::Void => Phase::Read(protection),
                    Fate::Superseded => Phase::Recheck(protection),
                    Fate::Unknown => Phase::Returned(Response::Unknown),
                }
            }
            (Phase::Recheck(protection), _) => {
                if protection.was_unlocked::<MutantRules>(state.version, NOW_MS) {
                    Phase::Returned(Response::Done)
                } else {
                    Phase::Returned(Response::Unknown)
                }
            }
            (Phase::Check(..) | Phase::Settle(..) | Phase::Returned(_), _) => return None,
        })
    }

    /// Whether the requests that are not in `done` have a sequential order that explains their responses and the final
    /// text. A request with an unknown outcome takes effect once, or not at all.
    fn has_order(&self, state: &State, done: u8, lock: Lock, text: Option<Text>) -> bool {
        if done.count_ones() as usize == self.requests.len() {
            return text == state.annotation.map(|(_, text)| text);
        }
        let is_next = |request: &usize| done & (1 << request) == 0 && state.predecessors[*request] & !done == 0;
        (0..self.requests.len()).filter(is_next).any(|request| {
            let is_unknown = state.response(request) == Some(Response::Unknown);
            if is_unknown && self.has_order(state, done | (1 << request), lock, text) {
                return true;
            }
            let (response, lock, text) = match self.requests[request].kind {
                Kind::Get => (Response::Found(text), lock, text),
                Kind::Write(new_text, bypass) if text.is_none() || lock.permits_deletion(NOW_MS, bypass) => {
                    (Response::Done, lock, new_text)
                }
                Kind::Write(..) => (Response::Denied, lock, text),
                Kind::Lock(change) => match lock.changed(change, NOW_MS) {
                    Some(lock) => (Response::Done, lock, text),
                    None => (Response::Denied, lock, text),
                },
            };
            let is_explained = is_unknown || state.response(request) == Some(response);
            is_explained && self.has_order(state, done | (1 << request), lock, text)
        })
    }

    fn is_finished(&self, state: &State) -> bool {
        (0..self.requests.len()).all(|request| state.response(request).is_some())
    }
}

impl Model for AnnotationWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            version: Protection::default(),
            annotation: self.initial.map(|text| (OpId::default(), text)),
            phases: vec![Phase::Start; self.requests.len()],
            predecessors: vec![0; self.requests.len()],
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let is_sent = |request: &usize| !self.requests[*request].follows || state.response(request - 1).is_some();
        for request in (0..self.requests.len()).filter(is_sent) {
            let action = |is_preempted| Action { request, is_preempted };
            let is_in_race = matches!(state.phases[request], Phase::Swap(..) | Phase::Settle(..));
            actions.push(action(false));
            actions.extend((is_in_race && self.requests[request].is_uncertain).then_some(action(true)));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let request = action.request;
        let mut next = last.clone();
        if last.phases[request] == Phase::Start {
            let returned = (0..self.requests.len()).filter(|other| last.response(*other).is_some());
            next.predecessors[request] = returned.fold(0, |all, other| all | (1 << other));
        }
        let phase = self.step(&mut next, action)?;
        next.phases[request] = phase;
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("the requests have a legal order", |world: &Self, state: &State| {
                !world.is_finished(state) || world.has_order(state, 0, Lock::default(), world.initial)
            }),
            Property::sometimes("all requests return", |world: &Self, state: &State| world.is_finished(state)),
        ]
    }
}

const VERSION: Party = Party::Node('V');
const ANNOTATION: Party = Party::Node('N');

impl AnnotationWorld {
    fn client(&self, request: usize) -> usize {
        self.requests[..=request].iter().filter(|request| !request.follows).count() - 1
    }
}

fn describe_text(text: Option<Text>) -> String {
    match text {
        None => "no annotation".to_owned(),
        Some(INITIAL_TEXT) => "the initial text".to_owned(),
        Some(request) => format!("the text of #{request}"),
    }
}

impl Narrated for AnnotationWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let client = |(index, request): (usize, &Request)| {
            let name = match request.kind {
                Kind::Get => "get",
                Kind::Write(Some(_), _) => "put",
                Kind::Write(None, _) => "delete",
                Kind::Lock(_) => "change the lock",
            };
            let result = state.response(index).map(|response| match response {
                Response::Found(text) => format!("#{index} returns {}", describe_text(text)),
                Response::Done => format!("#{index} succeeds"),
                Response::Denied => format!("#{index} is denied"),
                Response::Unknown => format!("#{index} has an unknown outcome"),
            });
            Lifeline::client(self.client(index), format!("#{index} {name}")).with_facts(result)
        };
        let Protection { lock, revision } = state.version;
        let version = Lifeline::new(VERSION, "version")
            .with_facts([format!("revision {revision}")])
            .with_facts(lock.legal_hold.then_some("legal hold"))
            .with_facts(lock.retention.map(|retention| words(&retention.mode) + " retention"));
        let text = describe_text(state.annotation.map(|(_, text)| text));
        let annotation = Lifeline::new(ANNOTATION, "annotation").with_facts([text]);
        let clients = self.requests.iter().enumerate().map(client);
        clients.chain([version, annotation]).collect()
    }

    fn messages(&self, last: &State, Action { request, is_preempted }: Action) -> Vec<Event> {
        let client = Party::client(self.client(request));
        let (row, text) = match (last.phases[request], self.requests[request].kind) {
            (Phase::Start, Kind::Lock(_)) => (VERSION, "change the lock"),
            (Phase::Start, _) => (VERSION, "read the lock"),
            (Phase::Read(_), _) => (ANNOTATION, "read"),
            (Phase::Check(..) | Phase::Recheck(_), _) => (VERSION, "check the lock"),
            (Phase::Seal(..), _) => (ANNOTATION, "seal"),
            (Phase::Swap(..), _) if is_preempted => (ANNOTATION, "compare and swap, without effect"),
            (Phase::Swap(..), _) => (ANNOTATION, "compare and swap"),
            (Phase::Settle(..), _) => (ANNOTATION, "settle"),
            (Phase::Returned(_), _) => return vec![client.note(format!("#{request} has returned"))],
        };
        vec![client.sends(row, format!("#{request} {text}"))]
    }
}
