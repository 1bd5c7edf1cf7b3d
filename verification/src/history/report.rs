//! Formats a verdict: each violation with the few operations that show it, in order of time.

use std::fmt::{self, Display, Formatter};

use crate::history::anomaly::Finding;
use crate::history::{Action, Condition, Operation, Outcome, Verdict};

/// The number of findings that are shown. The rest are only counted.
const FINDINGS_SHOWN_MAX: usize = 20;
/// The number of operations that are shown for one finding. Earlier ones are omitted.
const OPERATIONS_SHOWN_MAX: usize = 40;
/// The number of characters of an ETag that are shown.
const TAG_SHOWN_LEN: usize = 12;

/// A verdict together with the history it is about.
pub struct Report<'a> {
    /// The result of the check.
    pub verdict: &'a Verdict,
    /// The history that was checked.
    pub history: &'a [Operation],
}

impl Display for Report<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Verdict {
            operations,
            keys,
            findings,
            undecided,
        } = self.verdict;
        for finding in findings.iter().take(FINDINGS_SHOWN_MAX) {
            write!(
                f,
                "{}",
                FindingReport {
                    finding,
                    history: self.history
                }
            )?;
        }
        if findings.len() > FINDINGS_SHOWN_MAX {
            writeln!(f, "... and {} more", findings.len() - FINDINGS_SHOWN_MAX)?;
        }
        for key in undecided {
            writeln!(f, "key {key:?}: undecided, too many operations of unknown order")?;
        }
        let unknown = self
            .history
            .iter()
            .filter(|o| matches!(o.outcome, Outcome::Unknown { .. }))
            .count();
        write!(
            f,
            "{operations} operations on {keys} keys, {unknown} of unknown outcome: "
        )?;
        match (findings.len(), undecided.len()) {
            (0, 0) => write!(f, "good"),
            (bad, open) => write!(f, "{bad} violations, {open} keys undecided"),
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
        writeln!(f, "key {key:?}: {kind:?}: {}", kind.sentence())?;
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
    let left_out = operations.len().saturating_sub(OPERATIONS_SHOWN_MAX);
    if left_out > 0 {
        writeln!(f, "  ... {left_out} earlier ones")?;
    }
    let mut shown = operations[left_out..].iter();
    shown.try_for_each(|operation| writeln!(f, "  {}", line(operation, key)))
}

fn line(operation: &Operation, key: &str) -> String {
    let end = operation.answer.map_or_else(|| "         ...".to_owned(), seconds);
    let (call, client) = (seconds(operation.call), operation.client);
    format!(
        "{call} to {end}  client {client:<4} {} -> {}",
        action(&operation.action),
        outcome(&operation.outcome, key)
    )
}

fn seconds(nanoseconds: u64) -> String {
    format!(
        "{:>4}.{:06} s",
        nanoseconds / 1_000_000_000,
        nanoseconds / 1_000 % 1_000_000
    )
}

fn action(action: &Action) -> String {
    match action {
        Action::Get { condition, .. } => format!("GET{}", header(condition)),
        Action::Put { value, condition, .. } => format!("PUT {}{}", tag(value), header(condition)),
        Action::Delete { condition, .. } => format!("DELETE{}", header(condition)),
        Action::List { prefix, after } => format!("LIST prefix {prefix:?} after {after:?}"),
    }
}

fn header(condition: &Condition) -> String {
    match condition {
        Condition::Always => String::new(),
        Condition::Absent => " If-None-Match: *".to_owned(),
        Condition::Present => " If-Match: *".to_owned(),
        Condition::Is(value) => format!(" If-Match: {}", tag(value)),
        Condition::IsNot(value) => format!(" If-None-Match: {}", tag(value)),
    }
}

fn outcome(outcome: &Outcome, key: &str) -> String {
    match outcome {
        Outcome::Done => "done".to_owned(),
        Outcome::Found { value } => tag(value),
        Outcome::NotFound => "no such object".to_owned(),
        Outcome::Refused => "precondition failed".to_owned(),
        Outcome::Failed { why } => format!("failed: {why}"),
        Outcome::Unknown { why } => format!("unknown: {why}"),
        Outcome::Page { entries, until } => {
            let listed = entries.iter().find(|entry| entry.key == key);
            let what = listed.map_or_else(
                || "without it".to_owned(),
                |entry| format!("with {}", tag(&entry.value)),
            );
            let until = until
                .as_ref()
                .map_or_else(|| "the end".to_owned(), |until| format!("{until:?}"));
            format!("{} entries up to {until}, {what}", entries.len())
        }
    }
}

/// Abbreviates an ETag for display.
pub fn tag(value: &str) -> String {
    value.chars().take(TAG_SHOWN_LEN).collect()
}
