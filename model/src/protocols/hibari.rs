//! Hibari: migration of a key between chains.
//!
//! *The Hibari Contributor's Guide, and the migration rules in `brick_server.erl`.* Hibari distributes keys over chains
//! of *bricks*. When a chain is added, a key moves from its source chain to the destination chain in a *sweep*:
//!
//! 1. The source's head sends a sweep marker down its chain. A brick that has the marker no longer serves the key.
//! 2. When the tail has acknowledged the marker, the head sends the key to the destination, which replicates it. The
//!    source deletes the key when the destination has confirmed this.
//!
//! A brick forwards a request that it cannot serve to the chain that it considers responsible. Between the two phases
//! each chain considers the other responsible, so a request bounces between them. Each forwarding increments the
//! request's hop counter, and a brick drops a request whose counter exceeds a limit.
//!
//! The steps of the sweep are entries of the chains' logs, so they survive failures as updates do in [`super::chain`].
//!
//! Simplifications:
//! - One key moves, once. The sweep starts when the last brick of the destination has been added.
//! - The hop limit is 3 instead of 18, and forwarding has no backoff.
//! - The key is resent when a head changes, instead of after a timeout. The destination ignores a duplicate. Hibari's
//!   code instead has the source delay requests, by forwarding them to itself, until the sweep is confirmed.
//! - Failed bricks are removed but not repaired.
//!
//! The [parent module](super) explains the notation of the claims and mutants at the end of this file.

use super::log::Record;
use super::{breaks, keeps, large, mutant, with_nodes};
use crate::operations::coordinator::Outcome;
use crate::operations::script::Script;
use crate::operations::value::OpIndex;
use crate::parts::Claim;
use crate::workbench::guarantee::Guarantee::{self, Linearizable, ReadAfterWrite};
use crate::workbench::state::{Envelope, Progress};
use crate::workbench::trial::{FAILOVER, FALSE_SUSPICION, JOINED, JOINED_FAILOVER};
use crate::workbench::world::FaultProfile;
use crate::workbench::{Conditions, Config, Context, Links, Membership, Party, Protocol, Reductions, Request, State};

/// The protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Hibari {
    /// The length of the source chain, which consists of the first nodes.
    source: u8,
    /// The length of the destination chain.
    destination: u8,
    flaw: Flaw,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Flaw {
    None,
    SourceKeepsServing,
    MarkerNotAwaited,
    DestinationServesAtOnce,
    DuplicateImported,
    DeletesBeforeConfirmation,
    KeyNotResent,
    HopsNotCounted,
    NoHopLimit,
}

/// A source chain of three bricks, and a destination of one.
pub const HIBARI: Hibari = chains(3, 1);

const fn chains(source: u8, destination: u8) -> Hibari {
    Hibari { source, destination, flaw: Flaw::None }
}

const HOPS_MAX: u8 = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Source,
    Destination,
}

/// An entry of a chain's log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Entry {
    /// A client's write.
    Update(Record),
    /// On the source: the sweep has reached the key.
    Sweep,
    /// On the destination: the key has arrived with this value.
    Import(Option<OpIndex>),
    /// On the source: the key is deleted, because the destination has it.
    Delete,
}

/// Whether these entries include the one that ends a source's responsibility, or starts a destination's.
fn has_handover(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| matches!(entry, Entry::Sweep | Entry::Import(_)))
}

/// A brick's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Brick {
    log: Vec<Entry>,
    /// The number of entries that the tail is known to have.
    acknowledged: usize,
}

/// A client's request, and the number of times that it was forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Call {
    request: Request,
    hops: u8,
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A request, from a client or from a brick that cannot serve it.
    Call(Call),
    /// The response to a request.
    Response(Outcome),
    /// A log entry and its position, on its way down the chain.
    Replicate(usize, Entry),
    /// The length of the tail's log, on its way up the chain.
    Acknowledged(usize),
    /// The key's value, from the source's head to the destination's.
    Transfer(Option<OpIndex>),
    /// The confirmation that the whole destination chain has the key.
    Transferred,
}

impl Hibari {
    fn side(&self, brick: Party) -> Side {
        if brick < Party::Node(self.source) { Side::Source } else { Side::Destination }
    }

    fn chain(&self, side: Side, config: &Config) -> Config {
        let mut chain = config.clone();
        chain.members.retain(|node| self.side(Party::Node(*node)) == side);
        chain
    }

    fn head(&self, side: Side, config: &Config) -> Option<Party> {
        self.chain(side, config).members.first().copied().map(Party::Node)
    }

    fn has_destination(&self, config: &Config) -> bool {
        config.has(Party::Node(self.source + self.destination - 1))
    }

    /// The brick of a chain that serves this request, unless all its bricks were removed.
    fn server(&self, side: Side, request: Request, config: &Config) -> Option<Party> {
        if request.is_read() {
            self.chain(side, config).members.pop().map(Party::Node)
        } else {
            self.head(side, config)
        }
    }

    fn route(&self, brick: &mut Brick, Call { request, hops }: Call, ctx: &mut Context<'_, Message>) {
        if hops > HOPS_MAX && self.flaw != Flaw::NoHopLimit {
            return;
        }
        let has_moved = match self.side(ctx.me) {
            Side::Source => has_handover(&brick.log) && self.flaw != Flaw::SourceKeepsServing,
            Side::Destination => has_handover(&brick.log) || self.flaw == Flaw::DestinationServesAtOnce,
        };
        let responsible = if has_moved { Side::Destination } else { Side::Source };
        let op = request.op;
        let (value, outcome) = request.apply(Self::value(brick));
        match self.server(responsible, request, ctx.config) {
            Some(server) if server != ctx.me => {
                let hops = hops.saturating_add(u8::from(self.flaw != Flaw::HopsNotCounted));
                ctx.send(server, Message::Call(Call { request, hops }));
            }
            Some(_) if request.is_read() => ctx.send(Party::Client(op), Message::Response(outcome)),
            Some(_) => self.append(brick, Entry::Update(Record { op, value, outcome }), ctx),
            None => {}
        }
    }

    fn append(&self, brick: &mut Brick, entry: Entry, ctx: &mut Context<'_, Message>) {
        brick.log.push(entry);
        ctx.store();
        self.replicate(brick, brick.log.len() - 1, ctx);
    }

    /// Sends the entries from position `first` to the successor. The tail responds to their clients instead.
    fn replicate(&self, brick: &mut Brick, first: usize, ctx: &mut Context<'_, Message>) {
        let next = self.chain(self.side(ctx.me), ctx.config).after(ctx.me);
        for (position, entry) in brick.log.iter().enumerate().skip(first) {
            if let Some(next) = next {
                ctx.send(next, Message::Replicate(position, entry.clone()));
            } else if let Entry::Update(record) = entry {
                ctx.send(Party::Client(record.op), Message::Response(record.outcome.clone()));
            }
        }
        if next.is_none() && first < brick.log.len() {
            self.acknowledge(brick, brick.log.len(), ctx);
        }
    }

    fn acknowledge(&self, brick: &mut Brick, length: usize, ctx: &mut Context<'_, Message>) {
        let commits_handover = brick.log.get(brick.acknowledged..length).is_some_and(has_handover);
        brick.acknowledged = brick.acknowledged.max(length);
        match self.chain(self.side(ctx.me), ctx.config).before(ctx.me) {
            Some(previous) => ctx.send(previous, Message::Acknowledged(length)),
            None if commits_handover => self.hand_over(brick, ctx),
            None => {}
        }
    }

    /// Phase 2, at a head whose tail has acknowledged the `Sweep` or `Import` entry: the source sends the key, and the
    /// destination confirms it.
    fn hand_over(&self, brick: &mut Brick, ctx: &mut Context<'_, Message>) {
        let is_committed = has_handover(&brick.log[..brick.acknowledged]) || self.flaw == Flaw::MarkerNotAwaited;
        if !is_committed || brick.log.contains(&Entry::Delete) {
            return;
        }
        let (other, message) = match self.side(ctx.me) {
            Side::Source => (Side::Destination, Message::Transfer(Self::value(brick))),
            Side::Destination => (Side::Source, Message::Transferred),
        };
        if let Some(head) = self.head(other, ctx.config) {
            ctx.send(head, message);
        }
        if self.flaw == Flaw::DeletesBeforeConfirmation && other == Side::Destination {
            self.append(brick, Entry::Delete, ctx);
        }
    }

    /// Whether the requests in flight are served or dropped even if all other messages are delayed forever.
    fn forwarding_terminates(&self, state: &State<Self>) -> bool {
        const DELIVERIES_MAX: usize = 100;
        let is_call = |envelope: &Envelope<Message>| matches!(envelope.message, Message::Call(_));
        let mut calls: Vec<_> = state.flight.iter().filter(|sent| is_call(sent)).cloned().collect();
        let mut state = state.clone();
        for _ in 0..DELIVERIES_MAX {
            let Some(call) = calls.pop() else { return true };
            let brick = call.to;
            let sent = state.receive(self, call).into_iter();
            calls.extend(sent.map(|sent| Envelope::of(brick, sent)).filter(is_call));
        }
        false
    }
}

impl Protocol for Hibari {
    type Message = Message;
    type Node = Brick;
    type Client = ();

    const LINKS: Links = Links::Ordered;
    const MEMBERSHIP: Membership = Membership::Service;
    const CONDITIONS: Conditions = Conditions::Offered;
    const REDUCTIONS: Reductions = Reductions::All;

    fn begin(&self, request: Request, ctx: &mut Context<'_, Message>) {
        let has_moved = self.has_destination(ctx.config);
        let responsible = if has_moved { Side::Destination } else { Side::Source };
        if let Some(server) = self.server(responsible, request, ctx.config) {
            ctx.send(server, Message::Call(Call { request, hops: 0 }));
        }
    }

    fn serve(&self, brick: &mut Brick, from: Party, message: Message, ctx: &mut Context<'_, Message>) {
        let chain = self.chain(self.side(ctx.me), ctx.config);
        match message {
            Message::Call(call) => self.route(brick, call, ctx),
            Message::Replicate(position, entry) if Some(from) == chain.before(ctx.me) => {
                if position == brick.log.len() {
                    self.append(brick, entry, ctx);
                } else if position < brick.acknowledged {
                    self.acknowledge(brick, brick.acknowledged, ctx);
                }
            }
            Message::Acknowledged(length) if Some(from) == chain.after(ctx.me) => self.acknowledge(brick, length, ctx),
            Message::Transfer(_) if has_handover(&brick.log) && self.flaw != Flaw::DuplicateImported => {
                self.hand_over(brick, ctx);
            }
            Message::Transfer(value) => self.append(brick, Entry::Import(value), ctx),
            Message::Transferred if !brick.log.contains(&Entry::Delete) => self.append(brick, Entry::Delete, ctx),
            Message::Replicate(..) | Message::Acknowledged(_) | Message::Transferred | Message::Response(_) => {}
        }
    }

    fn hear(&self, (): &mut (), _: Party, message: Message, _: &mut Context<'_, Message>) -> Option<Outcome> {
        let Message::Response(outcome) = message else {
            return None;
        };
        Some(outcome)
    }

    fn reconfigured(&self, brick: &mut Brick, old: &Config, ctx: &mut Context<'_, Message>) {
        let me = ctx.me;
        let new = ctx.config;
        let heads = |config| [Side::Source, Side::Destination].map(|side| self.head(side, config));
        let is_sweeper = self.head(Side::Source, new) == Some(me);
        if is_sweeper && heads(old) != heads(new) && has_handover(&brick.log) && self.flaw != Flaw::KeyNotResent {
            self.hand_over(brick, ctx);
        }
        let successor = |config| self.chain(self.side(me), config).after(me);
        if successor(old) != successor(new) {
            self.replicate(brick, brick.acknowledged, ctx);
        }
        if is_sweeper && self.has_destination(new) && !has_handover(&brick.log) {
            self.append(brick, Entry::Sweep, ctx);
            if self.flaw == Flaw::MarkerNotAwaited {
                self.hand_over(brick, ctx);
            }
        }
    }

    fn value(brick: &Brick) -> Option<OpIndex> {
        brick.log.iter().fold(None, |current, entry| match entry {
            Entry::Update(Record { value, .. }) | Entry::Import(value) => *value,
            Entry::Sweep => current,
            Entry::Delete => None,
        })
    }

    fn payload(message: &Message) -> usize {
        match message {
            Message::Call(call) => usize::from(!call.request.is_read()),
            Message::Response(outcome) => usize::from(matches!(outcome, Outcome::Found(_))),
            Message::Replicate(_, entry) => usize::from(matches!(entry, Entry::Update(_) | Entry::Import(_))),
            Message::Transfer(_) => 1,
            Message::Acknowledged(_) | Message::Transferred => 0,
        }
    }

    /// Once nothing is in flight, a sweep that has started has moved the key, unless a whole chain has failed.
    fn invariant(&self, state: &State<Self>) -> bool {
        let logs = |side| -> Vec<&[Entry]> {
            let bricks = self.chain(side, state.newest()).members.into_iter();
            bricks.filter_map(|node| Some(state.node(node)?.log.as_slice())).collect()
        };
        let source = logs(Side::Source);
        let destination = logs(Side::Destination);
        let has_started = source.iter().any(|log| has_handover(log));
        let has_finished = source.iter().all(|log| log.contains(&Entry::Delete))
            && destination.iter().all(|log| has_handover(log) && *log == destination[0]);
        !state.is_quiescent() || !has_started || destination.is_empty() || has_finished
    }

    fn satisfies(&self, invariant: &str, script: &Script, state: &State<Self>) -> bool {
        if invariant == NO_LOOPS.name() {
            self.forwarding_terminates(state)
        } else if invariant == NO_DROPS.name() {
            !state.is_quiescent() || all_writes_are_logged(script, state)
        } else {
            self.invariant(state)
        }
    }
}

fn all_writes_are_logged(script: &Script, state: &State<Hibari>) -> bool {
    let ops = (0..).map(OpIndex).zip(&state.ops);
    let started = ops.filter(|(_, progress)| **progress != Progress::Waiting);
    let requests = started.map(|(op, _)| Request { op, kind: script.kind(op) });
    requests.filter(|request| !request.is_read()).all(|write| {
        let mut entries = state.members().flat_map(|member| &member.kept.log);
        entries.any(|entry| matches!(entry, Entry::Update(record) if record.op == write.op))
    })
}

const FINISHES: Guarantee = Guarantee::Invariant("migrations finish");
/// Every request is served or dropped, even if all other messages are delayed forever.
const NO_LOOPS: Guarantee = Guarantee::Invariant("forwarding terminates");
/// No write is dropped.
const NO_DROPS: Guarantee = Guarantee::Invariant("every write is served");

pub(crate) fn claim() -> Claim {
    const TO_ONE: Hibari = chains(2, 1);
    const TO_TWO: Hibari = chains(2, 2);
    const BOTH_JOIN: FaultProfile = FaultProfile { newcomers: 2, ..JOINED };
    const BOTH_JOIN_FAILOVER: FaultProfile = FaultProfile { newcomers: 2, ..FAILOVER };
    let three_to_one = |size| with_nodes((4, "migration from 3 bricks to 1"), size);
    let two_to_one = |size| with_nodes((3, "migration from 2 bricks to 1"), size);
    let two_to_one_failover = |size| with_nodes((3, "migration from 2 bricks to 1, one crashes"), size);
    let two_to_two = |size| with_nodes((4, "migration from 2 bricks to 2"), size);
    let two_to_two_failover = |size| with_nodes((4, "migration from 2 bricks to 2, one crashes"), size);
    Claim {
        name: "hibari",
        sentence: "A key stays linearizable while it migrates to another chain, even if a brick crashes. The hop counter \
                   ends routing loops, at the cost of dropping a request if the sweep is slow.",
        source: "Hibari Contributor's Guide; `brick_server.erl`",
        sizes: vec![
            three_to_one(keeps(&HIBARI, Linearizable, "W|R", JOINED, 3_372)),
            keeps(&HIBARI, Linearizable, "W|RR", FAILOVER, 2_138),
            two_to_one(keeps(&TO_ONE, Linearizable, "W|INM;R", JOINED, 7_605)),
            two_to_one_failover(keeps(&TO_ONE, Linearizable, "W;R", JOINED_FAILOVER, 3_799)),
            two_to_two(keeps(&TO_TWO, Linearizable, "W;R", BOTH_JOIN, 2_113)),
            two_to_two_failover(keeps(&TO_TWO, FINISHES, "W", BOTH_JOIN_FAILOVER, 18_995)),
            two_to_one(keeps(&TO_ONE, NO_LOOPS, "W|R", JOINED, 1_484)),
            large(two_to_one_failover(keeps(&TO_ONE, Linearizable, "W|R", JOINED_FAILOVER, 20_271))),
            large(two_to_two_failover(keeps(&TO_TWO, Linearizable, "W|R", BOTH_JOIN_FAILOVER, 236_316))),
            large(two_to_two(keeps(&TO_TWO, Linearizable, "W|INM;R", BOTH_JOIN, 63_372))),
            two_to_one(breaks(&TO_ONE, NO_DROPS, "W", JOINED)),
            breaks(&HIBARI, ReadAfterWrite, "W|R", FALSE_SUSPICION),
        ],
        mutants: vec![
            mutant(
                "hibari-source-keeps-serving",
                "a brick that has the sweep marker forwards requests",
                two_to_one(breaks(flawed!(TO_ONE, SourceKeepsServing), Linearizable, "W;R", JOINED)),
            ),
            mutant(
                "hibari-marker-not-awaited",
                "the key is sent only when the source's tail has the sweep marker",
                two_to_one(breaks(flawed!(TO_ONE, MarkerNotAwaited), Linearizable, "W;R", JOINED)),
            ),
            mutant(
                "hibari-destination-serves-at-once",
                "the destination forwards requests until it has the key",
                two_to_one(breaks(flawed!(TO_ONE, DestinationServesAtOnce), Linearizable, "W;R", JOINED)),
            ),
            mutant(
                "hibari-duplicate-imported",
                "a resent key does not overwrite later writes",
                two_to_one_failover(breaks(flawed!(TO_ONE, DuplicateImported), Linearizable, "W;R", JOINED_FAILOVER)),
            ),
            mutant(
                "hibari-deletes-before-confirmation",
                "the source keeps the key until the whole destination has it",
                two_to_two_failover(breaks(
                    flawed!(TO_TWO, DeletesBeforeConfirmation),
                    FINISHES,
                    "W",
                    BOTH_JOIN_FAILOVER,
                )),
            ),
            mutant(
                "hibari-key-not-resent",
                "the source resends the key when a head changes",
                two_to_one_failover(breaks(flawed!(TO_ONE, KeyNotResent), FINISHES, "W", JOINED_FAILOVER)),
            ),
            mutant(
                "hibari-hops-not-counted",
                "forwarding increments the hop counter",
                two_to_one(breaks(flawed!(TO_ONE, HopsNotCounted), NO_LOOPS, "W", JOINED)),
            ),
            mutant(
                "hibari-no-hop-limit",
                "a request that exceeds the hop limit is dropped",
                two_to_one(breaks(flawed!(TO_ONE, NoHopLimit), NO_LOOPS, "W", JOINED)),
            ),
        ],
    }
}
