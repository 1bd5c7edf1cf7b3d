//! The exact checker, which decides whether the steps of one key satisfy the specification.
//!
//! It makes one pass through the history, and tracks every *configuration* that the key may be in: its state, and which
//! pending steps have taken effect. Effects are placed as late as possible, just before a step ends (Lowe, "Testing for
//! linearizability", 2017), which leaves few configurations. Four reductions keep their number small when outcomes are
//! unknown and writes may repeat:
//!
//! - A read-only step is satisfied by the first state that matches it, because reading changes nothing.
//! - An unconditional write can be preceded, in the same instant, by every other pending unconditional write. One such
//!   transition therefore shows all their values to every reader, and satisfies all of them.
//! - All values that no later step mentions are equivalent ([`State::Unmentioned`]), so the writes with unknown
//!   outcomes in a long run collapse into one.
//! - A configuration is redundant if it differs from another only in having more unsatisfied reads, or in having used
//!   more optional writes.
//!
//! If each value is written once, the running time is close to linear in the length of the history. Otherwise the
//! search may reach a limit, which the verdict reports. The checker is tested against [`crate::history::brute`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use crate::history::key::{Effect, Guard, State, Step};

/// The most configurations that the search explores for one step before it gives up.
pub const CONFIGURATIONS_MAX: usize = 50_000;
/// The minimum number of pending conditional writes that triggers a sweep, which drops those that can never succeed.
const SWEEP_MIN: usize = 16;

/// The verdict for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Linearizability {
    /// An order of effects explains every response.
    Linearizable,
    /// No order of effects explains the responses.
    Violated {
        /// The index of the first step whose response cannot be explained.
        step: usize,
    },
    /// The search reached [`CONFIGURATIONS_MAX`].
    Undecided,
}

/// The state of a key before its first step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// There is no object.
    Absent,
    /// The state is unknown.
    Anything,
}

/// Checks the steps of a key that starts without an object.
pub fn check(steps: &[Step]) -> Linearizability {
    check_from(Start::Absent, steps)
}

/// Checks the steps of a key with the given initial state.
pub fn check_from(start: Start, steps: &[Step]) -> Linearizability {
    let mut search = Search::new(start, steps);
    for (time, event, step) in events(steps) {
        search.now = time;
        match event {
            Event::Call => search.on_call(step),
            Event::End => match search.on_end(step) {
                Reachable::Some => {}
                Reachable::None => return Linearizability::Violated { step },
                Reachable::TooMany => return Linearizability::Undecided,
            },
        }
    }
    Linearizability::Linearizable
}

/// The start or the end of a step. At equal times calls come first, so that steps whose intervals touch overlap.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Call,
    End,
}

fn events(steps: &[Step]) -> Vec<(u64, Event, usize)> {
    let calls = steps
        .iter()
        .enumerate()
        .map(|(index, step)| (step.call, Event::Call, index));
    let ends = steps
        .iter()
        .enumerate()
        .filter_map(|(index, step)| Some((step.end?, Event::End, index)));
    let mut events: Vec<_> = calls.chain(ends).collect();
    events.sort_unstable();
    events
}

/// How many configurations remain possible after a step has ended.
enum Reachable {
    Some,
    None,
    TooMany,
}

/// A possible state of the key and of the pending steps.
#[derive(Clone, Debug)]
struct Configuration {
    state: State,
    /// Conditional writes with a known end that have had their effect.
    done: BTreeSet<usize>,
    /// Optional conditional writes, whose outcome is unknown, that have had their effect.
    done_optional: BTreeSet<usize>,
    /// Pending reads and unconditional writes that have not been satisfied.
    unsatisfied: BTreeSet<usize>,
}

impl Configuration {
    fn new(state: State) -> Self {
        Configuration {
            state,
            done: BTreeSet::new(),
            done_optional: BTreeSet::new(),
            unsatisfied: BTreeSet::new(),
        }
    }

    /// Whether `self` can explain every future response that `other` can, which makes `other` redundant.
    fn covers(&self, other: &Configuration) -> bool {
        self.state == other.state
            && self.done == other.done
            && self.done_optional.is_subset(&other.done_optional)
            && self.unsatisfied.is_subset(&other.unsatisfied)
    }
}

/// Configurations none of which covers another.
#[derive(Default)]
struct Frontier {
    groups: BTreeMap<(State, BTreeSet<usize>), Vec<Configuration>>,
    inserted: usize,
}

impl Frontier {
    /// Adds a configuration unless an existing one covers it. Returns whether it was added.
    fn insert(&mut self, new: Configuration) -> bool {
        let group = self.groups.entry((new.state, new.done.clone())).or_default();
        if group.iter().any(|old| old.covers(&new)) {
            return false;
        }
        group.retain(|old| !new.covers(old));
        group.push(new);
        self.inserted += 1;
        true
    }

    fn iter(&self) -> impl Iterator<Item = &Configuration> {
        self.groups.values().flatten()
    }

    fn into_configurations(self) -> impl Iterator<Item = Configuration> {
        self.groups.into_values().flatten()
    }
}

struct Search<'a> {
    steps: &'a [Step],
    now: u64,
    frontier: Frontier,
    /// The last time at which a read or a condition mentions each value.
    mentioned_until: BTreeMap<u32, u64>,
    /// When the last write of each value starts.
    written_until: BTreeMap<u32, u64>,
    /// Pending unconditional writes with a known end.
    unconditional: BTreeSet<usize>,
    /// The states that unconditional writes with unknown outcomes may write at any time from now on.
    repeatable_states: BTreeSet<State>,
    /// Pending conditional writes, sorted by guard so that a range query finds those that a state enables.
    conditional: BTreeSet<(Guard, usize)>,
    /// The number of pending conditional writes that triggers the next sweep.
    sweep_at: usize,
}

impl<'a> Search<'a> {
    fn new(start: Start, steps: &'a [Step]) -> Self {
        let (mut mentioned_until, mut written_until) = (BTreeMap::new(), BTreeMap::new());
        for step in steps {
            if let Some(value) = mentioned_value(step.effect) {
                raise_to(&mut mentioned_until, value, step.end.unwrap_or(u64::MAX));
            }
            if let Effect::Write {
                to: State::Value(value),
                ..
            } = step.effect
            {
                raise_to(&mut written_until, value, step.call);
            }
        }
        let mut states = vec![State::Absent];
        if start == Start::Anything {
            states.push(State::Unmentioned);
            states.extend(mentioned_until.keys().copied().map(State::Value));
        }
        let mut frontier = Frontier::default();
        for state in states {
            frontier.insert(Configuration::new(state));
        }
        Search {
            steps,
            now: 0,
            frontier,
            mentioned_until,
            written_until,
            unconditional: BTreeSet::new(),
            repeatable_states: BTreeSet::new(),
            conditional: BTreeSet::new(),
            sweep_at: SWEEP_MIN,
        }
    }

    fn on_call(&mut self, step: usize) {
        let Step { effect, end, .. } = self.steps[step];
        match (effect, end) {
            (Effect::Observed(_) | Effect::Refuted(_), _) => self.mark_unsatisfied(step),
            (
                Effect::Write {
                    guard: Guard::Always, ..
                },
                Some(_),
            ) => {
                self.unconditional.insert(step);
                self.mark_unsatisfied(step);
            }
            (
                Effect::Write {
                    guard: Guard::Always,
                    to,
                },
                None,
            ) => {
                self.repeatable_states.insert(to);
            }
            (Effect::Write { guard, .. }, _) => {
                self.conditional.insert((guard, step));
            }
        }
    }

    /// Marks the step as unsatisfied in every configuration whose state does not already satisfy it.
    fn mark_unsatisfied(&mut self, step: usize) {
        let effect = self.steps[step].effect;
        for configuration in self.frontier.groups.values_mut().flatten() {
            if !effect.is_satisfied_by(configuration.state) {
                configuration.unsatisfied.insert(step);
            }
        }
    }

    /// Handles the end of a step, which must have taken effect by now.
    fn on_end(&mut self, step: usize) -> Reachable {
        self.simplify();
        let mut reached = Frontier::default();
        let mut seen = Frontier::default();
        let mut stack: Vec<Configuration> = Vec::new();
        for start in std::mem::take(&mut self.frontier).into_configurations() {
            if self.is_satisfied(step, &start) {
                reached.insert(self.retire_step(step, start.clone()));
            }
            seen.insert(start.clone());
            stack.push(start);
        }
        while let Some(from) = stack.pop() {
            if !self.should_continue(step, &from) {
                continue;
            }
            for next in self.moves(&from) {
                if self.is_last_effect(step, &next) {
                    reached.insert(self.retire_step(step, next.clone()));
                }
                if seen.insert(next.clone()) {
                    stack.push(next);
                }
            }
            if seen.inserted > CONFIGURATIONS_MAX {
                return Reachable::TooMany;
            }
        }
        self.unconditional.remove(&step);
        if let Effect::Write { guard, .. } = self.steps[step].effect {
            self.conditional.remove(&(guard, step));
        }
        self.frontier = reached;
        if self.frontier.groups.is_empty() {
            Reachable::None
        } else {
            Reachable::Some
        }
    }

    fn is_satisfied(&self, step: usize, configuration: &Configuration) -> bool {
        match self.steps[step].effect {
            Effect::Observed(_)
            | Effect::Refuted(_)
            | Effect::Write {
                guard: Guard::Always, ..
            } => !configuration.unsatisfied.contains(&step),
            Effect::Write { .. } => configuration.done.contains(&step),
        }
    }

    /// Whether to explore further from a configuration. An unconditional write may take effect again at its end, so
    /// everything is explored for it. Any other step has one effect, and later effects can be deferred.
    fn should_continue(&self, step: usize, configuration: &Configuration) -> bool {
        self.unconditional.contains(&step) || !self.is_satisfied(step, configuration)
    }

    /// Whether a configuration may be the one right after the step's last effect.
    fn is_last_effect(&self, step: usize, configuration: &Configuration) -> bool {
        let has_written_state = match self.steps[step].effect {
            Effect::Write {
                to,
                guard: Guard::Always,
            } => configuration.state == self.canonical(to),
            Effect::Write { .. } | Effect::Observed(_) | Effect::Refuted(_) => true,
        };
        has_written_state && self.is_satisfied(step, configuration)
    }

    fn retire_step(&self, step: usize, mut configuration: Configuration) -> Configuration {
        configuration.done.remove(&step);
        configuration
    }

    /// The configurations that one more effect leads to.
    fn moves(&self, from: &Configuration) -> Vec<Configuration> {
        let mut moves = self.unconditional_moves(from);
        let mut tried = BTreeSet::new();
        for &(guard, step) in guard_ranges(from.state)
            .into_iter()
            .flat_map(|range| self.conditional.range(range))
        {
            let Effect::Write { to, .. } = self.steps[step].effect else {
                continue;
            };
            let (to, is_optional) = (self.canonical(to), self.steps[step].end.is_none());
            if from.done.contains(&step) || from.done_optional.contains(&step) || !guard.holds(from.state) {
                continue;
            }
            if is_optional && !tried.insert((guard, to)) {
                continue;
            }
            let mut next = from.clone();
            if is_optional {
                next.done_optional.insert(step)
            } else {
                next.done.insert(step)
            };
            self.enter_state(&mut next, to);
            moves.push(next);
        }
        moves
    }

    /// The configurations after one unconditional write, preceded in the same instant by all the others.
    fn unconditional_moves(&self, from: &Configuration) -> Vec<Configuration> {
        let mut targets: BTreeSet<State> = self.repeatable_states.clone();
        targets.extend(self.unconditional.iter().filter_map(|&step| self.target(step)));
        if targets.is_empty() {
            return Vec::new();
        }
        let mut after_all = from.clone();
        after_all.unsatisfied.retain(|step| !self.unconditional.contains(step));
        for &target in &targets {
            self.enter_state(&mut after_all, target);
        }
        targets
            .into_iter()
            .map(|state| Configuration {
                state,
                ..after_all.clone()
            })
            .collect()
    }

    fn enter_state(&self, configuration: &mut Configuration, state: State) {
        configuration.state = state;
        configuration
            .unsatisfied
            .retain(|&step| !self.steps[step].effect.is_satisfied_by(state));
    }

    fn target(&self, step: usize) -> Option<State> {
        match self.steps[step].effect {
            Effect::Write { to, .. } => Some(self.canonical(to)),
            Effect::Observed(_) | Effect::Refuted(_) => None,
        }
    }

    fn canonical(&self, state: State) -> State {
        match state {
            State::Value(value) if self.mentioned_until.get(&value).is_none_or(|&until| until < self.now) => {
                State::Unmentioned
            }
            State::Absent | State::Value(_) | State::Unmentioned => state,
        }
    }

    /// Discards distinctions that can no longer affect the verdict.
    fn simplify(&mut self) {
        self.repeatable_states = self
            .repeatable_states
            .iter()
            .map(|&state| self.canonical(state))
            .collect();
        if self.conditional.len() >= self.sweep_at {
            self.sweep();
            self.sweep_at = SWEEP_MIN.max(2 * self.conditional.len());
        }
        let mut frontier = Frontier::default();
        for configuration in std::mem::take(&mut self.frontier).into_configurations() {
            let state = self.canonical(configuration.state);
            frontier.insert(Configuration { state, ..configuration });
        }
        self.frontier = frontier;
    }

    /// Drops the conditional writes with unknown outcomes whose expected value can never be stored again.
    fn sweep(&mut self) {
        for (guard, step) in self.impossible_writes() {
            self.conditional.remove(&(guard, step));
            self.frontier.groups.values_mut().flatten().for_each(|configuration| {
                configuration.done_optional.remove(&step);
            });
        }
    }

    fn impossible_writes(&self) -> Vec<(Guard, usize)> {
        let mut possible: BTreeSet<State> = self.frontier.iter().map(|configuration| configuration.state).collect();
        possible.extend(self.repeatable_states.iter().copied());
        let pending = self
            .unconditional
            .iter()
            .chain(self.conditional.iter().map(|(_, step)| step));
        possible.extend(pending.filter_map(|&step| self.target(step)));
        let is_impossible = |&(guard, step): &(Guard, usize)| match guard {
            Guard::Is(value) => {
                let is_written_later = self.written_until.get(&value).is_some_and(|&until| until >= self.now);
                let is_optional = self.steps[step].end.is_none();
                is_optional && !possible.contains(&State::Value(value)) && !is_written_later
            }
            Guard::Always | Guard::Absent | Guard::Present | Guard::IsNot(_) => false,
        };
        self.conditional.iter().copied().filter(is_impossible).collect()
    }
}

/// The ranges of pending conditional writes whose guards may hold in a state.
fn guard_ranges(state: State) -> Vec<RangeInclusive<(Guard, usize)>> {
    let range = |first, last| (first, 0)..=(last, usize::MAX);
    let is_not = range(Guard::IsNot(0), Guard::IsNot(u32::MAX));
    match state {
        State::Absent => vec![range(Guard::Absent, Guard::Absent), is_not],
        State::Unmentioned => vec![range(Guard::Present, Guard::Present), is_not],
        State::Value(value) => {
            vec![
                range(Guard::Present, Guard::Present),
                range(Guard::Is(value), Guard::Is(value)),
                is_not,
            ]
        }
    }
}

/// The value a step depends on.
fn mentioned_value(effect: Effect) -> Option<u32> {
    match effect {
        Effect::Observed(State::Value(value)) => Some(value),
        Effect::Observed(State::Absent | State::Unmentioned) => None,
        Effect::Refuted(guard) | Effect::Write { guard, .. } => guard.value(),
    }
}

fn raise_to(times: &mut BTreeMap<u32, u64>, value: u32, time: u64) {
    let entry = times.entry(value).or_insert(time);
    *entry = (*entry).max(time);
}

#[cfg(test)]
mod tests;
