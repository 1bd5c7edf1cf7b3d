//! Throttles background work while this node or its peers serve clients.

use std::sync::Arc;
use std::time::Duration;

use trellis_env::Env;

use crate::common::limits::Limits;
use crate::peers::trust::{EventTime, PeerTrust};
use crate::replica::Replica;

/// How long background work stays throttled after a client operation.
const BUSY_PERIOD: Duration = Duration::from_secs(1);
/// The factor by which background work speeds up without client load.
const IDLE_SPEEDUP: u32 = 10;

/// The rate limiter for background work.
pub struct Throttle {
    env: Env,
    steps_per_s: u64,
    replica: Arc<Replica>,
    /// The time of the latest client operation.
    last_client_operation: EventTime,
}

impl Throttle {
    pub(in crate::coordinator) fn new(env: Env, limits: &Limits, replica: Arc<Replica>) -> Self {
        Throttle {
            env,
            steps_per_s: limits.gc_steps_per_s.max(1),
            replica,
            last_client_operation: EventTime::default(),
        }
    }

    /// Records a client operation.
    pub(in crate::coordinator) fn record_client_request(&self) {
        self.last_client_operation.set(self.env.clock.monotonic());
        if let Some(peer_trust) = self.replica.peer_trust() {
            peer_trust.record_client_request();
        }
    }

    /// Sleeps for the time that `steps` steps may take, which is shorter without client load.
    pub(in crate::coordinator) async fn wait(&self, steps: u64) {
        self.env.clock.sleep(self.duration_of(steps) / self.speedup()).await;
    }

    /// The factor by which background work may currently exceed its configured rate.
    pub(crate) fn speedup(&self) -> u32 {
        if self.is_busy() { 1 } else { IDLE_SPEEDUP }
    }

    /// The time that `steps` steps take at the configured rate.
    pub(crate) fn duration_of(&self, steps: u64) -> Duration {
        Duration::from_micros(1_000_000 * steps / self.steps_per_s)
    }

    /// Whether this node or a peer is serving clients.
    pub fn is_busy(&self) -> bool {
        let is_busy_locally = self.last_client_operation.was_within(BUSY_PERIOD, self.env.clock.monotonic());
        is_busy_locally || self.replica.peer_trust().is_some_and(PeerTrust::peers_serve_clients)
    }
}
