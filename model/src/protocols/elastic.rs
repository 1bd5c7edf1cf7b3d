//! Elastic replication.
//!
//! *Abu-Libdeh, van Renesse, Vigfusson: Leveraging Sharding in the Design of Scalable Replication Protocols, SoCC
//! 2013.* An operation counts when **all** replicas of one configuration have it in their history, so that any one
//! of them knows everything that counts. To leave a configuration, one of its replicas is *wedged*: it never serves that
//! configuration again, which thereby ends, and the next one *inherits* its history. Nobody need be dead for this: who
//! was removed by mistake can no longer get all to agree.
//!
//! Here a replica wedges when it hears of a newer configuration; the first member of that one, the orderer, inherits its
//! own history and has the others adopt it. Reads are confirmed by all replicas, since the orderer may be wedged out of its
//! configuration without knowing. A node that joins is the next orderer and holds nothing, so it asks another member, which
//! the question wedges, and inherits the history of that one.
//!
//! Configurations come from the service of the world here. The paper's second idea is that another shard decides on them,
//! for which it needs no more than a linearizable register: that is [`super::ring`], made of what is in this file.

use super::log::{Log, Record};
use super::{breaks, keeps, lacks, large};
use crate::operations::coordinator::Outcome;
use crate::operations::value::OpIndex;
use crate::parts::Claim;
use crate::workbench::guarantee::Guarantee::{Converges, Linearizable};
use crate::workbench::trial::{FAILOVER, JOINED, JOINED_FAILOVER, JOINED_MISJUDGED_BOTH, MISJUDGED, MISJUDGED_TWICE};
use crate::workbench::{Conditions, Config, Here, Links, Membership, Nodes, Party, Place, Protocol, Request};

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

/// Sound.
pub const ELASTIC: Elastic = Elastic { flaw: Flaw::None };
/// Replicas that know a newer configuration serve older ones.
pub(super) const OPEN: Elastic = Elastic { flaw: Flaw::NotWedged };
/// A new configuration begins with an empty history.
pub(super) const FRESH: Elastic = Elastic {
    flaw: Flaw::NotInherited,
};
/// An operation counts before all replicas have it.
pub(super) const FEWER: Elastic = Elastic { flaw: Flaw::AllButOne };

/// A replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node {
    history: Log,
    /// Whether it joined, and inherited nothing yet.
    pending: bool,
    /// At the orderer: operations that wait for all replicas.
    waiting: Vec<Waiting>,
}

/// An operation, what its client will be told, and who confirmed it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Waiting {
    op: OpIndex,
    outcome: Outcome,
    confirmed: Nodes,
}

/// What is sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// From a client.
    Ask(Request),
    /// From an orderer that joins: what is the history?
    Inherit,
    /// From a new orderer, or to it: this is the history.
    Adopt(Log),
    /// From the orderer: this comes next.
    Add(Record),
    /// From the orderer, for a read: are you still with me?
    Confirm(OpIndex),
    /// To either.
    Confirmed(OpIndex),
    /// To a client.
    Answer(Outcome),
}

impl Elastic {
    fn order(&self, node: &mut Node, request: Request, here: &mut Here<'_, Message>) {
        let op = request.op;
        let outcome = if request.is_read() {
            here.send_others(&Message::Confirm(op));
            Outcome::Found(node.history.value())
        } else {
            let record = node.history.append(request);
            here.store();
            here.send_others(&Message::Add(record.clone()));
            record.outcome
        };
        let confirmed = Nodes::of(here.me);
        node.waiting.push(Waiting { op, outcome, confirmed });
        self.release(node, here);
    }

    /// Answers those whose operation all replicas confirmed.
    fn release(&self, node: &mut Node, here: &mut Here<'_, Message>) {
        let fewer = usize::from(self.flaw == Flaw::AllButOne);
        let all = here.config.members.len() - fewer;
        node.waiting.retain(|waiting| {
            let waits = waiting.confirmed.count() < all;
            if !waits {
                here.send(Party::Client(waiting.op), Message::Answer(waiting.outcome.clone()));
            }
            waits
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
    const NEWCOMERS: Place = Place::First;

    fn begin(&self, request: Request, here: &mut Here<'_, Message>) {
        here.send(Party::Node(here.config.head()), Message::Ask(request));
    }

    fn serve(&self, node: &mut Node, from: Party, message: Message, here: &mut Here<'_, Message>) {
        if here.sent_under < here.config.epoch && self.flaw != Flaw::NotWedged && from.is_node() {
            return;
        }
        if self.flaw == Flaw::NotWedged {
            here.speaks_for = here.sent_under;
        }
        match message {
            Message::Ask(request) if here.config.is_head(here.me) && !node.pending => self.order(node, request, here),
            Message::Inherit if !node.pending || self.flaw == Flaw::PendingIsInherited => {
                here.send(from, Message::Adopt(node.history.clone()))
            }
            Message::Adopt(history) => {
                node.history = history;
                node.pending = false;
                here.store();
                if here.config.is_head(here.me) {
                    here.send_others(&Message::Adopt(node.history.clone()));
                }
            }
            Message::Add(record) => {
                let op = record.op;
                node.history.push(record);
                here.store();
                here.send(from, Message::Confirmed(op));
            }
            Message::Confirm(op) => here.send(from, Message::Confirmed(op)),
            Message::Confirmed(op) => {
                let of = |waiting: &&mut Waiting| waiting.op == op;
                if let Some(waiting) = node.waiting.iter_mut().find(of) {
                    waiting.confirmed.add(from);
                }
                self.release(node, here);
            }
            Message::Ask(_) | Message::Inherit | Message::Answer(_) => {}
        }
    }

    fn hear(&self, (): &mut (), _: Party, message: Message, _: &mut Here<'_, Message>) -> Option<Outcome> {
        match message {
            Message::Answer(outcome) => Some(outcome),
            Message::Ask(_) | Message::Inherit | Message::Adopt(_) | Message::Add(_) => None,
            Message::Confirm(_) | Message::Confirmed(_) => None,
        }
    }

    fn reconfigured(&self, node: &mut Node, old: &Config, here: &mut Here<'_, Message>) {
        node.waiting.clear();
        node.pending |= here.config.has(here.me) && !old.has(here.me);
        if !here.config.is_head(here.me) {
            return;
        }
        if self.flaw == Flaw::NotInherited {
            *node = Node::default();
        }
        if node.pending {
            here.send(Party::Node(here.config.tail()), Message::Inherit);
        } else {
            here.send_others(&Message::Adopt(node.history.clone()));
        }
    }

    fn value(node: &Node) -> Option<OpIndex> {
        node.history.value()
    }

    fn payload(message: &Message) -> usize {
        match message {
            Message::Ask(request) => usize::from(!request.is_read()),
            Message::Adopt(_) | Message::Add(_) => 1,
            Message::Answer(outcome) => usize::from(matches!(outcome, Outcome::Found(_))),
            Message::Inherit | Message::Confirm(_) | Message::Confirmed(_) => 0,
        }
    }
}

pub(crate) fn claim() -> Claim {
    const BLANK: Elastic = Elastic {
        flaw: Flaw::PendingIsInherited,
    };
    Claim {
        name: "elastic",
        sentence: "A register whose operations commit when all replicas of a configuration have them, and whose next \
             configuration inherits the history of a wedged replica, is linearizable, no matter which node is \
             suspected or joins.",
        source: "Abu-Libdeh, van Renesse, Vigfusson 2013",
        sizes: vec![
            keeps(&ELASTIC, Linearizable, "W|INM|RR", FAILOVER, 75_721),
            large(keeps(&ELASTIC, Linearizable, "W|INM|RR", MISJUDGED, 109_635)),
            keeps(&ELASTIC, Linearizable, "W|RR", MISJUDGED_TWICE, 57_692),
            keeps(&ELASTIC, Converges, "W|W", FAILOVER, 1_635),
            keeps(&ELASTIC, Linearizable, "W|INM|RR", JOINED, 38_209),
            large(keeps(&ELASTIC, Linearizable, "W|RR", JOINED_MISJUDGED_BOTH, 127_311)),
            keeps(&ELASTIC, Converges, "W|W", JOINED_FAILOVER, 8_068),
        ],
        mutants: vec![
            lacks(
                "elastic-not-wedged",
                "a replica that knows a newer configuration never serves an older one",
                breaks(&OPEN, Linearizable, "W|R", MISJUDGED),
            ),
            lacks(
                "elastic-not-inherited",
                "a new configuration inherits the history of a wedged replica",
                breaks(&FRESH, Linearizable, "W|R", FAILOVER),
            ),
            lacks(
                "elastic-all-but-one",
                "an operation commits when all replicas have it",
                breaks(&FEWER, Linearizable, "W|R", MISJUDGED),
            ),
            lacks(
                "elastic-inherits-unwedged",
                "a replica that sends its history to a new replica never serves the older configuration again",
                breaks(&OPEN, Linearizable, "W|R", JOINED),
            ),
            lacks(
                "elastic-pending-is-inherited",
                "a new replica that has not inherited a history yet cannot provide one",
                breaks(&BLANK, Linearizable, "W|R", JOINED_MISJUDGED_BOTH),
            ),
        ],
    }
}
