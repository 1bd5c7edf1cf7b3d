//! The worlds that the model checker explores.
//!
//! A world is a small system of clients, replicas and faults around the protocol code of `trellis-spec`. It supplies
//! the network, the clocks and the disks, and calls that code for every protocol decision. Each world can disable one
//! guard of the protocol ([`rules`]), so that a claim can show that it depends on that guard.

pub mod annotations;
pub mod attributes;
pub mod blocks;
pub mod causal;
pub mod date;
pub mod decisions;
pub mod derived_rows;
pub mod events;
pub mod exception;
pub mod holds;
pub mod key_deletion;
mod key_store;
pub mod lifecycle_pause;
pub mod recovery;
pub mod replica_step;
pub mod reservations;
pub mod revocation;
mod row_store;
pub mod rows;
pub mod rules;
pub mod shards;
pub mod shares;
pub mod sole_replica;
pub mod stale_copy;
pub mod usage;
pub mod version_skips;
pub mod versions;
