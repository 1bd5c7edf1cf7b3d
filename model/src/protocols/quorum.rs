//! Read and write quorums.
//!
//! *Attiya, Bar-Noy, Dolev: Sharing Memory Robustly in Message-Passing Systems, JACM 42(1), 1995; with several writers
//! as in Lynch, Shvartsman: Robust Emulation of Shared Memory Using Dynamic Quorum-Acknowledged Broadcasts, FTCS 1997.*
//! Each replica stores a value with a tag. A write queries a majority for the newest tag, and stores its value on a
//! majority under a newer one. A read queries a majority, selects the newest value, and stores that value on a majority
//! before it returns. Without this *write-back*, a later read may miss the value.
//!
//! Dynamo-style stores, including Garage, omit the write-back or perform it after the response. A read then observes
//! all acknowledged writes, but may return an older value than an earlier read.
//!
//! The [parent module](super) explains the notation of the claims and mutants at the end of this file.

use std::mem;

use super::{breaks, keeps, large, mutant};
use crate::operations::coordinator::Outcome;
use crate::operations::value::OpIndex;
use crate::parts::Claim;
use crate::workbench::guarantee::Guarantee::{Linearizable, MonotonicReads, ReadAfterWrite, Sequential};
use crate::workbench::trial::NO_CRASHES;
use crate::workbench::{Conditions, Context, Links, Membership, Nodes, Party, Protocol, Reductions, Request};

/// The protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Quorum {
    reads: Reads,
    flaw: Flaw,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Reads {
    WithoutWriteBack,
    WithWriteBack,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Flaw {
    None,
    StoredBelowMajority,
    QueriedBelowMajority,
    NewestNotKept,
}

const PLAIN: Quorum = Quorum::new(Reads::WithoutWriteBack, Flaw::None);
/// The published protocol.
pub const ABD: Quorum = Quorum::new(Reads::WithWriteBack, Flaw::None);

/// A value and its tag: a number, and the writer to break ties.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    number: u8,
    writer: OpIndex,
    value: Option<OpIndex>,
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A request for the node's version.
    Query,
    /// The response to `Query`.
    Held(Version),
    /// A request to store this version, unless the node has a newer one.
    Store(Version),
    /// The confirmation that the node has the requested version or a newer one.
    Stored,
}

/// An operation's state, including the nodes that responded in this phase and the newest version that they reported.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Client {
    request: Request,
    newest: Version,
    responded: Nodes,
    phase: Phase,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Phase {
    Querying,
    Storing(Outcome),
}

impl Quorum {
    const fn new(reads: Reads, flaw: Flaw) -> Self {
        Quorum { reads, flaw }
    }

    fn store(&self, client: &mut Client, ctx: &mut Context<'_, Message>) -> Option<Outcome> {
        let (value, outcome) = client.request.apply(client.newest.value);
        let is_read = client.request.is_read();
        if is_read && self.reads == Reads::WithoutWriteBack {
            return Some(outcome);
        }
        if !is_read {
            let number = client.newest.number + 1;
            let writer = client.request.op;
            client.newest = Version { number, writer, value };
        }
        client.phase = Phase::Storing(outcome);
        ctx.send_all(&Message::Store(client.newest));
        None
    }

    fn is_enough(&self, client: &Client, ctx: &Context<'_, Message>) -> bool {
        let skipped = match (&client.phase, &self.flaw) {
            (Phase::Querying, Flaw::QueriedBelowMajority) | (Phase::Storing(_), Flaw::StoredBelowMajority) => 1,
            (_, Flaw::None | Flaw::QueriedBelowMajority | Flaw::StoredBelowMajority | Flaw::NewestNotKept) => 0,
        };
        client.responded.count() >= ctx.config.majority() - skipped
    }
}

impl Protocol for Quorum {
    type Message = Message;
    type Node = Version;
    type Client = Client;

    const LINKS: Links = Links::Unordered;
    const MEMBERSHIP: Membership = Membership::Fixed;
    const CONDITIONS: Conditions = Conditions::NotOffered;
    const REDUCTIONS: Reductions = Reductions::All;

    fn begin(&self, request: Request, ctx: &mut Context<'_, Message>) -> Client {
        ctx.send_all(&Message::Query);
        Client { request, newest: Version::default(), responded: Nodes::default(), phase: Phase::Querying }
    }

    fn serve(&self, node: &mut Version, from: Party, message: Message, ctx: &mut Context<'_, Message>) {
        match message {
            Message::Query => ctx.send(from, Message::Held(*node)),
            Message::Store(version) => {
                if version > *node || self.flaw == Flaw::NewestNotKept {
                    *node = version;
                    ctx.store();
                }
                ctx.send(from, Message::Stored);
            }
            Message::Held(_) | Message::Stored => {}
        }
    }

    fn hear(
        &self,
        client: &mut Client,
        from: Party,
        message: Message,
        ctx: &mut Context<'_, Message>,
    ) -> Option<Outcome> {
        match (&client.phase, message) {
            (Phase::Querying, Message::Held(version)) => client.newest = client.newest.max(version),
            (Phase::Storing(_), Message::Stored) => {}
            (
                Phase::Querying | Phase::Storing(_),
                Message::Query | Message::Held(_) | Message::Store(_) | Message::Stored,
            ) => return None,
        }
        client.responded.add(from);
        if !self.is_enough(client, ctx) {
            return None;
        }
        client.responded = Nodes::default();
        match mem::replace(&mut client.phase, Phase::Querying) {
            Phase::Querying => self.store(client, ctx),
            Phase::Storing(outcome) => Some(outcome),
        }
    }

    fn value(node: &Version) -> Option<OpIndex> {
        node.value
    }

    fn payload(message: &Message) -> usize {
        usize::from(matches!(message, Message::Held(_) | Message::Store(_)))
    }
}

pub(crate) fn plain() -> Claim {
    const BELOW_MAJORITY: Quorum = Quorum::new(Reads::WithoutWriteBack, Flaw::QueriedBelowMajority);
    const OVERWRITES_NEWER: Quorum = Quorum::new(Reads::WithoutWriteBack, Flaw::NewestNotKept);
    Claim {
        name: "quorums",
        sentence: "Read and write quorums without write-back: a read returns the last acknowledged write or a later one, \
             but may return an older value than an earlier read.",
        source: "DeCandia et al. 2007 (Dynamo); used by Garage",
        sizes: vec![
            keeps(&PLAIN, ReadAfterWrite, "W|RR", NO_CRASHES, 4_458),
            large(keeps(&PLAIN, ReadAfterWrite, "W|W|R", NO_CRASHES, 155_044)),
            breaks(&PLAIN, MonotonicReads, "W|RR", NO_CRASHES),
            breaks(&PLAIN, Sequential, "W|RR", NO_CRASHES),
        ],
        mutants: vec![
            mutant(
                "quorums-asked-below-majority",
                "a read queries a majority",
                breaks(&BELOW_MAJORITY, ReadAfterWrite, "W|R", NO_CRASHES),
            ),
            mutant(
                "quorums-newest-not-kept",
                "a node keeps the newest version that it was sent",
                breaks(&OVERWRITES_NEWER, ReadAfterWrite, "W|W|R", NO_CRASHES),
            ),
        ],
    }
}

pub(crate) fn abd() -> Claim {
    const BELOW_MAJORITY: Quorum = Quorum::new(Reads::WithWriteBack, Flaw::StoredBelowMajority);
    Claim {
        name: "abd",
        sentence: "A register on majorities whose reads write back what they return is linearizable.",
        source: "Attiya, Bar-Noy, Dolev 1995; Lynch, Shvartsman 1997",
        sizes: vec![
            keeps(&ABD, Linearizable, "W|RR", NO_CRASHES, 9_682),
            large(keeps(&ABD, Linearizable, "W|W|R", NO_CRASHES, 330_221)),
        ],
        mutants: vec![
            mutant(
                "abd-without-write-back",
                "a read writes back what it returns",
                breaks(&PLAIN, Linearizable, "W|RR", NO_CRASHES),
            ),
            mutant(
                "abd-stored-below-majority",
                "a value is stored on a majority before the response",
                breaks(&BELOW_MAJORITY, Linearizable, "W|R", NO_CRASHES),
            ),
        ],
    }
}
