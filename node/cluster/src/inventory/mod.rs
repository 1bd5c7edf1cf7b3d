//! A node's in-memory records of its replicas, of the writes that other nodes missed, and of its background work.
//!
//! The replica, the coordinator and the workers update them, and [`crate::health`] reads them. This module performs no
//! I/O.

pub mod contact;
pub(crate) mod copies;
pub(crate) mod corrupt;
pub mod disks;
pub mod due;
pub mod evidence;
pub mod lost;
pub(crate) mod misses;
pub(crate) mod moves;
pub mod reclaimable;
pub(crate) mod recovery;
pub mod traffic;
pub mod trees;
pub mod workers;
