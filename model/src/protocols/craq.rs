//! Chain replication with apportioned queries.
//!
//! *Terrace, Freedman: Object Storage on CRAQ: High-throughput chain replication for read-mostly workloads, USENIX ATC
//! 2009, sections 2.3 and 2.4.* Updates travel down a chain as in [`super::chain`], but any node serves reads. A
//! version is *clean* once the tail has acknowledged it, and *dirty* before that. A node whose newest version is clean
//! returns it immediately. Otherwise, it queries the tail for the newest committed version.
//!
//! Section 2.4 adds two weaker modes. An *eventual* read returns the newest version that the node knows. A *bounded*
//! read returns a version that is at most a fixed number of versions ahead of the newest clean one.
//!
//! The [parent module](super) explains the notation of the claims and mutants at the end of this file.

use super::chain::{self, CHAIN, Joins};
use super::{breaks, keeps, mutant};
use crate::operations::coordinator::Outcome;
use crate::operations::value::OpIndex;
use crate::parts::Claim;
use crate::workbench::guarantee::Guarantee::{self, Linearizable, MonotonicReads, ReadAfterWrite, Sequential};
use crate::workbench::show::words;
use crate::workbench::trial::{FAILOVER, FALSE_SUSPICION, JOINED, JOINED_FAILOVER, NO_CRASHES};
use crate::workbench::{Conditions, Config, Context, Links, Membership, Party, Protocol, Reductions, Request, State};

/// The protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Craq {
    reads: Reads,
    flaw: Flaw,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Reads {
    Strong,
    Eventual,
    /// A read is at most this number of versions ahead of the newest clean one.
    Bounded(usize),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Flaw {
    None,
    DirtyIsReturned,
    CleanIsReturned,
    BoundIsIgnored,
    JoiningNodeResponds,
    MissingIsReturned,
}

const STRONG: Craq = Craq::new(Reads::Strong, Flaw::None);
const EVENTUAL: Craq = Craq::new(Reads::Eventual, Flaw::None);
const BOUNDED: Craq = Craq::new(Reads::Bounded(1), Flaw::None);

const BOUND: Guarantee = Guarantee::Invariant("reads run ahead by one version at most");

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A message of plain chain replication.
    Chain(chain::Message),
    /// A query to the tail for the number of committed updates, on behalf of a read.
    Query(OpIndex),
    /// The tail's response: the number of committed updates.
    Committed(OpIndex, usize),
}

impl Craq {
    const fn new(reads: Reads, flaw: Flaw) -> Self {
        Craq { reads, flaw }
    }

    fn read(&self, node: &chain::Node, request: Request, ctx: &mut Context<'_, Message>) {
        if node.joins == Joins::This && self.flaw != Flaw::JoiningNodeResponds {
            return query_tail(node, request.op, ctx);
        }
        let newest = node.log.len();
        let clean = if node.is_tail(ctx) { newest } else { node.acknowledged };
        let length_served = match (&self.reads, &self.flaw) {
            (Reads::Strong | Reads::Eventual, Flaw::CleanIsReturned) => clean,
            (Reads::Strong, Flaw::DirtyIsReturned) | (Reads::Eventual, _) => newest,
            (Reads::Strong, _) if clean == newest => newest,
            (Reads::Strong, _) => return query_tail(node, request.op, ctx),
            (Reads::Bounded(_), _) => self.bounded(newest, clean),
        };
        respond(node, request.op, length_served, ctx);
    }

    fn bounded(&self, newest: usize, clean: usize) -> usize {
        match (&self.reads, &self.flaw) {
            (Reads::Bounded(bound), Flaw::None) => newest.min(clean + bound),
            (Reads::Bounded(_) | Reads::Strong | Reads::Eventual, _) => newest,
        }
    }
}

/// Sends a read's query to the tail. If the last member is still joining, it forwards the query to its predecessor,
/// which remains the tail until the history has been transferred.
fn query_tail(node: &chain::Node, op: OpIndex, ctx: &mut Context<'_, Message>) {
    if let Some(tail) = node.tail(ctx) {
        ctx.send(tail, Message::Query(op));
    }
}

fn respond(node: &chain::Node, op: OpIndex, length: usize, ctx: &mut Context<'_, Message>) {
    let outcome = Outcome::Found(node.log.value_at(length));
    ctx.send(Party::Client(op), Message::Chain(chain::Message::Response(outcome)));
}

impl Protocol for Craq {
    type Message = Message;
    type Node = chain::Node;
    type Client = ();

    const LINKS: Links = Links::Ordered;
    const MEMBERSHIP: Membership = Membership::Service;
    const CONDITIONS: Conditions = Conditions::Offered;
    const REDUCTIONS: Reductions = Reductions::All;

    fn begin(&self, request: Request, ctx: &mut Context<'_, Message>) {
        let is_member = ctx.config.members.contains(&ctx.nearest);
        let node = if request.is_read() && is_member { ctx.nearest } else { ctx.config.head() };
        ctx.send(Party::Node(node), Message::Chain(chain::Message::Request(request)));
    }

    fn serve(&self, node: &mut chain::Node, from: Party, message: Message, ctx: &mut Context<'_, Message>) {
        match message {
            Message::Chain(chain::Message::Request(request)) if request.is_read() => self.read(node, request, ctx),
            Message::Chain(message) => ctx.within(Message::Chain, |ctx| CHAIN.serve(node, from, message, ctx)),
            Message::Query(op) if node.is_tail(ctx) => ctx.send(from, Message::Committed(op, node.log.len())),
            Message::Query(op) => query_tail(node, op, ctx),
            Message::Committed(op, length) if length <= node.log.len() || self.flaw == Flaw::MissingIsReturned => {
                respond(node, op, length, ctx);
            }
            // This node has just joined, and the node that sent its history was removed before the history arrived.
            Message::Committed(op, _) => query_tail(node, op, ctx),
        }
    }

    fn hear(&self, (): &mut (), _: Party, message: Message, _: &mut Context<'_, Message>) -> Option<Outcome> {
        match message {
            Message::Chain(chain::Message::Response(outcome)) => Some(outcome),
            Message::Chain(_) | Message::Query(_) | Message::Committed(..) => None,
        }
    }

    fn reconfigured(&self, node: &mut chain::Node, old: &Config, ctx: &mut Context<'_, Message>) {
        ctx.within(Message::Chain, |ctx| CHAIN.reconfigured(node, old, ctx));
    }

    fn value(node: &chain::Node) -> Option<OpIndex> {
        node.log.value()
    }

    fn payload(message: &Message) -> usize {
        match message {
            Message::Chain(message) => chain::Chain::payload(message),
            Message::Query(_) | Message::Committed(..) => 0,
        }
    }

    /// No bounded read would return a version that is more than one ahead of the tail's.
    fn invariant(&self, state: &State<Self>) -> bool {
        let committed = state.members().rfind(|member| member.kept.joins != Joins::This);
        let committed = committed.map_or(0, |tail| tail.kept.log.len());
        state.members().all(|member| {
            let length_served = self.bounded(member.kept.log.len(), member.kept.acknowledged);
            length_served <= committed + 1
        })
    }

    fn show_message(message: &Message) -> String {
        match message {
            Message::Chain(message) => words(message),
            Message::Query(_) | Message::Committed(..) => words(message),
        }
    }
}

pub(crate) fn strong() -> Claim {
    const DIRTY: Craq = Craq::new(Reads::Strong, Flaw::DirtyIsReturned);
    const CLEAN: Craq = Craq::new(Reads::Strong, Flaw::CleanIsReturned);
    const JOINER_RESPONDS: Craq = Craq::new(Reads::Strong, Flaw::JoiningNodeResponds);
    const MISSING: Craq = Craq::new(Reads::Strong, Flaw::MissingIsReturned);
    Claim {
        name: "craq",
        sentence: "A chain whose nodes all serve reads, and query the tail about dirty versions, is linearizable while \
             failures are detected accurately and while a node joins.",
        source: "Terrace, Freedman 2009, section 2.3",
        sizes: vec![
            keeps(&STRONG, Linearizable, "W|INM|RR", NO_CRASHES, 11_783),
            keeps(&STRONG, Linearizable, "W|W|R", NO_CRASHES, 2_453),
            keeps(&STRONG, Linearizable, "W|INM|RR", FAILOVER, 189_906),
            keeps(&STRONG, Linearizable, "W|INM|R", JOINED, 118_118),
            keeps(&STRONG, Linearizable, "W|RR", JOINED_FAILOVER, 109_473),
            breaks(&STRONG, ReadAfterWrite, "W|R", FALSE_SUSPICION),
        ],
        mutants: vec![
            mutant(
                "craq-dirty-is-returned",
                "a node queries the tail before it returns a dirty version",
                breaks(&DIRTY, Linearizable, "W|RR", NO_CRASHES),
            ),
            mutant(
                "craq-clean-is-returned",
                "a node with dirty versions does not return the clean one",
                breaks(&CLEAN, Linearizable, "W|R", NO_CRASHES),
            ),
            mutant(
                "craq-newcomer-answers",
                "a joining node queries the tail until it has the history",
                breaks(&JOINER_RESPONDS, Linearizable, "W|R", JOINED),
            ),
            mutant(
                "craq-missing-is-returned",
                "a node that is missing the committed version queries again",
                breaks(&MISSING, Linearizable, "W|R", JOINED_FAILOVER),
            ),
        ],
    }
}

pub(crate) fn eventual() -> Claim {
    const CLEAN: Craq = Craq::new(Reads::Eventual, Flaw::CleanIsReturned);
    Claim {
        name: "craq-eventual",
        sentence: "CRAQ's eventual reads: while the chain is intact, a read returns the last acknowledged write or a later \
             one, but may return an older value than an earlier read. A partitioned node may return arbitrarily stale \
             values.",
        source: "Terrace, Freedman 2009, section 2.4",
        sizes: vec![
            keeps(&EVENTUAL, ReadAfterWrite, "W|RR", NO_CRASHES, 155),
            keeps(&EVENTUAL, ReadAfterWrite, "W|RR", FAILOVER, 2_941),
            keeps(&EVENTUAL, ReadAfterWrite, "W|RR", JOINED_FAILOVER, 74_948),
            breaks(&EVENTUAL, MonotonicReads, "W|RR", NO_CRASHES),
            breaks(&EVENTUAL, Sequential, "W|RR", NO_CRASHES),
            breaks(&EVENTUAL, ReadAfterWrite, "W|R", FALSE_SUSPICION),
            breaks(&EVENTUAL, BOUND, "W|W", NO_CRASHES),
        ],
        mutants: vec![mutant(
            "craq-eventual-clean-is-returned",
            "an eventual read returns the newest version that the node knows",
            breaks(&CLEAN, ReadAfterWrite, "W|R", NO_CRASHES),
        )],
    }
}

pub(crate) fn bounded() -> Claim {
    const UNBOUNDED: Craq = Craq::new(Reads::Bounded(1), Flaw::BoundIsIgnored);
    Claim {
        name: "craq-bounded",
        sentence: "CRAQ's bounded reads: while the chain is intact, no read is more than one version ahead of the version \
             that the tail has committed.",
        source: "Terrace, Freedman 2009, section 2.4",
        sizes: vec![
            keeps(&BOUNDED, BOUND, "W|W|R", NO_CRASHES, 1_193),
            keeps(&BOUNDED, BOUND, "W|W", FAILOVER, 2_237),
            keeps(&BOUNDED, BOUND, "W|W", JOINED, 4_751),
            breaks(&BOUNDED, MonotonicReads, "W|RR", NO_CRASHES),
        ],
        mutants: vec![mutant(
            "craq-bound-is-ignored",
            "a bounded read goes no further than its bound",
            breaks(&UNBOUNDED, BOUND, "W|W", NO_CRASHES),
        )],
    }
}
