//! Listings and searches of a bucket.

pub(crate) mod scan;
pub(crate) mod search;
pub(crate) mod tokens;
pub(crate) mod version_rows;
