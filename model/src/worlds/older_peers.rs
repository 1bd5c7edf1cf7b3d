//! A peer that cannot read a newer kind of row decides a deletion, while an upgraded node writes such a row.
//!
//! Each of three replicas receives, serves and replies to the older peer's requests in separate steps, and any step can
//! be delayed indefinitely. The older peer consults only what its version knows, and the writer's rounds are those of
//! claims C12 and V6.

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::compatibility::{Check, admits};
use trellis_spec::flaw::Flaw;
use trellis_spec::quorum::majority;

use super::rules::{MutantRules, select_rules};
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};
use crate::workbench::show::words;

const REPLICAS: usize = 3;
const OLD_FORMAT: u32 = 1;
const NEW_FORMAT: u32 = 2;

/// The requests of the upgraded node and of the older peer. Each needs a majority before the next one is sent.
#[derive(Clone, Debug)]
pub struct OlderPeerWorld {
    writes: Vec<Write>,
    requests: Vec<Request>,
    missing_guard: Option<Flaw>,
}

/// A write of the upgraded node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Write {
    /// Stores an object in the old format, unless the gate is closed.
    Object,
    /// Stores a version in the new format, unless the gate is closed. It shares the blocks of the original object.
    Version,
    /// Deletes the original object.
    DeleteOriginal,
}

/// A request of the older peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    CloseGate,
    /// Succeeds if the gate is closed and the replica has no object in the old format.
    List,
    /// Succeeds if the original object has been deleted.
    Inquire,
}

/// The progress of a request at one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    Sent,
    Admitted,
    Served(bool),
    /// Whether the reply supports the deletion.
    Replied(bool),
    Rejected,
}

/// One replica of the bucket's rows.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Replica {
    /// The newest format among its rows.
    format: u32,
    /// Whether its gate is closed.
    is_closed: bool,
    has_object: bool,
    has_original: bool,
    /// Whether each write has been applied.
    writes: Vec<bool>,
    requests: Vec<Stage>,
    /// Whether it has applied a change from the older peer that arrived after the version was stored.
    is_overruled: bool,
    /// Whether the version was stored when each request arrived.
    is_late: Vec<bool>,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State([Replica; REPLICAS]);

/// One step. The numbers identify the write or request, and the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// A replica applies a write of the upgraded node.
    Write(usize, usize),
    /// A replica takes the next step with a request of the older peer.
    Request(usize, usize),
}

impl State {
    fn is_majority(&self, holds: impl Fn(&Replica) -> bool) -> bool {
        self.0.iter().filter(|replica| holds(replica)).count() >= majority(REPLICAS)
    }

    fn is_acknowledged(&self, write: usize) -> bool {
        self.is_majority(|replica| replica.writes[write])
    }

    fn has_succeeded(&self, request: usize) -> bool {
        self.is_majority(|replica| replica.requests[request] == Stage::Replied(true))
    }
}

impl OlderPeerWorld {
    /// The upgraded node writes an object (`O`) or a version (`V`), or deletes the original object (`D`). The older
    /// peer closes the gate (`c`), lists the bucket (`l`), or checks whether it can collect the original object's
    /// blocks (`i`).
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let (mut writes, mut requests) = (Vec::new(), Vec::new());
        for letter in script.chars() {
            match letter {
                'O' => writes.push(Write::Object),
                'V' => writes.push(Write::Version),
                'D' => writes.push(Write::DeleteOriginal),
                'c' => requests.push(Request::CloseGate),
                'l' => requests.push(Request::List),
                'i' => requests.push(Request::Inquire),
                other => assert_eq!(other, ' ', "scripts of claims are well formed"),
            }
        }
        OlderPeerWorld {
            writes,
            requests,
            missing_guard,
        }
    }

    fn has_deleted(&self, state: &State) -> bool {
        state.has_succeeded(self.requests.len() - 1)
    }

    fn write(&self, replica: &mut Replica, number: usize) {
        match self.writes[number] {
            Write::Object | Write::Version if replica.is_closed => return,
            Write::Object => replica.has_object = true,
            Write::Version => replica.format = NEW_FORMAT,
            Write::DeleteOriginal => {
                replica.has_original = false;
                // Like every versioned request, this write carries the gate of a versioned bucket, which has the new
                // format.
                replica.format = NEW_FORMAT;
            }
        }
        replica.writes[number] = true;
    }

    fn request(&self, replica: &mut Replica, number: usize) {
        let is_admitted = |check| admits::<MutantRules>(OLD_FORMAT, replica.format, check);
        replica.requests[number] = match replica.requests[number] {
            Stage::Sent if is_admitted(Check::Arrival) => {
                replica.is_late[number] = replica.format == NEW_FORMAT;
                Stage::Admitted
            }
            Stage::Admitted => Stage::Served(match self.requests[number] {
                Request::CloseGate => {
                    replica.is_closed = true;
                    replica.is_overruled |= replica.is_late[number];
                    true
                }
                Request::List => replica.is_closed && !replica.has_object,
                Request::Inquire => !replica.has_original,
            }),
            Stage::Served(supports) if is_admitted(Check::Reply) => Stage::Replied(supports),
            Stage::Sent | Stage::Served(_) => Stage::Rejected,
            done @ (Stage::Replied(_) | Stage::Rejected) => done,
        };
    }
}

impl Model for OlderPeerWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State(std::array::from_fn(|_| Replica {
            format: OLD_FORMAT,
            is_closed: false,
            has_object: false,
            has_original: true,
            writes: vec![false; self.writes.len()],
            requests: vec![Stage::default(); self.requests.len()],
            is_overruled: false,
            is_late: vec![false; self.requests.len()],
        }))]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for replica in 0..REPLICAS {
            let writes = (0..self.writes.len()).filter(|number| *number == 0 || state.is_acknowledged(number - 1));
            actions.extend(writes.map(|number| Action::Write(number, replica)));
            let requests = (0..self.requests.len()).filter(|number| *number == 0 || state.has_succeeded(number - 1));
            actions.extend(requests.map(|number| Action::Request(number, replica)));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = last.clone();
        match action {
            Action::Write(number, replica) => self.write(&mut next.0[replica], number),
            Action::Request(number, replica) => self.request(&mut next.0[replica], number),
        }
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no acknowledged write is deleted", |world: &Self, state: &State| {
                !(world.has_deleted(state) && state.is_acknowledged(0))
            }),
            Property::always("a replica with newer rows is not changed", |_, state: &State| {
                state.0.iter().all(|replica| !replica.is_overruled)
            }),
            Property::always("only newer rows exclude the peer", |world: &Self, state: &State| {
                let mut stages = state.0.iter().flat_map(|replica| &replica.requests);
                world.writes.contains(&Write::Version) || stages.all(|stage| *stage != Stage::Rejected)
            }),
            Property::sometimes("every write is acknowledged", |world: &Self, state: &State| {
                state.is_acknowledged(world.writes.len() - 1)
            }),
            Property::sometimes("the peer is served by a majority", |_, state: &State| {
                state.is_majority(|replica| matches!(replica.requests.last(), Some(Stage::Replied(_))))
            }),
        ]
    }
}

const UPGRADED_NODE: Party = Party::Client(0);
const OLDER_PEER: Party = Party::Client(1);

impl Narrated for OlderPeerWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let acknowledged = (0..self.writes.len()).filter(|number| state.is_acknowledged(*number));
        let succeeded = (0..self.requests.len()).filter(|number| state.has_succeeded(*number));
        let nodes = [
            Lifeline::new(UPGRADED_NODE, "upgraded node")
                .with_facts(acknowledged.map(|number| format!("acknowledged: {}", words(&self.writes[number])))),
            Lifeline::new(OLDER_PEER, "older peer")
                .with_facts(succeeded.map(|number| format!("succeeded: {}", words(&self.requests[number])))),
        ];
        let replica = |(index, replica): (usize, &Replica)| {
            Lifeline::node(index, "replica")
                .with_facts([format!("format {}", replica.format)])
                .with_facts(replica.is_closed.then_some("gate closed"))
                .with_facts(replica.has_object.then_some("new object"))
                .with_facts((!replica.has_original).then_some("original deleted"))
        };
        let replicas = state.0.iter().enumerate().map(replica);
        nodes.into_iter().chain(replicas).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        let (number, index) = match action {
            Action::Write(number, index) => {
                return vec![UPGRADED_NODE.sends(Party::node(index), words(&self.writes[number]))];
            }
            Action::Request(number, index) => (number, index),
        };
        select_rules(self.missing_guard);
        let (replica, request) = (Party::node(index), words(&self.requests[number]));
        let mut next = last.0[index].clone();
        self.request(&mut next, number);
        let arrival = last.0[index].requests[number] == Stage::Sent;
        let arrival = arrival.then(|| OLDER_PEER.sends(replica, &request));
        let effect = match next.requests[number] {
            Stage::Sent | Stage::Admitted => None,
            Stage::Served(_) => Some(replica.note(format!("serves: {request}"))),
            Stage::Replied(true) => Some(replica.replies(OLDER_PEER, "the deletion can continue", true)),
            Stage::Replied(false) => Some(replica.replies(OLDER_PEER, "the data is in use", true)),
            Stage::Rejected => Some(replica.replies(OLDER_PEER, "rejected: newer format", true)),
        };
        arrival.into_iter().chain(effect).collect()
    }
}
