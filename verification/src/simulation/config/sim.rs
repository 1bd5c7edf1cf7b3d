//! Random choices and virtual time for workloads.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use clap::ValueEnum;
use serde::de::DeserializeOwned;
use trellis_env::simulation::Simulation;

use super::forced::{Choice, Forced};

/// A handle to the simulation's seeded random number generator and its virtual clock.
#[derive(Clone)]
pub(crate) struct SimHandle {
    simulation: Simulation,
    forced: Arc<Forced>,
    /// How often each [`Choice`] has been made.
    occurrences: Arc<[AtomicUsize]>,
}

impl SimHandle {
    pub(crate) fn new(simulation: &Simulation, forced: Forced) -> Self {
        SimHandle {
            simulation: simulation.clone(),
            forced: Arc::new(forced),
            occurrences: Choice::value_variants().iter().map(|_| AtomicUsize::new(0)).collect(),
        }
    }

    /// The next value that the setup forces for a choice, if any.
    pub(crate) fn forced<T: DeserializeOwned>(&self, choice: Choice) -> Option<T> {
        let occurrence = self.occurrences[choice as usize].fetch_add(1, Ordering::Relaxed);
        self.forced.value(choice, occurrence)
    }

    /// Returns `drawn`, unless the setup forces another value.
    pub(crate) fn choose<T: DeserializeOwned>(&self, choice: Choice, drawn: T) -> T {
        self.forced(choice).unwrap_or(drawn)
    }

    /// Returns `drawn`, unless the setup forces a number of milliseconds.
    pub(crate) fn choose_duration(&self, choice: Choice, drawn: Duration) -> Duration {
        self.forced(choice).map_or(drawn, Duration::from_millis)
    }

    /// Returns true with a probability of `percent` percent, unless the setup forces the result.
    pub(crate) fn decide(&self, choice: Choice, percent: u32) -> bool {
        self.choose(choice, self.percent(percent))
    }

    /// Returns true with a probability of `percent` percent.
    pub(crate) fn percent(&self, percent: u32) -> bool {
        self.simulation.chance(percent * 10_000)
    }

    /// A random number below `end`, which must not be zero.
    pub(crate) fn below(&self, end: usize) -> usize {
        let drawn = self.simulation.draw(end.saturating_sub(1) as u64);
        usize::try_from(drawn).expect("the number is below a usize bound")
    }

    /// A random number from `min` to `max`, inclusive.
    pub(crate) fn between(&self, min: u64, max: u64) -> u64 {
        min + self.simulation.draw(max - min)
    }

    /// A random element of `options`.
    pub(crate) fn pick<'a, T>(&self, options: &'a [T]) -> &'a T {
        &options[self.below(options.len())]
    }

    /// A random duration up to `max`.
    pub(crate) fn up_to(&self, max: Duration) -> Duration {
        self.simulation.draw_duration(max)
    }

    /// Sleeps for a random duration up to `max`.
    pub(crate) async fn sleep_up_to(&self, max: Duration) {
        self.simulation.sleep(self.up_to(max)).await;
    }

    /// Sleeps for exactly `duration`.
    pub(crate) async fn sleep(&self, duration: Duration) {
        self.simulation.sleep(duration).await;
    }

    /// The virtual time since the start of the run.
    pub(crate) fn now(&self) -> Duration {
        self.simulation.now()
    }
}
