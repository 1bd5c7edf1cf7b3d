//! The replication of the data, and the work that restores or changes it.

pub(crate) mod completeness;
pub mod copies;
pub(crate) mod former_owners;
pub(crate) mod healing;
pub(crate) mod shares;
pub(crate) mod survey;
pub(crate) mod transition;
pub(crate) mod writes;
