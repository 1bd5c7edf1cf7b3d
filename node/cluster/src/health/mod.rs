//! Replication health: is every copy where it should be, and if not, what is missing and why?

pub mod absence;
pub mod census;
pub mod condition;
pub mod format;
pub(crate) mod lacking;
pub(crate) mod local;
pub mod lost;
pub(crate) mod misses;
pub mod missing;
pub mod reason;
pub mod redundancy;
pub mod traffic;
pub mod workers;
