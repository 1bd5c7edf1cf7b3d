//! The background jobs that copy or remove data. Each has a directory. `ARCHITECTURE.md` lists them in the order of
//! their imports.
//!
//! A job selects candidates and collects evidence. The rules in `trellis_spec` decide whether the evidence suffices, a
//! [permit](crate::permit) whether the job may act on it now, and the [`runner`] when its next round starts.

pub mod collector;
pub(crate) mod comparison;
pub(crate) mod conversion;
pub mod handover;
mod interrupted;
pub(crate) mod migration;
pub mod runner;
pub mod scrub;
pub(crate) mod tombstone_gc;
mod usage_scan;
