//! One partition with up to two K2V items, with the replicas and coordinators of [`trellis_spec::causal`].
//!
//! An *item* is a set of concurrent values. Each write has a unique *dot*, and a *token* lists the dots that a read
//! returned. A *marker* is the equivalent for a range. A replica's *vector* holds the dots that have arrived, and an
//! *early* dot is one that was replaced before it arrived. A *stage* is a step of the layout transition, in which new
//! replicas *sync* the items. See `docs/design/k2v.md`.
//!
//! A request can be lost, delayed beyond the end of its operation, or served with its response lost and then served
//! again. A replica serves a request and the coordinator receives the response in one step: a response that arrives
//! later is equivalent to a coordinator that pauses. The two are separate steps in a sync, because the receiver keeps
//! serving.
//!
//! All sizes and mutants share one instantiation of the protocol, because [`MutantRules`] selects the missing guard at
//! run time.

mod client;
mod describe;
mod history;
pub mod index;
mod node;
pub mod script;
mod steps;
mod walk;
mod writes;

use std::fmt;

use stateright::{Model, Property};

use trellis_spec::causal::{Dot, DotIssuer, Request};
use trellis_spec::flaw::Flaw;
use trellis_spec::layout::{Knowledge, Layout, LayoutVersion, Member, View, initial};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::stamp::Incarnation;

use self::client::{Call, Client};
pub use self::history::Guarantee;
use self::history::{History, Writes};
use self::node::Node;
use self::script::Line;
pub use self::steps::Action;
use super::exception::Exception;
use super::rules::{MutantRules, PARTITION, select_rules};
use crate::search::check::{Report, Search};
use crate::search::trail::{self, Trail};

/// The situation that must be reachable for a size to be meaningful.
const WITNESS: &str = "every operation succeeds, and every transition finishes";

/// The index of an item.
type Key = usize;
/// The content of a value is the script line that wrote it.
type Bytes = [u8; 1];
/// A request of a finished round: its destination, the stage of its view, and its item.
type LateRequest = (usize, Stage, Key, Request<Bytes>);

/// The layouts, faults and bounds of a world.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// The replicas of the first layout and, optionally, of the second, such as `["ABC", "BCD"]`.
    pub layouts: &'static [&'static str],
    /// An operation fails instead of starting a round beyond this number.
    pub rounds: u32,
    /// An operation can reach its deadline at any time, and its client then continues.
    pub has_deadlines: bool,
    /// A read first requests content from only one replica.
    pub omits_bytes: bool,
    /// In a range poll, replicas omit the items that have no change beyond the marker.
    pub omits_seen: bool,
    /// A sync omits the items that are identical on both replicas, and needs no page if all are.
    pub omits_identical: bool,
    /// The number of replica crashes.
    pub crashes: u8,
    /// The number of anti-entropy syncs.
    pub repairs: u8,
    /// Replicas prune early dots.
    pub prunes: bool,
    /// One replica loses one item row.
    pub loses_row: bool,
    /// Restricts the check to one guarantee.
    pub only: Option<Guarantee>,
}

/// The progress of the layout transition, as far as one node knows. Each stage has its own view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Stage {
    #[default]
    Initial,
    Transition,
    Retired,
}

/// A script, its faults, and the guard that is missing, if any.
#[derive(Clone, Debug)]
pub struct CausalWorld {
    script: Vec<Line>,
    setup: Setup,
    missing_guard: Option<Flaw>,
    /// The exception that this world does not tolerate.
    expected_exception: Option<Exception>,
    nodes: usize,
    keys: usize,
    /// The dot of each line that is a write. One process coordinates all writes.
    dots: Vec<Option<Dot>>,
    /// For each stage: what a node knows about the layouts, the replica sets, and their members as a bit mask.
    knowledge: Vec<Knowledge>,
    sets: Vec<ReplicaSets>,
    members: Vec<u8>,
}

/// The nodes, clients and messages, and the history on which the guarantees are evaluated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    nodes: Vec<Node>,
    clients: Vec<Client>,
    calls: Vec<Call>,
    late: Vec<LateRequest>,
    /// The most advanced stage that anyone can learn of.
    stage: Stage,
    crashes: u8,
    repairs: u8,
    has_lost_row: bool,
    history: History,
    violated: Option<Guarantee>,
}

fn node_id(node: usize) -> NodeId {
    NodeId(node as u64)
}

impl Stage {
    const ALL: [Stage; 3] = [Stage::Initial, Stage::Transition, Stage::Retired];

    fn next(self) -> Stage {
        match self {
            Stage::Initial => Stage::Transition,
            Stage::Transition | Stage::Retired => Stage::Retired,
        }
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {} rounds", self.layouts.join(" then "), self.rounds)?;
        let faults = [
            (self.has_deadlines, "deadlines"),
            (self.omits_bytes, "one sender"),
            (self.omits_seen, "seen items omitted"),
            (self.omits_identical, "identical items omitted"),
            (self.crashes > 0, "crashes"),
            (self.repairs > 0, "repairs"),
            (self.prunes, "pruning"),
            (self.loses_row, "lost row"),
        ];
        let mut enabled = faults.iter().filter(|(is_enabled, _)| *is_enabled);
        enabled.try_for_each(|(_, fault)| write!(f, ", {fault}"))
    }
}

/// Returns what a node knows about the layouts in each stage.
fn stages(layouts: &[Vec<usize>], nodes: usize) -> Vec<Knowledge> {
    let member = |node: usize| Member {
        id: node_id(node),
        ..Member::storage([node as u8; 32], [node as u8; 16], node.to_string(), 1 << 30)
    };
    let template = initial((0..nodes).map(member).collect(), 1, 1).expect("one replica can be placed");
    let layout = |replicas: &[usize]| Layout {
        replication_factor: replicas.len() as u8,
        assignment: vec![replicas.iter().map(|node| *node as u16).collect()],
        ..template.clone()
    };
    let first = layout(&layouts[0]);
    let mut knowledge = Knowledge::of(first.clone());
    let mut stages = vec![knowledge.clone()];
    if let Some(replicas) = layouts.get(1) {
        let version = LayoutVersion(2);
        let previous = first.hash();
        let second = Layout { version, previous, ..layout(replicas) };
        knowledge.learn(second).expect("it follows the first layout");
        stages.push(knowledge.clone());
        let lo = version;
        let hi = version;
        knowledge.adopt_view(PARTITION, View { lo, hi });
        stages.push(knowledge);
    }
    stages
}

impl CausalWorld {
    pub(crate) fn new(script: &'static str, setup: Setup, missing_guard: Option<Flaw>) -> Self {
        select_rules(missing_guard);
        let script = script::parse(script);
        let layouts: Vec<Vec<usize>> = setup.layouts.iter().map(|names| script::nodes(names)).collect();
        let nodes = layouts.iter().flatten().max().map_or(0, |last| last + 1);
        let knowledge = stages(&layouts, nodes);
        let sets_of = |stage_knowledge: &Knowledge| {
            stage_knowledge.replica_sets::<MutantRules>(PARTITION, stage_knowledge.view(PARTITION))
        };
        let sets: Vec<ReplicaSets> = knowledge.iter().map(sets_of).collect();
        let mask = |sets: &ReplicaSets| sets.members().iter().map(|node| 1 << node.0).sum();
        let mut issuer = DotIssuer::new(Incarnation(1));
        let dot = |line: &Line| line.kind.is_write().then(|| issuer.issue::<MutantRules>());
        CausalWorld {
            dots: script.iter().map(dot).collect(),
            keys: script.iter().map(|line| line.key + 1).max().unwrap_or(1),
            members: sets.iter().map(mask).collect(),
            script,
            setup,
            missing_guard,
            expected_exception: None,
            nodes,
            knowledge,
            sets,
        }
    }

    /// The same world, which does not tolerate this exception.
    pub(crate) fn expecting(mut self, expected_exception: Option<Exception>) -> Self {
        self.setup.loses_row |= expected_exception == Some(Exception::LostItemRow);
        CausalWorld { expected_exception, ..self }
    }

    fn initial_state(&self) -> State {
        let mut state = State {
            nodes: vec![Node::new(self.writes(Line::can_be_rejected)); self.nodes],
            clients: vec![Client::default(); self.script.last().map_or(0, |line| line.client + 1)],
            calls: vec![Call::Waiting(Stage::Initial); self.script.len()],
            ..State::default()
        };
        for (op, line) in self.script.iter().enumerate() {
            let is_scripted = |action: &Action| {
                *action == Action::Timeout(op) || line.prelude.iter().any(|node| *action == Action::Deliver(op, *node))
            };
            loop {
                let mut actions = Vec::new();
                self.operation_actions(&state, op, &mut actions);
                let Some(action) = actions.into_iter().find(is_scripted) else {
                    break;
                };
                self.apply(&mut state, action);
            }
        }
        state
    }

    /// The writes whose line satisfies the predicate.
    fn writes(&self, matches: impl Fn(&Line) -> bool) -> Writes {
        let lines = self.script.iter().enumerate();
        let writes = lines.filter(|(_, line)| line.kind.is_write() && matches(line));
        writes.map(|(op, _)| 1 << op).sum()
    }

    /// The writes whose dot satisfies the predicate.
    fn writes_with_dot(&self, matches: impl Fn(Dot) -> bool) -> Writes {
        let writes = self.dots.iter().enumerate().filter(|(_, dot)| dot.is_some_and(&matches));
        writes.map(|(op, _)| 1 << op).sum()
    }

    fn check(&self, state: &mut State, guarantee: Guarantee, holds: bool) {
        if !holds && self.setup.only.is_none_or(|only| only == guarantee) {
            state.violated.get_or_insert(guarantee);
        }
    }

    fn is_witness(&self, state: &State) -> bool {
        state.calls.iter().all(|call| *call == Call::Succeeded) && state.stage as usize + 1 == self.knowledge.len()
    }

    /// Whether swapping this replica with an earlier one leaves the state unchanged. Delivering a request to either
    /// then leads to symmetric states, so only the earlier one is explored.
    fn has_earlier_twin(&self, state: &State, node: usize) -> bool {
        let late = |to: usize| (state.late.iter().filter(move |late| late.0 == to)).map(|late| (late.2, &late.3));
        let is_twin = |other: usize| {
            let both = 1 << node | 1 << other;
            let mut coordinators = state.calls.iter().filter_map(Call::coordinator);
            state.nodes[other] == state.nodes[node]
                && coordinators.all(|coordinator| coordinator.outstanding & !coordinator.watching & both == both)
                && late(other).eq(late(node))
        };
        let is_symmetric = self.setup.layouts.len() == 1 && !self.setup.omits_bytes;
        is_symmetric && state.nodes.iter().all(|node| node.pulls.is_empty()) && (0..node).any(is_twin)
    }
}

impl Model for CausalWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        select_rules(self.missing_guard);
        vec![self.initial_state()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        (0..self.script.len()).for_each(|op| self.operation_actions(state, op, actions));
        if actions.is_empty() {
            return;
        }
        actions.retain(|action| {
            !matches!(*action, Action::Deliver(_, node) | Action::LoseResponse(_, node) if self.has_earlier_twin(state, node))
        });
        (0..self.nodes).for_each(|node| self.sync_actions(state, node, actions));
        self.background_actions(state, actions);
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = last.clone();
        self.apply(&mut next, action);
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        macro_rules! always {
            ($($guarantee:ident),+) => {
                vec![$(Property::always(Guarantee::$guarantee.name(), |_, state: &State| {
                    state.violated != Some(Guarantee::$guarantee)
                })),+]
            };
        }
        let mut properties =
            always![AcknowledgedIsRead, ReplacedIsNotRead, MonotonicReads, PollMissesNothing, OnlySeenIsReplaced];
        properties.push(Property::sometimes(WITNESS, Self::is_witness));
        properties
    }
}

/// Searches a world.
pub(crate) fn search(world: &CausalWorld, strategy: Search) -> Report<Trail<Action>> {
    select_rules(world.missing_guard);
    if let Search::Biased { seed, walks } = strategy {
        return walk::search(world, seed, walks);
    }
    trail::search(world, strategy)
}
