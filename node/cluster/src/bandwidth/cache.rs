//! This node's copy of the cluster's bandwidth limits. It is refreshed only while it is used, so that an idle node
//! sends nothing for it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use trellis_env::Env;
use trellis_locks::Mutex;

use super::limit::BandwidthLimits;
use crate::changes::Signal;

/// A copy that is older than this is refreshed in the background when it is used.
const REFRESH_AGE: Duration = Duration::from_secs(2);
/// If the copy is older than this, its user waits for the refresh.
const WAIT_AGE: Duration = Duration::from_secs(10);

/// The cached limits.
#[derive(Debug, Default)]
pub struct LimitsCache {
    state: Mutex<State>,
    demand: Notify,
    refreshed: Signal,
}

#[derive(Debug, Default)]
struct State {
    limits: Arc<BandwidthLimits>,
    /// The monotonic time of the last refresh, successful or not.
    refreshed_at: Option<Duration>,
    /// Whether a worker refreshes the cache.
    has_refresher: bool,
}

impl LimitsCache {
    /// The limits. If the copy is old, waits at most `timeout` for a new one.
    pub async fn get(&self, env: &Env, timeout: Duration) -> Arc<BandwidthLimits> {
        let mut refreshed = self.refreshed.subscribe();
        let (refreshed_at, has_refresher) = {
            let state = self.state.lock();
            (state.refreshed_at, state.has_refresher)
        };
        let age = refreshed_at.map_or(Duration::MAX, |at| env.clock.monotonic().saturating_sub(at));
        if age >= REFRESH_AGE {
            self.demand.notify_waiters();
        }
        if age >= WAIT_AGE && has_refresher {
            // After a timeout, the old copy applies.
            let _ = env.timeout(timeout, refreshed.changed()).await;
        }
        self.state.lock().limits.clone()
    }

    /// Records the result of a refresh, which is `None` if it failed.
    pub fn store(&self, env: &Env, limits: Option<BandwidthLimits>) {
        {
            let mut state = self.state.lock();
            if let Some(limits) = limits {
                state.limits = Arc::new(limits);
            }
            state.refreshed_at = Some(env.clock.monotonic());
        }
        self.refreshed.changed();
    }

    /// Refreshes the cache with `read` whenever that is needed, starting with the copy `initial`. Never returns.
    pub(crate) async fn serve<F: Future<Output = Option<BandwidthLimits>>>(
        &self,
        env: &Env,
        initial: BandwidthLimits,
        read: impl Fn() -> F,
    ) {
        let mut demand = self.demand.notified();
        *self.state.lock() = State { limits: Arc::new(initial), refreshed_at: None, has_refresher: true };
        loop {
            demand.await;
            let limits = read().await;
            demand = self.demand.notified();
            self.store(env, limits);
        }
    }
}
