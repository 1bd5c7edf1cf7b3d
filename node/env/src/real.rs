//! The environment of a running node: the machine's clocks, the operating system's randomness, tokio's tasks.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Handle;
use tracing::Instrument;

use crate::suspend::ClockSteps;
use crate::{Boxed, Clock, Env, Random, Spawn, seeded};

impl Env {
    /// The real environment. It must be created inside a tokio runtime, which then runs its tasks.
    pub fn real() -> Self {
        Self {
            clock: Arc::new(MachineClock::start()),
            random: Arc::new(SystemRandom::new()),
            spawner: Arc::new(Handle::current()),
        }
    }
}

/// The machine's clocks.
struct MachineClock {
    origin: Instant,
    steps: ClockSteps,
}

impl MachineClock {
    #[expect(clippy::disallowed_methods, reason = "this is the one place where a node reads the machine's clock")]
    fn start() -> Self {
        Self { origin: Instant::now(), steps: ClockSteps::default() }
    }
}

impl Clock for MachineClock {
    #[expect(clippy::disallowed_methods, reason = "this is the one place where a node reads the machine's clock")]
    fn wall_us(&self) -> u64 {
        // A time before 1970 is reported as 0. The peers' clock checks then detect the skew.
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let wall_us = u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX);
        wall_us.saturating_add_signed(seeded::selected().map_or(0, |defects| defects.clock_skew_us))
    }

    fn monotonic(&self) -> Duration {
        self.origin.elapsed()
    }

    fn monotonic_with_suspend(&self) -> Duration {
        self.steps.elapsed(|| {
            let since_boot = Duration::try_from(clock_gettime(ClockId::Boottime));
            (since_boot.unwrap_or_default(), self.wall_us())
        })
    }

    fn sleep(&self, duration: Duration) -> Boxed<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }
}

impl Random for SystemRandom {
    fn fill(&self, bytes: &mut [u8]) {
        SecureRandom::fill(self, bytes).expect("the operating system provides randomness after boot");
    }
}

impl Spawn for Handle {
    fn spawn(&self, name: &'static str, task: Boxed<'static, ()>) {
        drop(Handle::spawn(self, task.instrument(tracing::debug_span!("task", name))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn clocks_advance_and_random_ids_differ() {
        let env = Env::real();
        let before = env.clock.monotonic();
        let with_suspend = env.clock.monotonic_with_suspend();
        env.clock.sleep(Duration::from_millis(2)).await;
        assert!(env.clock.monotonic_with_suspend() >= with_suspend + Duration::from_millis(2));
        assert!(env.clock.monotonic() >= before + Duration::from_millis(2));
        assert!(env.clock.wall_us() > 1_600_000_000_000_000, "the machine's clock is after 2020");
        assert_ne!(env.random_id(), env.random_id());
    }

    #[tokio::test]
    async fn spawned_task_runs_and_timeout_expires() {
        let env = Env::real();
        let (sender, receiver) = tokio::sync::oneshot::channel();
        env.spawner.spawn("sender", Box::pin(async move { sender.send(7).unwrap() }));
        assert_eq!(receiver.await, Ok(7));
        let never = std::future::pending::<()>();
        assert_eq!(env.timeout(Duration::from_millis(1), never).await, Err(crate::Elapsed));
    }
}
