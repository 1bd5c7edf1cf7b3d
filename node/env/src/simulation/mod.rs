//! A deterministic environment, in which one seed controls all randomness.
//!
//! A [`Simulation`] runs on one thread with tokio's paused clock: time stands still while any task can run, and
//! otherwise jumps to the next timer. The seed determines every random byte, the lateness of timers, and the order of
//! runnable tasks, each of which yields a random number of times before it is polled. The same seed therefore gives the
//! same run, which tests can assert with [`Simulation::digest`].
//!
//! Simulated code must not iterate over hash maps or use `tokio::select!` without `biased`, because the seed controls
//! neither order.

pub mod node;
pub mod tasks;

use std::future::Future;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use trellis_locks::Mutex;

pub use node::{Crashed, SimulatedNode};

/// This many polls without an advance of time indicate a busy loop, which would stop virtual time forever.
const POLLS_PER_INSTANT_MAX: u64 = 1_000_000;

/// A bound on virtual time that no scenario needs. A deadlocked run reaches it immediately.
const RUN_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

type Scenario<'a, T> = Box<dyn FnOnce(Simulation) -> Pin<Box<dyn Future<Output = T> + 'a>> + 'a>;

/// One run: its seed, its random number generator, and a digest of its events.
#[derive(Clone)]
pub struct Simulation {
    world: Arc<World>,
}

struct World {
    seed: u64,
    origin: Instant,
    state: Mutex<RunState>,
    panicked: Notify,
}

/// The mutable state of a run.
struct RunState {
    rng: fastrand::Rng,
    trace: DefaultHasher,
    last_poll: Duration,
    polls_at_instant: u64,
}

impl Simulation {
    /// Runs `scenario` with the seed, and returns its result. Panics if a node's task panics, or if the scenario
    /// deadlocks.
    pub fn run<'a, T, F>(seed: u64, scenario: impl FnOnce(Simulation) -> F + 'a) -> T
    where
        F: Future<Output = T> + 'a,
    {
        Self::run_boxed(seed, Box::new(|simulation| Box::pin(scenario(simulation))))
    }

    /// The body of [`Self::run`]. It is a separate function, so that the runtime is not compiled once per scenario.
    fn run_boxed<T>(seed: u64, scenario: Scenario<'_, T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime without I/O needs no system resources");
        runtime.block_on(async {
            let simulation = Self::new(seed);
            tokio::select! {
                biased;
                () = simulation.world.panicked.notified() => panic!("a task of a node panicked under seed {seed}"),
                result = scenario(simulation.clone()) => result,
                () = simulation.sleep(RUN_MAX) => panic!("the scenario waits forever under seed {seed}"),
            }
        })
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the paused clock returns virtual time, and only the simulation reads it"
    )]
    fn new(seed: u64) -> Self {
        let rng = fastrand::Rng::with_seed(seed);
        let trace = DefaultHasher::new();
        let state = Mutex::new(RunState { rng, trace, last_poll: Duration::ZERO, polls_at_instant: 0 });
        Self { world: Arc::new(World { seed, origin: Instant::now(), state, panicked: Notify::new() }) }
    }

    /// A new node with a separate clock and no tasks.
    pub fn node(&self, name: &'static str) -> SimulatedNode {
        SimulatedNode::start(self.clone(), name)
    }

    /// The seed of this run, with which it can be reproduced.
    pub fn seed(&self) -> u64 {
        self.world.seed
    }

    /// The virtual time since the start of the run.
    pub fn now(&self) -> Duration {
        self.world.origin.elapsed()
    }

    /// A number drawn from `0..=greatest`.
    pub fn draw(&self, greatest: u64) -> u64 {
        self.state(|state| state.rng.u64(0..=greatest))
    }

    /// A time drawn from `0..=longest`, in whole microseconds.
    pub fn draw_duration(&self, longest: Duration) -> Duration {
        Duration::from_micros(self.draw(u64::try_from(longest.as_micros()).unwrap_or(u64::MAX)))
    }

    /// Returns `true` with a probability of `per_million` in a million.
    pub fn chance(&self, per_million: u32) -> bool {
        self.draw(999_999) < u64::from(per_million)
    }

    /// Fills `bytes` from the seed.
    pub fn fill(&self, bytes: &mut [u8]) {
        self.state(|state| state.rng.fill(bytes));
    }

    /// Makes `event` part of the digest, with the time at which it happened.
    pub fn record(&self, event: impl Hash) {
        let at = self.now();
        self.state(|state| (at, event).hash(&mut state.trace));
    }

    /// A digest of everything recorded so far: equal for equal runs.
    pub fn digest(&self) -> u64 {
        self.state(|state| state.trace.finish())
    }

    /// Waits for `duration` of virtual time, exactly.
    pub async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    /// Records a poll of a task, and panics if the run is in a busy loop.
    fn record_poll(&self, node: &'static str, task: &'static str) {
        let now = self.now();
        let polls = self.state(|state| {
            state.polls_at_instant = if state.last_poll == now { state.polls_at_instant + 1 } else { 0 };
            state.last_poll = now;
            (now, "poll", node, task).hash(&mut state.trace);
            state.polls_at_instant
        });
        assert!(polls < POLLS_PER_INSTANT_MAX, "time stands still at {now:?}: {task} of {node}, seed {}", self.seed());
    }

    fn record_panic(&self) {
        self.world.panicked.notify_one();
    }

    fn state<T>(&self, step: impl FnOnce(&mut RunState) -> T) -> T {
        step(&mut self.world.state.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "a task of a node panicked under seed 1")]
    fn a_panic_in_a_task_fails_the_run() {
        Simulation::run(1, |simulation| async move {
            let node = simulation.node("clumsy");
            let _ = node.run(async { panic!("this panic is part of the test") }).await;
            simulation.sleep(Duration::from_secs(1)).await;
        });
    }

    #[test]
    #[should_panic(expected = "the scenario waits forever under seed 2")]
    fn deadlocked_scenario_fails() {
        Simulation::run(2, |_| std::future::pending::<()>());
    }

    #[test]
    #[should_panic(expected = "a task of a node panicked under seed 3")]
    fn a_loop_in_which_no_time_passes_fails() {
        Simulation::run(3, |simulation| async move {
            let node = simulation.node("eager");
            let busy_loop = node.run(async {
                loop {
                    tokio::task::yield_now().await;
                }
            });
            let _: Result<(), _> = busy_loop.await;
        });
    }
}
