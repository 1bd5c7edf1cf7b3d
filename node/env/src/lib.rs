//! A node's clock, randomness and tasks, and utilities that all its crates share.
//!
//! Node code obtains time, random numbers and new tasks only from its [`Env`]. The binary supplies tokio and the
//! operating system. The [`simulation`] supplies a deterministic environment, in which time is virtual, a seed
//! determines the order of events, and a crash cancels all of a node's tasks.
//!
//! This crate is internal: its interface can change in any release.
//!
//! `docs/concepts/glossary.md` defines the terms of this crate, such as row, layout and stamp.

pub mod advice;
pub mod audit;
pub mod blocking;
pub mod choices;
pub mod closing;
mod collect;
pub mod hex;
pub mod http;
pub mod logging;
pub mod ownership;
pub mod real;
pub mod secret_file;
pub mod seeded;
pub mod simulation;
pub mod size;
pub mod suspend;
pub mod sync;
pub mod tags;
pub mod text;

pub use collect::CollectTree;
pub use trellis_units as units;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// Makes an `async fn` return a [`Boxed`] future.
///
/// An optimised build compiles the body of an `async fn` again in every codegen unit that awaits it, together with all
/// that it awaits in turn. A boxed function is compiled once, and an edit to it does not recompile its callers. Use it
/// on the entry points of a component; it costs one allocation per call.
pub use trellis_boxed::boxed;

/// A boxed future, as returned by the methods of trait objects.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A node's access to the outside world, other than network and storage.
#[derive(Clone)]
pub struct Env {
    /// Wall and monotonic time.
    pub clock: Arc<dyn Clock>,
    /// Randomness: identifiers, jitter.
    pub random: Arc<dyn Random>,
    /// Background tasks.
    pub spawner: Arc<dyn Spawn>,
}

/// A node's clocks. Wall time may jump, but monotonic time never decreases.
pub trait Clock: Send + Sync {
    /// Microseconds since the Unix epoch by the node's own, unsynchronised clock.
    fn wall_us(&self) -> u64;
    /// Time since an arbitrary moment before the node started.
    fn monotonic(&self) -> Duration;
    /// Like [`monotonic`](Self::monotonic), but includes all time in which the machine may have been suspended. It can
    /// run ahead of real time, so use it to bound the age of data, and never to wait out a grace period or to declare a
    /// peer absent.
    fn monotonic_with_suspend(&self) -> Duration {
        self.monotonic()
    }
    /// Completes after `duration` of monotonic time.
    fn sleep(&self, duration: Duration) -> Boxed<'static, ()>;
}

/// A source of random bytes.
pub trait Random: Send + Sync {
    /// Fills `bytes`. Outside the simulation, the bytes are suitable for keys and secrets.
    fn fill(&self, bytes: &mut [u8]);
}

/// Starts detached tasks.
pub trait Spawn: Send + Sync {
    /// Runs `task` until it finishes or the node stops.
    fn spawn(&self, name: &'static str, task: Boxed<'static, ()>);
}

/// A timeout expired before the future completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Elapsed;

impl Env {
    /// A random number.
    pub fn random_u64(&self) -> u64 {
        let mut bytes = [0; 8];
        self.random.fill(&mut bytes);
        u64::from_le_bytes(bytes)
    }

    /// A random identifier.
    pub fn random_id(&self) -> [u8; 16] {
        let mut bytes = [0; 16];
        self.random.fill(&mut bytes);
        bytes
    }

    /// Waits for `future` for at most `limit`.
    pub async fn timeout<T>(&self, limit: Duration, future: impl Future<Output = T>) -> Result<T, Elapsed> {
        tokio::select! {
            biased;
            value = future => Ok(value),
            () = self.clock.sleep(limit) => Err(Elapsed),
        }
    }
}

impl fmt::Debug for Env {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Env")
    }
}
