//! Object bodies: splitting them into blocks, and reading them back.

pub mod download;
pub(crate) mod ingest;
pub mod parts;
pub(crate) mod share;
