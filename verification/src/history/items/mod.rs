//! Checks the history of one K2V item against claims K1 to K5 (docs/design/k2v.md).
//!
//! An item can have several concurrent values. A read returns a *causality token*, and a write with that token replaces
//! the values that the read returned. Tokens are opaque, so a write carries the [`View`] of the response that its token
//! came from. Every value is written once, and therefore identifies its write. Tombstones are indistinguishable: a
//! response that shows one may show any delete that is not known to have been replaced.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub use super::versions::Span;

/// The time of an event that never happened.
const NEVER: u64 = u64::MAX;

/// What one response showed of the item. It is empty if the item was absent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The interval of the request.
    pub span: Span,
    /// The live values.
    pub values: BTreeSet<u64>,
    /// Whether it showed a tombstone.
    pub has_tombstone: bool,
}

/// The kind of a poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Poll {
    /// A poll of the item, with a token.
    Item,
    /// A poll of a range that includes the item, with a marker, which records what earlier polls returned.
    Range,
}

/// A request, as far as it concerns the item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// An insert or a delete.
    Write {
        /// The interval of the request.
        span: Span,
        /// The unique value, or `None` for a delete.
        value: Option<u64>,
        /// The response that the token came from.
        token: Option<View>,
        /// Whether the write was acknowledged. If not, it may take effect at any later time, or never.
        is_acknowledged: bool,
    },
    /// A read, a page or a poll that returned the item or showed its absence.
    Read(View),
    /// A poll that reported no change of the item.
    Unchanged {
        /// The interval of the request.
        span: Span,
        /// Its kind.
        poll: Poll,
        /// The last response that showed the item to the client, according to the poll's token or marker.
        view: View,
    },
}

impl Operation {
    /// The interval of the request.
    pub fn span(&self) -> Span {
        match self {
            Operation::Write { span, .. } | Operation::Unchanged { span, .. } => *span,
            Operation::Read(view) => view.span,
        }
    }
}

/// The ways in which a response can be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// No write explains a value.
    UnwrittenValue,
    /// No delete explains a tombstone, or all that do were replaced (K2).
    UnexplainedTombstone,
    /// An acknowledged write is missing, and so is every write whose token covered it (K1, K5).
    LostWrite,
    /// An unacknowledged write that an earlier read returned is missing, and so is every write whose token covered it
    /// (K3, K5).
    LostReturnedValue,
    /// A value was returned after an acknowledged write had replaced it (K2).
    ReplacedValueReturned,
    /// A value was returned after a read had found it replaced, or together with its replacement (K3).
    ValueReappeared,
    /// A poll reported no change, although the item had changed since the client's last response (K4).
    MissedChange,
}

/// A response that contradicts the rest of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The rule that it breaks.
    pub rule: Rule,
    /// The index of its operation.
    pub operation: usize,
    /// The value concerned, or `None` for a tombstone.
    pub value: Option<u64>,
}

/// Returns one violation for each wrong response. A tombstone may be purged `purge_age` nanoseconds after its delete
/// started.
pub fn check(operations: &[Operation], purge_age: u64) -> Vec<Violation> {
    let checker = Checker::new(operations, purge_age);
    let violation = |(operation, checked): (usize, &Operation)| {
        let (rule, value) = match checked {
            Operation::Write { .. } => None,
            Operation::Read(view) => checker.check_read(view),
            Operation::Unchanged { span, poll, view } => checker.check_unchanged(*span, *poll, view),
        }?;
        Some(Violation { rule, operation, value })
    };
    operations.iter().enumerate().filter_map(violation).collect()
}

/// A write, and the times from which responses must show it or must no longer show it.
struct Write<'a> {
    start: u64,
    value: Option<u64>,
    token: Option<&'a View>,
    acknowledged_at: u64,
    /// When it was first acknowledged or returned.
    established_at: u64,
    /// When a write that replaced it was first acknowledged.
    replaced_at: u64,
    /// When a read first showed that it had been replaced.
    seen_replaced_at: u64,
    /// The earliest time at which its tombstone can be purged.
    purgeable_at: u64,
}

impl Write<'_> {
    /// Whether the response proves that this write had arrived, so that the response shows it unless it was replaced.
    /// A tombstone that is being purged can disappear and return.
    fn precedes(&self, view: &View) -> bool {
        self.established_at < view.span.start && view.span.end < self.purgeable_at
    }

    /// Whether a write with the token of this response certainly replaces this write.
    fn is_covered_by(&self, token: &View) -> bool {
        match self.value {
            Some(value) => token.values.contains(&value),
            None => self.precedes(token),
        }
    }

    fn may_be_shown_by(&self, view: &View) -> bool {
        match self.value {
            Some(value) => view.values.contains(&value),
            None => view.has_tombstone && self.start <= view.span.end && !self.is_replaced_before(view.span.start),
        }
    }

    fn is_replaced_before(&self, time: u64) -> bool {
        self.replaced_at.min(self.seen_replaced_at) < time
    }
}

struct Checker<'a> {
    /// The writes, sorted by start time, so that every write comes after those that it replaces.
    writes: Vec<Write<'a>>,
}

impl<'a> Checker<'a> {
    fn new(operations: &'a [Operation], purge_age: u64) -> Self {
        let mut writes = Vec::new();
        let mut reads = Vec::new();
        for operation in operations {
            match operation {
                Operation::Write { span, value, token, is_acknowledged } => writes.push(Write {
                    start: span.start,
                    value: *value,
                    token: token.as_ref(),
                    acknowledged_at: if *is_acknowledged { span.end } else { NEVER },
                    established_at: NEVER,
                    replaced_at: NEVER,
                    seen_replaced_at: NEVER,
                    purgeable_at: value.map_or(span.start.saturating_add(purge_age), |_| NEVER),
                }),
                Operation::Read(view) => reads.push(view),
                Operation::Unchanged { .. } => {}
            }
        }
        writes.sort_by_key(|write| write.start);
        let first_read = |shows: &dyn Fn(&View) -> bool| {
            let ends = reads.iter().filter(|view| shows(view)).map(|view| view.span.end);
            ends.min().unwrap_or(NEVER)
        };
        for write in &mut writes {
            let returned = first_read(&|view| write.value.is_some_and(|value| view.values.contains(&value)));
            write.established_at = write.acknowledged_at.min(returned);
            let is_missing =
                |view: &View| write.value.map_or(!view.has_tombstone, |value| !view.values.contains(&value));
            write.seen_replaced_at = first_read(&|view| write.precedes(view) && is_missing(view));
        }
        for index in 0..writes.len() {
            let (earlier, later) = writes.split_at_mut(index + 1);
            let write = &mut earlier[index];
            for successor in later {
                if successor.token.is_some_and(|token| write.is_covered_by(token)) {
                    write.replaced_at = write.replaced_at.min(successor.acknowledged_at);
                    write.seen_replaced_at = write.seen_replaced_at.min(successor.established_at);
                }
            }
        }
        Checker { writes }
    }

    fn check_read(&self, view: &View) -> Option<(Rule, Option<u64>)> {
        let shown: Vec<&Write<'_>> = self.writes.iter().filter(|write| write.may_be_shown_by(view)).collect();
        for &value in &view.values {
            let is_successor = |write: &&Write<'_>| {
                write.value.is_some() && write.token.is_some_and(|token| token.values.contains(&value))
            };
            let rule = match shown.iter().find(|write| write.value == Some(value)) {
                None => Rule::UnwrittenValue,
                Some(write) if write.start > view.span.end => Rule::UnwrittenValue,
                Some(write) if write.replaced_at < view.span.start => Rule::ReplacedValueReturned,
                Some(write) if write.seen_replaced_at < view.span.start => Rule::ValueReappeared,
                Some(_) if shown.iter().any(is_successor) => Rule::ValueReappeared,
                Some(_) => continue,
            };
            return Some((rule, Some(value)));
        }
        if view.has_tombstone && shown.iter().all(|write| write.value.is_some()) {
            return Some((Rule::UnexplainedTombstone, None));
        }
        let lost = self.missing_from(view, view.span)?;
        if lost.acknowledged_at < view.span.start {
            Some((Rule::LostWrite, lost.value))
        } else {
            Some((Rule::LostReturnedValue, lost.value))
        }
    }

    fn check_unchanged(&self, span: Span, poll: Poll, view: &View) -> Option<(Rule, Option<u64>)> {
        // Once a tombstone has been purged, a range poll can miss the delete. An item poll must still detect it.
        let is_outdated = |write: &&Write<'_>| {
            poll == Poll::Item
                && write.value.is_some()
                && write.may_be_shown_by(view)
                && write.is_replaced_before(span.start)
        };
        let missed = self.missing_from(view, span);
        let missed = missed.or_else(|| self.writes.iter().find(is_outdated))?;
        Some((Rule::MissedChange, missed.value))
    }

    /// Finds a write that was acknowledged or read before `span`, and that `view` does not account for. A view accounts
    /// for the writes that it shows, for tombstones that can be purged by the end of `span`, and for every write that
    /// one of these replaced.
    fn missing_from(&self, view: &View, span: Span) -> Option<&Write<'a>> {
        let mut replaced = BTreeSet::new();
        let mut tombstones_replaced_until = None;
        for write in self.writes.iter().rev() {
            let is_replaced = match write.value {
                Some(value) => replaced.contains(&value),
                None => tombstones_replaced_until >= Some(write.start),
            };
            if is_replaced || write.may_be_shown_by(view) || write.purgeable_at <= span.end {
                if let Some(token) = write.token {
                    replaced.extend(token.values.iter().copied());
                    let until = token.has_tombstone.then_some(token.span.end);
                    tombstones_replaced_until = tombstones_replaced_until.max(until);
                }
            } else if write.established_at < span.start {
                return Some(write);
            }
        }
        None
    }
}
