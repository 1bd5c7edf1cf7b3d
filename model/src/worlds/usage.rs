//! One usage query that runs concurrently with unconditional writes and deletions.
//!
//! Rows are reduced to what claims C1 and C3 guarantee: operations are ordered as in the script, a replica keeps the
//! newest one that it has received, and an operation is acknowledged once a majority of every active layout has
//! received it. A second layout can become active at any time. Its replicas never copy the existing rows, so the first
//! layout is never retired.
//!
//! The *voters* of a query are the replicas whose totals it combines. See `docs/design/listing.md`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::flaw::{Flaw, Sound};
use trellis_spec::layout::{Knowledge, LayoutVersion};
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::usage::{Report, Usage, estimate, voters};

use super::rows::layout_knowledge;
use super::rules::{MutantRules, PARTITION, select_rules};
use crate::operations::script::{Kind, Script, ScriptOp};
use crate::operations::value::Key;
use crate::story::elements::{Event, NoteScope, Party};
use crate::story::narrated::{Lifeline, Narrated};

/// The replicas of each successive layout.
pub type Layouts = &'static [&'static [u8]];

/// The operations and layouts of one configuration.
#[derive(Clone, Debug)]
pub struct UsageWorld {
    operations: Vec<ScriptOp>,
    /// The knowledge of a coordinator after each layout has become active.
    stages: Vec<Knowledge>,
    missing_guard: Option<Flaw>,
}

/// A state of the world.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    stage: usize,
    /// The replicas that have received each operation.
    received: BTreeMap<usize, BTreeSet<NodeId>>,
    acknowledged: BTreeSet<usize>,
    query: Option<Query>,
}

/// A usage query in progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Query {
    voters: ReplicaSets,
    /// The operations that were acknowledged when the query started.
    preceding: BTreeSet<usize>,
    reports: BTreeMap<NodeId, Report>,
}

/// A step of the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The operation at this position of the script reaches a replica.
    Deliver(usize, NodeId),
    /// The next layout becomes active.
    ActivateLayout,
    /// The query starts.
    StartQuery,
    /// A replica reports its totals.
    Report(NodeId),
}

impl UsageWorld {
    /// The script may contain `W` and `DEL`.
    pub(crate) fn new(script: &str, layouts: Layouts, missing_guard: Option<Flaw>) -> Self {
        let script = Script::parse(script).expect("scripts of claims are well formed");
        let layouts: Vec<Vec<u8>> = layouts.iter().map(|nodes| nodes.to_vec()).collect();
        let replicas = layouts.iter().flatten().max().map_or(1, |highest| highest + 1);
        let views = layout_knowledge(replicas, &layouts, None).into_iter();
        let stages = views.filter_map(|(view, knowledge)| (view.lo == LayoutVersion(1)).then_some(knowledge));
        UsageWorld { operations: script.ops().to_vec(), stages: stages.collect(), missing_guard }
    }

    fn select_rules(&self) {
        select_rules(self.missing_guard);
    }

    fn write_quorum(&self, state: &State) -> ReplicaSets {
        let knowledge = &self.stages[state.stage];
        knowledge.replica_sets::<Sound>(PARTITION, knowledge.view(PARTITION))
    }

    /// Whether the client of an operation has finished its previous operation.
    fn is_ready(&self, state: &State, op: usize) -> bool {
        let same_client = |before: &usize| self.operations[*before].client == self.operations[op].client;
        let previous = op.checked_sub(1).filter(same_client);
        previous.is_none_or(|previous| state.acknowledged.contains(&previous))
    }

    /// The totals of a replica that has received these operations, in ascending order.
    fn report(&self, received: impl Iterator<Item = usize>) -> Report {
        let newest: BTreeMap<Key, usize> = received.map(|op| (self.operations[op].key, op)).collect();
        let mut report = Report::default();
        for (key, op) in newest {
            if self.operations[op].kind == Kind::Write {
                report.objects += 1;
                // Versions of one key differ in size, so that a stale version shows. Different keys can have equal
                // totals.
                report.bytes += 1 << self.operations[..op].iter().filter(|other| other.key == key).count();
                report.written_by += 1 << op;
            }
        }
        report
    }

    fn exact_usage(&self, state: &State) -> Option<Usage> {
        self.select_rules();
        let query = state.query.as_ref()?;
        let reports = query.reports.iter().map(|(node, report)| (*node, *report));
        estimate::<MutantRules>(&query.voters, reports).filter(|usage| usage.is_exact)
    }

    /// Whether an exact result equals the totals of the operations that preceded the query, plus any concurrent ones.
    fn is_correct(&self, state: &State) -> bool {
        let (Some(query), Some(usage)) = (&state.query, self.exact_usage(state)) else {
            return true;
        };
        (0..1_usize << self.operations.len()).any(|concurrent| {
            let is_applied = |op: &usize| query.preceding.contains(op) || concurrent & (1 << op) != 0;
            let expected = self.report(state.received.keys().copied().filter(is_applied));
            (expected.objects, expected.bytes) == (usage.objects, usage.bytes)
        })
    }
}

impl State {
    fn has_received(&self, op: usize, node: NodeId) -> bool {
        self.received.get(&op).is_some_and(|nodes| nodes.contains(&node))
    }
}

impl Model for UsageWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if self.exact_usage(state).is_some() {
            return;
        }
        for op in (0..self.operations.len()).filter(|op| self.is_ready(state, *op)) {
            let nodes = self.write_quorum(state).members().into_iter();
            let pending = nodes.filter(|node| !state.has_received(op, *node));
            actions.extend(pending.map(|node| Action::Deliver(op, node)));
        }
        if state.stage + 1 < self.stages.len() {
            actions.push(Action::ActivateLayout);
        }
        match &state.query {
            None => actions.push(Action::StartQuery),
            Some(query) => {
                let nodes = query.voters.members().into_iter();
                actions.extend(nodes.filter(|node| !query.reports.contains_key(node)).map(Action::Report));
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        self.select_rules();
        let mut next = last.clone();
        match action {
            Action::Deliver(op, node) => {
                next.received.entry(op).or_default().insert(node);
                let is_counted = |node| next.has_received(op, node);
                if self.write_quorum(last).has_quorum(is_counted) {
                    next.acknowledged.insert(op);
                }
            }
            Action::ActivateLayout => next.stage += 1,
            Action::StartQuery => {
                next.query = Some(Query {
                    voters: voters::<MutantRules>(&self.stages[last.stage], PARTITION),
                    preceding: last.acknowledged.clone(),
                    reports: BTreeMap::new(),
                });
            }
            Action::Report(node) => {
                next.query.as_mut()?.reports.insert(node, self.report_of(last, node));
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("exact usage reflects all acknowledged operations", Self::is_correct),
            Property::sometimes("exact usage includes an object", |world: &Self, state| {
                world.exact_usage(state).is_some_and(|usage| usage.objects > 0)
            }),
        ]
    }
}

/// The coordinator of the query.
const QUERY: Party = Party::Node('Q');

/// Node IDs start at 1.
fn replica_index(node: NodeId) -> usize {
    node.0 as usize - 1
}

fn describe_totals(objects: u64, bytes: u64) -> String {
    format!("{objects} objects, {bytes} bytes")
}

impl UsageWorld {
    fn report_of(&self, state: &State, node: NodeId) -> Report {
        self.report((0..self.operations.len()).filter(|op| state.has_received(*op, node)))
    }

    fn label(&self, op: usize) -> String {
        format!("#{op} {} key {}", self.operations[op].kind, self.operations[op].key.0)
    }
}

impl Narrated for UsageWorld {
    fn lifelines(&self, state: &State) -> Vec<Lifeline> {
        let client = |(op, operation): (usize, &ScriptOp)| {
            let result = state.acknowledged.contains(&op).then(|| format!("#{op} is acknowledged"));
            Lifeline::client(operation.client.into(), self.label(op)).with_facts(result)
        };
        let result = |usage: Usage| format!("exact result: {}", describe_totals(usage.objects, usage.bytes));
        let query = Lifeline::new(QUERY, "usage query").with_facts(self.exact_usage(state).map(result));
        let replica = |node: NodeId| {
            let report = self.report_of(state, node);
            Lifeline::node(replica_index(node), "replica").with_facts([describe_totals(report.objects, report.bytes)])
        };
        let replicas = self.write_quorum(state).members().into_iter().map(replica);
        let clients = self.operations.iter().enumerate().map(client);
        clients.chain([query]).chain(replicas).collect()
    }

    fn messages(&self, last: &State, action: Action) -> Vec<Event> {
        let replica = |node| Party::node(replica_index(node));
        vec![match action {
            Action::Deliver(op, node) => Party::Client(self.operations[op].client).sends(replica(node), self.label(op)),
            Action::ActivateLayout => Event::Note(NoteScope::All, "the next layout becomes active".to_owned()),
            Action::StartQuery => QUERY.note("starts"),
            Action::Report(node) => {
                let report = self.report_of(last, node);
                replica(node).replies(QUERY, describe_totals(report.objects, report.bytes), true)
            }
        }]
    }
}
