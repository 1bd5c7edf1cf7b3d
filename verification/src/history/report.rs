//! Formats a verdict: each violation with the few operations that show it, in order of time.

use std::fmt::{self, Display, Formatter};

use crate::history::anomaly::Finding;
use crate::history::{Action, Condition, Operation, Outcome, Verdict};

/// The number of findings that are shown. The rest are only counted.
const FINDINGS_SHOWN_MAX: usize = 20;
/// The number of operations that are shown for one finding. Earlier ones are omitted.
const OPERATIONS_SHOWN_MAX: usize = 40;
/// The number of characters of an ETag that are shown.
const ETAG_SHOWN_LEN: usize = 12;

/// A verdict together with the history it is about.
pub struct Report<'a> {
    /// The result of the check.
    pub verdict: &'a Verdict,
    /// The history that was checked.
    pub history: &'a [Operation],
}

impl Display for Report<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Verdict { operations, keys, findings, undecided } = self.verdict;
        for finding in findings.iter().take(FINDINGS_SHOWN_MAX) {
            write!(f, "{}", FindingReport { finding, history: self.history })?;
        }
        if findings.len() > FINDINGS_SHOWN_MAX {
            writeln!(f, "... and {} more", findings.len() - FINDINGS_SHOWN_MAX)?;
        }
        for key in undecided {
            writeln!(f, "key {key:?}: undecided, too many operations of unknown order")?;
        }
        let unknown =
            self.history.iter().filter(|operation| matches!(operation.outcome, Outcome::Unknown { .. })).count();
        write!(f, "{operations} operations on {keys} keys, {unknown} of unknown outcome: ")?;
        match (findings.len(), undecided.len()) {
            (0, 0) => write!(f, "good"),
            (violations, undecided_keys) => write!(f, "{violations} violations, {undecided_keys} keys undecided"),
        }
    }
}

/// One finding with the operations that show it.
pub struct FindingReport<'a> {
    /// The finding.
    pub finding: &'a Finding,
    /// The history that its indices refer to.
    pub history: &'a [Operation],
}

impl Display for FindingReport<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Finding { key, kind, .. } = self.finding;
        writeln!(f, "key {key:?}: {kind:?}: {}", kind.description())?;
        write_lines(f, key, &self.operations())
    }
}

impl FindingReport<'_> {
    /// The operations that contradict each other, in order of time.
    pub fn operations(&self) -> Vec<&Operation> {
        let indices = self.finding.operations.iter();
        let mut operations: Vec<&Operation> = indices.map(|&index| &self.history[index]).collect();
        operations.sort_by_key(|operation| operation.call);
        operations.dedup();
        operations
    }
}

/// Displays the operations that named one key, up to a given time.
pub struct KeyReport<'a> {
    /// The key.
    pub key: &'a str,
    /// The latest call to include, in nanoseconds since the start of the run.
    pub until: u64,
    /// The history of the run.
    pub history: &'a [Operation],
}

impl Display for KeyReport<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let is_included = |operation: &&Operation| match &operation.action {
            Action::Get { key, .. } | Action::Put { key, .. } | Action::Delete { key, .. } => {
                key == self.key && operation.call <= self.until
            }
            Action::List { .. } => false,
        };
        let mut operations: Vec<&Operation> = self.history.iter().filter(is_included).collect();
        operations.sort_by_key(|operation| operation.call);
        write_lines(f, self.key, &operations)
    }
}

fn write_lines(f: &mut Formatter<'_>, key: &str, operations: &[&Operation]) -> fmt::Result {
    let omitted = operations.len().saturating_sub(OPERATIONS_SHOWN_MAX);
    if omitted > 0 {
        writeln!(f, "  ... {omitted} earlier ones")?;
    }
    let mut shown = operations[omitted..].iter();
    shown.try_for_each(|operation| writeln!(f, "  {}", format_line(operation, key)))
}

fn format_line(operation: &Operation, key: &str) -> String {
    let end = operation.response_time.map_or_else(|| "         ...".to_owned(), seconds);
    let call = seconds(operation.call);
    let client = operation.client;
    format!(
        "{call} to {end}  client {client:<4} {} -> {}",
        format_action(&operation.action),
        format_outcome(&operation.outcome, key)
    )
}

fn seconds(nanoseconds: u64) -> String {
    format!("{:>4}.{:06} s", nanoseconds / 1_000_000_000, nanoseconds / 1_000 % 1_000_000)
}

fn format_action(action: &Action) -> String {
    match action {
        Action::Get { condition, .. } => format!("GET{}", format_condition(condition)),
        Action::Put { value, condition, .. } => {
            format!("PUT {}{}", abbreviate_etag(value), format_condition(condition))
        }
        Action::Delete { condition, .. } => format!("DELETE{}", format_condition(condition)),
        Action::List { prefix, after } => format!("LIST prefix {prefix:?} after {after:?}"),
    }
}

fn format_condition(condition: &Condition) -> String {
    match condition {
        Condition::Always => String::new(),
        Condition::Absent => " If-None-Match: *".to_owned(),
        Condition::Present => " If-Match: *".to_owned(),
        Condition::Is(value) => format!(" If-Match: {}", abbreviate_etag(value)),
        Condition::IsNot(value) => format!(" If-None-Match: {}", abbreviate_etag(value)),
    }
}

fn format_outcome(outcome: &Outcome, key: &str) -> String {
    match outcome {
        Outcome::Done => "done".to_owned(),
        Outcome::Found { value } => abbreviate_etag(value),
        Outcome::NotFound => "no such object".to_owned(),
        Outcome::Refused => "precondition failed".to_owned(),
        Outcome::Failed { reason } => format!("failed: {reason}"),
        Outcome::Unknown { reason } => format!("unknown: {reason}"),
        Outcome::Page { entries, until } => {
            let listed = entries.iter().find(|entry| entry.key == key);
            let presence = listed
                .map_or_else(|| "without it".to_owned(), |entry| format!("with {}", abbreviate_etag(&entry.value)));
            let until = until.as_ref().map_or_else(|| "the end".to_owned(), |until| format!("{until:?}"));
            format!("{} entries up to {until}, {presence}", entries.len())
        }
    }
}

/// Abbreviates an ETag for display.
pub fn abbreviate_etag(value: &str) -> String {
    value.chars().take(ETAG_SHOWN_LEN).collect()
}
