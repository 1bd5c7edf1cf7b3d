//! Detects common violations, and gives them names.
//!
//! Each rule examines two or three operations. The rules are sound, in that every finding contradicts the specification
//! on its own, but unlike [`crate::history::linear`] they are not complete. They exist so that a report can say "a
//! deleted object reappeared" instead of "no order of effects exists".
//!
//! A [`Step`] is the part of an operation that concerns one key. Its *call* is the time at which the request started.

use std::collections::BTreeMap;

use crate::history::key::{Effect, Guard, KeyHistory, State, Step};
use crate::history::{Action, Condition, Operation, Outcome};

/// The most findings that are reported for one key.
pub const FINDINGS_PER_KEY_MAX: usize = 3;

/// The kind of a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A read returned a value that no client wrote: corrupt data, or another key's object.
    UnwrittenValue,
    /// A read returned the value of a write that had definitely failed.
    FailedWriteSeen,
    /// A read completed before the only write of its value started.
    FutureValue,
    /// A read returned a value that its own condition excludes.
    AnsweredAgainstCondition,
    /// A read that started after a write was acknowledged returned an older value.
    LostWrite,
    /// A read that started after a delete was acknowledged returned the deleted object.
    DeletedReturned,
    /// A read that started after another read had completed returned an older value.
    WentBack,
    /// A page that was requested after a write was acknowledged does not show that write.
    MissingFromPage,
    /// A page that was requested after a delete was acknowledged shows the deleted object.
    DeletedInPage,
    /// Two conditional writes both succeeded on the same state.
    TwoWinners,
    /// A conditional write succeeded on a state that had been replaced before it started.
    WroteOnOldState,
    /// A conditional write succeeded, and no order of effects makes its condition true.
    ImpossibleSuccess,
    /// A condition was reported as failed, and no order of effects makes it false.
    ImpossibleRefusal,
    /// No order of effects explains the responses.
    NotLinearizable,
    /// The keys of a page are not in ascending order.
    PageOutOfOrder,
    /// A page contains a key outside the requested range.
    PageOutsideRange,
    /// A local read reported more staleness than its bucket allows.
    TooStale,
    /// A session read returned something older than the operation that returned its token.
    OlderThanToken,
}

impl Kind {
    /// Describes the violation in one sentence.
    pub fn description(self) -> &'static str {
        match self {
            Kind::UnwrittenValue => "a read returned a value that no client wrote",
            Kind::FailedWriteSeen => "a read returned the value of a write that had definitely failed",
            Kind::FutureValue => "a read completed before the write of its value started",
            Kind::AnsweredAgainstCondition => "a read returned a value that its own condition excludes",
            Kind::LostWrite => "an acknowledged write is missing from a later read",
            Kind::DeletedReturned => "a deleted object reappeared",
            Kind::WentBack => "a later read returned an older value than an earlier read",
            Kind::MissingFromPage => "an acknowledged object is missing from a later page of a listing",
            Kind::DeletedInPage => "a deleted object is on a later page of a listing",
            Kind::TwoWinners => "two conditional writes both succeeded on the same state",
            Kind::WroteOnOldState => {
                "a conditional write succeeded on a state that had been replaced before it started"
            }
            Kind::ImpossibleSuccess => "a conditional write succeeded although its condition cannot have held",
            Kind::ImpossibleRefusal => "a condition was reported as failed although it cannot have been false",
            Kind::NotLinearizable => "no order of effects explains the responses",
            Kind::PageOutOfOrder => "the keys of a page are not in ascending order",
            Kind::PageOutsideRange => "a page contains a key outside the requested range",
            Kind::TooStale => "a local read reported more staleness than its bucket allows",
            Kind::OlderThanToken => "a session read returned an older state than that of its token",
        }
    }
}

/// One violation with the operations that contradict each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The key concerned.
    pub key: String,
    /// The kind of the violation.
    pub kind: Kind,
    /// Indices into the history.
    pub operations: Vec<usize>,
}

/// Finds the listing pages that are malformed, regardless of any other operation.
pub fn pages(history: &[Operation]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (index, operation) in history.iter().enumerate() {
        let (Action::List { prefix, after }, Outcome::Page { entries, until }) =
            (&operation.action, &operation.outcome)
        else {
            continue;
        };
        let mut report =
            |key: &str, kind| findings.push(Finding { key: key.to_owned(), kind, operations: vec![index] });
        if let Some(pair) = entries.windows(2).find(|pair| pair[0].key >= pair[1].key) {
            report(&pair[1].key, Kind::PageOutOfOrder);
        }
        let is_outside = |key: &str| {
            !key.starts_with(prefix.as_str())
                || key <= after.as_str()
                || until.as_deref().is_some_and(|last| key > last)
        };
        if let Some(entry) = entries.iter().find(|entry| is_outside(&entry.key)) {
            report(&entry.key, Kind::PageOutsideRange);
        }
    }
    findings
}

/// Finds the violations on one key that match a rule.
pub fn of_key(name: &str, key: &KeyHistory, history: &[Operation]) -> Vec<Finding> {
    let rules = Rules::new(key, history);
    let mut violations: Vec<(Kind, Vec<usize>)> = key.steps.iter().filter_map(|step| rules.check_step(step)).collect();
    violations.extend(rules.two_winners());
    violations.sort();
    violations.dedup_by_key(|(kind, _)| *kind);
    violations.truncate(FINDINGS_PER_KEY_MAX);
    let finding = |(kind, operations)| Finding { key: name.to_owned(), kind, operations };
    violations.into_iter().map(finding).collect()
}

/// Evidence that the key was in a state at some moment of an interval.
#[derive(Clone, Copy)]
struct Witness {
    call: u64,
    end: u64,
    state: State,
    operation: usize,
}

struct Rules<'a> {
    key: &'a KeyHistory,
    history: &'a [Operation],
    writers: BTreeMap<State, Vec<Step>>,
    writes: Witnesses,
    reads: Witnesses,
}

impl<'a> Rules<'a> {
    fn new(key: &'a KeyHistory, history: &'a [Operation]) -> Self {
        let mut writers: BTreeMap<State, Vec<Step>> = BTreeMap::new();
        let mut writes = Vec::new();
        let mut reads = Vec::new();
        for step in &key.steps {
            if let Effect::Write { to, .. } = step.effect {
                writers.entry(to).or_default().push(*step);
            }
            let Some(end) = step.end else { continue };
            let witness = |state| Witness { call: step.call, end, state, operation: step.operation };
            reads.extend(observed(step).map(witness));
            if let Effect::Write { to, .. } = step.effect {
                writes.push(witness(to));
            }
        }
        Rules { key, history, writers, writes: Witnesses::new(writes), reads: Witnesses::new(reads) }
    }

    /// Checks the state that one step observed.
    fn check_step(&self, step: &Step) -> Option<(Kind, Vec<usize>)> {
        let end = step.end?;
        if let Some(kind) = self.check_condition(step) {
            return Some((kind, vec![step.operation]));
        }
        let state = observed(step)?;
        let writers = self.writers.get(&state).map_or(&[][..], Vec::as_slice);
        if let State::Value(value) = state
            && let Some(violation) = self.check_unwritten(step, value, writers, end)
        {
            return Some(violation);
        }
        let (witness, is_write) = self.newer_witness(step, state, writers)?;
        let kind = self.classify(step, witness, is_write);
        Some((
            kind,
            writers
                .last()
                .map(|writer| writer.operation)
                .into_iter()
                .chain([witness.operation, step.operation])
                .collect(),
        ))
    }

    /// Reports a value that no write can have stored before `end`.
    fn check_unwritten(&self, step: &Step, value: u32, writers: &[Step], end: u64) -> Option<(Kind, Vec<usize>)> {
        let first = writers.iter().min_by_key(|writer| writer.call);
        let failed = self.key.failed_writes.get(&value);
        let (kind, write) = match (first, failed) {
            (Some(first), _) if first.call <= end => return None,
            (Some(first), _) => (Kind::FutureValue, Some(first.operation)),
            (None, Some(&failed)) => (Kind::FailedWriteSeen, Some(failed)),
            (None, None) => (Kind::UnwrittenValue, None),
        };
        let kind = if matches!(step.effect, Effect::Write { .. }) { Kind::ImpossibleSuccess } else { kind };
        Some((kind, write.into_iter().chain([step.operation]).collect()))
    }

    /// Finds evidence that the key had another state after the last write of `state` and before the step. The flag is
    /// true if the evidence is a write.
    fn newer_witness(&self, step: &Step, state: State, writers: &[Step]) -> Option<(Witness, bool)> {
        let last_end = writers.iter().map(|writer| writer.end.unwrap_or(u64::MAX)).max();
        let write = self.writes.between(last_end, step.call, state).map(|witness| (witness, true));
        write.or_else(|| self.reads.between(last_end, step.call, state).map(|witness| (witness, false)))
    }

    fn classify(&self, step: &Step, witness: Witness, is_write: bool) -> Kind {
        let is_page = matches!(self.history[step.operation].action, Action::List { .. });
        let is_conditional_write = matches!(step.effect, Effect::Write { .. });
        match (is_write, witness.state) {
            _ if is_conditional_write => Kind::WroteOnOldState,
            (false, _) => Kind::WentBack,
            (true, State::Absent) if is_page => Kind::DeletedInPage,
            (true, State::Absent) => Kind::DeletedReturned,
            (true, State::Value(_) | State::Unmentioned) if is_page => Kind::MissingFromPage,
            (true, State::Value(_) | State::Unmentioned) => Kind::LostWrite,
        }
    }

    fn check_condition(&self, step: &Step) -> Option<Kind> {
        let operation = &self.history[step.operation];
        let Action::Get { condition, .. } = &operation.action else {
            return None;
        };
        let is_violated = match (&operation.outcome, condition) {
            (Outcome::Found { .. }, Condition::IsNot(_)) => false, // A 304 is recorded as the confirmed value.
            (Outcome::Found { value }, _) => !condition.holds(Some(value)),
            (
                Outcome::Done
                | Outcome::NotFound
                | Outcome::Page { .. }
                | Outcome::Refused
                | Outcome::Failed { .. }
                | Outcome::Unknown { .. },
                _,
            ) => false,
        };
        is_violated.then_some(Kind::AnsweredAgainstCondition)
    }

    /// Finds two conditional writes that succeeded on one state, although no write can have restored that state between
    /// them.
    fn two_winners(&self) -> Vec<(Kind, Vec<usize>)> {
        let mut winners: BTreeMap<Guard, Vec<&Step>> = BTreeMap::new();
        for step in self.key.steps.iter().filter(|step| step.end.is_some()) {
            if let Effect::Write { guard: guard @ (Guard::Absent | Guard::Is(_)), .. } = step.effect {
                winners.entry(guard).or_default().push(step);
            }
        }
        let pairs = winners.values().flat_map(|steps| steps.windows(2));
        let is_wrong = |pair: &&[&Step]| observed(pair[0]).is_some_and(|state| !self.is_rewritten(state, pair));
        pairs.filter(is_wrong).map(|pair| (Kind::TwoWinners, vec![pair[0].operation, pair[1].operation])).collect()
    }

    /// Whether a write can have restored `state` while this pair of steps was in progress.
    fn is_rewritten(&self, state: State, pair: &[&Step]) -> bool {
        let from = pair.iter().map(|step| step.call).min();
        let until = pair.iter().map(|step| step.end.unwrap_or(u64::MAX)).max();
        self.writers.get(&state).is_some_and(|writers| {
            writers.iter().any(|writer| Some(writer.call) <= until && Some(writer.end.unwrap_or(u64::MAX)) >= from)
        })
    }
}

/// The state that a step observed at some instant in its interval, if it determines one.
fn observed(step: &Step) -> Option<State> {
    match step.effect {
        Effect::Observed(state) => Some(state),
        Effect::Write { guard: Guard::Absent, .. } => Some(State::Absent),
        Effect::Write { guard: Guard::Is(value), .. } => Some(State::Value(value)),
        Effect::Write { guard: Guard::Always | Guard::Present | Guard::IsNot(_), .. } | Effect::Refuted(_) => None,
    }
}

/// Witnesses sorted by their start. `earliest[i]` holds the witness in `sorted[i..]` that ends first, and the first to
/// end among those with another state.
struct Witnesses {
    sorted: Vec<Witness>,
    earliest: Vec<[Option<Witness>; 2]>,
}

impl Witnesses {
    fn new(mut sorted: Vec<Witness>) -> Self {
        sorted.sort_by_key(|witness| witness.call);
        let mut earliest = Vec::with_capacity(sorted.len());
        let mut best = [None; 2];
        for witness in sorted.iter().rev() {
            best = keep_earliest(best, *witness);
            earliest.push(best);
        }
        earliest.reverse();
        Witnesses { sorted, earliest }
    }

    /// A witness of another state whose interval lies after `after` (`None`: anywhere) and before `before`.
    fn between(&self, after: Option<u64>, before: u64, state: State) -> Option<Witness> {
        let start = self.sorted.partition_point(|witness| Some(witness.call) <= after);
        let best = self.earliest.get(start)?;
        best.iter().flatten().find(|witness| witness.state != state).filter(|witness| witness.end < before).copied()
    }
}

/// Of `best` and `new`, keeps the witness that ends first, followed by the first to end that has another state.
fn keep_earliest(best: [Option<Witness>; 2], new: Witness) -> [Option<Witness>; 2] {
    let mut all: Vec<Witness> = best.into_iter().flatten().chain([new]).collect();
    all.sort_by_key(|witness| witness.end);
    let first = all[0];
    [Some(first), all.into_iter().find(|witness| witness.state != first.state)]
}
