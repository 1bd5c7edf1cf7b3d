//! Reduces a history that is not linearizable to a few operations that contradict each other.
//!
//! First a prefix of the history is discarded: the steps that ended before some time are removed, and the key may start
//! in any state. Then the remaining steps are *relaxed* group by group: a read is removed, and a write may take effect
//! at any time after its call, or never. Both changes only permit more, so if the history still fails, the steps that
//! were not relaxed contradict each other.
//!
//! A [`Step`] is the part of an operation that concerns one key. A step that has not been relaxed is *strict*.

use std::collections::BTreeSet;

use crate::history::anomaly::{Finding, Kind};
use crate::history::key::{Effect, Guard, KeyHistory, State, Step};
use crate::history::linear::{self, Linearizability, Start};

/// The budget of steps for all relaxed histories together. Steps that have not been relaxed when it runs out are
/// reported too.
const STEPS_CHECKED_MAX: usize = 500_000;
/// The initial number of steps in the window, which ends with the failing step. It doubles until the window fails.
const WINDOW_MIN: usize = 2;

/// Steps that contradict each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// Their indices.
    pub steps: BTreeSet<usize>,
    /// Steps that ended before this time matter only in that they had ended.
    pub since: u64,
}

/// Turns the failing step into a finding that names the operations in conflict.
pub fn explain(name: &str, key: &KeyHistory, failing: usize) -> Finding {
    let conflict = shrink(&key.steps, failing).steps;
    let values: BTreeSet<u32> = conflict.iter().filter_map(|&step| mentioned_value(key.steps[step].effect)).collect();
    let writes_mentioned_value = |step: &Step| match step.effect {
        Effect::Write { to: State::Value(value), .. } => values.contains(&value),
        Effect::Write { .. } | Effect::Observed(_) | Effect::Refuted(_) => false,
    };
    let writers = key.steps.iter().enumerate().filter(|(_, step)| writes_mentioned_value(step)).map(|(index, _)| index);
    let shown: BTreeSet<usize> = conflict.iter().copied().chain(writers).collect();
    Finding {
        key: name.to_owned(),
        kind: kind(key.steps[failing].effect),
        operations: shown.into_iter().map(|step| key.steps[step].operation).collect(),
    }
}

/// Finds the steps that cannot be relaxed without making the history pass. `steps` must be sorted by their calls.
pub fn shrink(steps: &[Step], failing: usize) -> Conflict {
    let window = Window::find(steps, failing);
    let mut strict: BTreeSet<usize> = (0..steps.len()).filter(|&index| window.covers(&steps[index])).collect();
    let mut checked = 0;
    let mut group_size = strict.len().div_ceil(2).max(1);
    loop {
        for candidates in chunks(&strict, failing, group_size) {
            if checked > STEPS_CHECKED_MAX {
                return Conflict { steps: strict, since: window.since };
            }
            let remaining: BTreeSet<usize> = strict.difference(&candidates).copied().collect();
            let relaxed = window.relaxed(steps, |index| remaining.contains(&index));
            checked += relaxed.len();
            if window.fails(&relaxed) {
                strict = remaining;
            }
        }
        if group_size == 1 {
            return Conflict { steps: strict, since: window.since };
        }
        group_size = group_size.div_ceil(2);
    }
}

fn chunks(strict: &BTreeSet<usize>, failing: usize, size: usize) -> Vec<BTreeSet<usize>> {
    let others: Vec<usize> = strict.iter().copied().filter(|&step| step != failing).collect();
    others.chunks(size).map(|chunk| chunk.iter().copied().collect()).collect()
}

/// The part of a history that is examined.
struct Window {
    start: Start,
    since: u64,
    until: u64,
}

impl Window {
    /// Finds the shortest window that ends with the failing step and fails on its own, by doubling its size.
    fn find(steps: &[Step], failing: usize) -> Self {
        let until = steps[failing].end.unwrap_or(u64::MAX);
        let mut size = WINDOW_MIN;
        while let Some(first) = (failing + 1).checked_sub(size) {
            let window = Window { start: Start::Anything, since: steps[first].call, until };
            if window.fails(&window.relaxed(steps, |_| true)) {
                return window;
            }
            size *= 2;
        }
        Window { start: Start::Absent, since: 0, until }
    }

    /// Whether a step is entirely inside the window. A step that started earlier may already have taken effect.
    fn covers(&self, step: &Step) -> bool {
        step.call >= self.since && step.end.is_some_and(|end| end <= self.until)
    }

    /// The steps that overlap the window, all relaxed except for those that `is_strict` selects.
    fn relaxed(&self, steps: &[Step], is_strict: impl Fn(usize) -> bool) -> Vec<Step> {
        let overlaps = |step: &Step| step.call <= self.until && step.end.is_none_or(|end| end >= self.since);
        let inside = steps.iter().enumerate().filter(|(_, step)| overlaps(step));
        inside.filter_map(|(index, step)| relax(step, is_strict(index) && self.covers(step))).collect()
    }

    fn fails(&self, steps: &[Step]) -> bool {
        matches!(linear::check_from(self.start, steps), Linearizability::Violated { .. })
    }
}

fn relax(step: &Step, is_strict: bool) -> Option<Step> {
    match step.effect {
        _ if is_strict => Some(*step),
        Effect::Write { .. } => Some(Step { end: None, ..*step }),
        Effect::Observed(_) | Effect::Refuted(_) => None,
    }
}

fn mentioned_value(effect: Effect) -> Option<u32> {
    match effect {
        Effect::Observed(State::Value(value)) => Some(value),
        Effect::Write { guard, .. } | Effect::Refuted(guard) => guard.value(),
        Effect::Observed(State::Absent | State::Unmentioned) => None,
    }
}

fn kind(effect: Effect) -> Kind {
    match effect {
        Effect::Write { guard: Guard::Always, .. } | Effect::Observed(_) => Kind::NotLinearizable,
        Effect::Write { .. } => Kind::ImpossibleSuccess,
        Effect::Refuted(_) => Kind::ImpossibleRefusal,
    }
}
