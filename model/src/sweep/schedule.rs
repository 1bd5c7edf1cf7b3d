//! Divides a time budget among the cases of a [sweep](super).
//!
//! A few cases have millions of states, so searching them one after another would spend the budget before most were
//! started. Instead, each pass searches every unfinished case up to a state limit, and the next pass raises the limit.

use std::cmp::Reverse;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use super::Options;
use super::case::Case;
use crate::search::check::Search;
use crate::worlds::rows::Clocks;
use crate::worlds::rows::search::{Trace, search};

/// The state limit of the first pass, which is low so that even a small budget reaches every case.
const FIRST_LIMIT: usize = 50;
/// The state limit of the second pass. With ordered clocks, it reaches a depth of about ten steps.
const SECOND_LIMIT: usize = 64_000;
/// The factor between the limits of later passes.
const GROWTH: u32 = 4;
/// Stateright checks its limit only after a block of this many states.
const STATERIGHT_BLOCK: usize = 1_500;
/// An unfinished case gets one random walk for this many states of its limit.
const STATES_PER_WALK: usize = 100;

/// How much of a case was searched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coverage {
    /// The sweep ended before the case was started.
    NotStarted,
    /// The states nearest to the initial ones, and random walks beyond them.
    Partial {
        /// The number of distinct states in the breadth-first search.
        states: usize,
        /// The number of random walks.
        walks: usize,
    },
    /// Every reachable state.
    Exhaustive {
        /// The number of distinct states.
        states: usize,
    },
}

/// A case and the progress of its search.
#[derive(Debug)]
pub(super) struct Progress {
    /// The configuration.
    pub(super) case: Case,
    /// How much of it was searched.
    pub(super) coverage: Coverage,
    last_duration: Duration,
}

/// A case in which the specification does not hold.
pub(super) struct Violation {
    pub(super) case: Case,
    pub(super) trace: Trace,
}

/// Runs the passes of a sweep, and records the first violation.
pub(super) struct Schedule<'a> {
    options: &'a Options,
    started: Instant,
    violation: OnceLock<Violation>,
}

impl<'a> Schedule<'a> {
    pub(super) fn new(options: &'a Options) -> Self {
        Schedule {
            options,
            started: now(),
            violation: OnceLock::new(),
        }
    }

    /// Orders the cases. Among scripts of one length, the cheaper cases with ordered clocks come first, and then those
    /// that mix more kinds of operation, because they combine more rules.
    pub(super) fn plan(mut cases: Vec<Case>) -> Vec<Progress> {
        cases.sort_by_key(|case| {
            (
                case.operations(),
                case.clocks == Clocks::AnyOrder,
                Reverse(case.variety()),
            )
        });
        let unstarted = |case| Progress {
            case,
            coverage: Coverage::NotStarted,
            last_duration: Duration::ZERO,
        };
        cases.into_iter().map(unstarted).collect()
    }

    /// The state limit of each pass.
    pub(super) fn limits(&self) -> impl Iterator<Item = usize> + use<> {
        let max = self.options.max_states.get();
        let raised = move |limit: usize| limit.saturating_mul(GROWTH as usize).max(SECOND_LIMIT).min(max);
        let next = move |&limit: &usize| (limit < max).then(|| raised(limit));
        std::iter::successors(Some(FIRST_LIMIT.min(max)), next)
    }

    /// Searches the unfinished cases up to `limit` states each, and returns whether any case was searched.
    pub(super) fn pass(&self, cases: &mut [Progress], limit: usize) -> bool {
        let queue = Mutex::new(cases.iter_mut());
        let next = || {
            let mut queue = queue.lock().unwrap_or_else(PoisonError::into_inner);
            queue.find(|progress| self.should_search(progress))
        };
        let work = || {
            std::iter::from_fn(next)
                .map(|progress| self.search(progress, limit))
                .count()
        };
        thread::scope(|scope| {
            let workers: Vec<_> = (0..self.options.threads()).map(|_| scope.spawn(work)).collect();
            let counts = workers
                .into_iter()
                .map(|worker| worker.join().expect("a search panicked"));
            counts.sum::<usize>() > 0
        })
    }

    pub(super) fn elapsed(&self) -> Duration {
        now() - self.started
    }

    pub(super) fn into_violation(self) -> Option<Violation> {
        self.violation.into_inner()
    }

    /// A search cannot be interrupted, so it starts only if it is expected to end within the budget.
    fn should_search(&self, progress: &Progress) -> bool {
        self.violation.get().is_none()
            && !matches!(progress.coverage, Coverage::Exhaustive { .. })
            && self.elapsed() + progress.last_duration * GROWTH < Duration::from_secs(self.options.seconds)
    }

    fn search(&self, progress: &mut Progress, limit: usize) {
        let (started, world) = (now(), progress.case.world(self.options.without));
        let report = match limit < STATERIGHT_BLOCK {
            true => search(&world, Search::Plain(limit)),
            false => search(&world, Search::Nearest(limit)),
        };
        let (states, mut failure) = (report.unique, report.failure);
        let mut walks = match progress.coverage {
            Coverage::Partial { walks, .. } => walks,
            Coverage::NotStarted | Coverage::Exhaustive { .. } => 0,
        };
        if !report.complete && failure.is_none() {
            // A different seed in each pass, so that no walk is repeated.
            let (seed, new_walks) = (limit as u64, limit.div_ceil(STATES_PER_WALK));
            failure = search(&world, Search::Biased { seed, walks: new_walks }).failure;
            walks += new_walks;
        }
        progress.coverage = match report.complete {
            true => Coverage::Exhaustive { states },
            false => Coverage::Partial { states, walks },
        };
        progress.last_duration = now() - started;
        if let Some(failure) = failure {
            let trace = failure.way.expect("only searches in strides return no trace");
            let case = progress.case.clone();
            // If two threads find a violation, the first one is reported.
            let _ = self.violation.set(Violation { case, trace });
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the time limits how much is searched; no state depends on it"
)]
fn now() -> Instant {
    Instant::now()
}
