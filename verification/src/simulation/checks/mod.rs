//! The checks that run after the faults have ended.

pub(super) mod recovery;
pub(super) mod redundancy;
