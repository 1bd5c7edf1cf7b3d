//! Replays attempts on rows, and elections.
//!
//! The replay also checks the driver: each request was sent exactly once to each intended recipient, no replica had
//! more replies than requests, stamps increased, and no input followed the outcome.

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};

use trellis_spec::block::Inquiry;
use trellis_spec::flaw::{Rules, Sound};
use trellis_spec::gate::Gate;
use trellis_spec::layout::{Election, LayoutMark, Nomination};
use trellis_spec::machine::Machine;
use trellis_spec::quorum::{NodeId, ReplicaSets};
use trellis_spec::register::{
    Accepted, Attempt, Audience, Change, Conditional, ConditionalOutcome, Decision, Fetch, Read, Request, RoundRequest,
    Settle, Step, Value, Write,
};
use trellis_spec::row::{Row, Swap};
use trellis_spec::stamp::Stamp;
use trellis_spec::trace::{
    self, AttemptKind, AttemptRun, Candidate, ElectionRun, Event, Input, Outcome, Traced, ValueRef, Values,
};

use super::replayer::Replayer;
use crate::trace::describe::{self, Describer, Layouts, ValueNames};
use crate::trace::{MachineCounts, Mismatch};

type Output<N> = Step<N, Outcome<N>>;

/// Replays all events of an attempt.
pub(crate) fn replay<R: Rules>(node: NodeId, run: &AttemptRun) -> Result<MachineCounts, Mismatch> {
    let (sets, rows) = (run.sets.clone(), &run.values);
    match &run.made {
        AttemptKind::Read { fetch } => on_rows(node, run, Read::<Row, R>::new(sets, *fetch)),
        AttemptKind::Write {
            mode,
            op,
            content,
            until,
        } => {
            let content = rows.read(|mut row| trace::content(content, &mut row))?;
            on_rows(node, run, Write::<Row, R>::new(*mode, sets, *op, content, *until))
        }
        AttemptKind::Conditional { op, swap, until } => {
            let swap = match swap {
                None => None,
                Some((guard, content)) => Some(Swap {
                    guard: guard.clone(),
                    content: rows.read(|mut row| trace::content(content, &mut row))?,
                }),
            };
            let attempt: Conditional<Row, RecordedChange, R> =
                Conditional::new(sets, *op, RecordedChange(swap), *until);
            on_rows(node, run, attempt)
        }
        AttemptKind::Settle => on_rows(node, run, Settle::<Row, R>::new(sets, 0)),
        AttemptKind::Inquiry { owner, version, until } => {
            let attempt = Inquiry::<Row, R>::new(sets, owner.clone(), *version, *until);
            on_rows(node, run, attempt)
        }
    }
}

fn on_rows<A: Traced>(node: NodeId, run: &AttemptRun, attempt: A) -> Result<MachineCounts, Mismatch> {
    let machine = match run.made {
        AttemptKind::Read { .. } => "a read",
        AttemptKind::Write { .. } => "a write",
        AttemptKind::Conditional { .. } => "a conditional write",
        AttemptKind::Settle => "a settle",
        AttemptKind::Inquiry { .. } => "an inquiry",
    };
    let name = format!("{machine} of {} at {}", describe::key(&run.key), describe::node(node));
    let driver = Driver::new(Replayer::new(name, attempt), run.sets.clone(), run.values.clone());
    driver.drive(&run.events, |outcome: &A::Outcome, mention| {
        A::outcome(outcome, &mut |row: &Row| mention(row))
    })
}

/// Replays all events of a candidacy in a layout election.
pub(crate) fn candidacy(node: NodeId, run: &ElectionRun) -> Result<MachineCounts, Mismatch> {
    let machine = format!("a candidacy for layout {} at {}", run.version.0, describe::node(node));
    let attempt: Election<Candidate, Sound> =
        Conditional::new(run.sets.clone(), run.op, Nomination::new(run.candidate), u64::MAX);
    let driver = Driver::new(Replayer::new(machine, attempt), run.sets.clone(), Layouts);
    driver.drive(&run.events, |outcome: &ConditionalOutcome<Candidate>, _| {
        trace::elected(outcome, |candidate| *candidate)
    })
}

/// Converts between values and the names that represent them in a record.
pub(crate) trait ValueTable: ValueNames<Name: Clone + PartialEq + Debug> {
    /// The type of value on which the replayed machines operate.
    type Value: Value;
    /// Returns the value with this name, if the record contains it.
    fn value(&self, of: &Self::Name) -> Option<Self::Value>;
    /// Returns an arbitrary value, as a placeholder for one that the record does not contain.
    fn any() -> Self::Value;
    /// Returns the name of a value. A value that is not in the record gets a new name.
    fn named(&mut self, value: &Self::Value) -> Self::Name;

    /// Calls `read` with a function that resolves names to values. Fails if any name cannot be resolved.
    fn read<T>(&self, read: impl FnOnce(&mut dyn FnMut(&Self::Name) -> Self::Value) -> T) -> Result<T, Mismatch> {
        let mut is_missing = false;
        let read = read(&mut |name| {
            let found = self.value(name);
            is_missing |= found.is_none();
            found.unwrap_or_else(Self::any)
        });
        if is_missing { Err(Mismatch::missing()) } else { Ok(read) }
    }
}

impl ValueTable for Values {
    type Value = Row;

    fn value(&self, of: &ValueRef) -> Option<Row> {
        self.get(*of)
    }

    fn any() -> Row {
        Row::Gate(Gate::Open)
    }

    fn named(&mut self, value: &Row) -> ValueRef {
        self.mention(value)
    }
}

impl ValueTable for Layouts {
    type Value = Candidate;

    fn value(&self, of: &Candidate) -> Option<Candidate> {
        Some(*of)
    }

    fn any() -> Candidate {
        Candidate(LayoutMark::default())
    }

    fn named(&mut self, value: &Candidate) -> Candidate {
        *value
    }
}

/// The recorded change of a conditional write. It is `None` if the attempt ended before a change was supplied.
struct RecordedChange(Option<Swap>);

impl Change<Row> for RecordedChange {
    fn decide(&self, current: Option<&Accepted<Row>>) -> Decision<Row> {
        self.0.as_ref().map_or(Decision::Refuse, |swap| swap.decide(current))
    }
}

impl trace::Guarded for RecordedChange {
    fn swap(&self) -> Option<&Swap> {
        self.0.as_ref()
    }
}

/// The replay state of an attempt.
struct Driver<N: ValueTable, A> {
    replayer: Replayer<A>,
    sets: ReplicaSets,
    last: Option<Output<N::Name>>,
    /// The newest stamp that the attempt received.
    stamp: Option<Stamp>,
    /// The last request. `due` lists the recipients to which it has not been sent yet.
    requested: Option<RoundRequest<N::Name>>,
    due: Vec<NodeId>,
    /// The number of requests without a reply, by round and node.
    open: BTreeMap<(u32, NodeId), u32>,
    /// The record's values, and any that first appear during the replay.
    values: N,
}

impl<N: ValueTable, A: Attempt<N::Value>> Driver<N, A> {
    fn new(replayer: Replayer<A>, sets: ReplicaSets, values: N) -> Self {
        Driver {
            replayer,
            sets,
            last: None,
            stamp: None,
            requested: None,
            due: Vec::new(),
            open: BTreeMap::new(),
            values,
        }
    }

    /// Feeds the events to the attempt. `end` converts its outcome to the recorded representation.
    fn drive(
        mut self,
        events: &[Event<N::Name>],
        end: impl Fn(&A::Outcome, &mut dyn FnMut(&N::Value) -> N::Name) -> Outcome<N::Name>,
    ) -> Result<MachineCounts, Mismatch> {
        for event in events {
            match event {
                Event::Sent(to, request) => self.check_sent(*to, request)?,
                Event::Told(input, recorded) => {
                    self.check_input(input)?;
                    let value = self.values.read(|mut value| trace::input(input, &mut value))?;
                    let step = self.replayer.machine.on(value);
                    let mut named = |value: &N::Value| self.values.named(value);
                    let step = trace::step(&step, &mut named, |outcome, named| end(outcome, named));
                    let describer = Describer(&self.values);
                    let differing = describe::each(|step| describer.step(step));
                    self.replayer
                        .check_output(|| describer.input(input), &step, recorded, differing)?;
                    self.record_output(step);
                }
            }
        }
        self.check_all_sent(&"the end of the record")?;
        Ok(self.replayer.checked)
    }

    /// Checks that `input` is valid in the current state.
    fn check_input(&mut self, input: &Input<N::Name>) -> Result<(), Mismatch> {
        let describer = Describer(&self.values);
        self.check_all_sent(&describer.input(input))?;
        let is_over = matches!(self.last, Some(Step::Done(_)));
        let is_first = self.last.is_none();
        let invalid = |what: &str| Err(self.replayer.invalid_input(&describer.input(input), what));
        match input {
            _ if is_over => invalid("nothing after the end"),
            Input::Start(_) if !is_first => invalid("only one start"),
            Input::Start(stamp) => {
                self.stamp = Some(*stamp);
                Ok(())
            }
            _ if is_first => invalid("the start as the first input"),
            Input::Again(stamp) => {
                let Some(Step::Again { above }) = self.last else {
                    return invalid("no retry unless the attempt requests one");
                };
                if *stamp <= above || self.stamp.is_some_and(|before| *stamp <= before) {
                    let above = describe::stamp(above.max(self.stamp.unwrap_or_default()));
                    return invalid(&format!("a stamp above {above}"));
                }
                self.stamp = Some(*stamp);
                Ok(())
            }
            Input::Reply(round, from, _) => match self.open.get(&(*round, *from)) {
                Some(open) if *open > 0 => {
                    self.open.insert((*round, *from), open - 1);
                    Ok(())
                }
                Some(_) | None => {
                    invalid("a reply only to a request of that round that was sent there, and one to each")
                }
            },
            Input::View(sets) => {
                self.sets = sets.clone();
                Ok(())
            }
            Input::Patience | Input::Deadline => Ok(()),
        }
    }

    fn record_output(&mut self, step: Output<N::Name>) {
        if let Step::Ask(ask) = &step {
            self.due = match ask.audience {
                Audience::All => self.sets.members(),
                Audience::One(node) => vec![node],
            };
            self.requested = Some(ask.clone());
        }
        self.last = Some(step);
    }

    fn check_sent(&mut self, to: NodeId, request: &Request<N::Name>) -> Result<(), Mismatch> {
        let describer = Describer(&self.values);
        let sent = format!("{} to {}", describer.request(request), describe::node(to));
        let Some(ask) = &self.requested else {
            return Err(self.replayer.mismatch("nothing was requested", "nothing sent", &sent));
        };
        let requested = describer.request(&ask.request);
        let Some(due) = self.due.iter().position(|node| *node == to) else {
            let nodes: Vec<String> = self.due.iter().map(|node| describe::node(*node)).collect();
            let expected = format!("{requested} to each of [{}] once", nodes.join(", "));
            return Err(self.replayer.mismatch(&requested, &expected, &sent));
        };
        // The body is requested only from the nearest replica.
        let is_head = ask.request == Request::Read(Fetch::Full) && *request == Request::Read(Fetch::Head);
        if *request != ask.request && !is_head {
            return Err(self.replayer.mismatch(&requested, &requested, &sent));
        }
        self.due.swap_remove(due);
        self.replayer.checked.sent += 1;
        *self.open.entry((ask.round, to)).or_default() += 1;
        Ok(())
    }

    /// Checks that the last request was sent to all its recipients before the event `next`.
    fn check_all_sent(&self, next: &dyn Display) -> Result<(), Mismatch> {
        let Some((node, ask)) = self.due.first().zip(self.requested.as_ref()) else {
            return Ok(());
        };
        let requested = Describer(&self.values).request(&ask.request);
        let expected = format!("{requested} sent to {}", describe::node(*node));
        Err(self
            .replayer
            .mismatch(&requested, &expected, &format!("it was not, before {next}")))
    }
}
