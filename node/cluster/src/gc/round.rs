//! The parts that the rounds of both garbage collectors share: the check of the clock, and the report of their
//! progress.

use std::fmt::Display;

use crate::common::amount::Amount;
use crate::coordinator::Coordinator;
use crate::inventory::workers::{Worker, Workers};

/// One round of a worker that deletes by date.
pub(super) struct Round<'a> {
    coordinator: &'a Coordinator,
    worker: Worker,
}

impl<'a> Round<'a> {
    /// Returns `None`, and reports the worker as paused, unless this node's clock may be used for deletions.
    pub(super) async fn if_clock_is_trusted(coordinator: &'a Coordinator, worker: Worker) -> Option<Self> {
        let round = Round { coordinator, worker };
        coordinator.may_expire(worker).await.then_some(round)
    }

    /// Reports the start. `steps` is 0 if their number is unknown.
    pub(super) fn begin(&self, steps: u64) {
        self.workers().begin(&self.coordinator.env, self.worker, steps);
    }

    pub(super) fn step(&self) {
        self.workers().step(self.worker);
    }

    pub(super) fn report_error(&self, error: &impl Display) {
        self.workers().failed(&self.coordinator.env, self.worker, error);
    }

    /// Reports what the round removed, and why work remains, if it does.
    pub(super) fn finish(self, removed: Amount, blocked_by: Option<String>) {
        let (workers, env) = (self.workers(), &self.coordinator.env);
        workers.record_processed(self.worker, removed);
        match blocked_by {
            Some(reason) => workers.pause(env, self.worker, reason),
            None => workers.end(env, self.worker),
        }
    }

    fn workers(&self) -> &'a Workers {
        &self.coordinator.replica.repairs().workers
    }
}
