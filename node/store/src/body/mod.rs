//! Object bodies: splitting them into blocks, and reading them back.

pub mod blocks_out;
pub(crate) mod ingest;
pub mod parts;
