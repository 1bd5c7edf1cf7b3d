//! The result of a replay, and its text.

use std::fmt::{self, Display, Formatter};

use super::counts::ReplayCounts;
use super::items::ItemCounts;

/// A difference between a record and its replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    /// The state machine or rule that took the step.
    pub machine: String,
    /// The input of the step.
    pub input: String,
    /// The output in the replay, or the requirement that was violated.
    pub expected: String,
    /// The output in the trace.
    pub recorded: String,
}

/// The first mismatch in a trace, with its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The name of the trace file.
    pub file: String,
    /// The zero-based index of the record in the file.
    pub record: u64,
    /// The mismatch.
    pub wrong: Mismatch,
}

/// The result of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayReport {
    /// The rows, layouts and blocks that were checked until the end or the first divergence.
    pub tally: ReplayCounts,
    /// The K2V items that were checked until then.
    pub items: ItemCounts,
    /// The first divergence.
    pub divergence: Option<Divergence>,
}

impl Mismatch {
    /// Returns the mismatch for a record that refers to a value that it does not contain.
    pub(super) fn missing_value() -> Self {
        Mismatch::malformed("every value that a record mentions must be in it")
    }

    /// Returns the mismatch for a malformed trace.
    pub(super) fn malformed(requirement: &str) -> Self {
        Mismatch {
            machine: "the trace itself".to_owned(),
            input: "reading it".to_owned(),
            expected: requirement.to_owned(),
            recorded: "something else".to_owned(),
        }
    }
}

impl ReplayReport {
    /// Returns a hint if no row operation was recorded, which can happen because a node traces only a sample of the
    /// keys.
    fn sampling_hint(&self) -> &'static str {
        match (self.tally.steps, self.tally.attempts) {
            (0, 0) => {
                "\nNO OBJECT OPERATIONS were recorded. Nodes record `trace_percent` percent of rows, 3 by default; \
                 set it to 100 to record all rows"
            }
            _ => "",
        }
    }

    /// Returns whether at least one record was checked and all records matched.
    pub fn is_good(&self) -> bool {
        self.divergence.is_none() && (self.tally.has_checked_any() || self.has_items())
    }

    fn has_items(&self) -> bool {
        self.items != ItemCounts::default()
    }
}

impl Display for Divergence {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Mismatch { machine, input, expected, recorded } = &self.wrong;
        write!(
            f,
            "{}, record {}: {machine}\n  input     {input}\n  expected  {expected}\n  recorded  {recorded}",
            self.file, self.record
        )
    }
}

impl Display for ReplayReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let items = if self.has_items() { format!("\n{}", self.items) } else { String::new() };
        match &self.divergence {
            Some(divergence) => write!(f, "{divergence}\nchecked before that: {}{items}", self.tally),
            None if !self.is_good() => f.write_str("there is nothing to check in this trace"),
            None => write!(f, "all steps match: {}{items}{}", self.tally, self.sampling_hint()),
        }
    }
}
