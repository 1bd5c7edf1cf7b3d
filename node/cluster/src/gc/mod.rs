//! Garbage collection: blocks that nothing refers to, and old tombstones.

pub mod blocks;
pub mod items;
pub mod missing;
pub(crate) mod tombstones;
