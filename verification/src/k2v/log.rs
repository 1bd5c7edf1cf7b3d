//! The histories of all K2V items, and the reports of their violations. The [parent module](super) defines the K2V
//! terms.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use trellis_s3api::store::items::ItemKey;

use super::nanos;
use crate::history::items::{self, Operation, View, Violation};

/// The number of operations that a report shows, apart from those that concern the value.
const SHOWN_MAX: usize = 30;
/// The maximum number of problems that are reported. One defect usually causes many.
const PROBLEMS_MAX: usize = 10;

/// What all clients of a run have sent and received.
#[derive(Default)]
pub(crate) struct Log {
    /// The operations on each item, each with the name of its request.
    items: RefCell<BTreeMap<ItemKey, Vec<(&'static str, Operation)>>>,
    problems: RefCell<Vec<Problem>>,
    events: RefCell<BTreeMap<&'static str, usize>>,
    last_value: Cell<u64>,
}

/// A violated guarantee.
#[derive(Clone)]
pub(crate) struct Problem {
    /// When it became evident.
    pub(crate) time: Duration,
    pub(crate) description: String,
}

impl Log {
    /// Returns a value that no other write has.
    pub(super) fn new_value(&self) -> u64 {
        self.last_value.set(self.last_value.get() + 1);
        self.last_value.get()
    }

    pub(super) fn record(&self, key: ItemKey, request: &'static str, operation: Operation) {
        self.items.borrow_mut().entry(key).or_default().push((request, operation));
    }

    /// Records a problem that is evident without the history.
    pub(super) fn report(&self, time: u64, description: String) {
        let time = Duration::from_nanos(time);
        self.problems.borrow_mut().push(Problem { time, description });
    }

    pub(super) fn count(&self, event: &'static str) {
        *self.events.borrow_mut().entry(event).or_default() += 1;
    }

    /// How often each event occurred.
    pub(crate) fn events(&self) -> BTreeMap<&'static str, usize> {
        self.events.borrow().clone()
    }

    /// The number of operations in all histories. A range counts once for each of its items.
    pub(crate) fn operations(&self) -> usize {
        self.items.borrow().values().map(Vec::len).sum()
    }

    /// The items that any client has tried to write.
    pub(super) fn written(&self) -> BTreeSet<ItemKey> {
        let is_write = |(_, operation): &(_, Operation)| matches!(operation, Operation::Write { .. });
        let items = self.items.borrow();
        let written = items.iter().filter(|(_, history)| history.iter().any(is_write));
        written.map(|(key, _)| key.clone()).collect()
    }

    /// The number of items whose history would be invalid if tombstones were kept for ever.
    pub(crate) fn items_that_need_a_purge(&self) -> usize {
        let needs_purge = |history: &&Vec<(&str, Operation)>| {
            let operations = Vec::from_iter(history.iter().map(|(_, operation)| operation.clone()));
            !items::check(&operations, u64::MAX).is_empty()
        };
        self.items.borrow().values().filter(needs_purge).count()
    }

    /// Checks all histories, and returns the earliest problems. No tombstone may be purged before `purge_age`.
    pub(crate) fn problems(&self, purge_age: Duration) -> Vec<Problem> {
        let mut problems = self.problems.borrow().clone();
        for (key, history) in self.items.borrow().iter() {
            let operations: Vec<Operation> = history.iter().map(|(_, operation)| operation.clone()).collect();
            if let Some(violation) = items::check(&operations, nanos(purge_age)).first() {
                let rule = violation.rule;
                let value = format_value(violation.value);
                problems.push(Problem {
                    time: Duration::from_nanos(operations[violation.operation].span().end),
                    description: format!("{rule:?} ({value}) on {key:?}\n{}", format_history(history, violation)),
                });
            }
        }
        problems.sort_by_key(|problem| problem.time);
        problems.truncate(PROBLEMS_MAX);
        problems
    }
}

/// The content of a value. Some values are larger than a page in the simulation.
pub(super) fn encode(value: u64) -> Bytes {
    let repetitions = if value.is_multiple_of(16) { 600 } else { 1 + value % 8 };
    (0..repetitions).map(|_| format!("{value};")).collect::<String>().into()
}

/// The value with exactly this content.
pub(super) fn decode(content: &Bytes) -> Option<u64> {
    let value = str::from_utf8(content).ok()?.split(';').next()?.parse().ok()?;
    (encode(value) == *content).then_some(value)
}

/// Formats the operations that started before the wrong response ended: the latest ones, and all that concern the
/// violation's value.
fn format_history(history: &[(&str, Operation)], violation: &Violation) -> String {
    let end = history[violation.operation].1.span().end;
    let mut shown: Vec<usize> = (0..history.len()).filter(|index| history[*index].1.span().start < end).collect();
    shown.sort_by_key(|index| history[*index].1.span().start);
    let first_recent = shown.len().saturating_sub(SHOWN_MAX);
    let mut lines = String::new();
    for (position, index) in shown.into_iter().enumerate() {
        let (request, operation) = &history[index];
        let is_culprit = index == violation.operation;
        if is_culprit || position >= first_recent || violation.value.is_some_and(|value| changes(operation, value)) {
            let span = operation.span();
            let mark = if is_culprit { '>' } else { ' ' };
            let start = seconds(span.start);
            let end = seconds(span.end);
            let details = format_operation(operation);
            lines += &format!("{mark}{start:>10.6} {end:>10.6}  {request}: {details}\n");
        }
    }
    lines
}

/// Whether the operation writes or replaces the value.
fn changes(operation: &Operation, target: u64) -> bool {
    matches!(operation, Operation::Write { value, token, .. }
        if *value == Some(target) || token.as_ref().is_some_and(|token| token.values.contains(&target)))
}

fn format_operation(operation: &Operation) -> String {
    let format_earlier_view = |view: &View| format!("{} as of {:.6}", format_view(view), seconds(view.span.end));
    match operation {
        Operation::Write { value, token, is_acknowledged, .. } => {
            let replaced = token.as_ref().map_or("nothing".to_owned(), format_earlier_view);
            let outcome = if *is_acknowledged { "" } else { ", outcome unknown" };
            format!("{} replaces {replaced}{outcome}", format_value(*value))
        }
        Operation::Read(view) => format_view(view),
        Operation::Unchanged { view, .. } => format!("no change from {}", format_earlier_view(view)),
    }
}

fn format_view(view: &View) -> String {
    let values = view.values.iter().copied().map(Some);
    let values: Vec<String> = values.chain(view.has_tombstone.then_some(None)).map(format_value).collect();
    format!("[{}]", values.join(", "))
}

fn format_value(value: Option<u64>) -> String {
    value.map_or("tombstone".to_owned(), |value| value.to_string())
}

fn seconds(time: u64) -> f64 {
    Duration::from_nanos(time).as_secs_f64()
}
