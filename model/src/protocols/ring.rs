//! Elastic replication in a ring of shards that manage each other's configurations.
//!
//! This is the second idea of *Abu-Libdeh, van Renesse, Vigfusson* 2013, and it needs no external configuration
//! service. The configuration of each shard is stored in a register of another shard, its *sequencer*, and so on around
//! a ring. All registers are replicated as in [`super::elastic`].
//!
//! The *orderer* (first member) of a shard monitors the next shard, and writes a configuration without the nodes that
//! it suspects. That configuration commits when all replicas of the sequencer have it. Its members are then notified,
//! which *wedges* them (they stop serving the old configuration), and the new configuration inherits their history.
//! Suspicions may be wrong, and may differ between nodes.
//!
//! In this model, a shard has two replicas: shard 0 is on nodes 0 and 1, shard 1 on nodes 1 and 2, and shard 2 on nodes
//! 2 and 0. The clients' register is in shard 0. A shard with a failed replica can commit nothing until its own
//! sequencer has reconfigured it. At least one shard must therefore be intact, or none can be reconfigured.
//!
//! The [parent module](super) explains the notation of the claims and mutants at the end of this file.

use super::elastic::{self, ELASTIC, Elastic};
use super::{breaks, keeps, large, mutant};
use crate::operations::coordinator::Outcome;
use crate::operations::script::Kind;
use crate::operations::value::OpIndex;
use crate::parts::Claim;
use crate::workbench::guarantee::Guarantee::{self, Linearizable};
use crate::workbench::show::{fields, words};
use crate::workbench::trial::{FAILOVER, FALSE_SUSPICION, TWO_SUSPICIONS};
use crate::workbench::{
    Conditions, Config, Context, Links, Membership, Nodes, Party, Protocol, Reductions, Request, State,
};

const NODES: u8 = 3;

/// The protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ring {
    shards: u8,
    /// The protocol of the register that holds the next shard's configuration.
    sequencer: Elastic,
    inheritance: Inheritance,
}

/// The handling of a decision that was in progress when the sequencer itself was reconfigured.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Inheritance {
    Finished,
    /// The decision is abandoned. This is a mutant.
    Abandoned,
}

/// Two shards, each the sequencer of the other.
pub(super) const PAIR: Ring = sequenced(2, ELASTIC);
/// One shard for each node.
pub(super) const RING: Ring = sequenced(3, ELASTIC);

const fn sequenced(shards: u8, sequencer: Elastic) -> Ring {
    Ring { shards, sequencer, inheritance: Inheritance::Finished }
}

/// A node's replica of each shard. Only those of the shards that it belongs to are used.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Node([Replica; NODES as usize]);

/// A replica of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Replica {
    removed: Removed,
    clients: elastic::Node,
    next: elastic::Node,
}

/// A configuration of a shard, represented as a bit mask of the nodes that were removed from it.
type Removed = u8;

/// A register.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Register {
    /// The clients' register in this shard.
    Clients(u8),
    /// The register in this shard that holds the next shard's configuration. Each value is the bit mask of the removed
    /// nodes, stored as an [`OpIndex`].
    Next(u8),
}

impl Register {
    fn shard(self) -> u8 {
        match self {
            Register::Clients(shard) | Register::Next(shard) => shard,
        }
    }
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A message for a register, sent under this configuration of the register's shard.
    About(Register, Removed, elastic::Message),
    /// A shard and its committed configuration, for the members of that configuration.
    Decided(u8, Removed),
}

impl Ring {
    /// On the orderer of `shard`: proposes to remove the suspected nodes from the next shard, unless no member would
    /// remain.
    fn sequence(&self, node: &mut Node, shard: u8, ctx: &mut Context<'_, Message>) {
        let replica = &node.0[usize::from(shard)];
        let sent_under = replica.removed;
        let next = (shard + 1) % self.shards;
        let decided = Elastic::value(&replica.next).map_or(0, |name| name.0);
        let is_trusted = |member: u8| Party::Node(member) == ctx.me || ctx.config.members.contains(&member);
        let suspects = config(next, decided).members.into_iter().filter(|member| !is_trusted(*member));
        let removed = decided | suspects.map(|member| 1 << member).sum::<Removed>();
        let leaves_a_member = !config(next, removed).members.is_empty();
        if config(shard, sent_under).is_head(ctx.me) && removed != 0 && leaves_a_member {
            let request = Request { op: OpIndex(removed), kind: Kind::Write };
            self.run_on_register(node, Register::Next(shard), sent_under, ctx, |elastic, state, ctx| {
                elastic.serve(state, ctx.me, elastic::Message::Request(request), ctx);
            });
        }
    }

    /// Adopts a configuration of a shard, if it is newer than the one that the node knows.
    fn enter(&self, node: &mut Node, shard: u8, removed: Removed, ctx: &mut Context<'_, Message>) {
        let replica = &mut node.0[usize::from(shard)];
        let old = config(shard, replica.removed);
        if epoch(removed) <= old.epoch {
            return;
        }
        replica.removed = removed;
        for register in [Register::Clients(shard), Register::Next(shard)] {
            self.run_on_register(node, register, removed, ctx, |elastic, state, ctx| {
                elastic.reconfigured(state, &old, ctx);
            });
        }
        if self.inheritance == Inheritance::Finished {
            self.sequence(node, shard, ctx);
        }
    }

    /// Runs a handler on a register, for a message that was sent under the configuration `sent_under` of its shard.
    fn run_on_register(
        &self,
        node: &mut Node,
        register: Register,
        sent_under: Removed,
        ctx: &mut Context<'_, Message>,
        handler: impl FnOnce(&Elastic, &mut elastic::Node, &mut Context<'_, elastic::Message>),
    ) {
        let replica = &mut node.0[usize::from(register.shard())];
        let config = config(register.shard(), replica.removed);
        let mut inner = Context::new(ctx.me, &config, epoch(sent_under), ctx.nearest);
        match register {
            Register::Clients(_) => handler(&ELASTIC, &mut replica.clients, &mut inner),
            Register::Next(_) => handler(&self.sequencer, &mut replica.next, &mut inner),
        }
        let removed = replica.removed;
        ctx.absorb(inner, |ctx, sent| match (register, sent.to) {
            (Register::Next(shard), Party::Client(name)) => self.announce((shard + 1) % self.shards, name.0, ctx),
            (Register::Next(_), Party::Node(_)) | (Register::Clients(_), _) => {
                // Only a mutant sends messages under another configuration than its own.
                let outgoing_config = if sent.epoch == config.epoch { removed } else { sent_under };
                send(ctx, sent.to, Message::About(register, outgoing_config, sent.message));
            }
        });
    }

    fn announce(&self, shard: u8, removed: Removed, ctx: &mut Context<'_, Message>) {
        for member in config(shard, removed).members {
            send(ctx, Party::Node(member), Message::Decided(shard, removed));
        }
    }
}

fn config(shard: u8, removed: Removed) -> Config {
    let members = [shard, (shard + 1) % NODES].into_iter();
    Config { epoch: epoch(removed), members: members.filter(|member| removed & (1 << member) == 0).collect() }
}

fn epoch(removed: Removed) -> u8 {
    removed.count_ones() as u8
}

/// Describes a configuration, as a suffix for the shard's name.
fn without(removed: Removed) -> String {
    match removed {
        0 => String::new(),
        _ => format!(" without {}", words(&Nodes(removed))),
    }
}

/// Replaces the operation numbers in the description of a configuration register with the configurations that they
/// encode.
fn name_configurations(text: String) -> String {
    let names = 1..1 << NODES;
    names.fold(text, |text, removed| text.replace(&format!("#{removed}"), without(removed).trim_start()))
}

/// Sends a message under epoch 0, so that it does not spread the sender's suspicions.
fn send(ctx: &mut Context<'_, Message>, to: Party, message: Message) {
    ctx.speaks_for = 0;
    ctx.send(to, message);
}

impl Protocol for Ring {
    type Message = Message;
    type Node = Node;
    type Client = ();

    const LINKS: Links = Links::Ordered;
    const MEMBERSHIP: Membership = Membership::Shards;
    const CONDITIONS: Conditions = Conditions::Offered;
    const REDUCTIONS: Reductions = Reductions::All;

    /// Sends the request to the first replica that the client does not suspect, or else to the last replica.
    fn begin(&self, request: Request, ctx: &mut Context<'_, Message>) {
        let shard = config(0, 0);
        let trusted = shard.members.iter().find(|member| ctx.config.members.contains(member));
        let orderer = trusted.copied().unwrap_or(shard.tail());
        let message = elastic::Message::Request(request);
        send(ctx, Party::Node(orderer), Message::About(Register::Clients(0), 0, message));
    }

    fn serve(&self, node: &mut Node, from: Party, message: Message, ctx: &mut Context<'_, Message>) {
        match message {
            Message::About(register, removed, message) => {
                self.enter(node, register.shard(), removed, ctx);
                self.run_on_register(node, register, removed, ctx, |elastic, state, ctx| {
                    elastic.serve(state, from, message, ctx);
                });
            }
            Message::Decided(shard, removed) => self.enter(node, shard, removed, ctx),
        }
    }

    fn hear(&self, (): &mut (), _: Party, message: Message, _: &mut Context<'_, Message>) -> Option<Outcome> {
        match message {
            Message::About(_, _, elastic::Message::Response(outcome)) => Some(outcome),
            Message::About(..) | Message::Decided(..) => None,
        }
    }

    /// Handles a new suspicion.
    fn reconfigured(&self, node: &mut Node, _: &Config, ctx: &mut Context<'_, Message>) {
        for shard in 0..self.shards {
            self.sequence(node, shard, ctx);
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

    /// Once all live nodes know of all crashes and nothing is in flight, no shard has a crashed member.
    fn invariant(&self, state: &State<Self>) -> bool {
        let alive = || state.nodes.iter().flatten();
        let newest = state.newest();
        let is_informed = alive().count() == newest.members.len() && alive().all(|node| node.epoch == newest.epoch);
        let is_intact = |shard: u8| {
            let removed_sets = alive().map(|node| node.kept.0[usize::from(shard)].removed);
            let removed = removed_sets.max_by_key(|removed| epoch(*removed)).unwrap_or(0);
            config(shard, removed).members.iter().all(|member| newest.members.contains(member))
        };
        !is_informed || !state.flight.is_empty() || (0..self.shards).all(is_intact)
    }

    fn show_message(message: &Message) -> String {
        match message {
            Message::About(Register::Clients(shard), removed, message) => {
                format!("shard {shard}{}: {}", without(*removed), words(message))
            }
            Message::About(Register::Next(shard), removed, message) => {
                format!("shard {shard}{} for the next: {}", without(*removed), name_configurations(words(message)))
            }
            Message::Decided(shard, removed) => format!("shard {shard} continues{}", without(*removed)),
        }
    }

    fn show_node(node: &Node) -> Vec<(String, String)> {
        let shards = node.0.iter().enumerate().map(|(shard, replica)| {
            let clients = fields(&replica.clients).into_iter();
            let next = fields(&replica.next).into_iter();
            let next = next.map(|(name, words)| (format!("next {name}"), name_configurations(words)));
            let cells = clients.chain(next).filter(|(_, words)| !words.is_empty());
            let cells = cells.map(|(name, words)| format!("; {name} {words}"));
            let shown = without(replica.removed) + &cells.collect::<String>();
            (format!("shard {shard}"), shown.trim_start_matches([';', ' ']).to_owned())
        });
        shards.collect()
    }
}

const RECOVERS: Guarantee = Guarantee::Invariant("crashed nodes are removed");

pub(crate) fn pair() -> Claim {
    const ALL_BUT_ONE: Ring = sequenced(2, elastic::ALL_BUT_ONE);
    const NOT_INHERITED: Ring = sequenced(2, elastic::NOT_INHERITED);
    const NOT_WEDGED: Ring = sequenced(2, elastic::NOT_WEDGED);
    Claim {
        name: "elastic-pair",
        sentence: "Two shards that manage each other's configurations need no configuration service, and the register in \
             one of them is linearizable, no matter which node is suspected. If both lose a replica, neither can be \
             reconfigured.",
        source: "Abu-Libdeh, van Renesse, Vigfusson 2013",
        sizes: vec![
            keeps(&PAIR, Linearizable, "W|RR", FAILOVER, 4_933),
            keeps(&PAIR, Linearizable, "W|RR", FALSE_SUSPICION, 15_224),
            keeps(&PAIR, Linearizable, "W|INM", FALSE_SUSPICION, 6_137),
            large(keeps(&PAIR, Linearizable, "W|R", TWO_SUSPICIONS, 239_703)),
            breaks(&PAIR, RECOVERS, "W", FAILOVER),
        ],
        mutants: vec![
            mutant(
                "pair-decides-without-all",
                "a configuration commits when all replicas of the sequencer have it",
                breaks(&ALL_BUT_ONE, Linearizable, "W|INM", TWO_SUSPICIONS),
            ),
            mutant(
                "pair-decides-while-wedged",
                "a replica that was wedged out of the sequencer takes no part in its decisions",
                breaks(&NOT_WEDGED, Linearizable, "W|INM", TWO_SUSPICIONS),
            ),
            mutant(
                "pair-decides-afresh",
                "the sequencer's next configuration inherits earlier decisions",
                breaks(&NOT_INHERITED, Linearizable, "W|INM", TWO_SUSPICIONS),
            ),
        ],
    }
}

pub(crate) fn ring() -> Claim {
    const ABANDONS_DECISION: Ring = Ring { inheritance: Inheritance::Abandoned, ..RING };
    Claim {
        name: "elastic-ring",
        sentence: "Shards that manage each other's configurations in a ring remove crashed nodes, as long as one shard is \
             intact.",
        source: "Abu-Libdeh, van Renesse, Vigfusson 2013",
        sizes: vec![
            keeps(&RING, Linearizable, "W|RR", FAILOVER, 7_067),
            keeps(&RING, Linearizable, "W|R", FALSE_SUSPICION, 16_687),
            keeps(&RING, RECOVERS, "W|W", FAILOVER, 2_954),
        ],
        mutants: vec![mutant(
            "ring-decision-left",
            "the node that orders a sequencer's next configuration completes its pending decisions",
            breaks(&ABANDONS_DECISION, RECOVERS, "W", FAILOVER),
        )],
    }
}
