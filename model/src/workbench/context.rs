//! The context in which a protocol's handlers run: the configuration that they know, and the messages that they send.

use std::fmt::{self, Debug, Formatter};

use crate::operations::value::{Key, OpIndex};

/// The sender or recipient of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Party {
    /// A node.
    Node(u8),
    /// The client of this operation.
    Client(OpIndex),
}

impl Party {
    /// Whether the party is a node.
    pub fn is_node(self) -> bool {
        matches!(self, Party::Node(_))
    }
}

/// A set of nodes. It is a bit mask because the search copies and compares states very often.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Nodes(pub u8);

impl Nodes {
    /// The set that contains only `party`. It is empty if `party` is a client.
    pub fn of(party: Party) -> Self {
        match party {
            Party::Node(node) => Nodes(1 << node),
            Party::Client(_) => Nodes::default(),
        }
    }

    /// Adds `party` if it is a node.
    pub fn add(&mut self, party: Party) {
        self.0 |= Nodes::of(party).0;
    }

    /// The number of nodes in the set.
    pub fn count(self) -> usize {
        self.0.count_ones() as usize
    }
}

impl Debug for Nodes {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let nodes = (0..8).filter(|node| self.0 & (1 << node) != 0);
        f.debug_set().entries(nodes.map(Party::Node)).finish()
    }
}

/// The nodes that replicate the register between two membership changes. In a chain protocol, their order is that of
/// the chain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Config {
    /// The configuration's number. The configuration service never reuses one.
    pub epoch: u8,
    /// The members, in order.
    pub members: Vec<u8>,
}

/// The position of a joining node among the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The node becomes the head.
    First,
    /// The node becomes the tail.
    Last,
}

impl Config {
    /// The initial configuration, with this number of nodes.
    pub fn first(nodes: u8) -> Self {
        Config { epoch: 0, members: (0..nodes).collect() }
    }

    /// The next configuration, in which `node` is removed.
    pub fn without(&self, node: u8) -> Self {
        let others = self.members.iter().copied().filter(|member| *member != node);
        Config { epoch: self.epoch + 1, members: others.collect() }
    }

    /// The next configuration, in which `node` is added. It must not be a member yet.
    pub fn with(&self, node: u8, place: Place) -> Self {
        let mut members = self.members.clone();
        match place {
            Place::First => members.insert(0, node),
            Place::Last => members.push(node),
        }
        Config { epoch: self.epoch + 1, members }
    }

    /// Whether `party` is a member.
    pub fn has(&self, party: Party) -> bool {
        self.position(party).is_some()
    }

    /// The size of a majority of the members.
    pub fn majority(&self) -> usize {
        self.members.len() / 2 + 1
    }

    /// The first member: head, primary or orderer.
    pub fn head(&self) -> u8 {
        self.members[0]
    }

    /// The last member.
    pub fn tail(&self) -> u8 {
        self.members[self.members.len() - 1]
    }

    /// Whether `party` is the first member.
    pub fn is_head(&self, party: Party) -> bool {
        party == Party::Node(self.head())
    }

    /// Whether `party` is the last member.
    pub fn is_tail(&self, party: Party) -> bool {
        party == Party::Node(self.tail())
    }

    /// The predecessor of a member.
    pub fn before(&self, party: Party) -> Option<Party> {
        let position = self.position(party)?;
        position.checked_sub(1).map(|position| Party::Node(self.members[position]))
    }

    /// The successor of a member.
    pub fn after(&self, party: Party) -> Option<Party> {
        let next = self.position(party)? + 1;
        self.members.get(next).map(|member| Party::Node(*member))
    }

    /// All members except `party`.
    pub fn others(&self, party: Party) -> impl Iterator<Item = u8> + '_ {
        let others = self.members.iter().copied();
        others.filter(move |member| Party::Node(*member) != party)
    }

    fn position(&self, party: Party) -> Option<usize> {
        self.members.iter().position(|member| Party::Node(*member) == party)
    }
}

/// The inputs of a handler other than its own state, and the messages that it has sent.
#[derive(Debug)]
pub struct Context<'a, M> {
    /// The party that runs the handler.
    pub me: Party,
    /// The newest configuration that the party knows.
    pub config: &'a Config,
    /// The epoch under which the message that is being handled was sent.
    pub sent_under: u8,
    /// The epoch that outgoing messages carry. Unless the protocol overrides it, this is the epoch of `config`.
    pub speaks_for: u8,
    /// For a client: the nearest node.
    pub nearest: u8,
    /// The key of the operation that a client is starting. Protocols with a single register ignore it.
    pub key: Key,
    sent: Vec<Sent<M>>,
    stores: u32,
}

/// An outgoing message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sent<M> {
    /// The recipient.
    pub to: Party,
    /// The contents.
    pub message: M,
    /// The epoch under which the message was sent.
    pub epoch: u8,
    /// The number of durable writes that the handler waited for before it sent the message.
    pub stores: u32,
}

impl<'a, M: Clone> Context<'a, M> {
    /// Creates a context in which no message has been sent yet.
    pub fn new(me: Party, config: &'a Config, sent_under: u8, nearest: u8) -> Self {
        Context {
            me,
            config,
            sent_under,
            speaks_for: config.epoch,
            nearest,
            key: Key::default(),
            sent: Vec::new(),
            stores: 0,
        }
    }

    /// Sends a message.
    pub fn send(&mut self, to: Party, message: M) {
        self.sent.push(Sent { to, message, epoch: self.speaks_for, stores: self.stores });
    }

    /// Sends a message to all members, including the sender if it is one.
    pub fn send_all(&mut self, message: &M) {
        for member in &self.config.members {
            self.send(Party::Node(*member), message.clone());
        }
    }

    /// Sends a message to all other members.
    pub fn send_others(&mut self, message: &M) {
        for member in self.config.others(self.me) {
            self.send(Party::Node(member), message.clone());
        }
    }

    /// Counts a durable write of the changed state. Messages that are sent afterwards wait for it.
    pub fn store(&mut self) {
        self.stores += 1;
    }

    /// Runs a handler of an embedded protocol, and converts its messages with `wrap`.
    pub fn within<N: Clone, T>(&mut self, wrap: impl Fn(N) -> M, handler: impl FnOnce(&mut Context<'_, N>) -> T) -> T {
        let mut inner = Context::new(self.me, self.config, self.sent_under, self.nearest);
        let result = handler(&mut inner);
        self.absorb(inner, |ctx, sent| ctx.send(sent.to, wrap(sent.message)));
        result
    }

    /// Calls `forward` to send each message of an embedded protocol's handler, after the same number of durable writes.
    pub fn absorb<N>(&mut self, inner: Context<'_, N>, forward: impl Fn(&mut Self, Sent<N>)) {
        let before = self.stores;
        for sent in inner.sent {
            self.stores = before + sent.stores;
            forward(self, sent);
        }
        self.stores = before + inner.stores;
    }

    /// Returns the messages that the handler sent.
    pub fn into_sent(self) -> Vec<Sent<M>> {
        self.sent
    }
}
