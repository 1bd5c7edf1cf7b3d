//! Clients go first: work in the background is held back while they are served, here or by other nodes.

use std::sync::Arc;
use std::time::Duration;

use trellis_env::Env;

use crate::common::limits::Limits;
use crate::peers::standing::{Moment, Standing};
use crate::replica::Replica;

/// How long after an operation of a client work in the background is still held back.
const BUSY: Duration = Duration::from_secs(1);
/// How many times as fast it is while no client is served.
const IDLE_SPEEDUP: u32 = 10;

/// See the module.
pub struct Throttle {
    env: Env,
    steps_per_s: u64,
    replica: Arc<Replica>,
    /// When a client asked for something last.
    served: Moment,
}

impl Throttle {
    pub(in crate::coordinator) fn new(env: Env, limits: &Limits, replica: Arc<Replica>) -> Self {
        Throttle {
            env,
            steps_per_s: limits.collect_steps_per_s.max(1),
            replica,
            served: Moment::default(),
        }
    }

    /// A client asks for something.
    pub(in crate::coordinator) fn note_client(&self) {
        self.served.is(self.env.clock.monotonic());
        if let Some(standing) = self.replica.standing() {
            standing.note_client();
        }
    }

    /// So many steps take their share of a second, or less while no client is served.
    pub(in crate::coordinator) async fn rest(&self, steps: u64) {
        self.env.clock.sleep(self.share_of(steps) / self.speedup()).await;
    }

    /// How many times as fast as it is set work in the background is now.
    pub(crate) fn speedup(&self) -> u32 {
        if self.is_busy() { 1 } else { IDLE_SPEEDUP }
    }

    /// How long so many steps are to take.
    pub(crate) fn share_of(&self, steps: u64) -> Duration {
        Duration::from_micros(1_000_000 * steps / self.steps_per_s)
    }

    /// Are clients served, here or by other nodes?
    pub(crate) fn is_busy(&self) -> bool {
        let here = self.served.was_within(BUSY, self.env.clock.monotonic());
        here || self.replica.standing().is_some_and(Standing::others_serve)
    }
}
