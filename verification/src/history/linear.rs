//! The exact checker, which decides whether the steps of one key satisfy the specification.
//!
//! It makes one pass through the history, and tracks every *configuration* that the key may be in: its state, and which
//! pending steps have taken effect. Effects are placed as late as possible, just before a step ends (Lowe, "Testing for
//! linearizability", 2017), which leaves few configurations. These reductions keep their number small:
//!
//! - A read-only step is satisfied by the first state that matches it, because reading changes nothing.
//! - An unconditional write satisfies every other pending one, which can have taken effect unseen just before it. Such
//!   a write can still be *used*, that is, given a visible effect. It then had no earlier one.
//! - Of several unconditional writes of one state, the first to end is used first. Those with unknown outcomes are
//!   used last, and are only counted.
//! - All values that no later step mentions are equivalent ([`State::Unmentioned`]), so the writes with unknown
//!   outcomes in a long run collapse into one count.
//! - A configuration is redundant if it differs from another only in having more unsatisfied steps, or in having used
//!   more writes.
//!
//! If each value is written once, the running time is close to linear in the length of the history. Otherwise the
//! search may reach a limit, which the verdict reports. The checker is tested against [`crate::history::brute`].

mod frontier;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use crate::history::key::{Effect, Guard, State, Step};
use frontier::{Configuration, Frontier};

/// The most configurations that the search explores for one step before it gives up.
pub const CONFIGURATIONS_MAX: usize = 50_000;
/// The minimum number of pending conditional writes, or of configurations, that triggers a sweep, which drops the
/// writes that can never succeed.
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
    let calls = steps.iter().enumerate().map(|(index, step)| (step.call, Event::Call, index));
    let ends = steps.iter().enumerate().filter_map(|(index, step)| Some((step.end?, Event::End, index)));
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

struct Search<'a> {
    steps: &'a [Step],
    now: u64,
    frontier: Frontier,
    /// The last time at which a read or a condition mentions each value.
    mentioned_until: BTreeMap<u32, u64>,
    /// When the last write of each value starts.
    written_until: BTreeMap<u32, u64>,
    /// Pending unconditional writes with a known end, sorted by that end.
    unconditional: BTreeSet<(u64, usize)>,
    /// How many unconditional writes with unknown outcomes have started, by the state that they write.
    unknown: BTreeMap<State, usize>,
    /// Pending conditional writes, sorted by guard so that a range query finds those that a state enables.
    conditional: BTreeSet<(Guard, usize)>,
    /// The number of pending conditional writes that triggers the next sweep.
    sweep_at: usize,
}

impl<'a> Search<'a> {
    fn new(start: Start, steps: &'a [Step]) -> Self {
        let mut mentioned_until = BTreeMap::new();
        let mut written_until = BTreeMap::new();
        for step in steps {
            if let Some(value) = mentioned_value(step.effect) {
                raise_to(&mut mentioned_until, value, step.end.unwrap_or(u64::MAX));
            }
            if let Effect::Write { to: State::Value(value), .. } = step.effect {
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
            unknown: BTreeMap::new(),
            conditional: BTreeSet::new(),
            sweep_at: SWEEP_MIN,
        }
    }

    fn on_call(&mut self, step: usize) {
        let Step { effect, end, .. } = self.steps[step];
        match (effect, end) {
            (Effect::Observed(_) | Effect::Refuted(_), _) => self.mark_unsatisfied(step),
            (Effect::Write { guard: Guard::Always, .. }, Some(end)) => {
                self.unconditional.insert((end, step));
                self.mark_unsatisfied(step);
            }
            (Effect::Write { guard: Guard::Always, to }, None) => {
                *self.unknown.entry(to).or_default() += 1;
            }
            (Effect::Write { guard, .. }, _) => {
                self.conditional.insert((guard, step));
            }
        }
    }

    /// Marks the step as unsatisfied in every configuration whose state does not already satisfy it.
    fn mark_unsatisfied(&mut self, step: usize) {
        let effect = self.steps[step].effect;
        for configuration in self.frontier.iter_mut() {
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
        // The search is breadth-first, so a configuration is found before the longer paths that it covers.
        let mut queue: VecDeque<Configuration> = VecDeque::new();
        for start in std::mem::take(&mut self.frontier).into_configurations() {
            if self.is_satisfied(step, &start) {
                reached.insert(start.clone().without(step));
            }
            seen.insert(start.clone());
            queue.push_back(start);
        }
        while let Some(from) = queue.pop_front() {
            if self.is_placed(step, &from) {
                continue;
            }
            for next in self.moves(step, &from) {
                if self.is_placed(step, &next) {
                    reached.insert(next.without(step));
                } else if seen.insert(next.clone()) {
                    queue.push_back(next);
                }
            }
            if seen.inserted() > CONFIGURATIONS_MAX {
                return Reachable::TooMany;
            }
        }
        self.unconditional.remove(&(self.now, step));
        if let Effect::Write { guard, .. } = self.steps[step].effect {
            self.conditional.remove(&(guard, step));
        }
        self.frontier = reached;
        match self.frontier.inserted() {
            0 => Reachable::None,
            _ => Reachable::Some,
        }
    }

    /// Whether the step may end without a further effect.
    fn is_satisfied(&self, step: usize, configuration: &Configuration) -> bool {
        match self.steps[step].effect {
            Effect::Observed(_) | Effect::Refuted(_) | Effect::Write { guard: Guard::Always, .. } => {
                !configuration.unsatisfied.contains(&step)
            }
            Effect::Write { .. } => configuration.done.contains(&step),
        }
    }

    /// Whether the step has had its effect, so that all further effects can be deferred. An unconditional write that is
    /// only satisfied can still have a visible one.
    fn is_placed(&self, step: usize, configuration: &Configuration) -> bool {
        match self.steps[step].effect {
            Effect::Write { guard: Guard::Always, .. } => configuration.used.contains(&step),
            Effect::Write { .. } | Effect::Observed(_) | Effect::Refuted(_) => self.is_satisfied(step, configuration),
        }
    }

    /// The configurations that one more effect leads to, before the step `ending` ends.
    fn moves(&self, ending: usize, from: &Configuration) -> Vec<Configuration> {
        let mut moves = self.unconditional_moves(ending, from);
        let mut tried = BTreeSet::new();
        for (guard, step) in self.enabled_writes(from.state, from) {
            let to = self.target(step);
            let is_optional = self.steps[step].end.is_none();
            if is_optional && !tried.insert((guard, to)) {
                continue;
            }
            let mut next = from.clone();
            if is_optional {
                next.used.insert(step)
            } else {
                next.done.insert(step)
            };
            self.enter_state(&mut next, to);
            moves.push(next);
        }
        moves
    }

    /// The pending conditional writes whose guards hold in `state`, and that have not had their effect.
    fn enabled_writes(&self, state: State, configuration: &Configuration) -> impl Iterator<Item = (Guard, usize)> {
        let ranges = guard_ranges(state).into_iter();
        let candidates = ranges.flat_map(|range| self.conditional.range(range)).copied();
        candidates.filter(move |&(guard, step)| guard.holds(state) && configuration.can_use(step))
    }

    /// The configurations after one unconditional write, for each state that can be written.
    fn unconditional_moves(&self, ending: usize, from: &Configuration) -> Vec<Configuration> {
        let known = self.unconditional.iter().filter(|(_, step)| from.can_use(*step));
        let known = known.map(|&(_, step)| (self.target(step), Some(step)));
        let unknown = self.unknown_states(from).map(|state| (state, None));
        let mut tried = BTreeSet::new();
        let mut moves = Vec::new();
        for (state, step) in known.chain(unknown) {
            if !tried.insert(state) || (step != Some(ending) && !self.is_awaited(state, from)) {
                continue;
            }
            let mut next = from.clone();
            match step {
                Some(step) => _ = next.used.insert(step),
                None => *next.used_unknown.entry(state).or_default() += 1,
            }
            for (_, overwritten) in &self.unconditional {
                next.unsatisfied.remove(overwritten);
            }
            self.enter_state(&mut next, state);
            moves.push(next);
        }
        moves
    }

    /// The states that a configuration can still reach by an unconditional write with an unknown outcome.
    fn unknown_states(&self, configuration: &Configuration) -> impl Iterator<Item = State> {
        let unused = self.unknown.iter();
        let unused = unused.filter(|(state, count)| configuration.used_unknown_count(**state) < **count);
        unused.map(|(state, _)| *state)
    }

    /// Whether a pending step can observe `state`. Otherwise a write of it can be deferred, because only another
    /// unconditional write can follow it.
    fn is_awaited(&self, state: State, configuration: &Configuration) -> bool {
        let mut unsatisfied = configuration.unsatisfied.iter();
        unsatisfied.any(|&step| self.steps[step].effect.is_satisfied_by(state))
            || self.enabled_writes(state, configuration).next().is_some()
    }

    fn enter_state(&self, configuration: &mut Configuration, state: State) {
        configuration.state = state;
        configuration.unsatisfied.retain(|&step| !self.steps[step].effect.is_satisfied_by(state));
    }

    /// The state after a write.
    fn target(&self, step: usize) -> State {
        match self.steps[step].effect {
            Effect::Write { to, .. } => self.canonical(to),
            Effect::Observed(_) | Effect::Refuted(_) => unreachable!("only writes are pending for their effect"),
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

    /// Adds up the counts of equivalent states.
    fn canonical_counts(&self, counts: &BTreeMap<State, usize>) -> BTreeMap<State, usize> {
        let mut sums = BTreeMap::new();
        for (&state, count) in counts {
            *sums.entry(self.canonical(state)).or_default() += count;
        }
        sums
    }

    /// Discards distinctions that can no longer affect the verdict.
    fn simplify(&mut self) {
        if self.conditional.len() >= self.sweep_at || self.frontier.inserted() >= SWEEP_MIN {
            self.sweep();
            self.sweep_at = SWEEP_MIN.max(2 * self.conditional.len());
        }
        self.unknown = self.canonical_counts(&self.unknown);
        let mut frontier = Frontier::default();
        for mut configuration in std::mem::take(&mut self.frontier).into_configurations() {
            configuration.state = self.canonical(configuration.state);
            configuration.used_unknown = self.canonical_counts(&configuration.used_unknown);
            frontier.insert(configuration);
        }
        self.frontier = frontier;
    }

    /// Drops the conditional writes with unknown outcomes whose expected value can never be stored again.
    fn sweep(&mut self) {
        for (guard, step) in self.impossible_writes() {
            self.conditional.remove(&(guard, step));
            for configuration in self.frontier.iter_mut() {
                configuration.used.remove(&step);
            }
        }
    }

    fn impossible_writes(&self) -> Vec<(Guard, usize)> {
        let mut possible = BTreeSet::new();
        for configuration in self.frontier.iter() {
            possible.insert(configuration.state);
            possible.extend(self.unknown_states(configuration));
        }
        let pending = self.unconditional.iter().map(|(_, step)| *step);
        let pending = pending.chain(self.conditional.iter().map(|(_, step)| *step));
        let usable = pending.filter(|&step| self.frontier.iter().any(|configuration| configuration.can_use(step)));
        possible.extend(usable.map(|step| self.target(step)));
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
            vec![range(Guard::Present, Guard::Present), range(Guard::Is(value), Guard::Is(value)), is_not]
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
