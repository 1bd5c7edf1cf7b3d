//! What a node records in memory about its copies, those that others missed, and its background work.
//!
//! Replica, coordinator and workers write here, and replication health reads it. Nothing here calls a peer or a disk.

pub mod contact;
pub(crate) mod copies;
pub(crate) mod corrupt;
pub mod disks;
pub mod due;
pub mod evidence;
pub mod lost;
pub(crate) mod misses;
pub(crate) mod moves;
pub(crate) mod recovery;
pub mod returning;
pub mod traffic;
pub mod trees;
pub mod workers;
