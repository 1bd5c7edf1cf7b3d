//! The replica's side of the protocols on rows: registers, listings, searches, local reads, purges and syncs.

pub(crate) mod corrupt;
pub(crate) mod floors;
pub(crate) mod local;
pub(crate) mod pull;
pub(crate) mod scan;
pub(crate) mod search;
pub mod tombstone_runs;
pub(crate) mod usage;
