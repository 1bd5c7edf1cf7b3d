//! One node's blocks: data, and the references that keep them.

pub(crate) mod doubts;
pub(crate) mod keeper;
pub mod presence;
pub mod references;
pub mod watched;
