//! Random choices and virtual time for workloads.

use std::time::Duration;

use trellis_node::testing::simulation::Simulation;

/// A handle to the simulation's seeded random number generator and its virtual clock.
#[derive(Clone)]
pub(crate) struct SimHandle(Simulation);

impl SimHandle {
    pub(crate) fn new(simulation: &Simulation) -> Self {
        SimHandle(simulation.clone())
    }

    /// Returns true with a probability of `percent` percent.
    pub(crate) fn percent(&self, percent: u32) -> bool {
        self.0.chance(percent * 10_000)
    }

    /// A random number below `end`, which must not be zero.
    pub(crate) fn below(&self, end: usize) -> usize {
        let drawn = self.0.draw(end.saturating_sub(1) as u64);
        usize::try_from(drawn).expect("the number is below a usize bound")
    }

    /// A random number from `min` to `max`, inclusive.
    pub(crate) fn between(&self, min: u64, max: u64) -> u64 {
        min + self.0.draw(max - min)
    }

    /// A random element of `options`.
    pub(crate) fn pick<'a, T>(&self, options: &'a [T]) -> &'a T {
        &options[self.below(options.len())]
    }

    /// A random duration up to `max`.
    pub(crate) fn up_to(&self, max: Duration) -> Duration {
        self.0.draw_duration(max)
    }

    /// Sleeps for a random duration up to `max`.
    pub(crate) async fn sleep_up_to(&self, max: Duration) {
        self.0.sleep(self.up_to(max)).await;
    }

    /// Sleeps for exactly `duration`.
    pub(crate) async fn sleep(&self, duration: Duration) {
        self.0.sleep(duration).await;
    }

    /// The virtual time since the start of the run.
    pub(crate) fn now(&self) -> Duration {
        self.0.now()
    }
}
