//! Garbage collection of unreferenced blocks and old tombstones.
//!
//! These workers only select candidates and set the rate. The rules in `trellis_spec` decide whether a deletion is
//! safe.

pub mod blocks;
pub mod items;
mod lost_parts;
pub mod missing;
mod round;
pub(crate) mod tombstones;
mod unreferenced;
