//! Elastic replication.
//!
//! *Abu-Libdeh, van Renesse, Vigfusson: Leveraging Sharding in the Design of Scalable Replication Protocols, SoCC
//! 2013.* An operation commits when **all** replicas of one configuration have it in their history, so each replica
//! knows every committed operation. To end a configuration, one of its replicas is *wedged*: it never serves that
//! configuration again. The next configuration *inherits* that replica's history. Failure detection need not be
//! accurate, because a node that was removed by mistake can no longer get all replicas to agree.
//!
//! In this model, a replica wedges when it learns of a newer configuration. The first member of the new configuration,
//! the *orderer*, inherits its own history and has the others adopt it. All replicas confirm each read, because the
//! orderer may not know that its configuration has been wedged. A joining node becomes the orderer but has no history.
//! It therefore inherits the history of another member, which its request also wedges.
//!
//! The world's configuration service provides the configurations. The paper's second idea is that another shard decides
//! them, which requires only a linearizable register. [`super::ring`] builds that on this module.
//!
//! The [parent module](super) explains the notation of the claims and mutants at the end of this file.

use super::log::{Log, Record};
use super::{breaks, keeps, large, mutant};
use crate::operations::coordinator::Outcome;
use crate::operations::value::OpIndex;
use crate::parts::Claim;
use crate::workbench::guarantee::Guarantee::{Converges, Linearizable};
use crate::workbench::trial::{
    FAILOVER, FALSE_SUSPICION, JOINED, JOINED_FAILOVER, JOINED_TWO_SUSPICIONS, TWO_SUSPICIONS_AND_CRASH,
};
use crate::workbench::{
    Conditions, Config, Context, Links, Membership, Nodes, Party, Place, Protocol, Reductions, Request,
};

/// The protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Elastic {
    flaw: Flaw,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Flaw {
    None,
    NotWedged,
    NotInherited,
    AllButOne,
    PendingIsInherited,
}

/// The protocol with all its guards.
pub const ELASTIC: Elastic = Elastic { flaw: Flaw::None };
/// A mutant in which replicas that know a newer configuration still serve older ones.
pub(super) const NOT_WEDGED: Elastic = Elastic { flaw: Flaw::NotWedged };
/// A mutant in which a new configuration starts with an empty history.
pub(super) const NOT_INHERITED: Elastic = Elastic { flaw: Flaw::NotInherited };
/// A mutant in which an operation commits before all replicas have it.
pub(super) const ALL_BUT_ONE: Elastic = Elastic { flaw: Flaw::AllButOne };

/// A replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node {
    history: Log,
    /// Whether the node has joined but has not inherited a history yet.
    pending: bool,
    /// On the orderer: the operations that not all replicas have confirmed yet.
    waiting: Vec<Waiting>,
}

/// An uncommitted operation, its outcome, and the replicas that have confirmed it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Waiting {
    op: OpIndex,
    outcome: Outcome,
    confirmed: Nodes,
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A request, from a client.
    Request(Request),
    /// A joining orderer's request for a member's history.
    Inherit,
    /// The history of a new configuration, sent to a joining orderer or by a new orderer.
    Adopt(Log),
    /// The next operation of the history, from the orderer.
    Add(Record),
    /// The orderer's check, for a read, that the replica still serves its configuration.
    Confirm(OpIndex),
    /// The response to `Add` or `Confirm`.
    Confirmed(OpIndex),
    /// The response to a request.
    Response(Outcome),
}

impl Elastic {
    fn order(&self, node: &mut Node, request: Request, ctx: &mut Context<'_, Message>) {
        let op = request.op;
        let outcome = if request.is_read() {
            ctx.send_others(&Message::Confirm(op));
            Outcome::Found(node.history.value())
        } else {
            let record = node.history.append(request);
            ctx.store();
            ctx.send_others(&Message::Add(record.clone()));
            record.outcome
        };
        let confirmed = Nodes::of(ctx.me);
        node.waiting.push(Waiting { op, outcome, confirmed });
        self.release(node, ctx);
    }

    /// Responds to the operations that all replicas have confirmed.
    fn release(&self, node: &mut Node, ctx: &mut Context<'_, Message>) {
        let skipped = usize::from(self.flaw == Flaw::AllButOne);
        let required = ctx.config.members.len() - skipped;
        node.waiting.retain(|waiting| {
            let is_waiting = waiting.confirmed.count() < required;
            if !is_waiting {
                ctx.send(Party::Client(waiting.op), Message::Response(waiting.outcome.clone()));
            }
            is_waiting
        });
    }
}

impl Protocol for Elastic {
    type Message = Message;
    type Node = Node;
    type Client = ();

    const LINKS: Links = Links::Ordered;
    const MEMBERSHIP: Membership = Membership::Service;
    const CONDITIONS: Conditions = Conditions::Offered;
    const REDUCTIONS: Reductions = Reductions::All;
    const NEWCOMERS: Place = Place::First;

    fn begin(&self, request: Request, ctx: &mut Context<'_, Message>) {
        ctx.send(Party::Node(ctx.config.head()), Message::Request(request));
    }

    fn serve(&self, node: &mut Node, from: Party, message: Message, ctx: &mut Context<'_, Message>) {
        if ctx.sent_under < ctx.config.epoch && self.flaw != Flaw::NotWedged && from.is_node() {
            return;
        }
        if self.flaw == Flaw::NotWedged {
            ctx.speaks_for = ctx.sent_under;
        }
        match message {
            Message::Request(request) if ctx.config.is_head(ctx.me) && !node.pending => self.order(node, request, ctx),
            Message::Inherit if !node.pending || self.flaw == Flaw::PendingIsInherited => {
                ctx.send(from, Message::Adopt(node.history.clone()))
            }
            Message::Adopt(history) => {
                node.history = history;
                node.pending = false;
                ctx.store();
                if ctx.config.is_head(ctx.me) {
                    ctx.send_others(&Message::Adopt(node.history.clone()));
                }
            }
            Message::Add(record) => {
                let op = record.op;
                node.history.push(record);
                ctx.store();
                ctx.send(from, Message::Confirmed(op));
            }
            Message::Confirm(op) => ctx.send(from, Message::Confirmed(op)),
            Message::Confirmed(op) => {
                let is_for_op = |waiting: &&mut Waiting| waiting.op == op;
                if let Some(waiting) = node.waiting.iter_mut().find(is_for_op) {
                    waiting.confirmed.add(from);
                }
                self.release(node, ctx);
            }
            Message::Request(_) | Message::Inherit | Message::Response(_) => {}
        }
    }

    fn hear(&self, (): &mut (), _: Party, message: Message, _: &mut Context<'_, Message>) -> Option<Outcome> {
        match message {
            Message::Response(outcome) => Some(outcome),
            Message::Request(_) | Message::Inherit | Message::Adopt(_) | Message::Add(_) => None,
            Message::Confirm(_) | Message::Confirmed(_) => None,
        }
    }

    fn reconfigured(&self, node: &mut Node, old: &Config, ctx: &mut Context<'_, Message>) {
        node.waiting.clear();
        node.pending |= ctx.config.has(ctx.me) && !old.has(ctx.me);
        if !ctx.config.is_head(ctx.me) {
            return;
        }
        if self.flaw == Flaw::NotInherited {
            *node = Node::default();
        }
        if node.pending {
            ctx.send(Party::Node(ctx.config.tail()), Message::Inherit);
        } else {
            ctx.send_others(&Message::Adopt(node.history.clone()));
        }
    }

    fn value(node: &Node) -> Option<OpIndex> {
        node.history.value()
    }

    fn payload(message: &Message) -> usize {
        match message {
            Message::Request(request) => usize::from(!request.is_read()),
            Message::Adopt(_) | Message::Add(_) => 1,
            Message::Response(outcome) => usize::from(matches!(outcome, Outcome::Found(_))),
            Message::Inherit | Message::Confirm(_) | Message::Confirmed(_) => 0,
        }
    }
}

pub(crate) fn claim() -> Claim {
    const INHERITS_EMPTY: Elastic = Elastic { flaw: Flaw::PendingIsInherited };
    Claim {
        name: "elastic",
        sentence: "A register whose operations commit when all replicas of a configuration have them, and whose next \
             configuration inherits the history of a wedged replica, is linearizable, no matter which node is \
             suspected or joins.",
        source: "Abu-Libdeh, van Renesse, Vigfusson 2013",
        sizes: vec![
            keeps(&ELASTIC, Linearizable, "W|INM|RR", FAILOVER, 75_721),
            large(keeps(&ELASTIC, Linearizable, "W|INM|RR", FALSE_SUSPICION, 109_635)),
            keeps(&ELASTIC, Linearizable, "W|RR", TWO_SUSPICIONS_AND_CRASH, 57_692),
            keeps(&ELASTIC, Converges, "W|W", FAILOVER, 1_635),
            keeps(&ELASTIC, Linearizable, "W|INM|RR", JOINED, 38_209),
            large(keeps(&ELASTIC, Linearizable, "W|RR", JOINED_TWO_SUSPICIONS, 127_311)),
            keeps(&ELASTIC, Converges, "W|W", JOINED_FAILOVER, 8_068),
        ],
        mutants: vec![
            mutant(
                "elastic-not-wedged",
                "a replica that knows a newer configuration never serves an older one",
                breaks(&NOT_WEDGED, Linearizable, "W|R", FALSE_SUSPICION),
            ),
            mutant(
                "elastic-not-inherited",
                "a new configuration inherits the history of a wedged replica",
                breaks(&NOT_INHERITED, Linearizable, "W|R", FAILOVER),
            ),
            mutant(
                "elastic-all-but-one",
                "an operation commits when all replicas have it",
                breaks(&ALL_BUT_ONE, Linearizable, "W|R", FALSE_SUSPICION),
            ),
            mutant(
                "elastic-inherits-unwedged",
                "a replica that sends its history to a new replica never serves the older configuration again",
                breaks(&NOT_WEDGED, Linearizable, "W|R", JOINED),
            ),
            mutant(
                "elastic-pending-is-inherited",
                "a new replica that has not inherited a history yet cannot provide one",
                breaks(&INHERITS_EMPTY, Linearizable, "W|R", JOINED_TWO_SUSPICIONS),
            ),
        ],
    }
}
