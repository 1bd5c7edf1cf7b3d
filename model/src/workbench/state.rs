//! The state of the nodes, clients and messages, and the steps that change it. The model checker and the timed
//! simulation both use it.

use std::collections::BTreeMap;

use super::{Config, Context, Party, Protocol, Request, Sent};
use crate::operations::coordinator::Outcome;
use crate::operations::value::{Key, OpIndex};

/// The global state at one moment.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct State<P: Protocol> {
    /// The nodes. A node that has crashed is `None`.
    pub nodes: Vec<Option<Replica<P::Node>>>,
    /// All configurations so far.
    pub configs: Vec<Config>,
    /// The messages in flight. Only worlds use this field; a timed simulation has its own queue.
    pub flight: Vec<Envelope<P::Message>>,
    /// The operations.
    pub ops: Vec<Progress<P::Client>>,
    /// The state of each client that is between two operations, keyed by the operation that it finished last. Empty
    /// unless [`Protocol::SESSIONS`] is set.
    pub sessions: BTreeMap<OpIndex, P::Client>,
}

/// The circumstances in which a client starts an operation.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    /// The configuration that the client uses.
    pub(super) epoch: u8,
    /// The node that is nearest to the client.
    pub(super) nearest: u8,
    /// The operation's key.
    pub(super) key: Key,
    /// The client's previous operation.
    pub(super) previous: Option<OpIndex>,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica<N> {
    /// The epoch of the newest configuration that the node knows.
    pub epoch: u8,
    /// The protocol's state on this node.
    pub kept: N,
}

/// A message in flight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Envelope<M> {
    /// The sender.
    pub from: Party,
    /// The recipient.
    pub to: Party,
    /// The epoch under which the message was sent.
    pub epoch: u8,
    /// The contents.
    pub message: M,
}

impl<M> Envelope<M> {
    pub(crate) fn of(from: Party, sent: Sent<M>) -> Self {
        Envelope { from, to: sent.to, epoch: sent.epoch, message: sent.message }
    }
}

/// The progress of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Progress<C> {
    /// Not started yet.
    Waiting,
    /// In flight.
    Running {
        /// The state of the client or coordinator.
        client: C,
        /// The epoch of the configuration that the client uses.
        epoch: u8,
        /// A bit mask of the operations that had completed when this one started.
        after: u16,
    },
    /// Completed.
    Responded {
        /// The result that the client received.
        outcome: Outcome,
        /// A bit mask of the operations that had completed when this one started.
        after: u16,
    },
}

impl<P: Protocol> State<P> {
    /// The initial state: `nodes` empty nodes, of which the first `members` form the configuration, and `ops`
    /// operations that have not started.
    pub fn new(nodes: u8, members: u8, ops: usize) -> Self {
        let replica = || Replica { epoch: 0, kept: P::Node::default() };
        State {
            nodes: (0..nodes).map(|_| Some(replica())).collect(),
            configs: vec![Config::first(members)],
            flight: Vec::new(),
            ops: (0..ops).map(|_| Progress::Waiting).collect(),
            sessions: BTreeMap::new(),
        }
    }

    /// The newest configuration.
    pub fn newest(&self) -> &Config {
        self.configs.last().expect("the initial configuration always exists")
    }

    /// The members of the newest configuration that are alive and know that they are members.
    pub fn members(&self) -> impl DoubleEndedIterator<Item = &Replica<P::Node>> {
        let members = self.newest().members.iter();
        members.filter_map(|member| {
            let replica = self.nodes[usize::from(*member)].as_ref()?;
            let known_config = &self.configs[usize::from(replica.epoch)];
            known_config.members.contains(member).then_some(replica)
        })
    }

    /// Starts an operation on its client, and returns the first messages.
    pub(super) fn begin(&mut self, protocol: &P, request: Request, origin: Origin) -> Vec<Sent<P::Message>> {
        let me = Party::Client(request.op);
        let epoch = origin.epoch;
        let mut ctx = Context::new(me, &self.configs[usize::from(epoch)], epoch, origin.nearest);
        ctx.key = origin.key;
        let client = match origin.previous.and_then(|op| self.sessions.remove(&op)) {
            Some(session) => protocol.resume(session, request, &mut ctx),
            None => protocol.begin(request, &mut ctx),
        };
        let sent = ctx.into_sent();
        let after = self.completed();
        self.ops[usize::from(request.op.0)] = Progress::Running { client, epoch, after };
        sent
    }

    /// Delivers a message, and returns the messages that its recipient sends.
    pub(crate) fn receive(&mut self, protocol: &P, envelope: Envelope<P::Message>) -> Vec<Sent<P::Message>> {
        match envelope.to {
            Party::Node(node) => self.serve(protocol, node, envelope),
            Party::Client(op) => self.deliver_to_client(protocol, op, envelope),
        }
    }

    /// Notifies a node of the newest configuration, unless it has crashed.
    pub(super) fn inform(&mut self, protocol: &P, node: u8) -> Vec<Sent<P::Message>> {
        let epoch = self.newest().epoch;
        self.run_on_node(node, epoch, |node_state, old, ctx| {
            if let Some(old) = old {
                protocol.reconfigured(node_state, old, ctx);
            }
        })
    }

    fn serve(&mut self, protocol: &P, node: u8, envelope: Envelope<P::Message>) -> Vec<Sent<P::Message>> {
        let Envelope { from, epoch, message, .. } = envelope;
        self.run_on_node(node, epoch, |node_state, old, ctx| {
            if let Some(old) = old {
                protocol.reconfigured(node_state, old, ctx);
            }
            protocol.serve(node_state, from, message, ctx);
        })
    }

    /// Runs a handler on a node, unless it has crashed. If `epoch` is newer than the node's configuration, the node
    /// adopts it first, and the handler receives the previous configuration.
    fn run_on_node(
        &mut self,
        node: u8,
        epoch: u8,
        handler: impl FnOnce(&mut P::Node, Option<&Config>, &mut Context<'_, P::Message>),
    ) -> Vec<Sent<P::Message>> {
        let Some(replica) = &mut self.nodes[usize::from(node)] else {
            return Vec::new();
        };
        let old = (replica.epoch < epoch).then_some(&self.configs[usize::from(replica.epoch)]);
        replica.epoch = replica.epoch.max(epoch);
        let config = &self.configs[usize::from(replica.epoch)];
        let mut ctx = Context::new(Party::Node(node), config, epoch, node);
        handler(&mut replica.kept, old, &mut ctx);
        ctx.into_sent()
    }

    fn deliver_to_client(
        &mut self,
        protocol: &P,
        op: OpIndex,
        envelope: Envelope<P::Message>,
    ) -> Vec<Sent<P::Message>> {
        let progress = &mut self.ops[usize::from(op.0)];
        let Progress::Running { client, epoch, after } = progress else {
            return Vec::new();
        };
        let config = &self.configs[usize::from(*epoch)];
        let mut ctx = Context::new(envelope.to, config, envelope.epoch, config.head());
        let finished = protocol.hear(client, envelope.from, envelope.message, &mut ctx);
        let sent = ctx.into_sent();
        if let Some(outcome) = finished {
            if P::SESSIONS {
                self.sessions.insert(op, client.clone());
            }
            let after = *after;
            *progress = Progress::Responded { outcome, after };
        }
        sent
    }

    /// Whether no message is in flight, and every member is alive and knows the newest configuration.
    pub fn is_quiescent(&self) -> bool {
        let newest = self.newest();
        let informed = self.members().filter(|member| member.epoch == newest.epoch);
        self.flight.is_empty() && informed.count() == newest.members.len()
    }

    /// The state of a node, unless it has crashed.
    pub fn node(&self, node: u8) -> Option<&P::Node> {
        self.nodes[usize::from(node)].as_ref().map(|replica| &replica.kept)
    }

    /// A bit mask of the operations that have completed.
    fn completed(&self) -> u16 {
        let is_complete = |progress: &Progress<P::Client>| matches!(progress, Progress::Responded { .. });
        let ops = self.ops.iter().enumerate().filter(|(_, progress)| is_complete(progress));
        ops.map(|(op, _)| 1 << op).sum()
    }

    /// The result of an operation, if it has completed.
    pub fn outcome(&self, op: OpIndex) -> Option<&Outcome> {
        match &self.ops[usize::from(op.0)] {
            Progress::Responded { outcome, .. } => Some(outcome),
            Progress::Waiting | Progress::Running { .. } => None,
        }
    }
}
