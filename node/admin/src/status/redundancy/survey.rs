//! Cached surveys of the cluster's redundancy, for frequent callers such as load balancers and monitoring.
//!
//! A *survey* queries every node for the state of its replicas. A caller waits briefly for a fresh survey. Concurrent
//! callers share one survey, and none runs without a caller.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::{Coordinator, PossibleHolders, Redundancy, possible_holders, survey_redundancy};
use trellis_spec::layout::LayoutVersion;

use crate::sync::{Mutex, Notify};

/// A survey is reused until it reaches this age.
pub(crate) const CACHE_TTL: Duration = Duration::from_secs(5);
/// How long a load balancer's request waits for a new survey.
pub(crate) const HEALTH_CHECK_WAIT: Duration = Duration::from_secs(1);
/// How long a status request waits for a new survey. It exceeds the sum of the survey's own timeouts, because the previous
/// survey can be of any age, and so is no evidence for a verdict.
pub(crate) const STATUS_WAIT: Duration = Duration::from_secs(60);

/// The result of a survey, and the time at which it started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Survey {
    pub(crate) started: Duration,
    pub(crate) started_ms: u64,
    pub redundancy: Redundancy,
    /// The nodes that may have the blocks which no other node can supply.
    pub(crate) holders: BTreeSet<PossibleHolders>,
}

/// Runs at most one survey at a time, and caches the latest result.
#[derive(Debug, Default)]
pub(crate) struct Surveys {
    state: Mutex<SurveyState>,
    done: Notify,
}

#[derive(Debug, Default)]
struct SurveyState {
    last: Option<Arc<Survey>>,
    is_running: bool,
}

impl Survey {
    /// Runs an `assessment` of the redundancy, and queries the nodes that it finds incomplete for unreadable blocks.
    pub(crate) async fn run(coordinator: &Coordinator, assessment: impl Future<Output = Redundancy>) -> Self {
        let started = coordinator.env.clock.monotonic();
        let started_ms = coordinator.env.clock.wall_us() / 1000;
        let redundancy = assessment.await;
        let holders = possible_holders(coordinator, &redundancy).await;
        Survey { started, started_ms, redundancy, holders }
    }

    fn is_fresh(&self, now: Duration, newest: LayoutVersion) -> bool {
        self.redundancy.layout == newest && now.saturating_sub(self.started) <= CACHE_TTL
    }
}

impl Surveys {
    /// The last survey, if it is of the newest layout and was fresh at `time`.
    pub(crate) fn fresh(&self, time: Duration, newest: LayoutVersion) -> Option<Arc<Survey>> {
        self.state.lock().last.clone().filter(|last| last.is_fresh(time, newest))
    }
    /// Waits up to `wait` for a fresh survey, and returns the latest one regardless of its age. Returns `None` if no
    /// survey has finished yet.
    pub(crate) async fn newest(
        self: &Arc<Self>,
        coordinator: &Arc<Coordinator>,
        wait: Duration,
    ) -> Option<Arc<Survey>> {
        let now = coordinator.env.clock.monotonic();
        let newest = coordinator.layouts().now().newest();
        let is_fresh = |last: &&Arc<Survey>| last.is_fresh(now, newest);
        // Subscribe before reading the state, so that a survey which finishes in between is not missed.
        let done = self.done.notified();
        let is_running = {
            let mut state = self.state.lock();
            if let Some(last) = state.last.as_ref().filter(is_fresh) {
                return Some(last.clone());
            }
            std::mem::replace(&mut state.is_running, true)
        };
        if !is_running {
            self.start(coordinator);
        }
        // After a timeout, the caller gets the previous survey, which records its age.
        let _ = coordinator.env.timeout(wait, done).await;
        self.state.lock().last.clone()
    }

    /// Starts a survey in a separate task, so that it outlives its caller.
    fn start(self: &Arc<Self>, coordinator: &Arc<Coordinator>) {
        let surveys = self.clone();
        let task_coordinator = coordinator.clone();
        let task = async move {
            let survey = Survey::run(&task_coordinator, survey_redundancy(&task_coordinator)).await;
            *surveys.state.lock() = SurveyState { last: Some(Arc::new(survey)), is_running: false };
            surveys.done.notify_waiters();
        };
        coordinator.env.spawner.spawn("survey", Box::pin(task));
    }
}
