//! Looks at how redundant everything is, for those who ask often: load balancers and monitoring.
//!
//! A caller waits a moment for a look that is new enough. Callers at the same time share one look, and without callers
//! there is none.

use std::sync::Arc;
use std::time::Duration;

use trellis_cluster::{Coordinator, Redundancy, assess_redundancy};
use trellis_spec::layout::LayoutVersion;

use crate::sync::{Mutex, MutexGuard, Notify, PoisonError};

/// A look that is not older serves the next who asks.
pub(super) const FRESH: Duration = Duration::from_secs(5);
/// How long a load balancer's request waits for a new survey.
pub(super) const QUICK: Duration = Duration::from_secs(1);
/// Long enough for a survey in which some node does not respond.
pub(super) const COMPLETE: Duration = Duration::from_secs(3);

/// What was found, and when it was begun to be looked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Survey {
    pub(super) begun: Duration,
    pub(super) begun_ms: u64,
    pub redundancy: Redundancy,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Surveys {
    now: Mutex<Now>,
    done: Notify,
}

#[derive(Debug, Default)]
struct Now {
    last: Option<Arc<Survey>>,
    is_running: bool,
}

impl Survey {
    fn is_fresh(&self, now: Duration, newest: LayoutVersion) -> bool {
        self.redundancy.layout == newest && now.saturating_sub(self.begun) <= FRESH
    }
}

impl Surveys {
    /// The last survey, if it is of the newest layout and was fresh at `time`.
    pub(super) fn fresh(&self, time: Duration, newest: LayoutVersion) -> Option<Arc<Survey>> {
        self.now().last.clone().filter(|last| last.is_fresh(time, newest))
    }
    /// The newest look, however old it is; nothing if there was none yet.
    pub(crate) async fn newest(
        self: &Arc<Self>,
        coordinator: &Arc<Coordinator>,
        wait: Duration,
    ) -> Option<Arc<Survey>> {
        let (now, newest) = (coordinator.env.clock.monotonic(), coordinator.layouts().now().newest());
        let is_fresh = |last: &&Arc<Survey>| last.is_fresh(now, newest);
        // Made before the look at what there is, so that it hears of what changes after it.
        let done = self.done.notified();
        let is_running = {
            let mut known = self.now();
            if let Some(last) = known.last.as_ref().filter(is_fresh) {
                return Some(last.clone());
            }
            std::mem::replace(&mut known.is_running, true)
        };
        if !is_running {
            self.start(coordinator);
        }
        // What there is then is told, with its age.
        let _ = coordinator.env.timeout(wait, done).await;
        self.now().last.clone()
    }

    /// A look that outlives the caller that asked for it.
    fn start(self: &Arc<Self>, coordinator: &Arc<Coordinator>) {
        let (surveys, looking) = (self.clone(), coordinator.clone());
        let task = async move {
            let clock = &looking.env.clock;
            let (begun, begun_ms) = (clock.monotonic(), clock.wall_us() / 1000);
            let redundancy = assess_redundancy(&looking).await;
            let survey = Survey {
                begun,
                begun_ms,
                redundancy,
            };
            *surveys.now() = Now {
                last: Some(Arc::new(survey)),
                is_running: false,
            };
            surveys.done.notify_waiters();
        };
        coordinator.env.spawner.spawn("survey", Box::pin(task));
    }

    fn now(&self) -> MutexGuard<'_, Now> {
        self.now.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
