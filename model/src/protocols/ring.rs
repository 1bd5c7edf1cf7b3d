//! Elastic replication in a ring: shards that decide on each other's configurations.
//!
//! The second idea of *Abu-Libdeh, van Renesse, Vigfusson* 2013 (the first is [`super::elastic`]): no service stands
//! outside. The configuration of a shard is a register of another shard, its *sequencer*; the configuration of that one is
//! a register of the next, and so on around a ring. All registers are replicated as `elastic.rs` has it.
//!
//! Who orders a shard watches the shard that it sequences, and writes a configuration without those whom it suspects. When
//! all replicas of the sequencer have it, it counts, and its members are told: they are wedged out of the old one, and the
//! new one inherits what they have. Suspicions may be wrong, and nodes may have different ones.
//!
//! Here a shard has two replicas, shard 0 on nodes 0 and 1, shard 1 on nodes 1 and 2, shard 2 on nodes 2 and 0. Clients
//! have their register in shard 0. What the ring cannot do is begin from nothing: a shard that lacks a replica decides only
//! after its own sequencer did. One of them must be whole, or all stay as they are.

use super::elastic::{self, ELASTIC, Elastic};
use super::{breaks, keeps, lacks, large};
use crate::operations::coordinator::Outcome;
use crate::operations::script::Kind;
use crate::operations::value::OpIndex;
use crate::parts::Claim;
use crate::workbench::guarantee::Guarantee::{self, Linearizable};
use crate::workbench::show::{fields, words};
use crate::workbench::trial::{FAILOVER, MISJUDGED, MISJUDGED_BOTH};
use crate::workbench::{Conditions, Config, Here, Links, Membership, Nodes, Party, Protocol, Request, State};

const NODES: u8 = 3;

/// The protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ring {
    shards: u8,
    /// How a shard decides on the next one's configuration.
    sequencer: Elastic,
    inheritance: Inheritance,
}

/// What becomes of a decision that was under way when the sequencer itself got a new configuration?
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Inheritance {
    Finished,
    /// A flaw.
    Left,
}

/// Two shards, each the sequencer of the other.
pub(super) const PAIR: Ring = sequenced(2, ELASTIC);
/// One shard for each node.
pub(super) const RING: Ring = sequenced(3, ELASTIC);

const fn sequenced(shards: u8, sequencer: Elastic) -> Ring {
    Ring {
        shards,
        sequencer,
        inheritance: Inheritance::Finished,
    }
}

/// What a node keeps of each shard that it is a member of.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node([Replica; NODES as usize]);

/// A replica of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Replica {
    gone: Gone,
    clients: elastic::Node,
    next: elastic::Node,
}

/// A configuration of a shard, told by who is not in it any more, as bits.
type Gone = u8;

/// A register.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Register {
    /// The clients', in this shard.
    Clients(u8),
    /// The next shard's configuration, in this shard. Its values are named by [`Gone`].
    Next(u8),
}

impl Register {
    fn shard(self) -> u8 {
        match self {
            Register::Clients(shard) | Register::Next(shard) => shard,
        }
    }
}

/// What is sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// About a register, under a configuration of its shard.
    About(Register, Gone, elastic::Message),
    /// To its members: this is the configuration of a shard.
    Decided(u8, Gone),
}

impl Ring {
    /// Who orders a shard has the next one go on without those whom it suspects, as long as somebody is left.
    fn sequence(&self, node: &mut Node, shard: u8, here: &mut Here<'_, Message>) {
        let replica = &node.0[usize::from(shard)];
        let under = replica.gone;
        let next = (shard + 1) % self.shards;
        let decided = Elastic::value(&replica.next).map_or(0, |name| name.0);
        let is_trusted = |member: u8| Party::Node(member) == here.me || here.config.members.contains(&member);
        let suspects = config(next, decided)
            .members
            .into_iter()
            .filter(|member| !is_trusted(*member));
        let gone = decided | suspects.map(|member| 1 << member).sum::<Gone>();
        let leaves_somebody = !config(next, gone).members.is_empty();
        if config(shard, under).is_head(here.me) && gone != 0 && leaves_somebody {
            let request = Request {
                op: OpIndex(gone),
                kind: Kind::Write,
            };
            self.at(node, Register::Next(shard), under, here, |elastic, kept, here| {
                elastic.serve(kept, here.me, elastic::Message::Ask(request), here);
            });
        }
    }

    /// A node hears of a configuration of a shard.
    fn enter(&self, node: &mut Node, shard: u8, gone: Gone, here: &mut Here<'_, Message>) {
        let replica = &mut node.0[usize::from(shard)];
        let old = config(shard, replica.gone);
        if epoch(gone) <= old.epoch {
            return;
        }
        replica.gone = gone;
        for register in [Register::Clients(shard), Register::Next(shard)] {
            self.at(node, register, gone, here, |elastic, kept, here| {
                elastic.reconfigured(kept, &old, here);
            });
        }
        if self.inheritance == Inheritance::Finished {
            self.sequence(node, shard, here);
        }
    }

    /// Does something at a register, for a message that was sent `under` a configuration of its shard.
    fn at(
        &self,
        node: &mut Node,
        register: Register,
        under: Gone,
        here: &mut Here<'_, Message>,
        handler: impl FnOnce(&Elastic, &mut elastic::Node, &mut Here<'_, elastic::Message>),
    ) {
        let replica = &mut node.0[usize::from(register.shard())];
        let config = config(register.shard(), replica.gone);
        let mut inner = Here::new(here.me, &config, epoch(under), here.nearest);
        match register {
            Register::Clients(_) => handler(&ELASTIC, &mut replica.clients, &mut inner),
            Register::Next(_) => handler(&self.sequencer, &mut replica.next, &mut inner),
        }
        let gone = replica.gone;
        here.absorb(inner, |here, sent| match (register, sent.to) {
            (Register::Next(shard), Party::Client(name)) => self.announce((shard + 1) % self.shards, name.0, here),
            (Register::Next(_), Party::Node(_)) | (Register::Clients(_), _) => {
                // Only a flawed replica speaks for another configuration than its own.
                let speaks_for = if sent.epoch == config.epoch { gone } else { under };
                send(here, sent.to, Message::About(register, speaks_for, sent.message));
            }
        });
    }

    fn announce(&self, shard: u8, gone: Gone, here: &mut Here<'_, Message>) {
        for member in config(shard, gone).members {
            send(here, Party::Node(member), Message::Decided(shard, gone));
        }
    }
}

fn config(shard: u8, gone: Gone) -> Config {
    let members = [shard, (shard + 1) % NODES].into_iter();
    Config {
        epoch: epoch(gone),
        members: members.filter(|member| gone & (1 << member) == 0).collect(),
    }
}

fn epoch(gone: Gone) -> u8 {
    gone.count_ones() as u8
}

/// To be said behind a shard.
fn without(gone: Gone) -> String {
    match gone {
        0 => String::new(),
        _ => format!(" without {}", words(&Nodes(gone))),
    }
}

/// What was said of a register whose values are named by [`Gone`].
fn named(said: String) -> String {
    let names = 1..1 << NODES;
    names.fold(said, |said, gone| {
        said.replace(&format!("#{gone}"), without(gone).trim_start())
    })
}

/// Suspicions do not travel with messages: each node has its own.
fn send(here: &mut Here<'_, Message>, to: Party, message: Message) {
    here.speaks_for = 0;
    here.send(to, message);
}

impl Protocol for Ring {
    type Message = Message;
    type Node = Node;
    type Client = ();

    const LINKS: Links = Links::Ordered;
    const MEMBERSHIP: Membership = Membership::Shards;
    const CONDITIONS: Conditions = Conditions::Offered;

    /// Asks the first replica that it does not suspect, or the last one.
    fn begin(&self, request: Request, here: &mut Here<'_, Message>) {
        let shard = config(0, 0);
        let trusted = shard.members.iter().find(|member| here.config.members.contains(member));
        let orderer = trusted.copied().unwrap_or(shard.tail());
        let message = elastic::Message::Ask(request);
        send(
            here,
            Party::Node(orderer),
            Message::About(Register::Clients(0), 0, message),
        );
    }

    fn serve(&self, node: &mut Node, from: Party, message: Message, here: &mut Here<'_, Message>) {
        match message {
            Message::About(register, gone, message) => {
                self.enter(node, register.shard(), gone, here);
                self.at(node, register, gone, here, |elastic, kept, here| {
                    elastic.serve(kept, from, message, here);
                });
            }
            Message::Decided(shard, gone) => self.enter(node, shard, gone, here),
        }
    }

    fn hear(&self, (): &mut (), _: Party, message: Message, _: &mut Here<'_, Message>) -> Option<Outcome> {
        match message {
            Message::About(_, _, elastic::Message::Answer(outcome)) => Some(outcome),
            Message::About(..) | Message::Decided(..) => None,
        }
    }

    /// A node suspects somebody.
    fn reconfigured(&self, node: &mut Node, _: &Config, here: &mut Here<'_, Message>) {
        for shard in 0..self.shards {
            self.sequence(node, shard, here);
        }
    }

    fn value(node: &Node) -> Option<OpIndex> {
        Elastic::value(&node.0[0].clients)
    }

    fn payload(message: &Message) -> usize {
        match message {
            Message::About(Register::Clients(_), _, message) => Elastic::payload(message),
            Message::About(Register::Next(_), ..) | Message::Decided(..) => 0,
        }
    }

    /// Where all who live know of all who crashed, and nothing is under way, no shard has a member that crashed.
    fn invariant(&self, state: &State<Self>) -> bool {
        let living = || state.nodes.iter().flatten();
        let newest = state.newest();
        let is_told = living().count() == newest.members.len() && living().all(|node| node.epoch == newest.epoch);
        let is_whole = |shard: u8| {
            let known = living().map(|node| node.kept.0[usize::from(shard)].gone);
            let gone = known.max_by_key(|gone| epoch(*gone)).unwrap_or(0);
            config(shard, gone)
                .members
                .iter()
                .all(|member| newest.members.contains(member))
        };
        !is_told || !state.flight.is_empty() || (0..self.shards).all(is_whole)
    }

    fn show_message(message: &Message) -> String {
        match message {
            Message::About(Register::Clients(shard), gone, message) => {
                format!("shard {shard}{}: {}", without(*gone), words(message))
            }
            Message::About(Register::Next(shard), gone, message) => {
                format!(
                    "shard {shard}{} for the next: {}",
                    without(*gone),
                    named(words(message))
                )
            }
            Message::Decided(shard, gone) => format!("shard {shard} continues{}", without(*gone)),
        }
    }

    fn show_node(node: &Node) -> Vec<(String, String)> {
        let shards = node.0.iter().enumerate().map(|(shard, replica)| {
            let clients = fields(&replica.clients).into_iter();
            let next = fields(&replica.next).into_iter();
            let next = next.map(|(name, words)| (format!("next {name}"), named(words)));
            let kept = clients.chain(next).filter(|(_, words)| !words.is_empty());
            let kept = kept.map(|(name, words)| format!("; {name} {words}"));
            let shown = without(replica.gone) + &kept.collect::<String>();
            (
                format!("shard {shard}"),
                shown.trim_start_matches([';', ' ']).to_owned(),
            )
        });
        shards.collect()
    }
}

const RECOVERS: Guarantee = Guarantee::Invariant("crashed nodes are removed");

pub(crate) fn pair() -> Claim {
    const FEWER: Ring = sequenced(2, elastic::FEWER);
    const FRESH: Ring = sequenced(2, elastic::FRESH);
    const OPEN: Ring = sequenced(2, elastic::OPEN);
    Claim {
        name: "elastic-pair",
        sentence: "Two shards that manage each other's configurations need no configuration service, and the register in \
             one of them is linearizable, no matter which node is suspected. If both lose a replica, neither can be \
             reconfigured.",
        source: "Abu-Libdeh, van Renesse, Vigfusson 2013",
        sizes: vec![
            keeps(&PAIR, Linearizable, "W|RR", FAILOVER, 4_933),
            keeps(&PAIR, Linearizable, "W|RR", MISJUDGED, 15_224),
            keeps(&PAIR, Linearizable, "W|INM", MISJUDGED, 6_137),
            large(keeps(&PAIR, Linearizable, "W|R", MISJUDGED_BOTH, 239_703)),
            breaks(&PAIR, RECOVERS, "W", FAILOVER),
        ],
        mutants: vec![
            lacks(
                "pair-decides-without-all",
                "a configuration commits when all replicas of the sequencer have it",
                breaks(&FEWER, Linearizable, "W|INM", MISJUDGED_BOTH),
            ),
            lacks(
                "pair-decides-while-wedged",
                "a replica that was wedged out of the sequencer takes no part in its decisions",
                breaks(&OPEN, Linearizable, "W|INM", MISJUDGED_BOTH),
            ),
            lacks(
                "pair-decides-afresh",
                "the sequencer's next configuration inherits earlier decisions",
                breaks(&FRESH, Linearizable, "W|INM", MISJUDGED_BOTH),
            ),
        ],
    }
}

pub(crate) fn ring() -> Claim {
    const LEFT: Ring = Ring {
        inheritance: Inheritance::Left,
        ..RING
    };
    Claim {
        name: "elastic-ring",
        sentence: "Shards that manage each other's configurations in a ring remove crashed nodes, as long as one shard is \
             intact.",
        source: "Abu-Libdeh, van Renesse, Vigfusson 2013",
        sizes: vec![
            keeps(&RING, Linearizable, "W|RR", FAILOVER, 7_067),
            keeps(&RING, Linearizable, "W|R", MISJUDGED, 16_687),
            keeps(&RING, RECOVERS, "W|W", FAILOVER, 2_954),
        ],
        mutants: vec![lacks(
            "ring-decision-left",
            "the node that orders a sequencer's next configuration completes its pending decisions",
            breaks(&LEFT, RECOVERS, "W", FAILOVER),
        )],
    }
}
