//! The records that a run keeps, and the reports that are built from them.

pub(super) mod counters;
pub(super) mod coverage;
pub(super) mod errors;
pub(super) mod journal;
pub(super) mod ledger;
pub(super) mod outages;
pub(super) mod recording;
pub(super) mod reporter;
pub(super) mod traffic;
