//! One consensus instance for each key, without a log.
//!
//! *Rystsov: CASPaxos: Replicated State Machines without logs, arXiv:1802.07000, 2018, section 2; Lamport: Paxos Made
//! Simple, 2001, section 2.* Any client can propose. It obtains promises for its ballot from a majority, and selects
//! the value that they accepted under the highest ballot. It applies its change to that value, and has a majority
//! accept the result under its own ballot. A read is the identity change. Infinit stores its mutable blocks with
//! single-decree Paxos of this kind.
//!
//! A rejected proposer retries under a higher ballot. A writer that has already proposed a value does not retry,
//! because its proposal may have been accepted and then replaced. The paper leaves such retries to the client.
//!
//! The [parent module](super) explains the notation of the claims and mutants at the end of this file.

use std::fmt::{self, Debug, Formatter};

use super::{breaks, keeps, large, mutant};
use crate::operations::coordinator::Outcome;
use crate::operations::value::OpIndex;
use crate::parts::Claim;
use crate::workbench::guarantee::Guarantee::Linearizable;
use crate::workbench::trial::NO_CRASHES;
use crate::workbench::{Conditions, Context, Links, Membership, Nodes, Party, Protocol, Reductions, Request};

/// The protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Consensus {
    flaw: Flaw,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Flaw {
    None,
    AcceptIgnoresPromise,
    PromiseOmitsValue,
    ReadsProposeNothing,
}

/// The protocol with all its guards.
pub(super) const CASPAXOS: Consensus = Consensus { flaw: Flaw::None };

/// The maximum number of ballots that one operation uses.
const BALLOTS_MAX: u8 = 2;

/// A proposal number, with the operation to break ties. No operation uses a ballot twice.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ballot {
    number: u8,
    op: OpIndex,
}

impl Debug for Ballot {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.number, self.op.0)
    }
}

/// A value and the ballot under which it was accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Accepted {
    ballot: Ballot,
    value: Option<OpIndex>,
}

/// An acceptor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node {
    promised: Ballot,
    accepted: Accepted,
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A request for a promise to reject all lower ballots.
    Prepare(Ballot),
    /// The promise for a ballot, with the acceptor's latest accepted value.
    Promise(Ballot, Accepted),
    /// A request to accept a value.
    Accept(Accepted),
    /// The confirmation that the value of this ballot was accepted.
    Done(Ballot),
    /// The rejection of a prepare or an accept: the rejected ballot, and the ballot that the acceptor has promised.
    Refused(Ballot, Ballot),
}

/// A proposer's state, including the acceptors that agreed in this phase and the newest value that they reported.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Proposer {
    request: Request,
    ballot: Ballot,
    ballots: u8,
    agreed: Nodes,
    newest: Accepted,
    proposed: Option<Outcome>,
}

impl Consensus {
    fn prepare(proposer: &mut Proposer, above: u8, ctx: &mut Context<'_, Message>) {
        let number = above + 1;
        let op = proposer.request.op;
        proposer.ballot = Ballot { number, op };
        proposer.ballots += 1;
        proposer.agreed = Nodes::default();
        proposer.newest = Accepted::default();
        proposer.proposed = None;
        ctx.send_all(&Message::Prepare(proposer.ballot));
    }

    fn propose(&self, proposer: &mut Proposer, ctx: &mut Context<'_, Message>) -> Option<Outcome> {
        let (value, outcome) = proposer.request.apply(proposer.newest.value);
        if proposer.request.is_read() && self.flaw == Flaw::ReadsProposeNothing {
            return Some(outcome);
        }
        let ballot = proposer.ballot;
        proposer.agreed = Nodes::default();
        proposer.proposed = Some(outcome);
        ctx.send_all(&Message::Accept(Accepted { ballot, value }));
        None
    }

    fn on_rejection(proposer: &mut Proposer, newer: Ballot, ctx: &mut Context<'_, Message>) -> Option<Outcome> {
        let may_repeat = proposer.proposed.is_none() || proposer.request.is_read();
        if !may_repeat || proposer.ballots == BALLOTS_MAX {
            return Some(Outcome::Unknown);
        }
        Self::prepare(proposer, newer.number, ctx);
        None
    }
}

impl Protocol for Consensus {
    type Message = Message;
    type Node = Node;
    type Client = Proposer;

    const LINKS: Links = Links::Unordered;
    const MEMBERSHIP: Membership = Membership::Fixed;
    const CONDITIONS: Conditions = Conditions::Offered;
    const REDUCTIONS: Reductions = Reductions::All;

    fn begin(&self, request: Request, ctx: &mut Context<'_, Message>) -> Proposer {
        let mut proposer = Proposer {
            request,
            ballot: Ballot::default(),
            ballots: 0,
            agreed: Nodes::default(),
            newest: Accepted::default(),
            proposed: None,
        };
        Self::prepare(&mut proposer, 0, ctx);
        proposer
    }

    fn serve(&self, node: &mut Node, from: Party, message: Message, ctx: &mut Context<'_, Message>) {
        match message {
            Message::Prepare(ballot) if ballot > node.promised => {
                node.promised = ballot;
                ctx.store();
                let reported = if self.flaw == Flaw::PromiseOmitsValue { Accepted::default() } else { node.accepted };
                ctx.send(from, Message::Promise(ballot, reported));
            }
            Message::Accept(new) if new.ballot >= node.promised || self.flaw == Flaw::AcceptIgnoresPromise => {
                node.promised = new.ballot;
                node.accepted = new;
                ctx.store();
                ctx.send(from, Message::Done(new.ballot));
            }
            Message::Prepare(ballot) | Message::Accept(Accepted { ballot, .. }) => {
                ctx.send(from, Message::Refused(ballot, node.promised));
            }
            Message::Promise(..) | Message::Done(_) | Message::Refused(..) => {}
        }
    }

    fn hear(
        &self,
        client: &mut Proposer,
        from: Party,
        message: Message,
        ctx: &mut Context<'_, Message>,
    ) -> Option<Outcome> {
        match (&client.proposed, message) {
            (None, Message::Promise(ballot, accepted)) if ballot == client.ballot => {
                client.newest = client.newest.max(accepted);
            }
            (Some(_), Message::Done(ballot)) if ballot == client.ballot => {}
            (_, Message::Refused(ballot, newer)) if ballot == client.ballot => {
                return Self::on_rejection(client, newer, ctx);
            }
            (
                None | Some(_),
                Message::Prepare(_)
                | Message::Promise(..)
                | Message::Accept(_)
                | Message::Done(_)
                | Message::Refused(..),
            ) => return None,
        }
        client.agreed.add(from);
        if client.agreed.count() < ctx.config.majority() {
            return None;
        }
        match client.proposed.take() {
            None => self.propose(client, ctx),
            outcome => outcome,
        }
    }

    fn value(node: &Node) -> Option<OpIndex> {
        node.accepted.value
    }

    fn payload(message: &Message) -> usize {
        usize::from(matches!(message, Message::Promise(..) | Message::Accept(_)))
    }
}

pub(crate) fn claim() -> Claim {
    const IGNORES_PROMISE: Consensus = Consensus { flaw: Flaw::AcceptIgnoresPromise };
    const EMPTY_PROMISE: Consensus = Consensus { flaw: Flaw::PromiseOmitsValue };
    const READS_SKIP_ACCEPT: Consensus = Consensus { flaw: Flaw::ReadsProposeNothing };
    Claim {
        name: "caspaxos",
        sentence: "A register that runs a separate consensus for each operation is linearizable, including conditional \
             writes.",
        source: "Rystsov 2018 (CASPaxos), section 2; used by Infinit",
        sizes: vec![
            large(keeps(&CASPAXOS, Linearizable, "W|R", NO_CRASHES, 371_294)),
            keeps(&CASPAXOS, Linearizable, "INM|INM", NO_CRASHES, 67_344),
            large(keeps(&CASPAXOS, Linearizable, "W|RR", NO_CRASHES, 4_682_073)),
        ],
        mutants: vec![
            mutant(
                "caspaxos-accept-ignores-promise",
                "an acceptor rejects proposals below its promise",
                breaks(&IGNORES_PROMISE, Linearizable, "INM|INM", NO_CRASHES),
            ),
            mutant(
                "caspaxos-promise-tells-nothing",
                "a promise reports the accepted value",
                breaks(&EMPTY_PROMISE, Linearizable, "INM|INM", NO_CRASHES),
            ),
            mutant(
                "caspaxos-reads-propose-nothing",
                "a read has its value accepted under its own ballot",
                breaks(&READS_SKIP_ACCEPT, Linearizable, "W|RR", NO_CRASHES),
            ),
        ],
    }
}
