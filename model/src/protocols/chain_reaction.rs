//! ChainReaction: causal+ consistency with reads from a prefix of the chain.
//!
//! *Almeida, Leitão, Rodrigues: ChainReaction: a Causal+ Consistent Datastore based on Chain Replication, EuroSys
//! 2013.* Each key has a chain in each data centre. A write is acknowledged by the k-th node of the local chain, and
//! continues to the tail in the background. It is *stable* in a data centre once it has reached the tail there.
//!
//! For each key, a client records the prefix of the chain that holds the newest version it has seen, and reads from any
//! node in that prefix. It reads other keys from any node. This is safe because a write is applied only when its
//! dependencies, the versions that its client had seen, are stable. The head also sends each write to the other data
//! centre, where the same rule applies and the last writer wins.
//!
//! Simplifications:
//! - Every node of a data centre is in each of its chains, so a head learns from acknowledgements which dependencies
//!   are stable. No proxy has to query the tails.
//! - Dependencies are exact sets instead of Bloom filters. A counter and the data centre order the versions of a key,
//!   instead of version vectors and physical clocks.
//! - A client stays in the data centre of its first operation.
//! - There are no deletes, multi-key read transactions or chain repairs.
//!
//! The [parent module](super) explains the notation of the claims and mutants at the end of this file.

use std::collections::{BTreeMap, BTreeSet};

use super::{breaks, keeps, large, mutant, with_nodes};
use crate::operations::coordinator::Outcome;
use crate::operations::script::Script;
use crate::operations::value::{Key, OpIndex};
use crate::parts::Claim;
use crate::workbench::guarantee::Guarantee::{self, MonotonicReads, ReadAfterWrite};
use crate::workbench::trial::NO_CRASHES;
use crate::workbench::{
    Conditions, Config, Context, Links, Membership, Party, Protocol, Reductions, Request, State, causality,
};

/// The protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ChainReaction {
    /// The number of nodes in the first data centre. Any further nodes form the second.
    first_site: u8,
    /// The number of nodes that store a write before it is acknowledged: k in the paper.
    eager: usize,
    flaw: Flaw,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Flaw {
    None,
    ReadsAnywhere,
    PrefixNeverShrinks,
    HeadAcknowledges,
    StableBeforeTail,
    ReadsAreNotDependencies,
    LocalWriteDoesNotWait,
    RemoteWriteDoesNotWait,
    LastArrivalWins,
}

/// Three nodes in the first data centre, of which two store a write before it is acknowledged.
pub const CHAIN_REACTION: ChainReaction = ChainReaction { first_site: 3, eager: 2, flaw: Flaw::None };

/// Two nodes in the first data centre. The head acknowledges a write.
pub const SHORT_CHAINS: ChainReaction = ChainReaction { first_site: 2, eager: 1, flaw: Flaw::None };

/// A version of a key. The greatest version wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    number: u8,
    site: u8,
    op: OpIndex,
}

/// A write that a head has yet to apply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Write {
    op: OpIndex,
    key: Key,
    dependencies: BTreeSet<OpIndex>,
    /// The version that the other data centre assigned, if the write was made there.
    remote: Option<Version>,
}

/// A node's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    versions: BTreeMap<Key, Version>,
    /// The writes that are known to have reached their tail in this data centre.
    stable: BTreeSet<OpIndex>,
    /// The writes whose dependencies are not yet stable.
    waiting: Vec<Write>,
}

/// The first `length` nodes of a chain hold this write or a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Prefix {
    write: OpIndex,
    length: usize,
}

/// A client's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Session {
    site: u8,
    prefixes: BTreeMap<Key, Prefix>,
    /// The client's last write, and the versions that it has read since.
    dependencies: BTreeSet<OpIndex>,
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A read, from a client.
    Get(Key),
    /// A write for a head, from a client or from the other data centre.
    Put(Write),
    /// A version on its way down the chain.
    Forward(Key, Version),
    /// The tail's acknowledgement on its way up the chain.
    Stable(Key, OpIndex),
    /// The response to a read.
    Found(Key, Option<Prefix>),
    /// The response to a write.
    Written(Key, Prefix),
}

impl ChainReaction {
    fn site(&self, party: Party) -> u8 {
        u8::from(party >= Party::Node(self.first_site))
    }

    /// The chain of a key in a data centre. As on a hash ring, different keys have different heads.
    fn chain(&self, site: u8, key: Key, config: &Config) -> Config {
        let mut chain = config.clone();
        chain.members.retain(|node| self.site(Party::Node(*node)) == site);
        let head = usize::from(key.0).checked_rem(chain.members.len());
        chain.members.rotate_left(head.unwrap_or(0));
        chain
    }

    fn is_ready(&self, node: &Node, write: &Write) -> bool {
        let skipping_flaw = match write.remote {
            None => Flaw::LocalWriteDoesNotWait,
            Some(_) => Flaw::RemoteWriteDoesNotWait,
        };
        write.dependencies.is_subset(&node.stable) || self.flaw == skipping_flaw
    }

    /// Applies a write at the head. A local write gets its version here, and is sent to the other data centre.
    fn admit(&self, node: &mut Node, write: Write, ctx: &mut Context<'_, Message>) {
        let site = self.site(ctx.me);
        let version = write.remote.unwrap_or(Version {
            number: node.versions.get(&write.key).map_or(0, |current| current.number) + 1,
            site,
            op: write.op,
        });
        self.apply(node, write.key, version, ctx);
        let other = self.chain(1 - site, write.key, ctx.config);
        if let (None, Some(head)) = (write.remote, other.members.first()) {
            let remote = Some(version);
            ctx.send(Party::Node(*head), Message::Put(Write { remote, ..write }));
        }
    }

    /// Stores a version and forwards it. A version that loses is forwarded too, because other writes may depend on it.
    fn apply(&self, node: &mut Node, key: Key, version: Version, ctx: &mut Context<'_, Message>) {
        let current = node.versions.entry(key).or_insert(version);
        if version > *current || self.flaw == Flaw::LastArrivalWins {
            *current = version;
        }
        ctx.store();
        let site = self.site(ctx.me);
        let write = version.op;
        let chain = self.chain(site, key, ctx.config);
        let length = self.eager.min(chain.members.len());
        let responder = if self.flaw == Flaw::HeadAcknowledges { 1 } else { length };
        if version.site == site && position(&chain, ctx.me) == responder {
            ctx.send(Party::Client(write), Message::Written(key, Prefix { write, length }));
        }
        match chain.after(ctx.me) {
            Some(next) => ctx.send(next, Message::Forward(key, version)),
            None => self.stabilise(node, key, write, ctx),
        }
        if self.flaw == Flaw::StableBeforeTail {
            node.stable.insert(write);
        }
    }

    fn stabilise(&self, node: &mut Node, key: Key, write: OpIndex, ctx: &mut Context<'_, Message>) {
        node.stable.insert(write);
        if let Some(previous) = self.chain(self.site(ctx.me), key, ctx.config).before(ctx.me) {
            ctx.send(previous, Message::Stable(key, write));
        }
    }

    fn read(&self, node: &Node, key: Key, ctx: &Context<'_, Message>) -> Option<Prefix> {
        let write = node.versions.get(&key)?.op;
        let chain = self.chain(self.site(ctx.me), key, ctx.config);
        let length = if node.stable.contains(&write) { chain.members.len() } else { position(&chain, ctx.me) };
        Some(Prefix { write, length })
    }
}

/// A node's position in a chain. The head is at 1.
fn position(chain: &Config, node: Party) -> usize {
    1 + chain.members.iter().take_while(|member| Party::Node(**member) != node).count()
}

impl Protocol for ChainReaction {
    type Message = Message;
    type Node = Node;
    type Client = Session;

    const LINKS: Links = Links::Ordered;
    const MEMBERSHIP: Membership = Membership::Fixed;
    const CONDITIONS: Conditions = Conditions::NotOffered;
    const REDUCTIONS: Reductions = Reductions::All;
    const SESSIONS: bool = true;

    fn begin(&self, request: Request, ctx: &mut Context<'_, Message>) -> Session {
        let session = Session { site: self.site(Party::Node(ctx.nearest)), ..Session::default() };
        self.resume(session, request, ctx)
    }

    fn resume(&self, session: Session, request: Request, ctx: &mut Context<'_, Message>) -> Session {
        let key = ctx.key;
        let mut chain = self.chain(session.site, key, ctx.config);
        if request.is_read() {
            if let Some(prefix) = session.prefixes.get(&key).filter(|_| self.flaw != Flaw::ReadsAnywhere) {
                chain.members.truncate(prefix.length);
            }
            let nearest = Some(Party::Node(ctx.nearest)).filter(|node| chain.has(*node));
            ctx.send(nearest.unwrap_or(Party::Node(chain.head())), Message::Get(key));
        } else {
            let write = Write { op: request.op, key, dependencies: session.dependencies.clone(), remote: None };
            ctx.send(Party::Node(chain.head()), Message::Put(write));
        }
        session
    }

    fn serve(&self, node: &mut Node, from: Party, message: Message, ctx: &mut Context<'_, Message>) {
        match message {
            Message::Get(key) => ctx.send(from, Message::Found(key, self.read(node, key, ctx))),
            Message::Put(write) => node.waiting.push(write),
            Message::Forward(key, version) => self.apply(node, key, version, ctx),
            Message::Stable(key, write) => self.stabilise(node, key, write, ctx),
            Message::Found(..) | Message::Written(..) => {}
        }
        while let Some(ready) = node.waiting.iter().position(|write| self.is_ready(node, write)) {
            let write = node.waiting.remove(ready);
            self.admit(node, write, ctx);
        }
    }

    fn hear(&self, session: &mut Session, _: Party, message: Message, _: &mut Context<'_, Message>) -> Option<Outcome> {
        match message {
            Message::Found(_, None) => Some(Outcome::Found(None)),
            Message::Found(key, Some(mut prefix)) => {
                let recorded = session.prefixes.entry(key).or_insert(prefix);
                if recorded.write == prefix.write || self.flaw == Flaw::PrefixNeverShrinks {
                    prefix.length = prefix.length.max(recorded.length);
                }
                *recorded = prefix;
                if self.flaw != Flaw::ReadsAreNotDependencies {
                    session.dependencies.insert(prefix.write);
                }
                Some(Outcome::Found(Some(prefix.write)))
            }
            // All earlier dependencies are now stable, and this write implies them.
            Message::Written(key, prefix) => {
                session.prefixes = BTreeMap::from([(key, prefix)]);
                session.dependencies = BTreeSet::from([prefix.write]);
                Some(Outcome::Wrote)
            }
            Message::Get(_) | Message::Put(_) | Message::Forward(..) | Message::Stable(..) => None,
        }
    }

    fn value(node: &Node) -> Option<OpIndex> {
        node.versions.get(&Key(0)).map(|version| version.op)
    }

    fn payload(message: &Message) -> usize {
        match message {
            Message::Put(_) | Message::Forward(..) | Message::Found(..) => 1,
            Message::Get(_) | Message::Stable(..) | Message::Written(..) => 0,
        }
    }

    /// Once nothing is in flight, no write is waiting and all nodes hold the same version of every key.
    fn invariant(&self, state: &State<Self>) -> bool {
        let agrees =
            |node: &Node| node.waiting.is_empty() && Some(&node.versions) == state.node(0).map(|n| &n.versions);
        !state.is_quiescent() || state.members().all(|member| agrees(&member.kept))
    }

    fn satisfies(&self, invariant: &str, script: &Script, state: &State<Self>) -> bool {
        if invariant == CAUSAL.name() { causality::holds(script, state) } else { self.invariant(state) }
    }
}

const CAUSAL: Guarantee = Guarantee::Invariant("causal+");
const CONVERGES: Guarantee = Guarantee::Invariant("copies converge");
const SOURCE: &str = "Almeida, Leitão, Rodrigues 2013";

/// One client writes two keys, and another reads them in the opposite order.
const TWO_KEYS: &str = "W;W@1|R@1;R";
/// As [`TWO_KEYS`], but the second write depends on the first through a read.
const THREE_CLIENTS: &str = "W|R;W@1|R@1;R";

pub(crate) fn local() -> Claim {
    let protocol = &CHAIN_REACTION;
    Claim {
        name: "chainreaction",
        sentence: "Reads from a prefix of the chain are causal+ consistent if a write waits until its dependencies have \
                   reached their tails. A read may miss another client's acknowledged write.",
        source: SOURCE,
        sizes: vec![
            keeps(protocol, CAUSAL, TWO_KEYS, NO_CRASHES, 1_034),
            keeps(protocol, CAUSAL, "W;R|W;RR", NO_CRASHES, 3_856),
            keeps(protocol, CONVERGES, "W;W@1|W@1;W", NO_CRASHES, 6_689),
            large(keeps(protocol, CAUSAL, THREE_CLIENTS, NO_CRASHES, 29_593)),
            breaks(protocol, ReadAfterWrite, "W|R", NO_CRASHES),
            breaks(protocol, MonotonicReads, "W|R|R", NO_CRASHES),
        ],
        mutants: vec![
            mutant(
                "chainreaction-reads-anywhere",
                "a client reads only from the prefix that holds the version it has seen",
                breaks(flawed!(CHAIN_REACTION, ReadsAnywhere), CAUSAL, "W;R", NO_CRASHES),
            ),
            mutant(
                "chainreaction-prefix-never-shrinks",
                "a newer version resets the prefix to the node that returned it",
                breaks(flawed!(CHAIN_REACTION, PrefixNeverShrinks), CAUSAL, "W;W|RRR", NO_CRASHES),
            ),
            mutant(
                "chainreaction-head-acknowledges",
                "a write is acknowledged only when k nodes have it",
                breaks(flawed!(CHAIN_REACTION, HeadAcknowledges), CAUSAL, "W;R", NO_CRASHES),
            ),
            mutant(
                "chainreaction-stable-before-tail",
                "a version is stable only when the tail has it",
                breaks(flawed!(CHAIN_REACTION, StableBeforeTail), CAUSAL, "W|RR", NO_CRASHES),
            ),
            mutant(
                "chainreaction-write-does-not-wait",
                "a write waits until its dependencies are stable",
                breaks(flawed!(CHAIN_REACTION, LocalWriteDoesNotWait), CAUSAL, TWO_KEYS, NO_CRASHES),
            ),
            mutant(
                "chainreaction-reads-are-not-dependencies",
                "a write depends on the versions that its client has read",
                breaks(flawed!(CHAIN_REACTION, ReadsAreNotDependencies), CAUSAL, THREE_CLIENTS, NO_CRASHES),
            ),
        ],
    }
}

pub(crate) fn geo_replicated() -> Claim {
    const FOUR_NODES: (u8, &str) = (4, "two data centres of two nodes, k = 1");
    const SIX_NODES: (u8, &str) = (6, "two data centres of three nodes, k = 2");
    let protocol = &SHORT_CHAINS;
    Claim {
        name: "chainreaction-geo",
        sentence: "Two data centres that replicate asynchronously stay causal+ consistent and converge if a remote write \
                   waits until its dependencies are stable locally.",
        source: SOURCE,
        sizes: vec![
            with_nodes(FOUR_NODES, keeps(protocol, CAUSAL, TWO_KEYS, NO_CRASHES, 8_344)),
            with_nodes(FOUR_NODES, keeps(protocol, CONVERGES, "W|W", NO_CRASHES, 2_983)),
            large(with_nodes(FOUR_NODES, keeps(protocol, CAUSAL, "W;R|W;RR", NO_CRASHES, 55_925))),
            large(with_nodes(FOUR_NODES, keeps(protocol, CONVERGES, "W;W@1|W@1", NO_CRASHES, 27_869))),
            large(with_nodes(SIX_NODES, keeps(&CHAIN_REACTION, CAUSAL, TWO_KEYS, NO_CRASHES, 51_800))),
            with_nodes(FOUR_NODES, breaks(protocol, ReadAfterWrite, "W|R", NO_CRASHES)),
            with_nodes(FOUR_NODES, breaks(protocol, MonotonicReads, "W|R|R", NO_CRASHES)),
        ],
        mutants: vec![
            mutant(
                "chainreaction-remote-write-does-not-wait",
                "a write from the other data centre waits until its dependencies are stable locally",
                with_nodes(
                    FOUR_NODES,
                    breaks(flawed!(SHORT_CHAINS, RemoteWriteDoesNotWait), CAUSAL, TWO_KEYS, NO_CRASHES),
                ),
            ),
            mutant(
                "chainreaction-last-arrival-wins",
                "both data centres resolve concurrent writes in the same way",
                with_nodes(FOUR_NODES, breaks(flawed!(SHORT_CHAINS, LastArrivalWins), CONVERGES, "W|W", NO_CRASHES)),
            ),
        ],
    }
}
