//! Primary-backup replication.
//!
//! *Alsberg, Day: A Principle for Resilient Sharing of Distributed Resources, ICSE 1976; Budhiraja, Marzullo,
//! Schneider, Toueg: The Primary-Backup Approach, in Mullender (ed.): Distributed Systems, 1993, chapter 8.* Clients
//! send all requests to the primary. It applies a request, updates the backups, and responds when all of them are up to
//! date. A read waits until the backups have the value that it read. When the primary fails, a backup takes over and
//! sends its own state to the others.
//!
//! The register stays available with a single node, but failure detection must be accurate. A primary that is removed
//! while it is alive does not notice, and continues to serve reads.
//!
//! The [parent module](super) explains the notation of the claims and mutants at the end of this file.

use std::collections::BTreeMap;

use super::{breaks, keeps, mutant};
use crate::operations::coordinator::Outcome;
use crate::operations::value::OpIndex;
use crate::parts::Claim;
use crate::workbench::guarantee::Guarantee::{Converges, Linearizable, ReadAfterWrite};
use crate::workbench::trial::{FAILOVER, FALSE_SUSPICION, TWO_FAILOVERS};
use crate::workbench::{Conditions, Config, Context, Links, Membership, Party, Protocol, Reductions, Request};

/// The protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PrimaryBackup {
    flaw: Flaw,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Flaw {
    None,
    RespondsBeforeBackups,
    ReadsDoNotWait,
    TakesOverSilently,
}

/// The protocol with all its guards.
pub(super) const PRIMARY: PrimaryBackup = PrimaryBackup { flaw: Flaw::None };

/// The value, and the number of writes that led to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    number: u8,
    value: Option<OpIndex>,
}

/// A node's state. Only the primary uses the fields other than the version.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node {
    version: Version,
    /// The version number that each backup has acknowledged.
    backed_up: BTreeMap<u8, u8>,
    /// The pending responses, each with the version number that all backups must hold before it is sent.
    waiting: Vec<(u8, OpIndex, Outcome)>,
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A request, from a client.
    Request(Request),
    /// A version to store, from the primary.
    Update(Version),
    /// A backup's acknowledgement of this version number.
    Held(u8),
    /// The response to a request.
    Response(Outcome),
}

impl PrimaryBackup {
    fn handle(&self, node: &mut Node, request: Request, ctx: &mut Context<'_, Message>) {
        let (value, outcome) = request.apply(node.version.value);
        if outcome == Outcome::Wrote {
            let number = node.version.number + 1;
            node.version = Version { number, value };
            ctx.store();
            ctx.send_others(&Message::Update(node.version));
        }
        let responds_immediately = match self.flaw {
            Flaw::RespondsBeforeBackups => true,
            Flaw::ReadsDoNotWait => request.is_read(),
            Flaw::None | Flaw::TakesOverSilently => false,
        };
        let number = if responds_immediately { 0 } else { node.version.number };
        node.waiting.push((number, request.op, outcome));
        Self::release(node, ctx);
    }

    /// Sends the pending responses whose version all backups hold.
    fn release(node: &mut Node, ctx: &mut Context<'_, Message>) {
        let acknowledged_by = |backup: u8| node.backed_up.get(&backup).copied().unwrap_or(0);
        let on_all_backups = ctx.config.others(ctx.me).map(acknowledged_by).min().unwrap_or(u8::MAX);
        let (ready, waiting) = node.waiting.drain(..).partition(|(number, ..)| *number <= on_all_backups);
        node.waiting = waiting;
        for (_, op, outcome) in Vec::from_iter::<Vec<_>>(ready) {
            ctx.send(Party::Client(op), Message::Response(outcome));
        }
    }
}

impl Protocol for PrimaryBackup {
    type Message = Message;
    type Node = Node;
    type Client = ();

    const LINKS: Links = Links::Ordered;
    const MEMBERSHIP: Membership = Membership::Service;
    const CONDITIONS: Conditions = Conditions::Offered;
    const REDUCTIONS: Reductions = Reductions::All;

    fn begin(&self, request: Request, ctx: &mut Context<'_, Message>) {
        ctx.send(Party::Node(ctx.config.head()), Message::Request(request));
    }

    fn serve(&self, node: &mut Node, from: Party, message: Message, ctx: &mut Context<'_, Message>) {
        match message {
            Message::Request(request) if ctx.config.is_head(ctx.me) => self.handle(node, request, ctx),
            Message::Update(version) if ctx.config.is_head(from) => {
                node.version = version;
                ctx.store();
                ctx.send(from, Message::Held(version.number));
            }
            Message::Held(number) => {
                if let Party::Node(backup) = from {
                    node.backed_up.insert(backup, number);
                }
                Self::release(node, ctx);
            }
            Message::Request(_) | Message::Update(_) | Message::Response(_) => {}
        }
    }

    fn hear(&self, (): &mut (), _: Party, message: Message, _: &mut Context<'_, Message>) -> Option<Outcome> {
        match message {
            Message::Response(outcome) => Some(outcome),
            Message::Request(_) | Message::Update(_) | Message::Held(_) => None,
        }
    }

    fn reconfigured(&self, node: &mut Node, old: &Config, ctx: &mut Context<'_, Message>) {
        if !ctx.config.is_head(ctx.me) {
            return;
        }
        if !old.is_head(ctx.me) && self.flaw != Flaw::TakesOverSilently {
            ctx.send_others(&Message::Update(node.version));
        }
        Self::release(node, ctx);
    }

    fn value(node: &Node) -> Option<OpIndex> {
        node.version.value
    }

    fn payload(message: &Message) -> usize {
        match message {
            Message::Request(request) => usize::from(!request.is_read()),
            Message::Update(_) => 1,
            Message::Response(outcome) => usize::from(matches!(outcome, Outcome::Found(_))),
            Message::Held(_) => 0,
        }
    }
}

pub(crate) fn claim() -> Claim {
    const RESPONDS_EARLY: PrimaryBackup = PrimaryBackup { flaw: Flaw::RespondsBeforeBackups };
    const DIRTY_READS: PrimaryBackup = PrimaryBackup { flaw: Flaw::ReadsDoNotWait };
    const SILENT_TAKEOVER: PrimaryBackup = PrimaryBackup { flaw: Flaw::TakesOverSilently };
    Claim {
        name: "primary-backup",
        sentence: "A primary that responds once all backups are up to date provides a linearizable register while failures \
             are detected accurately. If a live node is removed, reads may be stale.",
        source: "Alsberg, Day 1976; Budhiraja, Marzullo, Schneider, Toueg 1993, chapter 8",
        sizes: vec![
            keeps(&PRIMARY, Linearizable, "W|INM|RR", FAILOVER, 28_948),
            keeps(&PRIMARY, Linearizable, "W|RR", TWO_FAILOVERS, 6_728),
            keeps(&PRIMARY, Converges, "W|W", FAILOVER, 2_883),
            breaks(&PRIMARY, ReadAfterWrite, "W|R", FALSE_SUSPICION),
        ],
        mutants: vec![
            mutant(
                "primary-answers-before-backups",
                "the primary responds only when all backups hold the write",
                breaks(&RESPONDS_EARLY, Linearizable, "W|R", FAILOVER),
            ),
            mutant(
                "primary-reads-do-not-wait",
                "a read waits until all backups hold the value that it read",
                breaks(&DIRTY_READS, Linearizable, "W|RR", FAILOVER),
            ),
            mutant(
                "primary-takes-over-silently",
                "a new primary brings the backups to its own state",
                breaks(&SILENT_TAKEOVER, Converges, "W", FAILOVER),
            ),
        ],
    }
}
