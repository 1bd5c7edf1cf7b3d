//! Starts the rounds of a background job: by a timer, by a change, or after a backoff. Its progress and its errors go to
//! [`Coordinator::progress`].

use std::time::Duration;

use trellis_env::boxed;
use trellis_spec::date::Trust;

use crate::changes::Changes;
use crate::common::job::Job;
use crate::coordinator::Coordinator;
use crate::inventory::retries::{Attempt, Backoff, Cause};
use crate::peers::trust::as_us;
use crate::permit::{Clock, Node, is_reconciled};

/// The interval at which a paused job checks the trust in the clock.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a job that follows the calendar reads the wall clock.
const CALENDAR_INTERVAL: Duration = Duration::from_secs(30);

/// The schedule of one loop of a job. Each method that waits returns when the next round is due.
pub struct Runner<'a> {
    coordinator: &'a Coordinator,
    /// The job whose conditions for removing data hold back the rounds.
    paused_like: Option<Job>,
    changes: Option<Changes>,
    /// The number of calls of [`Self::retry`] since the last change or success.
    retries: u32,
    attempt: Option<Attempt>,
    backoff: Option<Backoff>,
}

impl<'a> Runner<'a> {
    pub fn new(coordinator: &'a Coordinator) -> Self {
        Runner { coordinator, paused_like: None, changes: None, retries: 0, attempt: None, backoff: None }
    }

    /// A runner that starts no round while `job` may not remove data, and lists the job as paused meanwhile.
    pub fn removing(coordinator: &'a Coordinator, job: Job) -> Self {
        let paused_like = Some(job);
        Runner { paused_like, ..Runner::new(coordinator) }
    }

    /// Makes a change end every wait.
    #[must_use]
    pub fn woken_by(mut self, changes: Changes) -> Self {
        self.changes = Some(changes);
        self
    }

    /// Waits for `delay`. `Duration::MAX` waits only for a change.
    pub async fn after(&mut self, delay: Duration) {
        self.retries = 0;
        self.sleep(delay).await;
        self.start().await;
    }

    /// Waits until `remaining` is zero. It maps the time since the call to the delay before it is evaluated again.
    pub async fn when(&mut self, remaining: impl Fn(Duration) -> Duration) {
        let clock = &self.coordinator.env.clock;
        let started = clock.monotonic();
        loop {
            let delay = remaining(clock.monotonic().saturating_sub(started));
            if delay.is_zero() || self.sleep(delay).await {
                return self.start().await;
            }
        }
    }

    /// Waits until either clock has advanced by `delay`. The monotonic clock stops while the machine is suspended.
    pub async fn by_calendar(&mut self, delay: Duration) {
        let clock = &self.coordinator.env.clock;
        let end_us = clock.wall_us().saturating_add(as_us(delay));
        let remaining = |waited| {
            if clock.wall_us() < end_us { delay.saturating_sub(waited).min(CALENDAR_INTERVAL) } else { Duration::ZERO }
        };
        self.when(remaining).await;
    }

    /// Waits after a failed round, for a delay that doubles from `shortest` to `longest`.
    pub async fn retry(&mut self, shortest: Duration, longest: Duration) {
        let delay = shortest.saturating_mul(2_u32.saturating_pow(self.retries)).min(longest);
        let has_changed = self.sleep(delay).await;
        self.retries = if has_changed { 0 } else { self.retries.saturating_add(1) };
        self.start().await;
    }

    /// Starts an attempt at work that can fail for a lasting cause, unless the rule for
    /// [retries](crate::inventory::retries) defers it.
    pub fn try_attempt(&mut self) -> bool {
        let attempt = self.attempt.insert(self.coordinator.attempt());
        self.backoff.as_ref().is_none_or(|backoff| backoff.allows(attempt))
    }

    /// Records the result of that attempt. A success, or a change that the rule cannot observe, ends the backoff.
    pub fn record(&mut self, has_failed: bool) {
        let now = self.coordinator.env.clock.monotonic();
        let failed = self.attempt.take().filter(|_| has_failed);
        self.backoff = failed.map(|attempt| attempt.failed(self.backoff.as_ref(), Cause::Unknown, now));
    }

    pub fn has_failed(&self) -> bool {
        self.backoff.is_some()
    }

    /// Returns whether a change has ended the sleep.
    async fn sleep(&mut self, delay: Duration) -> bool {
        let env = &self.coordinator.env;
        match &mut self.changes {
            Some(changes) if delay == Duration::MAX => changes.changed().await,
            Some(changes) => return env.timeout(delay, changes.changed()).await.is_ok(),
            None => env.clock.sleep(delay).await,
        }
        self.changes.is_some()
    }

    /// Starts a round without a delay.
    pub async fn start(&mut self) {
        if let Some(job) = self.paused_like {
            pause_until_reconciled(self.coordinator, job).await;
            pause_for_clock(self.coordinator, job, Clock::of(job)).await;
        }
        // The round reads the current state, so only a later change needs another one.
        self.changes.iter_mut().for_each(Changes::mark_unchanged);
    }
}

pub(crate) async fn pause_until_reconciled(coordinator: &Coordinator, job: Job) {
    if !is_reconciled(coordinator) {
        let reason = "buckets are being reconciled after a forced layout; `trellis status` shows the progress";
        coordinator.progress(job).set_paused(Some(reason.to_owned()));
        coordinator.until_reconciled().await;
        coordinator.progress(job).set_paused(None);
    }
}

pub(crate) async fn pause_for_clock(coordinator: &Coordinator, job: Job, clock: Clock) {
    let mut was_paused = false;
    while !check_clock(coordinator, job, clock).await {
        was_paused = true;
        coordinator.env.clock.sleep(PAUSE_POLL_INTERVAL).await;
    }
    if was_paused {
        coordinator.progress(job).set_paused(None);
    }
}

/// Whether the trust in this node's clock suffices. If not, the job is listed as paused.
#[boxed]
pub(super) async fn check_clock(coordinator: &Coordinator, job: Job, clock: Clock) -> bool {
    let mut trust = coordinator.trust();
    if trust == Trust::Unknown && !clock.allows(trust) {
        trust = coordinator.await_trust().await;
    }
    let reason = match trust {
        _ if clock.allows(trust) => return true,
        Trust::Confirmed | Trust::Retained | Trust::Unknown => {
            "too few nodes are reachable to confirm this node's clock"
        }
        Trust::Disputed | Trust::Outvoted(_) => "this node's clock is out of sync with its peers",
        Trust::Jumped { .. } | Trust::StartedBehind { .. } => {
            "this node's clock has jumped; `trellis status` shows the next step"
        }
    };
    coordinator.progress(job).set_paused(Some(reason.to_owned()));
    false
}
