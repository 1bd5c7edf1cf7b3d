//! Racing operations on one row, whose three replicas enforce [holds](trellis_spec::hold) and
//! [reservations](trellis_spec::reservation).
//!
//! Requests arrive in any order, clocks are in any order, and a straggler timeout can expire at any time, but no message
//! is lost. A reply and a release take no time. An operation reaches its deadline only if it has used up its retries, or
//! waits for nothing but the offline replica. The world omits the priority with which a retried write passes holds.
//!
//! `|` separates the operations of a script, which all run concurrently. A prefix that ends with `:` adds faults: with
//! `O`, replica C is offline, and with `X`, holds and reservations can expire.
//!
//! | Letter | Operation |
//! |---|---|
//! | `Wa`, `Wb`, `W` | An unconditional write whose near replica is A, B or none. |
//! | `Ca`, `Cb`, `C` | The completion of a multipart upload, which writes only under the stamp of a claim. |
//! | `R`, `H` | A read that holds the key after it has lost once, or from the start. |
//! | `P`, `Q` | A conditional write, without or with a hold. |

mod coordinator;
mod replica;

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::Flaw;
use trellis_spec::hold::HoldId;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::{Input, OnceOutcome, Reply, Request, RoundRequest, Route};
use trellis_spec::reservation::Effect;
use trellis_spec::stamp::Stamp;

use self::coordinator::{Coordinator, Kind, Move, replica_sets};
use self::replica::{Message, Replica, Stage};
use super::rules::select_rules;
use super::versions::script::Object;
use crate::story::elements::{Event, Party};
use crate::story::narrated::{Lifeline, Narrated};

const REPLICAS: usize = 3;
/// The replica that can be offline.
const LAST: usize = REPLICAS - 1;

/// The operations and faults of a script, and the guard that is missing, if any.
#[derive(Clone, Debug)]
pub struct ReservationWorld {
    kinds: Vec<Kind>,
    is_last_offline: bool,
    expires: bool,
    missing_guard: Option<Flaw>,
}

/// A state of the world.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    replicas: [Replica; REPLICAS],
    ops: Vec<Progress>,
    /// The stamp under which a replica has stored the value of each unconditional write.
    stored: Vec<Option<Stamp>>,
    is_stored_twice: bool,
    /// Whether a new reservation has blocked a request that was already waiting for another.
    is_delay_extended: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Progress {
    Running(Box<Coordinator>),
    /// Only an unconditional write has an outcome.
    Finished(Option<OnceOutcome>),
}

/// One step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// A request arrives, or resumes after a delay.
    Deliver {
        /// The replica.
        replica: usize,
        /// The index of the request among those that the replica has not served.
        index: usize,
    },
    /// The straggler timeout of this operation expires.
    Timeout(usize),
    /// The holds and reservations of this replica expire.
    Expire(usize),
}

/// An operation that comes earlier in the script is the older holder.
fn hold_id(op: usize) -> HoldId {
    HoldId(Stamp::new(1, op as u64))
}

impl ReservationWorld {
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let (faults, operations) = script.split_once(':').unwrap_or(("", script));
        let is_last_offline = faults.contains('O');
        let kind = |name: &str| {
            let route = || Route {
                near: name.as_bytes().get(1).map(|letter| NodeId(u64::from(*letter - b'a'))),
                silent: Vec::from_iter(is_last_offline.then_some(NodeId(LAST as u64))),
            };
            match &name[..1] {
                "W" => Kind::Write(route()),
                "C" => Kind::Complete(route()),
                "R" | "H" => Kind::Read { is_holding: name == "H" },
                "P" | "Q" => Kind::Swap { is_holding: name == "Q" },
                _ => unreachable!("unknown operation {name:?} in {script}"),
            }
        };
        ReservationWorld {
            kinds: operations.split('|').map(kind).collect(),
            is_last_offline,
            expires: faults.contains('X'),
            missing_guard,
        }
    }

    /// The state in which every operation has sent its first requests. `order` lists them from the slowest clock.
    fn start(&self, order: &[usize]) -> State {
        let mut state = State {
            replicas: Default::default(),
            ops: vec![Progress::Finished(None); self.kinds.len()],
            stored: vec![None; self.kinds.len()],
            is_stored_twice: false,
            is_delay_extended: false,
        };
        for (rank, &op) in (1..).zip(order) {
            let stamp = Stamp::new(100 * rank, op as u64);
            state.ops[op] = Progress::Running(Box::new(Coordinator::new(&self.kinds[op], stamp)));
            self.input(&mut state, op, Input::Start(stamp));
        }
        state.replicas.iter_mut().for_each(Replica::wake);
        state
    }

    fn deliver(&self, state: &mut State, index: usize, position: usize) {
        let replica = &mut state.replicas[index];
        let message = replica.inbox.remove(position);
        let ballot = message.effect().map_or(Stamp::ZERO, Effect::ballot);
        let was_reserved = replica.is_reserved(ballot);
        let reply = match replica.receive(&message) {
            Ok(reply) => reply,
            Err(stage) => return replica.inbox.push(Message { stage, ..message }),
        };
        if !was_reserved && replica.is_reserved(ballot) {
            let waiting = (replica.inbox.iter()).filter(|other| other.stage == Stage::AwaitingReservation);
            state.is_delay_extended |= waiting.filter_map(Message::effect).any(|other| other.ballot() > ballot);
        }
        if matches!(message.request, Request::Write(_)) && reply == Reply::Accept {
            state.is_stored_twice |= *state.stored[message.op].get_or_insert(ballot) != ballot;
        }
        if let Some(round) = message.round {
            self.input(state, message.op, Input::Reply(round, NodeId(index as u64), reply));
        }
    }

    fn time_out(&self, state: &mut State, op: usize) {
        self.input(state, op, Input::StragglerTimeout);
        let mut messages = state.replicas.iter().flat_map(|replica| &replica.inbox);
        if self.is_last_offline && !messages.any(|message| message.op == op && message.round.is_some()) {
            self.input(state, op, Input::Deadline);
        }
    }

    fn input(&self, state: &mut State, op: usize, input: Input<Object>) {
        let now_us = state.newest_time() + 1;
        let Progress::Running(coordinator) = &mut state.ops[op] else {
            return;
        };
        let old_stamp = coordinator.stamp();
        let mut next = coordinator.on(&self.kinds[op], input, now_us);
        let holder = coordinator.is_holding().then_some(hold_id(op));
        while let Move::Restart(then) = next {
            state.abandon(op, old_stamp);
            next = *then;
        }
        match next {
            Move::Wait | Move::Restart(_) => {}
            Move::Ask(request) => self.send(state, op, holder, &request),
            Move::Finish(outcome) => {
                state.ops[op] = Progress::Finished(outcome);
                state.abandon(op, old_stamp);
                for replica in state.replicas.iter_mut().filter(|_| holder.is_some()) {
                    replica.holds.release(hold_id(op));
                }
            }
        }
    }

    fn send(&self, state: &mut State, op: usize, holder: Option<HoldId>, request: &RoundRequest<Object>) {
        for message in state.replicas.iter_mut().flat_map(|replica| &mut replica.inbox) {
            message.round.take_if(|round| message.op == op && *round != request.round);
        }
        for NodeId(node) in request.audience.recipients(&replica_sets()) {
            if node == LAST as u64 && self.is_last_offline {
                continue;
            }
            state.replicas[node as usize].inbox.push(Message {
                op,
                request: request.request.clone(),
                round: Some(request.round),
                holder,
                stage: Stage::InFlight,
            });
        }
    }

    fn is_deadlocked(&self, state: &State) -> bool {
        let mut actions = Vec::new();
        self.actions(state, &mut actions);
        !state.has_finished() && actions.into_iter().all(|action| self.next_state(state, action).is_none())
    }
}

impl State {
    /// Ends the reservations of a stamp. The operation's requests can still arrive, but those that could no longer
    /// change a row are dropped.
    fn abandon(&mut self, op: usize, stamp: Stamp) {
        for replica in &mut self.replicas {
            replica.reservations.cancel(stamp);
            replica.inbox.retain_mut(|message| {
                message.round.take_if(|_| message.op == op);
                message.op != op || matches!(message.effect(), Some(Effect::Raises(_) | Effect::Writes(_)))
            });
        }
    }

    fn newest_time(&self) -> u64 {
        let in_use = self.ops.iter().filter_map(|progress| match progress {
            Progress::Running(coordinator) => Some(coordinator.stamp()),
            Progress::Finished(_) => None,
        });
        let promised = self.replicas.iter().map(|replica| replica.cell.promised);
        in_use.chain(promised).max().unwrap_or_default().time
    }

    fn has_finished(&self) -> bool {
        self.ops.iter().all(|progress| matches!(progress, Progress::Finished(_)))
    }
}

/// Every order of `count` operations.
fn orders(count: usize) -> Vec<Vec<usize>> {
    let Some(last) = count.checked_sub(1) else {
        return vec![Vec::new()];
    };
    let with_last = |order: Vec<usize>| (0..count).map(move |at| [&order[..at], &[last], &order[at..]].concat());
    orders(last).into_iter().flat_map(with_last).collect()
}

impl Model for ReservationWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        select_rules(self.missing_guard);
        orders(self.kinds.len()).iter().map(|order| self.start(order)).collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.has_finished() {
            return;
        }
        for (replica, Replica { inbox, .. }) in state.replicas.iter().enumerate() {
            let ready = (0..inbox.len()).filter(|index| !inbox[*index].is_delayed());
            actions.extend(ready.map(|index| Action::Deliver { replica, index }));
            actions.extend(self.expires.then_some(Action::Expire(replica)));
        }
        actions.extend((0..self.kinds.len()).map(Action::Timeout));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = last.clone();
        match action {
            Action::Deliver { replica, index } => self.deliver(&mut next, replica, index),
            Action::Timeout(op) => self.time_out(&mut next, op),
            Action::Expire(replica) => next.replicas[replica].expire(),
        }
        next.replicas.iter_mut().for_each(Replica::wake);
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a write is stored under one stamp", |_, state: &State| !state.is_stored_twice),
            Property::always(
                "no write has an unknown outcome unless a reservation expires",
                |world: &Self, state: &State| {
                    world.expires || !state.ops.contains(&Progress::Finished(Some(OnceOutcome::Unknown)))
                },
            ),
            Property::always("the operations do not deadlock", |world: &Self, state: &State| {
                !world.is_deadlocked(state)
            }),
            Property::always("a request waits only for earlier reservations", |_, state: &State| {
                !state.is_delay_extended
            }),
            Property::sometimes("a reservation delays a request", |_, state: &State| {
                let mut messages = state.replicas.iter().flat_map(|replica| &replica.inbox);
                messages.any(|message| message.stage == Stage::AwaitingReservation)
            }),
            Property::sometimes("every write succeeds", |world: &Self, state: &State| {
                let mut writes = (world.kinds.iter().zip(&state.ops)).filter(|(kind, _)| kind.is_unconditional());
                writes.all(|(_, progress)| matches!(progress, Progress::Finished(Some(OnceOutcome::Written(_)))))
            }),
        ]
    }
}

fn describe(message: &Message) -> String {
    let verb = match &message.request {
        Request::Read(_) => "read",
        Request::Write(_) => "write",
        Request::WriteBack(_) => "write back",
        request @ Request::Prepare { .. } if request.reserved_kind().is_some() => "reserve",
        Request::Prepare { .. } => "prepare",
        Request::Accept(_) => "accept",
    };
    let ballot = message.effect().map(|effect| format!(" {}", effect.ballot().time));
    format!("#{} {verb}{}", message.op, ballot.unwrap_or_default())
}

impl Narrated for ReservationWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let client = |(op, kind): (usize, &Kind)| {
            let name = match kind {
                Kind::Write(_) => "write",
                Kind::Complete(_) => "complete",
                Kind::Read { .. } => "read",
                Kind::Swap { .. } => "compare and swap",
            };
            let result = match state.ops[op] {
                Progress::Running(_) => None,
                Progress::Finished(None) => Some("has finished"),
                Progress::Finished(Some(OnceOutcome::Written(_))) => Some("succeeds"),
                Progress::Finished(Some(OnceOutcome::Unknown)) => Some("has an unknown outcome"),
                Progress::Finished(Some(OnceOutcome::Gated | OnceOutcome::NoQuorum)) => Some("has written nothing"),
            };
            Lifeline::client(op, format!("#{op} {name}")).with_facts(result.map(|result| format!("#{op} {result}")))
        };
        let replica = |(index, replica): (usize, &Replica)| {
            let delayed = replica.inbox.iter().filter(|message| message.is_delayed());
            Lifeline::node(index, "replica")
                .with_facts([
                    format!("value at {}", replica.cell.ballot().time),
                    format!("promise at {}", replica.cell.promised.time),
                ])
                .with_facts((!replica.holds.is_empty()).then_some("the key is held"))
                .with_facts((!replica.reservations.is_empty()).then_some("the key is reserved"))
                .with_facts(delayed.map(|message| format!("{} waits", describe(message))))
        };
        let clients = self.kinds.iter().enumerate().map(client);
        clients.chain(state.replicas.iter().enumerate().map(replica)).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        select_rules(self.missing_guard);
        vec![match action {
            Action::Deliver { replica, index } => {
                let message = &last.replicas[replica].inbox[index];
                match message.stage {
                    Stage::InFlight => Party::client(message.op).sends(Party::node(replica), describe(message)),
                    Stage::AwaitingHold(_) | Stage::AwaitingReservation | Stage::Resuming => {
                        Party::node(replica).note(format!("{} resumes", describe(message)))
                    }
                }
            }
            Action::Timeout(op) => Party::client(op).note(format!("#{op} stops waiting for stragglers")),
            Action::Expire(replica) => Party::node(replica).note("holds and reservations expire"),
        }]
    }
}
