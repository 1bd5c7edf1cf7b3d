//! Chain replication.
//!
//! *van Renesse, Schneider: Chain Replication for Supporting High Throughput and Availability, OSDI 2004, section 3.*
//! The nodes form a chain. The head orders updates and sends them down the chain. The tail responds to the client,
//! because an update that has reached the tail is on every node. The tail also serves reads from its own state. A node
//! keeps the updates that it has forwarded until an acknowledgement comes back up the chain (`Sent` in the paper).
//!
//! A configuration service, the paper's master, removes failed nodes. If the head fails, its successor becomes the
//! head. If the tail fails, its predecessor becomes the tail and responds to its pending updates. If a middle node
//! fails, its predecessor resends the unacknowledged updates to the new successor. As in the paper, links must preserve
//! order and failure detection must be accurate: a tail that is removed while it is alive continues to serve reads.
//!
//! The service also adds nodes at the end ("Extending a Chain" in the paper). A new node first fetches the history from
//! its predecessor, which remains the tail in the meantime and forwards later updates. Once the new node has the
//! history, the predecessor stops acting as the tail, and then notifies the new node to take over.
//!
//! The [parent module](super) explains the notation of the claims and mutants at the end of this file.

use super::log::{Log, Record};
use super::{breaks, keeps, mutant};
use crate::operations::coordinator::Outcome;
use crate::operations::value::OpIndex;
use crate::parts::Claim;
use crate::workbench::guarantee::Guarantee::{self, Converges, Linearizable, ReadAfterWrite};
use crate::workbench::trial::{FAILOVER, FALSE_SUSPICION, JOINED, JOINED_FAILOVER, JOINED_FAILOVERS, TWO_FAILOVERS};
use crate::workbench::{Conditions, Config, Context, Links, Membership, Party, Protocol, Reductions, Request, State};

/// The protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Chain {
    flaw: Flaw,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Flaw {
    None,
    HeadResponds,
    InFlightIsDropped,
    HeadResets,
    NewTailServesAtOnce,
    OldTailStays,
}

/// The protocol with all its guards.
pub const CHAIN: Chain = Chain { flaw: Flaw::None };

/// A node's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node {
    /// The updates that the node has applied.
    pub log: Log,
    /// The number of updates that the tail is known to have.
    pub acknowledged: usize,
    /// The node's role in a join that is in progress.
    pub joins: Joins,
}

/// Which node is joining the chain and fetching the history, from the perspective of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Joins {
    /// No node is joining, so the last member is the tail.
    #[default]
    Nobody,
    /// This node is joining, so its predecessor is the tail.
    This,
    /// The successor is joining, so this node is the tail.
    Next,
}

impl Node {
    /// The tail, as far as the node knows.
    pub fn tail<M>(&self, ctx: &Context<'_, M>) -> Option<Party> {
        match self.joins {
            Joins::Nobody => Some(Party::Node(ctx.config.tail())),
            Joins::This => ctx.config.before(ctx.me),
            Joins::Next => Some(ctx.me),
        }
    }

    /// Whether this node acts as the tail.
    pub fn is_tail<M>(&self, ctx: &Context<'_, M>) -> bool {
        self.tail(ctx) == Some(ctx.me)
    }
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A request, from a client.
    Request(Request),
    /// A log position and its update, on their way down the chain.
    Forward(usize, Record),
    /// The length of the tail's log, on its way up the chain.
    Acknowledged(usize),
    /// A joining node's request for its predecessor's history.
    Fetch,
    /// The history, for a joining node.
    History(Log),
    /// The instruction to become the tail, for a joining node that has the history.
    TakeOver,
    /// The response to a request.
    Response(Outcome),
}

impl Chain {
    fn apply(&self, node: &mut Node, record: Record, ctx: &mut Context<'_, Message>) {
        node.log.push(record);
        ctx.store();
        self.forward(node, node.log.len() - 1, ctx);
    }

    /// Forwards the updates from `position` to the successor. The tail also responds to their clients.
    fn forward(&self, node: &mut Node, position: usize, ctx: &mut Context<'_, Message>) {
        for (position, record) in node.log.records_from(position) {
            if let Some(next) = ctx.config.after(ctx.me) {
                ctx.send(next, Message::Forward(position, record.clone()));
            }
            if node.is_tail(ctx) || (self.flaw == Flaw::HeadResponds && ctx.config.is_head(ctx.me)) {
                ctx.send(Party::Client(record.op), Message::Response(record.outcome.clone()));
            }
        }
        if node.is_tail(ctx) {
            Self::acknowledge(node, node.log.len(), ctx);
        }
    }

    fn acknowledge(node: &mut Node, length: usize, ctx: &mut Context<'_, Message>) {
        node.acknowledged = node.acknowledged.max(length);
        Self::send_up(Message::Acknowledged(length), ctx);
    }

    fn send_up(message: Message, ctx: &mut Context<'_, Message>) {
        if let Some(before) = ctx.config.before(ctx.me) {
            ctx.send(before, message);
        }
    }
}

impl Protocol for Chain {
    type Message = Message;
    type Node = Node;
    type Client = ();

    const LINKS: Links = Links::Ordered;
    const MEMBERSHIP: Membership = Membership::Service;
    const CONDITIONS: Conditions = Conditions::Offered;
    const REDUCTIONS: Reductions = Reductions::All;

    fn begin(&self, request: Request, ctx: &mut Context<'_, Message>) {
        let config = ctx.config;
        let node = if request.is_read() { config.tail() } else { config.head() };
        ctx.send(Party::Node(node), Message::Request(request));
    }

    fn serve(&self, node: &mut Node, from: Party, message: Message, ctx: &mut Context<'_, Message>) {
        match message {
            Message::Request(request) if request.is_read() && node.is_tail(ctx) => {
                ctx.send(from, Message::Response(Outcome::Found(node.log.value())));
            }
            Message::Request(request) if !request.is_read() && ctx.config.is_head(ctx.me) => {
                node.log.append(request);
                ctx.store();
                self.forward(node, node.log.len() - 1, ctx);
            }
            Message::Forward(position, record) if Some(from) == ctx.config.before(ctx.me) => {
                if position == node.log.len() {
                    self.apply(node, record, ctx);
                } else if node.is_tail(ctx) {
                    Self::acknowledge(node, node.log.len(), ctx);
                }
            }
            Message::Acknowledged(length) if Some(from) == ctx.config.after(ctx.me) => {
                if node.joins != Joins::Next {
                    return Self::acknowledge(node, length, ctx);
                }
                if self.flaw != Flaw::OldTailStays {
                    node.joins = Joins::Nobody;
                }
                ctx.send(from, Message::TakeOver);
            }
            Message::Fetch if Some(from) == ctx.config.after(ctx.me) => {
                node.joins = Joins::Next;
                ctx.send(from, Message::History(node.log.clone()));
                self.forward(node, node.acknowledged, ctx);
            }
            Message::History(log) if Some(from) == ctx.config.before(ctx.me) => {
                node.log = log;
                ctx.store();
                Self::acknowledge(node, node.log.len(), ctx);
            }
            Message::TakeOver if Some(from) == ctx.config.before(ctx.me) => node.joins = Joins::Nobody,
            Message::Request(_) | Message::Forward(..) | Message::Acknowledged(_) | Message::Response(_) => {}
            Message::Fetch | Message::History(_) | Message::TakeOver => {}
        }
    }

    fn hear(&self, (): &mut (), _: Party, message: Message, _: &mut Context<'_, Message>) -> Option<Outcome> {
        match message {
            Message::Response(outcome) => Some(outcome),
            Message::Request(_) | Message::Forward(..) | Message::Acknowledged(_) => None,
            Message::Fetch | Message::History(_) | Message::TakeOver => None,
        }
    }

    fn reconfigured(&self, node: &mut Node, old: &Config, ctx: &mut Context<'_, Message>) {
        if self.flaw == Flaw::HeadResets && ctx.config.is_head(ctx.me) && !old.is_head(ctx.me) {
            *node = Node::default();
        }
        if !old.has(ctx.me) && self.flaw != Flaw::NewTailServesAtOnce {
            node.joins = Joins::This;
        }
        if node.joins == Joins::This && old.before(ctx.me) != ctx.config.before(ctx.me) {
            Self::send_up(Message::Fetch, ctx);
        }
        if old.after(ctx.me) != ctx.config.after(ctx.me) && self.flaw != Flaw::InFlightIsDropped {
            self.forward(node, node.acknowledged, ctx);
        }
    }

    fn value(node: &Node) -> Option<OpIndex> {
        node.log.value()
    }

    fn payload(message: &Message) -> usize {
        match message {
            Message::Request(request) => usize::from(!request.is_read()),
            Message::Forward(..) | Message::History(_) => 1,
            Message::Response(outcome) => usize::from(matches!(outcome, Outcome::Found(_))),
            Message::Acknowledged(_) | Message::Fetch | Message::TakeOver => 0,
        }
    }

    /// The paper's update propagation invariant: each node's log is a prefix of its predecessor's.
    fn invariant(&self, state: &State<Self>) -> bool {
        let members: Vec<_> = state.members().collect();
        members.windows(2).all(|pair| pair[0].kept.log.extends(&pair[1].kept.log))
    }
}

pub(crate) fn claim() -> Claim {
    const PROPAGATES: Guarantee = Guarantee::Invariant("updates propagate");
    const HEAD_RESPONDS: Chain = Chain { flaw: Flaw::HeadResponds };
    const NO_RESEND: Chain = Chain { flaw: Flaw::InFlightIsDropped };
    const HEAD_RESETS: Chain = Chain { flaw: Flaw::HeadResets };
    const EMPTY_TAIL_SERVES: Chain = Chain { flaw: Flaw::NewTailServesAtOnce };
    const OLD_TAIL_STAYS: Chain = Chain { flaw: Flaw::OldTailStays };
    Claim {
        name: "chain",
        sentence: "A chain whose tail responds is linearizable while failures are detected accurately and while a new tail \
             joins. If a live node is removed, reads may be stale.",
        source: "van Renesse, Schneider 2004, section 3",
        sizes: vec![
            keeps(&CHAIN, Linearizable, "W|INM|RR", FAILOVER, 67_568),
            keeps(&CHAIN, Linearizable, "W|RR", TWO_FAILOVERS, 7_023),
            keeps(&CHAIN, PROPAGATES, "W|W", TWO_FAILOVERS, 6_433),
            keeps(&CHAIN, Converges, "W|W", FAILOVER, 2_237),
            keeps(&CHAIN, Linearizable, "W|INM|R", JOINED, 42_339),
            keeps(&CHAIN, Linearizable, "W|RR", JOINED_FAILOVERS, 86_916),
            keeps(&CHAIN, PROPAGATES, "W|W", JOINED_FAILOVERS, 92_740),
            keeps(&CHAIN, Converges, "W|W", JOINED_FAILOVER, 43_713),
            breaks(&CHAIN, ReadAfterWrite, "W|R", FALSE_SUSPICION),
        ],
        mutants: vec![
            mutant(
                "chain-head-answers",
                "an update is acknowledged only when the tail has it",
                breaks(&HEAD_RESPONDS, Linearizable, "W|R", FAILOVER),
            ),
            mutant(
                "chain-in-flight-dropped",
                "a node with a new successor resends unacknowledged updates",
                breaks(&NO_RESEND, Converges, "W", FAILOVER),
            ),
            mutant(
                "chain-head-starts-afresh",
                "a new head continues from its current state",
                breaks(&HEAD_RESETS, PROPAGATES, "W", FAILOVER),
            ),
            mutant(
                "chain-new-tail-serves-at-once",
                "a new tail has the history before it responds",
                breaks(&EMPTY_TAIL_SERVES, Linearizable, "W|R", JOINED),
            ),
            mutant(
                "chain-old-tail-stays",
                "the old tail stops before a new one starts",
                breaks(&OLD_TAIL_STAYS, Linearizable, "W|R", JOINED),
            ),
        ],
    }
}
