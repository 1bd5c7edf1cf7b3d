//! Limits on the CPU time of policy evaluation.
//!
//! Work is counted in steps, where one step is about one character comparison. A request that exceeds a limit is
//! denied, because the statement that was not evaluated could be a `Deny`.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use trellis_locks::{Mutex, MutexGuard};

use super::facts::{Facts, Key};
use super::identity::Identity;

/// The maximum number of steps for one action on one object. An evaluation does not yield, so this bounds how long it
/// holds a thread.
pub(super) const DECISION_MAX_STEPS: usize = 4_000_000;
/// The maximum number of steps for all decisions of a request in one bucket. DeleteObjects needs one decision for each
/// key.
pub(super) const REQUEST_MAX_STEPS: usize = 64_000_000;
/// The longest header or parameter that a policy can compare.
const VALUE_MAX_BYTES: usize = 8 << 10;
/// The fixed cost of looking up a condition key.
const LOOKUP_STEPS: usize = 32;

/// An action, the index of a statement, and the index of a condition in it.
pub(super) type ConditionId = (&'static str, usize, usize);

/// The state that the decisions of one request on one policy share.
#[derive(Debug, Default)]
pub(crate) struct Evaluation(Mutex<Progress>, Option<Box<Survey>>);

/// Makes an evaluation decide about a [set of requests](super::survey). No real request has one.
#[derive(Debug)]
pub(super) struct Survey {
    pub(super) bound: Bound,
    /// Whether the requests come from the sessions of a role, whose names and claims differ.
    pub(super) is_role: bool,
    /// The longer prefixes, or the buckets, that are not part of the set.
    pub(super) excluded: BTreeSet<String>,
    /// The `Allow` statements that are left out, so that a decision names the next one. A decision borrows the label of
    /// its statement, so the address of the label identifies it.
    pub(super) skipped: Mutex<BTreeSet<usize>>,
    /// The resources that differ between the users of a role, by the address of their statement's label.
    pub(super) personal: Mutex<BTreeMap<usize, String>>,
}

/// What it means that a survey is allowed.
#[derive(Debug, Clone, Copy)]
pub(super) enum Bound {
    /// Every request of the set is allowed.
    Lower,
    /// Some request of the set may be allowed.
    Upper,
}

impl Survey {
    pub(super) fn new(bound: Bound, is_role: bool, excluded: BTreeSet<String>) -> Survey {
        Survey { bound, is_role, excluded, skipped: Mutex::default(), personal: Mutex::default() }
    }
}

#[derive(Debug, Default)]
struct Progress {
    spent_steps: usize,
    /// The results of conditions that are the same for every object.
    results: BTreeMap<ConditionId, bool>,
}

/// Wraps the facts of a request (the values of its condition keys) for one access decision, and counts the steps that
/// the decision takes.
pub(super) struct Meter<'f> {
    facts: &'f dyn Facts,
    allowed_steps: usize,
    /// The steps that remain, or `None` once a limit was exceeded.
    remaining_steps: Cell<Option<usize>>,
    hides_existing_tags: Cell<bool>,
}

impl Evaluation {
    pub(super) fn of_survey(survey: Survey) -> Evaluation {
        Evaluation(Mutex::default(), Some(Box::new(survey)))
    }

    pub(super) fn survey(&self) -> Option<&Survey> {
        self.1.as_deref()
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.0.lock()
    }
}

impl<'f> Meter<'f> {
    pub(super) fn new(facts: &'f dyn Facts) -> Meter<'f> {
        let spent_steps = facts.evaluation().map_or(0, |evaluation| evaluation.progress().spent_steps);
        let allowed_steps = REQUEST_MAX_STEPS.saturating_sub(spent_steps).min(DECISION_MAX_STEPS);
        Meter {
            facts,
            allowed_steps,
            remaining_steps: Cell::new(Some(allowed_steps)),
            hides_existing_tags: Cell::new(false),
        }
    }

    pub(super) fn survey(&self) -> Option<&Survey> {
        self.facts.evaluation()?.survey()
    }

    /// Whether a limit was exceeded. Every result since then is meaningless.
    pub(super) fn is_exceeded(&self) -> bool {
        self.remaining_steps.get().is_none()
    }

    /// Sets whether `s3:ExistingObjectTag` is absent for the statement that is evaluated next.
    pub(super) fn hide_existing_tags(&self, hidden: bool) {
        self.hides_existing_tags.set(hidden);
    }

    /// The result of a condition that is the same for every object, evaluated once for the request.
    pub(super) fn cached(&self, id: ConditionId, evaluate: impl FnOnce() -> bool) -> bool {
        let Some(evaluation) = self.facts.evaluation().filter(|_| self.facts.caches_conditions()) else {
            return evaluate();
        };
        if let Some(result) = evaluation.progress().results.get(&id) {
            return *result;
        }
        let result = evaluate();
        if !self.is_exceeded() {
            evaluation.progress().results.insert(id, result);
        }
        result
    }
}

/// Adds the decision's steps to those of the request. After a decision that exceeded a limit, all later ones fail
/// immediately.
impl Drop for Meter<'_> {
    fn drop(&mut self) {
        if let Some(evaluation) = self.facts.evaluation() {
            let remaining = self.remaining_steps.get();
            let spent_steps = remaining.map_or(REQUEST_MAX_STEPS, |remaining| self.allowed_steps - remaining);
            let mut progress = evaluation.progress();
            progress.spent_steps = progress.spent_steps.saturating_add(spent_steps);
        }
    }
}

impl Facts for Meter<'_> {
    fn values(&self, key: &Key) -> Vec<Cow<'_, str>> {
        if self.is_exceeded() || (self.hides_existing_tags.get() && matches!(key, Key::ExistingTag(_))) {
            return Vec::new();
        }
        let values = self.facts.values(key);
        if values.iter().any(|value| value.len() > VALUE_MAX_BYTES) {
            self.remaining_steps.set(None);
        }
        if self.spend(LOOKUP_STEPS + values.iter().map(|value| value.len()).sum::<usize>()) {
            values
        } else {
            Vec::new()
        }
    }

    fn session(&self) -> Option<&Identity> {
        self.facts.session()
    }

    fn spend(&self, steps: usize) -> bool {
        let remaining = self.remaining_steps.get().and_then(|remaining| remaining.checked_sub(steps));
        self.remaining_steps.set(remaining);
        remaining.is_some()
    }
}
