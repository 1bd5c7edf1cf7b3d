//! A node's in-memory records of its replicas, of the writes that other nodes missed, and of its background work.
//!
//! The replica, the coordinator and the workers update them, and [`crate::health`] reads them. This module performs no
//! I/O.

pub mod bulletin;
pub mod contact;
pub mod conversion;
pub(crate) mod copies;
pub(crate) mod copy_counter;
pub(crate) mod corrupt;
pub mod disk_share;
pub mod disks;
pub mod due;
pub(crate) mod handover;
pub mod healing;
pub(crate) mod joining;
pub mod lost;
pub(crate) mod misses;
pub mod reclaimable;
pub(crate) mod recovery;
pub mod repair_state;
pub mod retries;
pub mod traffic;
pub mod trees;
pub mod workers;
