//! What exists for tests alone: a clock, tasks and links under a seed, and made-up values. Rows and blocks in memory stand
//! beside the real ones, in `storage`; seeded bugs are in `env`, since the code that they break imports them.

#[doc(hidden)]
pub mod fuzzing;
#[doc(hidden)]
pub mod ports;

/// A network in simulated time.
pub mod network {
    pub use trellis_link::simulated::{Faults, SimulatedNetwork};
}

/// Clocks, randomness and tasks that a seed determines.
pub mod simulation {
    pub use trellis_env::simulation::{Crashed, SimulatedNode, Simulation};
}
