//! A workbench protocol as a *world*: a small system of clients, nodes and faults that the model checker explores.
//!
//! A lost message is modelled as one that is never delivered. An operation starts in the step that handles its first
//! message, which gives the strictest real-time order, and is sound for every protocol. Two further reductions apply
//! only if the protocol [declares](Protocol::REDUCTIONS) that it meets their assumptions:
//!
//! - *Fusion*: a client receives a response in the step that sends it, or never.
//! - *Purge*: a message is discarded if it changes neither its recipient nor, through the responses, any client.
//!
//! `tests/model/crosscheck.rs` checks the protocols of this crate without these two.

use serde::{Deserialize, Serialize};
use stateright::{Model, Path, Property};

use super::guarantee::Guarantee;
use super::state::{Envelope, Origin, Progress};
use super::{Links, Membership, Party, Protocol, Reductions, Request, Sent, State};
use crate::operations::script::Script;
use crate::operations::value::OpIndex;
use crate::story::svg::picture;
use crate::worlds::rows::Fusion;

/// A protocol with its clients, its faults and the guarantee to check.
#[derive(Clone, Debug)]
pub struct Bench<P> {
    /// The protocol.
    pub protocol: P,
    /// The clients' operations.
    pub script: Script,
    /// The number of nodes, including those that join later.
    pub nodes: u8,
    /// The faults that can occur.
    pub harm: FaultProfile,
    /// The guarantee to check.
    pub guarantee: Guarantee,
    /// Whether a client receives a response in the step that sends it, if the protocol permits that.
    pub fusion: Fusion,
    /// Whether messages without effect are discarded, if the protocol permits that.
    pub purge: Purge,
}

/// The faults and membership changes that can occur, in addition to delayed and lost messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultProfile {
    /// The maximum number of nodes that crash. They never restart.
    pub crashes: u8,
    /// The maximum number of nodes that the configuration service removes, or that are suspected if shards manage the
    /// membership.
    pub removals: u8,
    /// Which nodes can be removed.
    pub suspicion: Suspicion,
    /// The number of nodes that are not members at first. The service adds them at any moment, or never.
    pub newcomers: u8,
}

/// The nodes that the configuration service can suspect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suspicion {
    /// Only crashed nodes: the failure detector is accurate.
    Right,
    /// Any node, because a slow node is indistinguishable from a crashed one.
    Wrong,
}

/// Whether messages that can have no effect are discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purge {
    /// They are discarded.
    Purged,
    /// They stay in flight until they are delivered.
    Kept,
}

/// Whether clients receive the responses that a step sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delivery {
    /// The responses are received.
    Heard,
    /// The responses are lost.
    Lost,
}

/// A step of the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// An operation starts, and one of its first messages is handled.
    Begin(Start, Delivery),
    /// The message with this index in [`State::flight`] is handled.
    Deliver(usize, Delivery),
    /// A node crashes permanently.
    Crash(u8),
    /// The configuration service removes a node.
    Remove(u8),
    /// A member learns of the newest configuration.
    Inform(u8),
    /// The configuration service adds a node.
    Add(u8),
}

/// The choices with which an operation starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// The operation.
    pub op: OpIndex,
    /// The epoch of the configuration that the client uses.
    pub epoch: u8,
    /// The node that is nearest to the client.
    pub nearest: u8,
    /// The index of the message that is handled in this step, among the operation's first messages.
    pub first: usize,
}

impl Action {
    /// Whether the step's responses to clients are lost.
    pub fn loses_response(self) -> bool {
        matches!(self, Action::Begin(_, Delivery::Lost) | Action::Deliver(_, Delivery::Lost))
    }
}

const DELIVERIES: [Delivery; 2] = [Delivery::Heard, Delivery::Lost];

impl<P: Protocol> Bench<P> {
    fn fuses(&self) -> bool {
        self.fusion == Fusion::Fused && P::REDUCTIONS == Reductions::All
    }

    fn purges(&self) -> bool {
        self.purge == Purge::Purged && P::REDUCTIONS == Reductions::All
    }

    fn add_starts(&self, state: &State<P>, actions: &mut Vec<Action>) {
        let ops = (0..self.script.ops.len()).filter(|op| self.may_start(state, *op));
        for op in ops.map(|op| OpIndex(op as u8)) {
            for (config, nearest) in
                state.configs.iter().flat_map(|config| (0..self.nodes).map(move |node| (config, node)))
            {
                let epoch = config.epoch;
                let start = |first| Start { op, epoch, nearest, first };
                let starts = (0..self.start(&mut state.clone(), start(0)).len()).map(start);
                actions.extend(starts.flat_map(|start| DELIVERIES.map(|delivery| Action::Begin(start, delivery))));
            }
        }
    }

    /// Whether an operation can start. Each client runs its operations sequentially.
    fn may_start(&self, state: &State<P>, op: usize) -> bool {
        let client = self.script.ops[op].client;
        let earlier = self.script.ops[..op].iter().zip(&state.ops);
        let mut same_client = earlier.filter(|(script_op, _)| script_op.client == client);
        state.ops[op] == Progress::Waiting
            && same_client.all(|(_, progress)| matches!(progress, Progress::Responded { .. }))
    }

    fn add_deliveries(&self, state: &State<P>, actions: &mut Vec<Action>) {
        for (position, envelope) in state.flight.iter().enumerate() {
            let before = position.checked_sub(1).map(|before| &state.flight[before]);
            if !before.is_some_and(|before| before == envelope || must_wait::<P>(before, envelope)) {
                actions.extend(DELIVERIES.map(|delivery| Action::Deliver(position, delivery)));
            }
        }
    }

    fn add_faults(&self, state: &State<P>, actions: &mut Vec<Action>) {
        let is_alive = |node: &u8| state.nodes[usize::from(*node)].is_some();
        let alive = (0..self.nodes).filter(is_alive).count();
        if self.nodes - (alive as u8) < self.harm.crashes && alive > 1 {
            actions.extend((0..self.nodes).filter(is_alive).map(Action::Crash));
        }
        let newest = state.newest();
        let was_member = |node: &u8| state.configs.iter().any(|config| config.members.contains(node));
        let (members, newcomers): (Vec<u8>, Vec<u8>) = (0..self.nodes).partition(was_member);
        let removed = members.len() - newest.members.len();
        if removed < usize::from(self.harm.removals) && newest.members.len() > 1 {
            let suspected = |node: &u8| self.harm.suspicion == Suspicion::Wrong || !is_alive(node);
            let members = newest.members.iter().copied();
            actions.extend(members.filter(suspected).map(Action::Remove));
        }
        actions.extend(newcomers.into_iter().find(is_alive).map(Action::Add));
        let is_outdated = |node: &u8| {
            let replica = state.nodes[usize::from(*node)].as_ref();
            let is_affected = P::MEMBERSHIP == Membership::Shards || newest.members.contains(node);
            is_affected && replica.is_some_and(|replica| replica.epoch < newest.epoch)
        };
        actions.extend((0..self.nodes).filter(is_outdated).map(Action::Inform));
    }

    pub(super) fn request(&self, op: OpIndex) -> Request {
        let kind = self.script.kind(op);
        Request { op, kind }
    }

    /// Applies an action. Returns the number of responses that were fused into the step.
    pub(super) fn apply(&self, state: &mut State<P>, action: Action) -> usize {
        match action {
            Action::Begin(start, delivery) => {
                let me = Party::Client(start.op);
                let mut sent = self.start(state, start);
                let first = sent.remove(start.first);
                self.send_all(state, me, sent, Delivery::Heard);
                self.handle(state, Envelope::of(me, first), delivery)
            }
            Action::Deliver(position, delivery) => {
                let envelope = state.flight.remove(position);
                self.handle(state, envelope, delivery)
            }
            Action::Crash(node) => {
                state.nodes[usize::from(node)] = None;
                0
            }
            Action::Remove(node) => {
                state.configs.push(state.newest().without(node));
                0
            }
            Action::Add(node) => {
                state.configs.push(state.newest().with(node, P::NEWCOMERS));
                0
            }
            Action::Inform(node) => {
                let sent = state.inform(&self.protocol, node);
                self.send_all(state, Party::Node(node), sent, Delivery::Heard)
            }
        }
    }

    pub(super) fn start(&self, state: &mut State<P>, start: Start) -> Vec<Sent<P::Message>> {
        let previous = start.op.0.checked_sub(1).map(OpIndex);
        let origin = Origin {
            epoch: start.epoch,
            nearest: start.nearest,
            key: self.script.ops[usize::from(start.op.0)].key,
            previous: previous.filter(|op| self.is_continued(*op)),
        };
        state.begin(&self.protocol, self.request(start.op), origin)
    }

    /// Whether the client of this operation has another operation after it.
    fn is_continued(&self, op: OpIndex) -> bool {
        matches!(&self.script.ops[usize::from(op.0)..], [this, next, ..] if this.client == next.client)
    }

    fn handle(&self, state: &mut State<P>, envelope: Envelope<P::Message>, delivery: Delivery) -> usize {
        let to = envelope.to;
        let sent = state.receive(&self.protocol, envelope);
        self.send_all(state, to, sent, delivery)
    }

    /// Sends messages. Returns the number of responses to clients that were fused into the step.
    fn send_all(&self, state: &mut State<P>, from: Party, sent: Vec<Sent<P::Message>>, delivery: Delivery) -> usize {
        let mut responses = 0;
        for sent in sent {
            let fused = self.fuses() && matches!(sent.to, Party::Client(_));
            let envelope = Envelope::of(from, sent);
            responses += usize::from(fused);
            match (fused, delivery) {
                (true, Delivery::Heard) => {
                    let client = envelope.to;
                    let further = state.receive(&self.protocol, envelope);
                    self.send_all(state, client, further, Delivery::Heard);
                }
                (true, Delivery::Lost) => {}
                (false, _) => state.flight.push(envelope),
            }
        }
        responses
    }

    fn normalise(&self, state: &mut State<P>) {
        match P::LINKS {
            Links::Unordered => state.flight.sort(),
            Links::Ordered => state.flight.sort_by_key(|envelope| (envelope.from, envelope.to)),
        }
        let mut remaining: Vec<Envelope<P::Message>> = Vec::new();
        for envelope in std::mem::take(&mut state.flight) {
            let is_blocked = remaining.last().is_some_and(|before| must_wait::<P>(before, &envelope));
            if !self.is_obsolete(state, &envelope, is_blocked) {
                remaining.push(envelope);
            }
        }
        state.flight = remaining;
        state.sessions.retain(|op, _| self.is_continued(*op));
    }

    /// Whether a message can never have an effect.
    fn is_obsolete(&self, state: &State<P>, envelope: &Envelope<P::Message>, is_blocked: bool) -> bool {
        let is_unreachable = match envelope.to {
            Party::Node(node) => state.nodes[usize::from(node)].is_none(),
            Party::Client(op) => state.outcome(op).is_some(),
        };
        is_unreachable || (self.purges() && !is_blocked && self.changes_nothing(state, envelope))
    }

    fn changes_nothing(&self, state: &State<P>, envelope: &Envelope<P::Message>) -> bool {
        let mut later = state.clone();
        later.flight = Vec::new();
        let before = later.clone();
        let to = envelope.to;
        let sent = later.receive(&self.protocol, envelope.clone());
        later == before
            && sent.into_iter().all(|sent| {
                let response = Envelope::of(to, sent);
                let is_for_client = matches!(response.to, Party::Client(_));
                is_for_client && later.receive(&self.protocol, response).is_empty() && later == before
            })
    }
}

/// Whether a message must wait for the preceding one, because both are on the same ordered link.
fn must_wait<P: Protocol>(before: &Envelope<P::Message>, envelope: &Envelope<P::Message>) -> bool {
    P::LINKS == Links::Ordered && (before.from, before.to) == (envelope.from, envelope.to)
}

impl<P: Protocol> Model for Bench<P> {
    type State = State<P>;
    type Action = Action;

    fn init_states(&self) -> Vec<State<P>> {
        let members = self.nodes - self.harm.newcomers;
        vec![State::new(self.nodes, members, self.script.ops.len())]
    }

    fn actions(&self, state: &State<P>, actions: &mut Vec<Action>) {
        self.add_starts(state, actions);
        self.add_deliveries(state, actions);
        self.add_faults(state, actions);
        actions.retain(|action| self.protocol.allows(state, *action));
    }

    fn next_state(&self, last: &State<P>, action: Action) -> Option<State<P>> {
        let mut next = last.clone();
        let responses = self.apply(&mut next, action);
        if action.loses_response() && responses == 0 {
            return None;
        }
        self.normalise(&mut next);
        Some(next)
    }

    fn format_step(&self, last: &State<P>, action: Action) -> Option<String> {
        Some(self.narrate(last, action))
    }

    fn as_svg(&self, path: Path<State<P>, Action>) -> Option<String> {
        picture(self, path)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(self.guarantee.name(), |bench: &Self, state: &State<P>| {
                bench.guarantee.holds(&bench.protocol, &bench.script, state)
            }),
            Property::sometimes("every request has a response", |_, state: &State<P>| {
                let is_complete = |progress: &Progress<P::Client>| matches!(progress, Progress::Responded { .. });
                state.ops.iter().all(is_complete)
            }),
        ]
    }
}
