//! Replication health: whether all replicas have their data, and if not, which data is missing and why.
//!
//! The assessments combine the [inventories](crate::inventory) of all nodes. A replica counts as in sync only if it has
//! reported so.

pub mod absence;
pub mod audits;
pub mod bandwidth;
pub mod bulletin;
pub mod census;
pub mod condition;
pub mod healing;
pub mod joining;
pub(crate) mod local;
pub mod losses;
pub mod reason;
pub mod redundancy;
pub mod time_left;
pub mod traffic;
pub mod workers;
