//! Operations on ranges of rows: listings, searches and usage.

pub(crate) mod listing;
mod object_counts;
pub(crate) mod search;
mod skip;
pub(crate) mod usage;
pub(crate) mod version_listing;
