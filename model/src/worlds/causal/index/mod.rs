//! The index of a bucket's K2V items and the emptiness check of its deletion, on the three replicas of one partition.
//!
//! There are two partition keys with one item each. Messages are lost, duplicated and delayed as in the
//! [world of items](super), whose [scripts](super::script) have the same `B`, `W`, `D` and `R`. A script ends with one
//! of:
//!
//! | Letter | Operation |
//! |---|---|
//! | `I` | Read the index, with one partition key per page. |
//! | `X` | Check that the bucket is empty. Each gate closes at any time, even after the check has started. |

mod describe;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stateright::{Model, Property};

use trellis_spec::causal::index::{EmptinessCheck, IndexPage, IndexReport, IndexScan, Occupancy, Totals};
use trellis_spec::causal::{
    Batch, Command, ContentDigests, Counts, Dot, Input, Item, ItemRows, Operation, Outcome, Replica, Request, Response,
    Step, Token, Value,
};
use trellis_spec::flaw::Flaw;
use trellis_spec::gate::{Emptiness, Gate, GateState};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::ReplicaSets;
use trellis_spec::register::Audience;
use trellis_spec::stamp::{Incarnation, Stamp};

use super::history::{History, Writes, lines};
use super::{Bytes, Key, node_id};
use crate::worlds::rules::{MutantRules, select_rules};

const NODES: usize = 3;
const KEYS: usize = 2;
/// An operation fails instead of starting a round beyond this number.
const ROUNDS_MAX: u32 = 3;
/// There is only one deletion, so its ballot is arbitrary.
const BALLOT: Stamp = Stamp::ZERO;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Insert,
    Replace,
    Delete,
    Read,
    ReadIndex,
    CheckEmptiness,
}

/// One operation of the script.
#[derive(Clone, Copy, Debug)]
struct Line {
    client: usize,
    kind: Kind,
    key: Key,
}

/// A script, and the guard that is missing, if any.
#[derive(Clone, Debug)]
pub struct IndexWorld {
    script: Vec<Line>,
    missing_guard: Option<Flaw>,
}

/// The replicas, the operations, and the history on which the guarantees are evaluated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    nodes: [Node; NODES],
    calls: Vec<Call>,
    /// The requests of finished rounds that can still arrive.
    late: BTreeSet<(usize, Key, Request<Bytes>)>,
    /// The causality token of each client's last read of each item, and the values that this read returned.
    reads: BTreeMap<(usize, Key), (Token, Writes)>,
    history: History,
    was_found_empty: bool,
    was_counted: bool,
    was_miscounted: bool,
}

/// One replica of the partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    replica: Replica<Key>,
    rows: [ItemRows<Bytes>; KEYS],
    gate: GateState,
}

/// The progress of one operation of the script.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Call {
    Waiting,
    /// A task, its round, and the replicas whose response is outstanding.
    Running(Task, u32, BTreeSet<usize>),
    Finished,
}

/// The state machine that a coordinator is running.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Task {
    /// An operation, and its current request.
    Item(Operation<Bytes, MutantRules>, Request<Bytes>),
    /// The scan of the page that starts at a key, and the writes that were acknowledged before the first page.
    Index(IndexScan<Key, MutantRules>, Key, Writes),
    Emptiness(EmptinessCheck<MutantRules>),
}

/// One step. Operations and nodes are identified by their index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The node serves the operation's request, and the coordinator receives the response.
    Deliver(usize, usize),
    /// The node serves the operation's request, but its response is lost.
    LoseResponse(usize, usize),
    /// The operation's straggler timeout expires.
    Timeout(usize),
    /// A request of a finished round arrives.
    DeliverLate(usize),
    /// The deletion closes the node's gate.
    CloseGate(usize),
}

impl Kind {
    /// The recorded length of the value that this writes. A replacement is longer, so that a stale value shows in the
    /// counts.
    fn length(self) -> Option<u64> {
        match self {
            Kind::Insert => Some(1),
            Kind::Replace => Some(2),
            Kind::Delete | Kind::Read | Kind::ReadIndex | Kind::CheckEmptiness => None,
        }
    }

    fn is_write(self) -> bool {
        matches!(self, Kind::Insert | Kind::Replace | Kind::Delete)
    }
}

fn sets() -> ReplicaSets {
    ReplicaSets::new(vec![(0..NODES).map(node_id).collect()])
}

/// The counts of an item whose values are distinct and have these lengths. `None` is a tombstone.
fn counts(lengths: &[Option<u64>]) -> Counts {
    match lengths.iter().flatten().count() as u64 {
        0 => Counts::default(),
        values => Counts {
            entries: 1,
            conflicts: u64::from(lengths.len() > 1),
            values,
            bytes: lengths.iter().flatten().sum(),
        },
    }
}

/// The totals of a partition key with this item, unless it has no live value.
fn totals(item: &Item) -> Option<Totals> {
    let counts = counts(&Vec::from_iter(item.entries.values().map(|entry| entry.length)));
    let digest = item.entries.keys().map(|dot| 1 << dot.number).sum();
    (counts.entries > 0).then_some(Totals { counts, digest })
}

impl Node {
    fn evaluate(&self, key: Key, request: &Request<Bytes>) -> (Response<Bytes>, Batch<Key, Bytes>) {
        (self.replica).serve::<_, MutantRules>(&key, &self.rows[key], self.gate.gate, request, &ContentDigests::new())
    }

    fn serve(&mut self, key: Key, request: &Request<Bytes>) -> Response<Bytes> {
        let (response, batch) = self.evaluate(key, request);
        self.replica.commit::<_, MutantRules>(&batch);
        for (key, change) in batch.items {
            self.rows[key].commit(change);
        }
        response
    }

    fn index(&self, start: Key) -> IndexReport<Key> {
        let mut live = (start..KEYS).filter_map(|key| Some((key, totals(&self.rows[key].item)?)));
        IndexReport { totals: BTreeMap::from_iter(live.next()), bound: live.next().map(|(key, _)| key) }
    }

    fn occupancy(&self) -> Occupancy {
        Occupancy { gate: self.gate, has_live_value: self.rows.iter().any(|rows| totals(&rows.item).is_some()) }
    }
}

impl Call {
    /// The first round of a task that has started.
    fn start(task: Task) -> Call {
        Call::Running(task, 1, (0..NODES).collect())
    }

    fn item(command: Command<Bytes>) -> Call {
        let mut operation = Operation::new(command, sets());
        let Step::Send { request, .. } = operation.on(Input::Start) else {
            unreachable!("every operation starts with a request")
        };
        Call::start(Task::Item(operation, request))
    }

    fn index(start: Key, acknowledged: Writes) -> Call {
        let mut scan = IndexScan::new(sets());
        scan.on(Input::Start);
        Call::start(Task::Index(scan, start, acknowledged))
    }
}

impl IndexWorld {
    /// # Panics
    ///
    /// If the script has an unknown operation.
    pub(crate) fn new(script: &str, missing_guard: Option<Flaw>) -> Self {
        let mut parsed = Vec::new();
        for (client, operations) in script.split('|').enumerate() {
            for letter in operations.split(';') {
                let upper = letter.to_ascii_uppercase();
                let kind = match upper.as_str() {
                    "B" => Kind::Insert,
                    "W" => Kind::Replace,
                    "D" => Kind::Delete,
                    "R" => Kind::Read,
                    "I" => Kind::ReadIndex,
                    "X" => Kind::CheckEmptiness,
                    _ => panic!("unknown operation {letter:?} in {script}"),
                };
                let key = Key::from(letter != upper);
                parsed.push(Line { client, kind, key });
            }
        }
        IndexWorld { script: parsed, missing_guard }
    }

    /// The writes whose line satisfies the predicate.
    fn writes(&self, matches: impl Fn(usize, &Line) -> bool) -> Writes {
        let lines = self.script.iter().enumerate();
        let writes = lines.filter(|(op, line)| line.kind.is_write() && matches(*op, line));
        writes.map(|(op, _)| 1 << op).sum()
    }

    fn start(&self, state: &mut State, op: usize) -> Call {
        let Line { client, kind, key } = self.script[op];
        match kind {
            Kind::Insert | Kind::Replace | Kind::Delete => {
                let read = state.reads.get(&(client, key)).filter(|_| kind != Kind::Insert);
                let (token, seen) = read.cloned().unwrap_or_default();
                state.history.start_write(op, seen);
                let by = Incarnation(1);
                let number = op as u64;
                let mut value = Value::new(Dot { by, number }, &token, kind.length().map(|_| [op as u8]), number);
                value.entry.length = kind.length();
                Call::item(Command::Write(value))
            }
            Kind::Read => Call::item(Command::Read(Audience::All)),
            Kind::ReadIndex => Call::index(0, state.history.results.acknowledged),
            Kind::CheckEmptiness => {
                let mut check = EmptinessCheck::new(BALLOT, sets());
                check.on(Input::Start);
                Call::start(Task::Emptiness(check))
            }
        }
    }

    /// Passes a node's response to the operation. Without a response, the operation's straggler timeout expires.
    fn advance(&self, state: &mut State, op: usize, from: Option<usize>) {
        let Call::Running(mut task, round, mut outstanding) = state.calls[op].clone() else {
            return;
        };
        outstanding.retain(|node| Some(*node) != from);
        match &mut task {
            Task::Item(operation, request) => {
                let key = self.script[op].key;
                let step = operation.on(input(round, from, |node| state.nodes[node].serve(key, request)));
                if step != Step::Wait {
                    let in_flight = outstanding.iter().map(|node| (*node, key, request.clone()));
                    state.late.extend(in_flight);
                    state.calls[op] = self.end_round(state, op, operation.clone(), step);
                    return;
                }
            }
            Task::Index(scan, start, acknowledged) => {
                if let Step::Done(Some(page)) = scan.on(input(round, from, |node| state.nodes[node].index(*start))) {
                    self.check_page(state, *start, *acknowledged, &page);
                    state.calls[op] = (page.bound).map_or(Call::Finished, |next| Call::index(next, *acknowledged));
                    return;
                }
            }
            Task::Emptiness(check) => {
                if let Step::Done(emptiness) = check.on(input(round, from, |node| state.nodes[node].occupancy())) {
                    state.was_found_empty = emptiness == Some(Emptiness::Empty);
                    state.calls[op] = Call::Finished;
                    return;
                }
                // A replica can be queried again after its gate has closed.
                outstanding.extend(from.filter(|node| !state.nodes[*node].gate.gate.is_closed()));
            }
        }
        state.calls[op] = Call::Running(task, round, outstanding);
    }

    fn end_round(
        &self,
        state: &mut State,
        op: usize,
        operation: Operation<Bytes, MutantRules>,
        step: Step<Request<Bytes>, Outcome<Bytes>>,
    ) -> Call {
        match step {
            Step::Send { round, request } if round <= ROUNDS_MAX => {
                return Call::Running(Task::Item(operation, request), round, (0..NODES).collect());
            }
            Step::Done(Outcome::Written) => state.history.results.acknowledged |= 1 << op,
            Step::Done(Outcome::Found(siblings)) => {
                let Line { client, key, .. } = self.script[op];
                let seen = siblings.values().iter().map(|value| 1 << value.dot.number).sum();
                state.reads.insert((client, key), (siblings.token::<MutantRules>(), seen));
            }
            Step::Wait | Step::Send { .. } | Step::Done(_) => {}
        }
        Call::Finished
    }

    /// Checks that the counts of each key are those of the acknowledged writes, plus any others that have started.
    fn check_page(&self, state: &mut State, start: Key, acknowledged: Writes, page: &IndexPage<Key>) {
        for key in start..page.bound.unwrap_or(KEYS) {
            // If the page has no counts for a key, the coordinator reads its items instead. Claims K1 and K2 cover such
            // reads.
            let Some(page_counts) = page.counts.get(&key).copied().unwrap_or(Some(Counts::default())) else {
                continue;
            };
            let started = self.writes(|op, line| line.key == key && state.calls[op] != Call::Waiting);
            let is_expected = |concurrent: Writes| {
                let applied = (acknowledged | concurrent) & started;
                let surviving = lines(applied & !state.history.replaced_by(applied));
                counts(&Vec::from_iter(surviving.map(|op| self.script[op].kind.length()))) == page_counts
            };
            state.was_miscounted |= !(0..=started).any(is_expected);
            state.was_counted |= page_counts.entries > 0;
        }
    }

    fn loses_no_value(&self, state: &State) -> bool {
        let deletes = self.writes(|_, line| line.kind == Kind::Delete);
        !state.was_found_empty || (state.history).accounts_for(deletes, state.history.results.acknowledged)
    }
}

fn input<T>(round: u32, from: Option<usize>, respond: impl FnOnce(usize) -> T) -> Input<T> {
    from.map_or(Input::Timeout, |node| Input::Response(round, node_id(node), respond(node)))
}

impl Model for IndexWorld {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State { calls: vec![Call::Waiting; self.script.len()], ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.calls.last() == Some(&Call::Finished) && !state.was_found_empty {
            return;
        }
        for (op, line) in self.script.iter().enumerate() {
            if op > 0 && self.script[op - 1].client == line.client && state.calls[op - 1] != Call::Finished {
                continue;
            }
            if line.kind == Kind::CheckEmptiness {
                actions.extend((0..NODES).map(Action::CloseGate));
            }
            match &state.calls[op] {
                Call::Waiting => actions.extend((0..NODES).map(|node| Action::Deliver(op, node))),
                Call::Running(task, _, outstanding) => {
                    actions.extend(outstanding.iter().map(|node| Action::Deliver(op, *node)));
                    if matches!(task, Task::Item(_, Request::Write(_) | Request::Offer(_))) {
                        actions.extend(outstanding.iter().map(|node| Action::LoseResponse(op, *node)));
                    } else if outstanding.len() == 1 {
                        actions.push(Action::Timeout(op));
                    }
                }
                Call::Finished => {}
            }
        }
        actions.extend((0..state.late.len()).map(Action::DeliverLate));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        select_rules(self.missing_guard);
        let mut next = last.clone();
        match action {
            Action::Deliver(op, node) => {
                if next.calls[op] == Call::Waiting {
                    next.calls[op] = self.start(&mut next, op);
                }
                self.advance(&mut next, op, Some(node));
            }
            Action::LoseResponse(op, node) => {
                if let Call::Running(Task::Item(_, request), ..) = &last.calls[op] {
                    next.nodes[node].serve(self.script[op].key, request);
                }
            }
            Action::Timeout(op) => self.advance(&mut next, op, None),
            Action::DeliverLate(index) => {
                let (node, key, request) = last.late.iter().nth(index)?;
                next.nodes[*node].serve(*key, request);
            }
            Action::CloseGate(node) => {
                let gate = Gate::Closed;
                let ballot = BALLOT;
                next.nodes[node].gate = GateState { gate, ballot };
            }
        }
        // Replicas never lose a write and gates stay closed, so a request that changes nothing now cannot do so later.
        (next.late).retain(|(node, key, request)| !next.nodes[*node].evaluate(*key, request).1.is_empty());
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("an empty bucket has no acknowledged value", Self::loses_no_value),
            Property::always("the index reflects every acknowledged write", |_, state: &State| !state.was_miscounted),
            Property::sometimes("the index counts an item, or the bucket is found empty", |_, state: &State| {
                state.was_counted || state.was_found_empty
            }),
        ]
    }
}
