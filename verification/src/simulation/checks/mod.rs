//! The checks of progress, of recovery, and of the statements that nodes make about the cluster.

pub(super) mod progress;
pub(super) mod recovery;
pub(super) mod redundancy;
pub(super) mod status;
pub(super) mod tolerance;
