//! Claims about the election of layouts, transitions between them, and forced layouts.

pub(super) mod adoption;
pub(super) mod c13_force;
mod c13_recovery;
pub(super) mod c6_transition;
pub(super) mod c7_replicas;
pub(super) mod c8_liveness;
pub(super) mod elect;
pub(super) mod full_replicas;
