//! Around the node: a clock that stands still, nothing left to chance, and threads in place of tasks.

use std::sync::Arc;
use std::time::Duration;

use loom::future::block_on;
pub(crate) use trellis_node::env::{Boxed, Env, Random};
use trellis_node::env::{Clock, Spawn};

use crate::spawn;

pub(crate) struct Still;

impl Clock for Still {
    fn wall_us(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    /// Never ends: so a wake-up that is missed shows, however little it would cost.
    fn sleep(&self, _: Duration) -> Boxed<'static, ()> {
        Box::pin(std::future::pending())
    }
}

impl Random for Still {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill(0);
    }
}

impl Spawn for Still {
    fn spawn(&self, _: &'static str, task: Boxed<'static, ()>) {
        spawn(move || block_on(task));
    }
}

pub(crate) fn env() -> Env {
    Env {
        clock: Arc::new(Still),
        random: Arc::new(Still),
        spawner: Arc::new(Still),
    }
}
