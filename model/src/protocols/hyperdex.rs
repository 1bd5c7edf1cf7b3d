//! HyperDex: value-dependent chaining.
//!
//! *Escriva, Wong, Sirer: HyperDex: A Distributed, Searchable Key-Value Store, SIGCOMM 2012.* An object is stored on
//! its *point leader*, which its key selects, and in one region of each *subspace*, which its attributes select. The
//! point leader orders the writes and serves reads by key. A search (`LIST` in scripts) queries the regions of one
//! subspace.
//!
//! The chain of an update depends on the old and the new value: the point leader, then the old and the new region of
//! each subspace. Nodes commit as the acknowledgement travels back, so the new region stores the object before the old
//! one deletes it. Updates on different chains can overtake each other, so each update names the version that it
//! replaces.
//!
//! Node 0 is the point leader. Subspace `s` has two regions, nodes `2s + 1` and `2s + 2`, and bit `s` of an operation's
//! number selects the region of its value.
//!
//! Simplifications:
//! - There is one object, and a search matches all of its values.
//! - A region is one node instead of a chain of replicas, so failed nodes are not replaced.
//! - Only the point leader delays the writes that follow a delete. In HyperDex, every node does.
//!
//! The [parent module](super) explains the notation of the claims and mutants at the end of this file.

use std::ops::Range;

use super::log::Log;
use super::{breaks, keeps, large, mutant, with_nodes};
use crate::operations::coordinator::Outcome;
use crate::operations::script::{Kind, Script};
use crate::operations::value::{Key, OpIndex};
use crate::parts::Claim;
use crate::workbench::guarantee::Guarantee::{self, Linearizable};
use crate::workbench::state::Progress;
use crate::workbench::trial::NO_CRASHES;
use crate::workbench::{
    Conditions, Config, Context, Links, Membership, Nodes, Party, Protocol, Reductions, Request, State,
};

/// The protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HyperDex {
    flaw: Flaw,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Flaw {
    None,
    LeaderCommitsAtOnce,
    ReadsPendingValue,
    OldRegionSkipped,
    NewRegionFirst,
    OldRegionDeletesAtOnce,
    DependencyIgnored,
    CommitsOutOfOrder,
    DeleteNotAwaited,
}

/// The protocol with all its guards.
pub const HYPERDEX: HyperDex = HyperDex { flaw: Flaw::None };

const POINT_LEADER: u8 = 0;

/// A change of the object. A rejected conditional write has the same old and new value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Update {
    op: OpIndex,
    old: Option<OpIndex>,
    new: Option<OpIndex>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Pending {
    update: Update,
    acknowledged: bool,
}

/// A node's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    /// The committed value, which reads and searches return.
    value: Option<OpIndex>,
    /// The updates that were forwarded but are not yet committed, oldest first.
    pending: Vec<Pending>,
    /// On a region: the updates that arrived before the version that they replace.
    deferred: Vec<Update>,
    /// On the point leader: the writes that wait for a delete to commit.
    delayed: Vec<Request>,
    /// On the point leader: the order and the results of all writes.
    log: Log,
}

impl Node {
    fn newest(&self) -> Option<OpIndex> {
        self.pending.last().map_or(self.value, |pending| pending.update.new)
    }
}

/// The progress of a search. Other operations leave it empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Search {
    responded: Nodes,
    matches: Vec<OpIndex>,
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A read or a write, for the point leader.
    Request(Request),
    /// The point leader's response.
    Response(Outcome),
    /// An update on its way down its chain.
    Forward(Update),
    /// The acknowledgement of an update on its way back.
    Acknowledged(OpIndex),
    /// A search, for a region.
    Search,
    /// A region's response.
    Match(Option<OpIndex>),
}

fn subspaces(config: &Config) -> Range<u8> {
    0..config.tail() / 2
}

fn regions(subspace: u8) -> [u8; 2] {
    [2 * subspace + 1, 2 * subspace + 2]
}

fn region(subspace: u8, value: OpIndex) -> u8 {
    regions(subspace)[usize::from((value.0 >> subspace) & 1)]
}

/// The value if this node is one of those that store it, or else nothing.
fn stored_on(node: Party, value: Option<OpIndex>, config: &Config) -> Option<OpIndex> {
    let is_region = |value| subspaces(config).any(|subspace| Party::Node(region(subspace, value)) == node);
    value.filter(|value| node == Party::Node(POINT_LEADER) || is_region(*value))
}

impl HyperDex {
    fn chain(&self, update: Update, config: &Config) -> Config {
        let values = if update.old == update.new {
            [None, None]
        } else if self.flaw == Flaw::NewRegionFirst {
            [update.new, update.old]
        } else if self.flaw == Flaw::OldRegionSkipped {
            [None, update.new.or(update.old)]
        } else {
            [update.old, update.new]
        };
        let mut members = vec![POINT_LEADER];
        for subspace in subspaces(config) {
            members.extend(values.into_iter().flatten().map(|value| region(subspace, value)));
        }
        members.dedup();
        Config { members, ..*config }
    }

    /// Removes and returns an update that is ready to be forwarded.
    fn next_update(&self, node: &mut Node, ctx: &Context<'_, Message>) -> Option<Update> {
        // A region cannot order the creation of an object after a delete that it has not seen yet.
        let is_delete = |pending: &Pending| pending.update.old.is_some() && pending.update.new.is_none();
        let is_blocked = node.pending.iter().any(is_delete) && self.flaw != Flaw::DeleteNotAwaited;
        if !node.delayed.is_empty() && !is_blocked {
            let old = node.log.value();
            let record = node.log.append(node.delayed.remove(0));
            let op = record.op;
            let new = record.value;
            return Some(Update { op, old, new });
        }
        let ready = node.deferred.iter().position(|update| {
            let enters = stored_on(ctx.me, update.old, ctx.config).is_none();
            enters || update.old == node.newest() || self.flaw == Flaw::DependencyIgnored
        })?;
        Some(node.deferred.remove(ready))
    }

    fn forward(&self, node: &mut Node, update: Update, ctx: &mut Context<'_, Message>) {
        let chain = self.chain(update, ctx.config);
        if let Some(next) = chain.after(ctx.me) {
            ctx.send(next, Message::Forward(update));
        }
        if self.flaw == Flaw::OldRegionDeletesAtOnce && stored_on(ctx.me, update.new, ctx.config).is_none() {
            node.value = None;
        }
        let acknowledged = chain.is_tail(ctx.me) || (self.flaw == Flaw::LeaderCommitsAtOnce && chain.is_head(ctx.me));
        node.pending.push(Pending { update, acknowledged });
    }

    /// Removes and returns the oldest pending update, if it is acknowledged.
    fn next_commit(&self, node: &mut Node) -> Option<Update> {
        let first = node.pending.iter().position(|pending| pending.acknowledged)?;
        (first == 0 || self.flaw == Flaw::CommitsOutOfOrder).then(|| node.pending.remove(first).update)
    }

    fn commit(&self, node: &mut Node, update: Update, ctx: &mut Context<'_, Message>) {
        node.value = stored_on(ctx.me, update.new, ctx.config);
        ctx.store();
        if let Some(previous) = self.chain(update, ctx.config).before(ctx.me) {
            ctx.send(previous, Message::Acknowledged(update.op));
        } else if let Some((_, record)) = node.log.records_from(0).find(|(_, record)| record.op == update.op) {
            ctx.send(Party::Client(update.op), Message::Response(record.outcome.clone()));
        }
    }
}

impl Protocol for HyperDex {
    type Message = Message;
    type Node = Node;
    type Client = Search;

    const LINKS: Links = Links::Ordered;
    const MEMBERSHIP: Membership = Membership::Fixed;
    const CONDITIONS: Conditions = Conditions::Offered;
    const REDUCTIONS: Reductions = Reductions::All;

    fn begin(&self, request: Request, ctx: &mut Context<'_, Message>) -> Search {
        if request.kind == Kind::List {
            // The client searches the subspace of its nearest node. The checker tries every node as the nearest, and
            // therefore every subspace.
            for region in regions(ctx.nearest.saturating_sub(1) / 2) {
                ctx.send(Party::Node(region), Message::Search);
            }
        } else {
            ctx.send(Party::Node(POINT_LEADER), Message::Request(request));
        }
        Search::default()
    }

    fn serve(&self, node: &mut Node, from: Party, message: Message, ctx: &mut Context<'_, Message>) {
        match message {
            Message::Request(request) if request.is_read() => {
                let is_dirty = self.flaw == Flaw::ReadsPendingValue;
                let value = if is_dirty { node.newest() } else { node.value };
                ctx.send(from, Message::Response(Outcome::Found(value)));
            }
            Message::Request(request) => node.delayed.push(request),
            Message::Forward(update) => node.deferred.push(update),
            Message::Acknowledged(op) => {
                for pending in &mut node.pending {
                    pending.acknowledged |= pending.update.op == op;
                }
            }
            Message::Search => ctx.send(from, Message::Match(node.value)),
            Message::Response(_) | Message::Match(_) => {}
        }
        loop {
            if let Some(update) = self.next_commit(node) {
                self.commit(node, update, ctx);
            } else if let Some(update) = self.next_update(node, ctx) {
                self.forward(node, update, ctx);
            } else {
                return;
            }
        }
    }

    fn hear(
        &self,
        search: &mut Search,
        from: Party,
        message: Message,
        _: &mut Context<'_, Message>,
    ) -> Option<Outcome> {
        match message {
            Message::Response(outcome) => Some(outcome),
            Message::Match(value) => {
                search.responded.add(from);
                search.matches.extend(value);
                search.matches.sort();
                let rows = search.matches.iter().map(|value| (Key(0), *value));
                (search.responded.count() == regions(0).len()).then(|| Outcome::Listed(rows.collect()))
            }
            Message::Request(_) | Message::Forward(_) | Message::Acknowledged(_) | Message::Search => None,
        }
    }

    fn value(node: &Node) -> Option<OpIndex> {
        node.value
    }

    fn payload(message: &Message) -> usize {
        match message {
            Message::Request(request) => usize::from(!request.is_read()),
            Message::Response(outcome) => usize::from(matches!(outcome, Outcome::Found(_))),
            Message::Forward(Update { new: value, .. }) | Message::Match(value) => usize::from(value.is_some()),
            Message::Acknowledged(_) | Message::Search => 0,
        }
    }

    /// A committed object is in some region of every subspace, unless it is being deleted. Once nothing is in flight,
    /// exactly the nodes that the last write selects store it.
    fn invariant(&self, state: &State<Self>) -> bool {
        let (config, Some(leader)) = (state.newest(), state.node(POINT_LEADER)) else {
            return true;
        };
        let value = |node: u8| state.node(node).and_then(|node| node.value);
        if state.is_quiescent() {
            let is_current = |node: &u8| value(*node) == stored_on(Party::Node(*node), leader.log.value(), config);
            return config.members.iter().all(is_current);
        }
        let exists = leader.value.is_some() && leader.pending.iter().all(|pending| pending.update.new.is_some());
        !exists || subspaces(config).all(|subspace| regions(subspace).into_iter().any(|node| value(node).is_some()))
    }

    fn satisfies(&self, invariant: &str, _: &Script, state: &State<Self>) -> bool {
        if invariant == INDEXED.name() {
            return self.invariant(state);
        }
        searches(state).all(|FinishedSearch { matches, possible }| {
            if invariant == ONE_VERSION.name() {
                return matches.len() <= 1;
            }
            let moves = subspaces(state.newest()).any(|subspace| {
                let region_of = |value: &Option<OpIndex>| value.map(|value| region(subspace, value));
                possible.iter().any(|value| region_of(value) != region_of(&possible[0]))
            });
            let may_miss = possible.contains(&None) || (moves && invariant != FINDS_MOVING.name());
            matches.iter().all(|value| possible.contains(&Some(*value))) && (may_miss || !matches.is_empty())
        })
    }
}

struct FinishedSearch {
    matches: Vec<OpIndex>,
    /// The newest value that any client had observed when the search started, followed by those of concurrent writes.
    possible: Vec<Option<OpIndex>>,
}

fn searches(state: &State<HyperDex>) -> impl Iterator<Item = FinishedSearch> {
    let follows = |later: OpIndex, earlier: OpIndex| match state.ops[usize::from(later.0)] {
        Progress::Running { after, .. } | Progress::Responded { after, .. } => after & (1 << earlier.0) != 0,
        Progress::Waiting => true,
    };
    let ops = (0..state.ops.len() as u8).map(OpIndex);
    ops.clone().filter_map(move |search| {
        let Outcome::Listed(rows) = state.outcome(search)? else {
            return None;
        };
        let log = &state.node(POINT_LEADER)?.log;
        let is_observed = |write: OpIndex| {
            let mut earlier = ops.clone().filter(|op| follows(search, *op));
            earlier.any(|op| op == write || state.outcome(op) == Some(&Outcome::Found(Some(write))))
        };
        let observed = log.records_from(0).filter(|(_, record)| is_observed(record.op));
        let committed = observed.last().map_or(0, |(position, _)| position + 1);
        let concurrent = log.records_from(committed).take_while(|(_, record)| !follows(record.op, search));
        let mut possible = vec![log.value_at(committed)];
        possible.extend(concurrent.map(|(_, record)| record.value));
        let matches = rows.iter().map(|(_, value)| *value).collect();
        Some(FinishedSearch { matches, possible })
    })
}

/// A search returns only the committed version or concurrent ones, and returns one of them unless a concurrent write
/// deletes the object or moves it to another region.
const SEARCHES: Guarantee = Guarantee::Invariant("searches follow writes");
/// As [`SEARCHES`], without the exception for an object that moves.
const FINDS_MOVING: Guarantee = Guarantee::Invariant("searches find a moving object");
const ONE_VERSION: Guarantee = Guarantee::Invariant("searches return one version");
const INDEXED: Guarantee = Guarantee::Invariant("every subspace holds the object");

pub(crate) fn claim() -> Claim {
    const FIVE_NODES: (u8, &str) = (5, "two subspaces");
    let protocol = &HYPERDEX;
    Claim {
        name: "hyperdex",
        sentence: "Operations by key are linearizable, and a search returns the committed version or a concurrent one. \
                   While the object moves between two regions, a search of both may return both versions or neither.",
        source: "Escriva, Wong, Sirer 2012",
        sizes: vec![
            keeps(protocol, Linearizable, "W|INM|DEL|RR", NO_CRASHES, 14_160),
            keeps(protocol, SEARCHES, "W;W|W|LIST", NO_CRASHES, 5_466),
            keeps(protocol, SEARCHES, "W;DEL|W|R;LIST", NO_CRASHES, 13_283),
            keeps(protocol, INDEXED, "W;W|DEL|W", NO_CRASHES, 1_778),
            with_nodes(FIVE_NODES, keeps(protocol, SEARCHES, "W;W|LIST", NO_CRASHES, 515)),
            with_nodes(FIVE_NODES, keeps(protocol, INDEXED, "W;W|DEL|W", NO_CRASHES, 3_884)),
            large(keeps(protocol, SEARCHES, "W|W|W|LIST", NO_CRASHES, 27_944)),
            large(with_nodes(FIVE_NODES, keeps(protocol, SEARCHES, "W;W|W|LIST", NO_CRASHES, 17_123))),
            breaks(protocol, FINDS_MOVING, "W;W|LIST", NO_CRASHES),
            breaks(protocol, ONE_VERSION, "W;W|LIST", NO_CRASHES),
        ],
        mutants: vec![
            mutant(
                "hyperdex-leader-commits-at-once",
                "the point leader commits only when the whole chain has",
                breaks(flawed!(HYPERDEX, LeaderCommitsAtOnce), SEARCHES, "W;LIST", NO_CRASHES),
            ),
            mutant(
                "hyperdex-reads-pending-value",
                "a read returns only a committed value",
                breaks(flawed!(HYPERDEX, ReadsPendingValue), SEARCHES, "W|R;LIST", NO_CRASHES),
            ),
            mutant(
                "hyperdex-old-region-skipped",
                "the chain includes the region of the old value",
                breaks(flawed!(HYPERDEX, OldRegionSkipped), SEARCHES, "W;W;LIST", NO_CRASHES),
            ),
            mutant(
                "hyperdex-new-region-first",
                "the old region precedes the new one in the chain",
                breaks(flawed!(HYPERDEX, NewRegionFirst), INDEXED, "W;W", NO_CRASHES),
            ),
            mutant(
                "hyperdex-old-region-deletes-at-once",
                "the old region keeps the object until the new one has committed it",
                breaks(flawed!(HYPERDEX, OldRegionDeletesAtOnce), INDEXED, "W;W", NO_CRASHES),
            ),
            mutant(
                "hyperdex-dependency-ignored",
                "an update waits for the version that it replaces",
                breaks(flawed!(HYPERDEX, DependencyIgnored), INDEXED, "W|W|W", NO_CRASHES),
            ),
            mutant(
                "hyperdex-commits-out-of-order",
                "a node commits updates in order",
                breaks(flawed!(HYPERDEX, CommitsOutOfOrder), INDEXED, "W;W|W", NO_CRASHES),
            ),
            mutant(
                "hyperdex-delete-not-awaited",
                "a write waits until an earlier delete has committed",
                breaks(flawed!(HYPERDEX, DeleteNotAwaited), INDEXED, "W;W|DEL|W", NO_CRASHES),
            ),
        ],
    }
}
