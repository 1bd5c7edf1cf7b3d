//! Divides a time budget among the cases of a [sweep](super).
//!
//! The cases of one world whose scripts have the same length form a *group*. Every group gets the same amount of work,
//! so short scripts, of which there are few, are searched most deeply.
//!
//! A few cases have millions of states, so searching them one after another would spend the budget before most were
//! started. Instead, each *pass* over a group searches every unfinished case up to a limit, and the next pass raises the
//! limit. Work is counted in states rather than in time, so the order of a sweep on one thread is reproducible.

#![expect(clippy::disallowed_types, reason = "the model depends on no crate of the node")]

use std::cmp::Reverse;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::Options;
use super::configuration::Configuration;
use super::worlds::Strategy;
use crate::search::check::{Rng, Search};
use crate::search::guided::Situations;
use crate::search::trail::Trail;
use crate::worlds::rows::Clocks;

/// The limit of the first pass, which is low so that even a small budget reaches many cases.
const FIRST_LIMIT: usize = 50;
/// The limit of the second breadth-first pass. With ordered clocks, it reaches a depth of about ten steps.
const SECOND_LIMIT: usize = 64_000;
/// The factor between the limits of other passes.
const GROWTH: u32 = 4;
/// Stateright checks its limit only after a block of this many states.
const STATERIGHT_BLOCK: usize = 1_500;
/// After an unfinished breadth-first search, a case gets one random walk for this many states of its limit.
const STATES_PER_EXTRA_WALK: usize = 100;
/// A case that is searched only by random walks gets one walk for this many states of its limit.
const STATES_PER_WALK: usize = 10;
/// The work of building a world, in states.
const SETUP_WORK: usize = 20;

/// How much of a case was searched.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Coverage {
    /// The number of distinct states in the breadth-first search.
    pub(super) states: usize,
    /// The number of random walks.
    pub(super) walks: usize,
    /// Whether every reachable state was visited.
    pub(super) is_exhausted: bool,
}

/// A case and the progress of its search.
pub(super) struct Progress {
    pub(super) case: Configuration,
    pub(super) coverage: Coverage,
    last_duration: Duration,
}

/// The cases of one world that have the same number of operations.
pub(super) struct Group {
    pub(super) cases: Vec<Progress>,
    /// The limit of the current pass; `None` after the last one.
    limit: Option<usize>,
    /// The index of the next case in that pass.
    next: usize,
    /// The number of states visited, counting repeats.
    work: usize,
}

/// One search of one case.
struct Turn {
    group: usize,
    index: usize,
    case: Configuration,
    limit: usize,
}

/// A case in which the specification does not hold.
pub(super) struct Violation {
    pub(super) case: Configuration,
    pub(super) trail: Trail<Value>,
}

/// Runs the searches of a sweep, and records the first violation.
pub(super) struct Schedule<'a> {
    options: &'a Options,
    started: Instant,
    groups: Mutex<Vec<Group>>,
    /// The situations that the walks in each group have visited. Short scripts would otherwise use up the share of
    /// situations in which only longer ones can fail.
    situations: Vec<OnceLock<Situations>>,
    violation: OnceLock<Violation>,
}

impl Coverage {
    pub(super) fn is_started(self) -> bool {
        self.states + self.walks > 0
    }
}

impl Group {
    /// Shuffles the cases, so that an unfinished pass is a fair sample. Among the cases of the register, which take far
    /// longer, the cheaper ones with ordered clocks come first, and then those that mix more kinds of operation.
    fn new(cases: &[Configuration], options: &Options) -> Self {
        let mut cases = cases.to_vec();
        let mut rng = Rng(options.seed.into());
        for position in 1..cases.len() {
            cases.swap(position, rng.below(position as u64 + 1) as usize);
        }
        cases.sort_by_cached_key(|case| match case {
            Configuration::Register(case) => Some((case.clocks == Clocks::AnyOrder, Reverse(case.variety()))),
            Configuration::Combined(..) => None,
        });
        let unstarted = |case| Progress { case, coverage: Coverage::default(), last_duration: Duration::ZERO };
        Group {
            cases: cases.into_iter().map(unstarted).collect(),
            limit: Some(FIRST_LIMIT.min(options.max_states.get())),
            next: 0,
            work: 0,
        }
    }

    /// The index and the limit of the next search. A search cannot be interrupted, so it starts only if it is expected
    /// to end within the remaining time.
    fn next_search(&mut self, max_states: usize, remaining: Duration) -> Option<(usize, usize)> {
        loop {
            let limit = self.limit?;
            let index = self.next;
            self.next += 1;
            let Some(progress) = self.cases.get(index) else {
                let minimum = match self.cases[0].case.strategy() {
                    Strategy::BreadthFirst | Strategy::Both => SECOND_LIMIT,
                    Strategy::Walks => 0,
                };
                let raised = limit.saturating_mul(GROWTH as usize).max(minimum).min(max_states);
                (self.limit, self.next) = ((limit < max_states).then_some(raised), 0);
                continue;
            };
            if !progress.coverage.is_exhausted && progress.last_duration * GROWTH < remaining {
                return Some((index, limit));
            }
        }
    }
}

impl<'a> Schedule<'a> {
    /// Creates the schedule. The cases of each group must be adjacent in `cases`.
    pub(super) fn new(options: &'a Options, cases: &[Configuration]) -> Self {
        let groups = Vec::from_iter(cases.chunk_by(|first, second| first.group() == second.group()));
        Schedule {
            options,
            started: now(),
            situations: groups.iter().map(|_| OnceLock::new()).collect(),
            groups: Mutex::new(groups.iter().map(|cases| Group::new(cases, options)).collect()),
            violation: OnceLock::new(),
        }
    }

    /// Searches for about this long, and returns whether the sweep continues.
    pub(super) fn run_for(&self, interval: Duration) -> bool {
        let end = self.elapsed() + interval;
        let work = || {
            while self.elapsed() < end {
                let Some(turn) = self.next_turn() else { return false };
                self.search(turn);
            }
            true
        };
        thread::scope(|scope| {
            let workers: Vec<_> = (0..self.options.threads()).map(|_| scope.spawn(work)).collect();
            let mut results = workers.into_iter();
            results.all(|worker| worker.join().expect("a search panicked"))
        })
    }

    pub(super) fn elapsed(&self) -> Duration {
        now() - self.started
    }

    pub(super) fn groups(&self) -> MutexGuard<'_, Vec<Group>> {
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn violation(&self) -> Option<&Violation> {
        self.violation.get()
    }

    /// Continues the group that has had the least work.
    fn next_turn(&self) -> Option<Turn> {
        let remaining = Duration::from_secs(self.options.seconds).checked_sub(self.elapsed())?;
        let mut groups = self.groups();
        while self.violation().is_none() {
            let unfinished = groups.iter_mut().enumerate().filter(|(_, group)| group.limit.is_some());
            let (number, group) = unfinished.min_by_key(|(_, group)| group.work)?;
            if let Some((index, limit)) = group.next_search(self.options.max_states.get(), remaining) {
                return Some(Turn { group: number, index, case: group.cases[index].case.clone(), limit });
            }
        }
        None
    }

    fn search(&self, turn: Turn) {
        let started = now();
        let limit = turn.limit;
        let strategy = turn.case.strategy();
        let world = || turn.case.subject(self.options.without);
        let mut coverage = Coverage::default();
        let mut work = SETUP_WORK;
        let mut failure = None;
        if strategy != Strategy::Walks {
            let report = if limit < STATERIGHT_BLOCK {
                world().erased().search(Search::Plain(limit))
            } else {
                world().erased().search(Search::Nearest(limit))
            };
            (coverage.states, coverage.is_exhausted) = (report.unique, report.complete);
            (work, failure) = (work + report.met, report.failure);
        }
        if strategy != Strategy::BreadthFirst && !coverage.is_exhausted && failure.is_none() {
            let (states_per_walk, stream) = if strategy == Strategy::Walks {
                (STATES_PER_WALK, turn.index as u64)
            } else {
                (STATES_PER_EXTRA_WALK, 0)
            };
            // Walks use consecutive seeds. Those of different passes do not overlap, so no walk is repeated.
            let seed = (u64::from(self.options.seed) << 48) + (stream << 26) + limit as u64;
            let walks = limit.div_ceil(states_per_walk);
            let situations = || self.situations[turn.group].get_or_init(Situations::default);
            let report = if strategy == Strategy::Walks {
                world().walk(situations(), seed, walks)
            } else {
                world().erased().search(Search::Biased { seed, walks })
            };
            (coverage.walks, work, failure) = (walks, work + report.met, report.failure);
        }
        let mut groups = self.groups();
        groups[turn.group].work += work;
        let progress = &mut groups[turn.group].cases[turn.index];
        progress.coverage.states = progress.coverage.states.max(coverage.states);
        progress.coverage.walks += coverage.walks;
        progress.coverage.is_exhausted |= coverage.is_exhausted;
        progress.last_duration = now() - started;
        if let Some(failure) = failure {
            let case = turn.case;
            let trail = failure.counterexample;
            // If two threads find a violation, the first one is reported.
            let _ = self.violation.set(Violation { case, trail });
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the time limits how much is searched; no state depends on it")]
fn now() -> Instant {
    Instant::now()
}
