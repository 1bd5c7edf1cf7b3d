//! The coordinators' driver, and the clients that keep tokens and markers between operations.
//!
//! [`causal`](crate::worlds::causal) defines *item*, *dot*, *token*, *marker* and *stage*.

use trellis_spec::causal::range::{Changes, Page, RangeOutcome, RangeReport};
use trellis_spec::causal::{
    Command, Input, Marker, Operation, Outcome, RangeWatch, Request, Response, Scan, Siblings, Step, Token, Value,
    is_rejected_by_all,
};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::NodeId;
use trellis_spec::register::Audience;

use super::history::{Guarantee, Results, Writes};
use super::script::{Kind, Line};
use super::{Bytes, CausalWorld, Key, LateRequest, Stage, State, node_id};
use crate::worlds::exception::Exception;
use crate::worlds::rules::MutantRules;

/// The state that a client keeps between its operations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Client {
    /// The token of the last read of each item, and the values that this read returned.
    pub(super) reads: [(Token, Writes); 2],
    marker: Marker,
    /// The values that range operations have returned.
    listed: Writes,
}

/// The progress of one operation of the script.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Call {
    /// Not started. The coordinator knows this stage.
    Waiting(Stage),
    Running(Box<Coordinator>),
    Succeeded,
    Failed,
}

/// The state of a running operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Coordinator {
    pub(super) stage: Stage,
    /// The results that clients had received when the operation started.
    results_at_start: Results,
    pub(super) task: Task,
    range: Option<RangeRead>,
    /// The number by which the task knows the current round.
    round: u32,
    /// The number of rounds of all tasks.
    rounds: u32,
    /// The number of replicas that have rejected the write in this round.
    rejections: u8,
    /// The replicas whose final response in this round has not arrived, as a bit mask.
    pub(super) outstanding: u8,
    /// The outstanding replicas that have registered the poll, and reply when an item changes.
    pub(super) watching: u8,
}

/// The state machine that a coordinator is running. A range operation runs several, one after another.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Task {
    /// An operation, and its current request.
    Item(Key, Operation<Bytes, MutantRules>, Option<Request<Bytes>>),
    Scan(Key, Scan<Key, Bytes, MutantRules>),
    Watch(RangeWatch<MutantRules>, Marker),
}

/// The progress of an operation that reads a range, one page at a time.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RangeRead {
    /// `None` until the first page has arrived.
    changes: Option<Changes>,
    suspects: Vec<(Key, Vec<Value<Bytes>>)>,
    next_page: Option<Key>,
    new_writes: Writes,
}

/// An input for whichever task is running.
#[derive(Clone, Copy)]
pub(super) enum Event {
    Start,
    Timeout,
    Disconnected(usize),
    View(Stage),
    Deadline,
}

/// A step of any [`Task`]: it waits, starts a round, or finishes with a result.
enum Progress {
    Wait,
    Send(u32),
    Item(Key, Outcome<Bytes>),
    Page(Key, Option<Page<Key, Bytes>>),
    Range(RangeOutcome<Key, Bytes>),
}

/// The script lines that wrote these values. A write's time is its line.
pub(super) fn writes_of(values: &[Value<Bytes>]) -> Writes {
    values.iter().fold(0, |writes, value| writes | 1 << value.entry.time_ms)
}

fn to_progress<Q, O>(step: Step<Q, O>, send: impl FnOnce(Q), done: impl FnOnce(O) -> Progress) -> Progress {
    match step {
        Step::Wait => Progress::Wait,
        Step::Send { round, request } => {
            send(request);
            Progress::Send(round)
        }
        Step::Done(outcome) => done(outcome),
    }
}

impl Client {
    /// The values of the last read of each item.
    pub(super) fn seen(&self) -> Writes {
        self.reads[0].1 | self.reads[1].1
    }
}

impl Call {
    pub(super) fn coordinator(&self) -> Option<&Coordinator> {
        match self {
            Call::Running(coordinator) => Some(coordinator),
            Call::Waiting(_) | Call::Succeeded | Call::Failed => None,
        }
    }
}

impl Coordinator {
    /// The current request, if it can change an item.
    pub(super) fn mutation(&self) -> Option<(Key, &Request<Bytes>)> {
        let Task::Item(key, _, Some(request)) = &self.task else {
            return None;
        };
        let is_mutation = match request {
            Request::Write(_) => true,
            Request::Read(_) => false,
            Request::Offer(offer) | Request::Watch(_, offer) => !offer.values.is_empty() || !offer.gone.is_empty(),
        };
        is_mutation.then_some((*key, request))
    }

    fn is_cancelling(&self) -> bool {
        matches!(self.mutation(), Some((_, Request::Write(value))) if value.is_cancellation())
    }

    fn in_flight(&self) -> Vec<LateRequest> {
        let Some((key, request)) = self.mutation() else {
            return Vec::new();
        };
        let nodes = (0..u8::BITS as usize).filter(|node| (self.outstanding & !self.watching) >> node & 1 == 1);
        nodes.map(|node| (node, self.stage, key, request.clone())).collect()
    }
}

impl CausalWorld {
    /// Whether the coordinator has a quorum of responses, and is waiting only for stragglers.
    pub(super) fn can_time_out(&self, coordinator: &Coordinator) -> bool {
        let has_responded = |node: NodeId| coordinator.outstanding >> node.0 & 1 == 0;
        self.sets[coordinator.stage as usize].has_quorum(has_responded)
    }

    pub(super) fn start(&self, state: &mut State, op: usize, stage: Stage) {
        let line = &self.script[op];
        let sets = self.sets[stage as usize].clone();
        let client = &state.clients[line.client];
        let (token, seen) = match line.kind {
            Kind::Insert => (Token::default(), 0),
            Kind::Replace
            | Kind::Delete
            | Kind::Read
            | Kind::Poll
            | Kind::Purge
            | Kind::ReadRange
            | Kind::PollRange => client.reads[line.key].clone(),
        };
        let item = |command| Task::Item(line.key, Operation::new(command, sets.clone()), None);
        let task = match line.kind {
            Kind::Insert | Kind::Replace | Kind::Delete => {
                item(Command::Write(self.start_write(state, op, token, seen)))
            }
            Kind::Read if self.setup.omits_bytes => item(Command::Read(Audience::One(node_id(op % state.nodes.len())))),
            Kind::Read => item(Command::Read(Audience::All)),
            Kind::Poll => item(Command::Poll(token)),
            Kind::Purge => item(Command::Purge(u64::MAX)),
            Kind::ReadRange => Task::Scan(0, Scan::new(sets)),
            Kind::PollRange => Task::Watch(RangeWatch::new(client.marker.clone(), sets), client.marker.clone()),
        };
        let range = matches!(line.kind, Kind::ReadRange | Kind::PollRange).then_some(RangeRead {
            changes: None,
            suspects: Vec::new(),
            next_page: Some(0),
            new_writes: 0,
        });
        state.calls[op] = Call::Running(Box::new(Coordinator {
            stage,
            results_at_start: state.history.results,
            task,
            range,
            round: 0,
            rounds: 0,
            rejections: 0,
            outstanding: 0,
            watching: 0,
        }));
        self.notify(state, op, Event::Start);
    }

    fn input<T>(&self, event: Event) -> Input<T> {
        match event {
            Event::Start => Input::Start,
            Event::Timeout => Input::Timeout,
            Event::Disconnected(node) => Input::Disconnected(node_id(node)),
            Event::View(stage) => Input::View(self.sets[stage as usize].clone()),
            Event::Deadline => Input::Deadline,
        }
    }

    pub(super) fn notify(&self, state: &mut State, op: usize, event: Event) {
        let Call::Running(coordinator) = &mut state.calls[op] else {
            return;
        };
        let in_flight = coordinator.in_flight();
        match event {
            Event::View(stage) => coordinator.stage = stage,
            Event::Disconnected(node) => coordinator.watching &= !(1 << node),
            Event::Start | Event::Timeout | Event::Deadline => {}
        }
        let next = match &mut coordinator.task {
            Task::Item(key, operation, request) => to_progress(
                operation.on(self.input(event)),
                |next| *request = Some(next),
                |outcome| Progress::Item(*key, outcome),
            ),
            Task::Scan(start, scan) => {
                to_progress(scan.on(self.input(event)), drop, |page| Progress::Page(*start, page))
            }
            Task::Watch(watch, _) => to_progress(watch.on(self.input(event)), drop, Progress::Range),
        };
        self.proceed(state, op, next, in_flight);
    }

    /// Delivers the operation's request to a replica, starting the operation if necessary.
    pub(super) fn deliver(&self, state: &mut State, op: usize, to: usize, is_received: bool) {
        if let Call::Waiting(stage) = state.calls[op] {
            self.start(state, op, stage);
        }
        let (Call::Running(coordinator), node) = (&mut state.calls[op], &mut state.nodes[to]) else {
            return;
        };
        let admitted = self.admit(node, to, coordinator.stage);
        if !is_received {
            if let (Ok(()), Some((key, request))) = (admitted, coordinator.mutation()) {
                node.serve(to, key, request);
            }
            return;
        }
        if let Err(stage) = admitted {
            return self.notify(state, op, Event::View(stage));
        }
        if coordinator.range.is_some() && self.script.iter().any(Line::uses_change_log) {
            node.start_change_log();
        }
        let mut in_flight = coordinator.in_flight();
        in_flight.retain(|(node, ..)| *node != to);
        let round = coordinator.round;
        let mut is_watching = false;
        let next = match &mut coordinator.task {
            Task::Item(key, operation, request) => {
                let response = node.serve(to, *key, request.as_ref().expect("the operation has started"));
                if matches!(response, Response::Rejected(_)) {
                    return self.on_rejection(state, op, to, in_flight);
                }
                is_watching = response == Response::Watching;
                to_progress(
                    operation.on(Input::Response(round, node_id(to), response)),
                    |next| *request = Some(next),
                    |outcome| Progress::Item(*key, outcome),
                )
            }
            Task::Scan(start, scan) => {
                let since = (self.omits_seen(op)).then(|| &state.clients[self.script[op].client].marker);
                let step = scan.on(Input::Response(round, node_id(to), node.scan(*start, since)));
                to_progress(step, drop, |page| Progress::Page(*start, page))
            }
            Task::Watch(watch, marker) => {
                let report = node.watch_range(marker);
                is_watching = report == RangeReport::Watching;
                to_progress(watch.on(Input::Response(round, node_id(to), report)), drop, Progress::Range)
            }
        };
        if is_watching {
            coordinator.watching |= 1 << to;
        } else {
            coordinator.outstanding &= !(1 << to);
        }
        self.proceed(state, op, next, in_flight);
    }

    /// Counts the rejection of a write. The driver waits for all replicas, and cancels the write if none has accepted it.
    fn on_rejection(&self, state: &mut State, op: usize, from: usize, in_flight: Vec<LateRequest>) {
        let Call::Running(mut coordinator) = std::mem::replace(&mut state.calls[op], Call::Failed) else {
            return;
        };
        coordinator.rejections += 1;
        coordinator.outstanding &= !(1 << from);
        let sets = &self.sets[coordinator.stage as usize];
        if is_rejected_by_all::<MutantRules>(coordinator.round, sets, coordinator.rejections.into()) {
            let command = Command::Write(self.start_cancellation(state, op));
            coordinator.task = Task::Item(self.script[op].key, Operation::new(command, sets.clone()), None);
            state.late.extend(in_flight);
            state.calls[op] = Call::Running(coordinator);
            self.notify(state, op, Event::Start);
        } else if coordinator.outstanding != 0 {
            state.calls[op] = Call::Running(coordinator);
        }
    }

    /// Acts on a task's step. If the step ends the round, its requests that are `in_flight` can still arrive.
    fn proceed(&self, state: &mut State, op: usize, next: Progress, in_flight: Vec<LateRequest>) {
        if matches!(next, Progress::Wait) {
            return;
        }
        state.late.extend(in_flight);
        let Call::Running(mut coordinator) = std::mem::replace(&mut state.calls[op], Call::Failed) else {
            return;
        };
        match next {
            Progress::Send(_) if coordinator.rounds == self.setup.rounds => return,
            Progress::Send(round) => {
                (coordinator.round, coordinator.rounds) = (round, coordinator.rounds + 1);
                coordinator.rejections = 0;
                (coordinator.outstanding, coordinator.watching) = (self.members[coordinator.stage as usize], 0);
                if let Some((_, Request::Offer(offer))) = coordinator.mutation()
                    && (self.expected_exception != Some(Exception::PurgedDeletion)
                        || self.expects_returning_tombstone())
                {
                    let purged = offer.values.iter().filter(|value| offer.gone.contains(&value.dot));
                    purged.for_each(|value| state.history.purged |= 1 << value.entry.time_ms);
                }
                state.calls[op] = Call::Running(coordinator);
                return;
            }
            Progress::Item(_, Outcome::Written) if coordinator.is_cancelling() => {}
            Progress::Item(_, Outcome::Written) => state.history.results.acknowledged |= 1 << op,
            Progress::Item(_, Outcome::Purged) => {}
            Progress::Item(_, Outcome::Unchanged) if self.script[op].kind == Kind::Purge => {}
            Progress::Item(key, Outcome::Found(siblings)) => {
                self.on_item_read(state, op, &mut coordinator, key, &siblings)
            }
            Progress::Page(start, Some(page)) => self.on_page_read(state, op, &mut coordinator, start, page),
            Progress::Range(RangeOutcome::Changed(key, values)) => {
                let range = coordinator.range.as_mut().expect("it is a range operation");
                range.suspects.push((key, values));
            }
            Progress::Wait | Progress::Item(..) | Progress::Page(_, None) | Progress::Range(_) => return,
        }
        self.next_task(state, op, coordinator);
    }

    fn on_item_read(
        &self,
        state: &mut State,
        op: usize,
        coordinator: &mut Coordinator,
        key: Key,
        siblings: &Siblings<Bytes>,
    ) {
        let found = writes_of(siblings.values());
        self.check_read(state, coordinator, key, found);
        let is_intact = |value: &Value<Bytes>| value.bytes == self.content(value.entry.time_ms as usize);
        self.check(state, Guarantee::AcknowledgedIsRead, siblings.values().iter().all(is_intact));
        if let Some(range) = &mut coordinator.range {
            if !range.changes.as_mut().is_some_and(|changes| changes.add_item(siblings)) {
                return;
            }
            range.new_writes |= found;
        }
        state.clients[self.script[op].client].reads[key] = (siblings.token::<MutantRules>(), found);
    }

    fn on_page_read(
        &self,
        state: &mut State,
        op: usize,
        coordinator: &mut Coordinator,
        start: Key,
        page: Page<Key, Bytes>,
    ) {
        let range = coordinator.range.as_mut().expect("it is a range operation");
        let marker = &state.clients[self.script[op].client].marker;
        let changes = range.changes.get_or_insert_with(|| Changes::since(marker.clone()));
        changes.add_page::<_, _, MutantRules>(&page);
        (range.next_page, range.suspects) = (page.bound, page.suspects.clone().into_iter().collect());
        for key in (start..page.bound.unwrap_or(self.keys)).filter(|key| !page.suspects.contains_key(key)) {
            match page.items.get(&key) {
                Some(siblings) => self.on_item_read(state, op, coordinator, key, siblings),
                None if self.omits_seen(op) => {
                    let acknowledged = coordinator.results_at_start.acknowledged & self.writes(|line| line.key == key);
                    let listed = state.clients[self.script[op].client].listed;
                    let holds = state.history.accounts_for(listed, acknowledged);
                    self.check(state, Guarantee::PollMissesNothing, holds);
                }
                None => self.check_read(state, coordinator, key, 0),
            }
        }
    }

    /// Whether the pages of this operation omit the items that have no change beyond its marker.
    fn omits_seen(&self, op: usize) -> bool {
        self.setup.omits_seen && self.script[op].kind == Kind::PollRange
    }

    /// Whether the world must show the part of [`Exception::PurgedDeletion`] that only K3 has: a tombstone that
    /// reappears.
    fn expects_returning_tombstone(&self) -> bool {
        self.expected_exception == Some(Exception::PurgedDeletion) && self.setup.only == Some(Guarantee::MonotonicReads)
    }

    fn check_read(&self, state: &mut State, coordinator: &Coordinator, key: Key, found: Writes) {
        let item = self.writes(|line| line.key == key);
        let may_return = !self.expects_returning_tombstone();
        for (guarantee, holds) in state.history.read(coordinator.results_at_start, item, found, may_return) {
            self.check(state, guarantee, holds);
        }
    }

    /// Starts the next task of a range operation, or finishes the call.
    fn next_task(&self, state: &mut State, op: usize, mut coordinator: Box<Coordinator>) {
        state.calls[op] = Call::Succeeded;
        let Some(range) = &mut coordinator.range else { return };
        let sets = self.sets[coordinator.stage as usize].clone();
        coordinator.task = if let Some((key, values)) = range.suspects.pop() {
            Task::Item(key, Operation::new(Command::Resolve(values), sets), None)
        } else if let Some(start) = range.next_page {
            Task::Scan(start, Scan::new(sets))
        } else {
            let client = &mut state.clients[self.script[op].client];
            client.marker = range.changes.take().expect("a page has arrived").finish();
            client.listed |= range.new_writes;
            let covered = self.writes_with_dot(|dot| !client.marker.is_outdated_by([dot]));
            let holds = state.history.accounts_for(client.listed, covered & !state.history.cancelled);
            return self.check(state, Guarantee::PollMissesNothing, holds);
        };
        state.calls[op] = Call::Running(coordinator);
        self.notify(state, op, Event::Start);
    }

    /// Whether the operation is a poll that would wait forever although its client does not know of an acknowledged
    /// write.
    pub(super) fn misses_write(&self, state: &State, op: usize) -> bool {
        let Some(coordinator) = state.calls[op].coordinator().filter(|running| running.watching != 0) else {
            return false;
        };
        let client = &state.clients[self.script[op].client];
        let mut watchers = (state.nodes.iter().enumerate()).filter(|(index, _)| coordinator.watching >> index & 1 == 1);
        if (watchers.clone()).any(|(index, node)| self.fence(node, index, coordinator.stage).is_err()) {
            return false;
        }
        match &coordinator.task {
            Task::Item(key, operation, Some(request)) => {
                let seen = client.reads[*key].1;
                let live = seen & self.writes(|line| line.kind != Kind::Delete);
                operation.is_watching()
                    && !state.history.is_current(seen, live, self.writes(|line| line.key == *key))
                    && watchers.all(|(_, node)| node.evaluate(*key, request).0 == Response::Watching)
            }
            Task::Watch(watch, marker) => {
                watch.is_watching()
                    && !state.history.is_current(client.listed, 0, Writes::MAX)
                    && watchers.all(|(_, node)| node.watch_range(marker) == RangeReport::Watching)
            }
            Task::Item(_, _, None) | Task::Scan(..) => false,
        }
    }
}
