//! The environment for loom tests: a frozen clock, no randomness, and threads instead of tasks.

use std::sync::Arc;
use std::time::Duration;

use loom::future::block_on;
pub(crate) use trellis_env::{Boxed, Env, Random};
use trellis_env::{Clock, Spawn};

use crate::spawn;

pub(crate) struct Frozen;

impl Clock for Frozen {
    fn wall_us(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    /// Never completes, so that a timeout cannot hide a missed wake-up.
    fn sleep(&self, _: Duration) -> Boxed<'static, ()> {
        Box::pin(std::future::pending())
    }
}

impl Random for Frozen {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill(0);
    }
}

impl Spawn for Frozen {
    fn spawn(&self, _: &'static str, task: Boxed<'static, ()>) {
        spawn(move || block_on(task));
    }
}

pub(crate) fn env() -> Env {
    Env { clock: Arc::new(Frozen), random: Arc::new(Frozen), spawner: Arc::new(Frozen) }
}
