//! Tracks the possible states of a value that a node persists, across records and restarts.
//!
//! Every change to the value is recorded. After a crash, the value may revert to an older state, but not to one older
//! than the last that the node recorded as durable. It may also be newer than all states in the trace, because the last
//! records may not have reached the trace file.

/// The recent states of one persisted value.
pub(super) struct History<S> {
    /// The newest durable state and all later ones, each with the log position of its change. Never empty.
    states: Vec<(u64, S)>,
    certainty: Certainty,
}

/// How exactly a [`History`] determines the current value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Certainty {
    /// The value equals the last state.
    Exact,
    /// The value equals the first state or a newer one.
    AtLeast,
}

impl<S> History<S> {
    /// Starts a history with a state that was written at this log position.
    pub(super) fn new(position: u64, state: S) -> Self {
        History { states: vec![(position, state)], certainty: Certainty::Exact }
    }

    pub(super) fn certainty(&self) -> Certainty {
        self.certainty
    }

    /// Returns the oldest state that the value can have after a crash.
    pub(super) fn first(&self) -> &S {
        &self.states.first().expect("a history is never empty").1
    }

    /// Returns the newest state, which is the current one if the certainty is exact.
    pub(super) fn last(&self) -> &S {
        &self.states.last().expect("a history is never empty").1
    }

    pub(super) fn last_mut(&mut self) -> &mut S {
        &mut self.states.last_mut().expect("a history is never empty").1
    }

    /// Returns the states with their log positions, oldest first.
    pub(super) fn states(&self) -> &[(u64, S)] {
        &self.states
    }

    /// Records a change at this log position.
    pub(super) fn push(&mut self, position: u64, state: S) {
        self.states.push((position, state));
        self.certainty = Certainty::Exact;
    }

    /// Replaces the history with a state that was observed after a crash.
    pub(super) fn reset_to(&mut self, state: S) {
        *self = History::new(0, state);
    }

    /// Discards the states that a durable state has superseded.
    pub(super) fn discard_before(&mut self, durable: u64) {
        let newest = self.states.iter().rposition(|(position, _)| *position <= durable);
        self.states.drain(..newest.unwrap_or(0));
    }

    /// Discards all but the newest `count` states, and keeps at least one.
    pub(super) fn keep_newest(&mut self, count: usize) {
        let surplus = self.states.len().saturating_sub(count.max(1));
        self.states.drain(..surplus);
    }

    /// Handles a restart after a clean shutdown.
    pub(super) fn on_clean_restart(&mut self) {
        self.keep_newest(1);
        self.states[0].0 = 0;
    }

    /// Handles a restart after a crash, at which all changes up to the position `durable` were durable. Returns whether
    /// a durable state is known; if not, the caller must discard the history.
    pub(super) fn on_crash(&mut self, durable: u64) -> bool {
        self.discard_before(durable);
        self.states.truncate(1);
        let is_durable = self.states[0].0 <= durable;
        self.states[0].0 = 0;
        self.certainty = Certainty::AtLeast;
        is_durable
    }
}
