//! FAWN-KV: chain replication on a hash ring, with two-phase joins and leaves.
//!
//! *Andersen et al.: FAWN: A Fast Array of Wimpy Nodes, SOSP 2009, and the authors' implementation.* All requests for a
//! key pass through one front end, which sends writes to the head and reads to the tail. A node joins at the position
//! that the ring gives it, and the old tail drops out so that the chain keeps its length. The chain serves requests
//! throughout:
//!
//! 1. *Pre-copy.* The tail sends its log to the new node.
//! 2. *Log flush.* The front end sends a membership message down the old chain, behind the writes in flight. A node
//!    that has received it uses the new chain. The new node stores these later writes in a temporary log. The old tail
//!    sends it the writes since the pre-copy, and it then appends the temporary log. Until then, a new tail's
//!    predecessor serves the reads.
//!
//! When a node leaves or fails, the chain is repaired as in [`super::chain`]. The next node on the ring then joins as
//! the tail in the same two phases, and no node drops out.
//!
//! The model needs two further guards to be linearizable and to converge. The new node's successor holds back its
//! writes until the membership message arrives, and an interim tail sends its responses through the new tail.
//!
//! Simplifications:
//! - There is one key, so ranges are neither split nor merged. A log is sent in one message.
//! - The front end runs on the first node of the old chain and has no cache. Responses go directly to the client.
//! - No node fails during or after a join. A node that leaves stops serving first, which is equivalent to a crash.
//!
//! The [parent module](super) explains the notation of the claims and mutants at the end of this file.

use std::mem;

use super::log::Record;
use super::{breaks, keeps, large, mutant, with_nodes};
use crate::operations::coordinator::Outcome;
use crate::operations::value::OpIndex;
use crate::parts::Claim;
use crate::workbench::guarantee::Guarantee::{self, Linearizable, ReadAfterWrite};
use crate::workbench::trial::{FAILOVER, FALSE_SUSPICION, JOINED, JOINED_FAILOVER};
use crate::workbench::world::Action;
use crate::workbench::{Conditions, Config, Context, Links, Membership, Party, Protocol, Reductions, Request, State};

/// The protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fawn {
    /// The length of a complete chain. This is also the number of the node that joins.
    replicas: u8,
    /// The index at which a node joins a complete chain.
    position: usize,
    flaw: Flaw,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Flaw {
    None,
    PreCopyNotAwaited,
    NothingFlushed,
    NoTemporaryLog,
    NewTailReadAtOnce,
    OldTailStillRead,
    NewChainOvertakes,
    InterimTailResponds,
    InFlightIsDropped,
    DuplicateApplied,
}

/// A chain of three, which a node joins as the tail.
pub const FAWN: Fawn = joining_at(2, 3);

const fn joining_at(position: usize, replicas: u8) -> Fawn {
    Fawn { replicas, position, flaw: Flaw::None }
}

/// The progress of the join, as far as a node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    /// The old chain is in use.
    #[default]
    OldChain,
    /// The node has received the membership message.
    NewChain,
    /// The new node's log is complete. Only that node and the front end learn this.
    Flushed,
}

/// A node's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    log: Vec<Record>,
    /// The writes to resend if the successor fails.
    unacknowledged: Vec<Record>,
    phase: Phase,
    /// On the old tail: the length of the log that was pre-copied.
    copied: usize,
    /// On the new node: the writes that arrived before the flush.
    temporary: Vec<Record>,
    /// On the new node's successor: the writes that arrived before the membership message.
    held_back: Vec<Record>,
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A request, from a client to the front end.
    Request(Request),
    /// The response to a request.
    Response(Outcome),
    /// A read, from the front end.
    Get(OpIndex),
    /// The result of a read, from an interim tail to the new tail.
    Relay(OpIndex, Outcome),
    /// A write on its way to the head or down the chain.
    Put(Record),
    /// The tail's acknowledgement on its way up the chain.
    Acknowledged(OpIndex),
    /// The new node's request for the old tail's log.
    StartPreCopy,
    /// The old tail's log.
    PreCopy(Vec<Record>),
    /// The end of phase 1, from the new node to the front end.
    PreCopied,
    /// The membership message on its way down the old chain.
    Membership,
    /// The writes that the old tail received after the pre-copy.
    Flush(Vec<Record>),
    /// The end of phase 2, from the new node to the front end.
    Flushed,
}

impl Fawn {
    fn joiner(&self) -> Party {
        Party::Node(self.replicas)
    }

    fn old_chain(&self, config: &Config) -> Config {
        config.without(self.replicas)
    }

    /// The chain after the join. It equals the old chain if no node joins.
    fn new_chain(&self, config: &Config) -> Config {
        let mut chain = self.old_chain(config);
        if chain.members.len() < usize::from(self.replicas) {
            return config.clone();
        }
        if config.has(self.joiner()) {
            chain.members.insert(self.position, self.replicas);
            chain.members.pop();
        }
        chain
    }

    /// The chain along which this node sends writes and acknowledgements.
    fn chain(&self, node: &Node, ctx: &Context<'_, Message>) -> Config {
        if node.phase == Phase::OldChain && ctx.me != self.joiner() {
            self.old_chain(ctx.config)
        } else {
            self.new_chain(ctx.config)
        }
    }

    /// Routes a request at the front end.
    fn route(&self, node: &mut Node, request: Request, ctx: &mut Context<'_, Message>) {
        let op = request.op;
        let chain = self.chain(node, ctx);
        let (server, message) = if !request.is_read() {
            let (value, outcome) = request.apply(None);
            (chain.head(), Message::Put(Record { op, value, outcome }))
        } else if node.phase == Phase::Flushed || self.flaw == Flaw::NewTailReadAtOnce {
            (chain.tail(), Message::Get(op))
        } else if self.flaw == Flaw::OldTailStillRead {
            (self.old_chain(ctx.config).tail(), Message::Get(op))
        } else {
            (chain.without(self.replicas).tail(), Message::Get(op))
        };
        if Party::Node(server) == ctx.me {
            self.serve(node, ctx.me, message, ctx);
        } else {
            ctx.send(Party::Node(server), message);
        }
    }

    fn get(&self, node: &Node, op: OpIndex, ctx: &mut Context<'_, Message>) {
        let outcome = Outcome::Found(Self::value(node));
        // The next read may go to the new tail, so the response must not overtake the writes that are on their way
        // there.
        let is_interim = self.chain(node, ctx).after(ctx.me) == Some(self.joiner());
        if is_interim && self.flaw != Flaw::InterimTailResponds {
            ctx.send(self.joiner(), Message::Relay(op, outcome));
        } else {
            ctx.send(Party::Client(op), Message::Response(outcome));
        }
    }

    fn put(&self, node: &mut Node, record: Record, ctx: &mut Context<'_, Message>) {
        if node.log.contains(&record) && self.flaw != Flaw::DuplicateApplied {
            if !node.unacknowledged.contains(&record) {
                self.acknowledge(node, record.op, ctx);
            }
            return;
        }
        if ctx.me == self.joiner() && node.phase != Phase::Flushed && self.flaw != Flaw::NoTemporaryLog {
            node.temporary.push(record.clone());
        } else {
            node.log.push(record.clone());
        }
        ctx.store();
        self.forward(node, record, ctx);
    }

    /// Sends a write to the successor. The tail responds to the client instead.
    fn forward(&self, node: &mut Node, record: Record, ctx: &mut Context<'_, Message>) {
        if let Some(next) = self.chain(node, ctx).after(ctx.me) {
            ctx.send(next, Message::Put(record.clone()));
            node.unacknowledged.push(record);
        } else {
            ctx.send(Party::Client(record.op), Message::Response(record.outcome));
            self.acknowledge(node, record.op, ctx);
        }
    }

    fn acknowledge(&self, node: &mut Node, op: OpIndex, ctx: &mut Context<'_, Message>) {
        node.unacknowledged.retain(|record| record.op != op);
        if let Some(previous) = self.chain(node, ctx).before(ctx.me) {
            ctx.send(previous, Message::Acknowledged(op));
        }
    }

    /// Handles the membership message. No more writes arrive along the old chain after it.
    fn switch_chains(&self, node: &mut Node, ctx: &mut Context<'_, Message>) {
        node.phase = Phase::NewChain;
        match self.old_chain(ctx.config).after(ctx.me) {
            Some(next) => ctx.send(next, Message::Membership),
            None if self.flaw == Flaw::NothingFlushed => ctx.send(self.joiner(), Message::Flush(Vec::new())),
            None => ctx.send(self.joiner(), Message::Flush(node.log[node.copied..].to_vec())),
        }
        for record in mem::take(&mut node.held_back) {
            self.put(node, record, ctx);
        }
    }
}

impl Protocol for Fawn {
    type Message = Message;
    type Node = Node;
    type Client = ();

    const LINKS: Links = Links::Ordered;
    const MEMBERSHIP: Membership = Membership::Service;
    const CONDITIONS: Conditions = Conditions::NotOffered;
    const REDUCTIONS: Reductions = Reductions::All;

    fn begin(&self, request: Request, ctx: &mut Context<'_, Message>) {
        ctx.send(Party::Node(ctx.config.head()), Message::Request(request));
    }

    fn serve(&self, node: &mut Node, from: Party, message: Message, ctx: &mut Context<'_, Message>) {
        let front_end = Party::Node(ctx.config.head());
        let is_early = from == self.joiner() && node.phase == Phase::OldChain;
        match message {
            Message::Request(request) => self.route(node, request, ctx),
            Message::Get(op) => self.get(node, op, ctx),
            Message::Relay(op, outcome) => ctx.send(Party::Client(op), Message::Response(outcome)),
            Message::Put(record) if is_early && self.flaw != Flaw::NewChainOvertakes => node.held_back.push(record),
            Message::Put(record) => self.put(node, record, ctx),
            Message::Acknowledged(op) => self.acknowledge(node, op, ctx),
            Message::StartPreCopy => {
                node.copied = node.log.len();
                ctx.send(from, Message::PreCopy(node.log.clone()));
            }
            Message::PreCopy(log) => {
                node.log = log;
                ctx.store();
                if self.flaw != Flaw::PreCopyNotAwaited {
                    ctx.send(front_end, Message::PreCopied);
                }
            }
            Message::PreCopied | Message::Membership => self.switch_chains(node, ctx),
            Message::Flush(records) => {
                node.log.extend(records);
                node.log.append(&mut node.temporary);
                node.phase = Phase::Flushed;
                ctx.store();
                ctx.send(front_end, Message::Flushed);
            }
            Message::Flushed => node.phase = Phase::Flushed,
            Message::Response(_) => {}
        }
    }

    fn hear(&self, (): &mut (), _: Party, message: Message, _: &mut Context<'_, Message>) -> Option<Outcome> {
        let Message::Response(outcome) = message else {
            return None;
        };
        Some(outcome)
    }

    fn reconfigured(&self, node: &mut Node, old: &Config, ctx: &mut Context<'_, Message>) {
        let chain = self.old_chain(ctx.config);
        if !old.has(ctx.me) {
            ctx.send(Party::Node(chain.tail()), Message::StartPreCopy);
            if self.flaw == Flaw::PreCopyNotAwaited {
                ctx.send(Party::Node(chain.head()), Message::PreCopied);
            }
        } else if self.old_chain(old).after(ctx.me) != chain.after(ctx.me) && self.flaw != Flaw::InFlightIsDropped {
            for record in mem::take(&mut node.unacknowledged) {
                self.forward(node, record, ctx);
            }
        }
    }

    fn value(node: &Node) -> Option<OpIndex> {
        node.log.last()?.value
    }

    fn payload(message: &Message) -> usize {
        match message {
            Message::Request(request) => usize::from(!request.is_read()),
            Message::Response(outcome) | Message::Relay(_, outcome) => {
                usize::from(matches!(outcome, Outcome::Found(_)))
            }
            Message::Put(_) => 1,
            Message::PreCopy(records) | Message::Flush(records) => records.len(),
            Message::Get(_) | Message::Acknowledged(_) => 0,
            Message::StartPreCopy | Message::PreCopied | Message::Membership | Message::Flushed => 0,
        }
    }

    /// Once nothing is in flight, all nodes of the new chain have the same log, and none still buffers a write outside
    /// its log.
    fn invariant(&self, state: &State<Self>) -> bool {
        let chain = self.new_chain(state.newest());
        let nodes: Vec<&Node> = chain.members.iter().filter_map(|node| state.node(*node)).collect();
        let agrees = |node: &&Node| node.log == nodes[0].log && node.temporary.is_empty() && node.held_back.is_empty();
        !state.is_quiescent() || nodes.iter().all(agrees)
    }

    /// Nodes fail only before the join, which starts only when they have been removed.
    fn allows(&self, state: &State<Self>, action: Action) -> bool {
        let config = state.newest();
        match action {
            Action::Crash(_) | Action::Remove(_) => !config.has(self.joiner()),
            Action::Add(_) => config.members.iter().all(|node| state.node(*node).is_some()),
            Action::Begin(..) | Action::Deliver(..) | Action::Inform(_) => true,
        }
    }
}

pub(crate) fn claim() -> Claim {
    const CONVERGES: Guarantee = Guarantee::Invariant("copies converge");
    const AS_HEAD: Fawn = joining_at(0, 3);
    const IN_MIDDLE: Fawn = joining_at(1, 3);
    const PAIR: Fawn = joining_at(1, 2);
    let head = |size| with_nodes((4, "a node joins a chain of 3 as its head"), size);
    let middle = |size| with_nodes((4, "a node joins a chain of 3 in the middle"), size);
    let tail = |size| with_nodes((4, "a node joins a chain of 3 as its tail"), size);
    let leave = |size| with_nodes((4, "a node leaves a chain of 3 and is replaced"), size);
    let pair = |size| with_nodes((3, "a node leaves a chain of 2 and is replaced"), size);
    Claim {
        name: "fawn-kv",
        sentence: "A chain stays linearizable and keeps serving while a node joins it at any position, or replaces a node \
                   that has left, by a pre-copy and a log flush. If a live node is removed, reads may be stale.",
        source: "Andersen et al. 2009; the authors' implementation",
        sizes: vec![
            tail(keeps(&FAWN, Linearizable, "W|RR", JOINED, 19_671)),
            middle(keeps(&IN_MIDDLE, Linearizable, "W|R", JOINED, 6_432)),
            head(keeps(&AS_HEAD, Linearizable, "W|R", JOINED, 5_818)),
            middle(keeps(&IN_MIDDLE, CONVERGES, "W|W", JOINED, 24_003)),
            keeps(&FAWN, Linearizable, "W|RR", FAILOVER, 4_084),
            keeps(&FAWN, CONVERGES, "W|W", FAILOVER, 3_573),
            pair(keeps(&PAIR, Linearizable, "W|R", JOINED_FAILOVER, 4_333)),
            leave(keeps(&FAWN, CONVERGES, "W", JOINED_FAILOVER, 2_824)),
            large(middle(keeps(&IN_MIDDLE, Linearizable, "W;W|R", JOINED, 70_598))),
            large(head(keeps(&AS_HEAD, Linearizable, "W;W|R", JOINED, 53_238))),
            large(tail(keeps(&FAWN, CONVERGES, "W|W", JOINED, 17_237))),
            large(head(keeps(&AS_HEAD, CONVERGES, "W|W", JOINED, 18_881))),
            large(pair(keeps(&PAIR, Linearizable, "W;DEL|RR", JOINED_FAILOVER, 94_259))),
            large(leave(keeps(&FAWN, Linearizable, "W|R", JOINED_FAILOVER, 32_399))),
            large(leave(keeps(&FAWN, CONVERGES, "W|W", JOINED_FAILOVER, 111_504))),
            breaks(&FAWN, ReadAfterWrite, "W|R", FALSE_SUSPICION),
        ],
        mutants: vec![
            mutant(
                "fawn-pre-copy-not-awaited",
                "a node enters the chain only after the pre-copy",
                tail(breaks(flawed!(FAWN, PreCopyNotAwaited), Linearizable, "W;R", JOINED)),
            ),
            mutant(
                "fawn-nothing-flushed",
                "the old tail flushes the writes that followed the pre-copy",
                tail(breaks(flawed!(FAWN, NothingFlushed), Linearizable, "W;R", JOINED)),
            ),
            mutant(
                "fawn-no-temporary-log",
                "the new node orders the flushed writes before those of the new chain",
                tail(breaks(flawed!(FAWN, NoTemporaryLog), Linearizable, "W;W;R", JOINED)),
            ),
            mutant(
                "fawn-new-tail-read-at-once",
                "a new tail serves reads only after the flush",
                tail(breaks(flawed!(FAWN, NewTailReadAtOnce), Linearizable, "W;R", JOINED)),
            ),
            mutant(
                "fawn-old-tail-still-read",
                "the front end stops reading from the old tail when it sends the membership message",
                tail(breaks(flawed!(FAWN, OldTailStillRead), Linearizable, "W;R", JOINED)),
            ),
            mutant(
                "fawn-new-chain-overtakes",
                "the new node's successor applies its writes only after the membership message",
                middle(breaks(flawed!(IN_MIDDLE, NewChainOvertakes), CONVERGES, "W|W", JOINED)),
            ),
            mutant(
                "fawn-interim-tail-responds",
                "an interim tail responds through the new tail",
                tail(breaks(flawed!(FAWN, InterimTailResponds), Linearizable, "W|RR", JOINED)),
            ),
            mutant(
                "fawn-in-flight-dropped",
                "a node whose successor has left resends unacknowledged writes",
                breaks(flawed!(FAWN, InFlightIsDropped), CONVERGES, "W", FAILOVER),
            ),
            mutant(
                "fawn-duplicate-applied",
                "a resent write is applied only once",
                breaks(flawed!(FAWN, DuplicateApplied), Linearizable, "W;W;R", FAILOVER),
            ),
        ],
    }
}
