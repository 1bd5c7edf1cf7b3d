//! The checks that run once all faults, or all but one, have ended.

pub(super) mod progress;
pub(super) mod recovery;
pub(super) mod redundancy;
pub(super) mod tolerance;
