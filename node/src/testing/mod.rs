//! Test support: a deterministic clock, scheduler and network, fuzzing entry points, and ports. The in-memory row and
//! block stores are in `storage`. Seeded bugs are in `env`, because the code that they break imports them.

#[doc(hidden)]
pub mod fuzzing;
#[doc(hidden)]
pub mod ports;

/// The steps of `trellis layout adopt`.
#[doc(hidden)]
pub mod adoption {
    pub use trellis_cluster::transition::adoption::{adopt, are_irreplaceable, find_restored_nodes};
}

/// The page cache of a simulated disk.
pub mod disk {
    pub use trellis_storage::ColdCache;
    #[doc(hidden)]
    pub use trellis_storage::{CORRUPT_VALUE, corrupt_key};
}

/// The problems and the tolerance that a simulated node reports.
#[doc(hidden)]
pub mod health {
    pub use trellis_admin::layout::Tolerance;
    pub use trellis_admin::{Diagnosis, NextStep, SimulatedStatus, evaluate_simulated, simulated_status};
    pub use trellis_cluster::{
        LossReport, VersionedLossReport, handover_of, import_block, report_losses, report_versioned_losses,
    };
}

/// The generations of a simulated node's cluster secret.
#[doc(hidden)]
pub mod keychain {
    pub use trellis_link::{Keychain, KeychainState, KeychainStore, SaveError};
}

/// The part of a simulated node's memory that a snapshot restores.
#[doc(hidden)]
pub mod memory {
    pub use trellis_cluster::peers::trust::TrustSnapshot;
}

/// A network in simulated time.
pub mod network {
    #[doc(hidden)]
    pub use trellis_env::tags::message::GARBAGE;
    pub use trellis_link::simulated::{Faults, SimulatedNetwork};
}

/// The stored forms of coded buckets and their fragments.
#[doc(hidden)]
pub mod shares {
    pub use trellis_cluster::wire::is_coded;
    pub use trellis_storage::fragment;
}

/// Clocks, randomness and tasks that a seed determines.
pub mod simulation {
    pub use trellis_env::simulation::{Crashed, SimulatedNode, Simulation};
}
