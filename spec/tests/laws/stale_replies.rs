//! One law for every [`Machine`]: a reply to an earlier round returns `Wait` and changes nothing.
//!
//! The model checker labels every reply with the current round, whereas a node passes on late replies. This law
//! justifies that reduction. Each machine takes random walks on a catalogue of replies, and receives the whole
//! catalogue under the numbers of earlier rounds in every state.
//!
//! To confirm that the removal of each check of a round number is detected, run `python3 verification/mutations` with
//! `--only 'round ==' --only 'round !=' --only 'expected == id'`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::fs;
use std::path::Path;

use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use trellis_spec::block::Inquiry;
use trellis_spec::causal::index::{EmptinessCheck, IndexReport, IndexScan, Occupancy};
use trellis_spec::causal::range::{RangeReport, Scanned};
use trellis_spec::causal::{self, Dot, Marker, RangeWatch, Scan, Token};
use trellis_spec::flaw::Sound;
use trellis_spec::gate::{Gate, GateState};
use trellis_spec::layout::{
    self, GatedRow, Health, Knowledge, LayoutVersion, Member, Partition, Pulled, Sources, SyncInput, SyncStep,
};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{
    self, Accepted, Audience, Cell, Conditional, Content, Fetch, OpId, Read, Reply, Settle, Write, WriteMode,
};
use trellis_spec::row::{Address, Guard, Row, Swap, VersionId};
use trellis_spec::stamp::{Incarnation, Stamp};
use trellis_spec::version::{self, Body, KeyRows, NewVersion, RowId, Window};

use super::{knowledge, value_at};

/// The machines that the tests below cover, as files below `spec/src` and type names.
const WITH_ROUNDS: &[&str] = &[
    "block/inquiry.rs Inquiry",
    "causal/index.rs EmptinessCheck",
    "causal/index.rs IndexScan",
    "causal/operation.rs Operation",
    "causal/range.rs RangeWatch",
    "causal/range.rs Scan",
    "layout/sync.rs Sync",
    "register/attempt.rs A",
    "register/conditional.rs Conditional",
    "register/once.rs Once",
    "register/read.rs Read",
    "register/settle.rs Settle",
    "register/write.rs Write",
    "version/operation/mod.rs Operation",
];
/// The machines whose inputs have no round number, because they send at most one request, or receive no replies.
const WITHOUT_ROUNDS: &[&str] = &[
    "block/storing.rs Placing",
    "block/storing.rs Storing",
    "block/sync.rs Pulling",
    "gate/mod.rs Deletion",
    "listing/mod.rs Listing",
    "listing/skip.rs Skip",
    "search/mod.rs Search",
];

const WALKS: u8 = 24;
const STEPS_MAX: u64 = 40;
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// What a step asks of the driver.
enum Action<I> {
    Wait,
    /// Send the request of a new round.
    Broadcast(u32),
    /// Send a request to one replica, which can continue the current round.
    Unicast(u32),
    Continue(I),
    Done,
}

/// The inputs of a machine, and the meaning of its steps.
struct Protocol<'a, I, S> {
    start: I,
    /// The catalogue of replies from a replica to a round.
    replies: &'a dyn Fn(u32, NodeId) -> Vec<I>,
    /// Timeouts and changes of view.
    events: Vec<I>,
    nodes: Vec<NodeId>,
    /// Interprets a step. The stamp is a fresh one.
    action: fn(S, Stamp) -> Action<I>,
}

impl<I: Clone + Debug, S> Protocol<'_, I, S> {
    fn check<M: Machine<I, Step = S> + Clone + PartialEq + Debug>(&self, initial: &M) {
        let mut is_witnessed = false;
        for seed in 0..WALKS {
            let rng = &mut TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
            let mut machine = initial.clone();
            let mut input = self.start.clone();
            let mut round = 0;
            for time in 100..100 + STEPS_MAX {
                let next = match (self.action)(machine.on(input), Stamp::new(time, 1)) {
                    Action::Done => break,
                    Action::Wait => None,
                    Action::Continue(next) => Some(next),
                    Action::Broadcast(number) => {
                        assert!(number > round, "round {number} follows round {round} in {machine:?}");
                        round = number;
                        None
                    }
                    Action::Unicast(number) => {
                        assert!(number >= round, "round {number} follows round {round} in {machine:?}");
                        round = number;
                        None
                    }
                };
                let node = pick(rng, &self.nodes);
                for reply in (round.saturating_sub(2)..round).flat_map(|earlier| (self.replies)(earlier, node)) {
                    assert!(self.ignores(&machine, &reply), "{reply:?} affects round {round} of {machine:?}");
                }
                let replies = (self.replies)(round, node);
                is_witnessed = is_witnessed || replies.iter().any(|reply| !self.ignores(&machine, reply));
                let choices = if rng.next_u32().is_multiple_of(8) { &self.events } else { &replies };
                input = next.unwrap_or_else(|| pick(rng, choices));
            }
        }
        assert!(is_witnessed, "{initial:?} also ignores every reply to the current round");
    }

    fn ignores<M: Machine<I, Step = S> + Clone + PartialEq>(&self, machine: &M, reply: &I) -> bool {
        let mut copy = machine.clone();
        matches!((self.action)(copy.on(reply.clone()), Stamp::ZERO), Action::Wait) && copy == *machine
    }
}

fn pick<T: Clone>(rng: &mut TestRng, choices: &[T]) -> T {
    choices[rng.next_u32() as usize % choices.len()].clone()
}

fn sets() -> ReplicaSets {
    ReplicaSets::new(vec![NODES.to_vec()])
}

fn request_to<I>(audience: Audience, round: u32) -> Action<I> {
    match audience {
        Audience::All => Action::Broadcast(round),
        Audience::One(_) | Audience::Several(_) => Action::Unicast(round),
    }
}

/// Every kind of reply about a row that is absent, or holds this value.
fn row_replies<V: Clone>(value: &Accepted<V>) -> Vec<Reply<V>> {
    let watermark = Stamp::ZERO;
    let seen = Stamp::new(50, 1);
    let mut replies = vec![Reply::Accept, Reply::Accept, Reply::Nack { seen }, Reply::Gated];
    for accepted in [None, Some(value.clone())] {
        let row = Reply::Row { accepted: accepted.clone() };
        replies.extend([row, Reply::Promise { accepted, watermark }]);
    }
    replies
}

fn check_attempt<A: register::Attempt<Row> + Clone + PartialEq + Debug>(attempt: &A) {
    use register::{Input, Step};
    let replies = |round, from| {
        let replies = row_replies(&value_at(5)).into_iter();
        replies.map(|reply| Input::Reply(round, from, reply)).collect()
    };
    let protocol = Protocol {
        start: Input::Start(Stamp::new(10, 1)),
        replies: &replies,
        events: vec![Input::StragglerTimeout, Input::StragglerTimeout, Input::View(sets())],
        nodes: NODES.to_vec(),
        action: |step: Step<Row, A::Outcome>, stamp| match step {
            Step::Wait => Action::Wait,
            Step::Ask(request) => request_to(request.audience, request.round),
            Step::Again { .. } => Action::Continue(Input::Again(stamp)),
            Step::Done(_) => Action::Done,
        },
    };
    protocol.check(attempt);
}

fn check_item_machine<T: Clone + Debug, Q, O, M>(machine: &M, responses: &[T])
where
    M: Machine<causal::Input<T>, Step = causal::Step<Q, O>> + Clone + PartialEq + Debug,
{
    use causal::{Input, Step};
    let replies = |round, from| {
        let responses = responses.iter().cloned();
        responses.map(|response| Input::Response(round, from, response)).collect()
    };
    let protocol = Protocol {
        start: Input::Start,
        replies: &replies,
        events: vec![Input::Timeout, Input::View(sets()), Input::Disconnected(NODES[0])],
        nodes: NODES.to_vec(),
        action: |step: Step<Q, O>, _| match step {
            Step::Wait => Action::Wait,
            Step::Send { round, .. } => Action::Broadcast(round),
            Step::Done(_) => Action::Done,
        },
    };
    protocol.check(machine);
}

fn item_value(number: u64) -> causal::Value<&'static str> {
    let by = Incarnation(1);
    causal::Value::new(Dot { by, number }, &Token::default(), Some("content"), 1)
}

#[test]
fn register_attempts_ignore_replies_to_earlier_rounds() {
    let op = OpId([1; 16]);
    let content = value_at(1).content;
    for mode in [WriteMode::Available, WriteMode::Strict] {
        check_attempt(&Write::<_, Sound>::new(mode, sets(), op, content.clone(), u64::MAX));
    }
    for near in [None, Some(NODES[0])] {
        let route = register::Route { near, silent: Vec::new() };
        check_attempt(&register::Once::<_, Sound>::new(sets(), route, op, content.clone(), u64::MAX));
    }
    check_attempt(&Read::<_, Sound>::new(sets(), Fetch::Full));
    check_attempt(&Settle::<_, Sound>::new(sets(), 0));
    let guard = Guard::Absent;
    check_attempt(&Conditional::<_, _, Sound>::new(sets(), op, Swap { guard, content }, u64::MAX));
    check_attempt(&Inquiry::<_, Sound>::new(sets(), Address::access_key("owner"), VersionId([1; 16]), 20));
}

#[test]
fn sync_ignores_replies_to_earlier_rounds() {
    let first = knowledge().layout(LayoutVersion(1)).cloned().expect("the first layout is known");
    let me = Member::derive_id(&[0; 32], &[0; 16]);
    let sources = Sources::of::<Sound>(&Knowledge::of(first), me, Partition(0), Health::Whole);
    let replies = |round, from| {
        let page = |rows, bound| {
            let watermark = Stamp::ZERO;
            SyncInput::Pulled(round, from, Pulled { rows, bound, watermark })
        };
        let cell = Cell { promised: Stamp::new(9, 1), accepted: Some(value_at(5)) };
        let replies = row_replies(&value_at(5)).into_iter();
        let replies = replies.map(|reply| SyncInput::Reply(round, from, reply));
        let pages = [page(vec![(3_u8, cell)], Some(7)), page(Vec::new(), Some(7)), page(Vec::new(), None)];
        replies.chain(pages).collect()
    };
    let protocol = Protocol {
        start: SyncInput::Start,
        replies: &replies,
        events: vec![SyncInput::StragglerTimeout],
        nodes: sources.settle_nodes(),
        action: |step: SyncStep<u8, Row>, stamp| match step {
            SyncStep::Wait => Action::Wait,
            SyncStep::Pull { round, .. } => Action::Broadcast(round),
            SyncStep::Ask(_, request) => request_to(request.audience, request.round),
            SyncStep::Raise(_) => Action::Continue(SyncInput::Raised),
            SyncStep::Copy(_) => Action::Continue(SyncInput::Copied(Vec::new())),
            SyncStep::Again { .. } => Action::Continue(SyncInput::Again(stamp)),
            SyncStep::Gated(_) => Action::Continue(SyncInput::Gated(GatedRow::BucketThere)),
            SyncStep::Done(_) => Action::Done,
        },
    };
    protocol.check(&layout::Sync::<u8, Row, Sound>::new(sources.clone()));
    protocol.check(&layout::Sync::<u8, Row, Sound>::entering(sources, 0..5));
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct IsAbsent;

impl version::Condition<Row> for IsAbsent {
    fn holds(&self, current: Option<&Row>) -> bool {
        current.is_none()
    }
}

#[test]
fn operations_on_versions_ignore_replies_to_earlier_rounds() {
    use version::{Command, Input, Operation, Request, Response, Step};
    let Content::Value(row) = value_at(1).content else { panic!("the value should be live") };
    let new = NewVersion::unlocked(Body::Object(row));
    let stamp = Stamp::new(5, 1);
    let create = |command| Operation::<Row, IsAbsent, Sound>::new(command, sets(), OpId([1; 16]), u64::MAX);
    let sole_replica = ReplicaSets::new(vec![vec![NODES[0]]]);
    let mut first_put =
        Operation::<Row, IsAbsent, Sound>::new(Command::Put(new.clone()), sole_replica, OpId([1; 16]), u64::MAX);
    let Step::Send { request: put, .. } = first_put.on(Input::Start(stamp)) else {
        panic!("a PUT to a sole replica should start with its write")
    };
    let empty = KeyRows::<Row>::default();
    let mut written = KeyRows::default();
    written.serve::<Sound>(Stamp::ZERO, 0, &put);
    let id = version::VersionId::Stamped(stamp);
    let window = Window::newest(8);
    let mut responses = Vec::new();
    for rows in [&empty, &written] {
        let read = Request::Row(RowId::Current, register::Request::Read(Fetch::Full));
        let serve = |request| rows.clone().serve::<Sound>(Stamp::ZERO, 0, &request).response;
        responses.extend([read, Request::Scan(window)].map(serve));
    }
    for reply in row_replies(written.current.accepted.as_ref().expect("the PUT was accepted")) {
        let agrees = true;
        let null = None;
        let clock_ms = 0;
        let current = Response::Current { reply: reply.clone(), agrees, null };
        responses.extend([current, Response::Version { reply, clock_ms }]);
    }
    let replies = |round, from| {
        let responses = responses.iter().cloned();
        responses.map(|response| Input::Response(round, from, response)).collect()
    };
    let protocol = Protocol {
        start: Input::Start(Stamp::new(10, 1)),
        replies: &replies,
        events: vec![Input::Timeout, Input::Timeout, Input::View(sets())],
        nodes: NODES.to_vec(),
        action: |step: Step<Row>, stamp| match step {
            Step::Wait => Action::Wait,
            Step::Send { round, audience, .. } => request_to(audience, round),
            Step::NeedStamp { .. } => Action::Continue(Input::Stamp(stamp)),
            Step::Done(_) => Action::Done,
        },
    };
    for command in [
        Command::Put(new.clone()),
        Command::PutIf(new.clone(), IsAbsent),
        Command::PutNullIf(new, IsAbsent),
        Command::Get(Fetch::Full),
        Command::DeleteVersion(id, version::lock::Bypass::None),
        Command::List(window),
    ] {
        protocol.check(&create(command));
    }
}

#[test]
fn operations_on_items_ignore_replies_to_earlier_rounds() {
    use causal::{Command, Operation, Rejection, Response};
    let responses = [
        Response::Written,
        Response::Watching,
        Response::Rejected(Rejection::Gated),
        Response::Values(vec![item_value(1)]),
        Response::Values(vec![item_value(2)]),
    ];
    for command in [Command::Write(item_value(3)), Command::Read(Audience::All), Command::Poll(Token::default())] {
        check_item_machine(&Operation::<_, Sound>::new(command, sets()), &responses);
    }
}

#[test]
fn reads_of_item_ranges_ignore_replies_to_earlier_rounds() {
    let scanned =
        Scanned { vector: Default::default(), items: BTreeMap::from([(1_u8, vec![item_value(1)])]), bound: None };
    check_item_machine(&Scan::<_, _, Sound>::new(sets()), &[scanned]);
    let reports = [RangeReport::Watching, RangeReport::Changed(1_u8, vec![item_value(1)])];
    check_item_machine(&RangeWatch::<Sound>::new(Marker::default(), sets()), &reports);
    let totals = BTreeMap::new();
    let bound = Some(1_u8);
    check_item_machine(&IndexScan::<_, Sound>::new(sets()), &[IndexReport { totals, bound }]);
    let gate = Gate::Closed;
    let ballot = Stamp::new(5, 1);
    let occupancy = Occupancy { gate: GateState { gate, ballot }, has_live_value: false };
    check_item_machine(&EmptinessCheck::<Sound>::new(ballot, sets()), &[occupancy]);
}

/// A sync of items from one source, as a machine. The IDs of its requests are its round numbers.
#[derive(Clone, Debug, Default, PartialEq)]
struct ItemSync(causal::Replica<u8>);

/// Whether a response to the sync is a page, rather than a summary.
type IsPage = bool;

impl Machine<causal::Input<IsPage>> for ItemSync {
    type Step = causal::Step<(), ()>;

    fn on(&mut self, input: causal::Input<IsPage>) -> Self::Step {
        use causal::sync::{Pull, Summary, SyncStep};
        use causal::{Input, Step};
        let mut page = Summary::default().page_without_differences::<u8, ()>();
        page.bound = Some(1);
        let step = match input {
            Input::Start | Input::View(_) => {
                SyncStep::Send(self.0.start_sync(ReplicaSets::new(vec![vec![NODES[0]]])), Pull::Summary)
            }
            Input::Response(id, from, false) => self.0.on_summary(id.into(), from, Summary::default()),
            Input::Response(id, from, true) => self.0.on_page::<_, Sound>(id.into(), from, &page, &BTreeMap::new()).0,
            Input::Timeout | Input::Disconnected(_) | Input::Deadline => SyncStep::Wait,
        };
        match step {
            SyncStep::Wait => Step::Wait,
            SyncStep::Send(id, _) => Step::Send { round: u32::try_from(id).expect("a walk is short"), request: () },
            SyncStep::Done => Step::Done(()),
        }
    }
}

#[test]
fn sync_of_items_ignores_replies_to_earlier_requests() {
    check_item_machine(&ItemSync::default(), &[false, true]);
}

/// Adds the types that implement `Machine` or `Attempt` in the files below `path`.
fn find_machines(sources: &Path, path: &Path, machines: &mut BTreeSet<String>) {
    if let Ok(entries) = fs::read_dir(path) {
        (entries.flatten()).for_each(|entry| find_machines(sources, &entry.path(), machines));
        return;
    }
    let text = fs::read_to_string(path).expect("the source is text");
    let file = path.strip_prefix(sources).expect("the file is a source").display();
    for item in text.split("\nimpl").skip(1) {
        let header: Vec<&str> = item.split('{').next().unwrap_or_default().split_whitespace().collect();
        let Some(position) = header.iter().position(|word| *word == "for") else {
            continue;
        };
        let is_trait = |word: &&str| word.starts_with("Machine<") || *word == "Attempt<V>";
        if header[..position].iter().any(is_trait) {
            let name = header[position + 1].split('<').next().unwrap_or_default();
            machines.insert(format!("{file} {name}"));
        }
    }
}

#[test]
fn every_machine_is_tested_here_or_has_no_rounds() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut machines = BTreeSet::new();
    find_machines(&sources, &sources, &mut machines);
    let listed = WITH_ROUNDS.iter().chain(WITHOUT_ROUNDS).map(ToString::to_string);
    assert_eq!(machines, listed.collect(), "test each new machine in this file, and list it");
}
