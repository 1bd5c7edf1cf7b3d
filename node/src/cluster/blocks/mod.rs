//! One node's blocks: data, and the references that keep them.

pub(super) mod doubts;
pub(super) mod keeper;
pub(super) mod presence;
pub(super) mod references;
pub(super) mod watched;
