//! Listings and searches of a bucket.

mod guesses;
pub(crate) mod scan;
pub(crate) mod search;
pub(crate) mod tokens;
pub(crate) mod version_rows;
