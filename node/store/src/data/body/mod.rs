//! Object bodies: splitting them into blocks, and reading them back.

pub mod download;
pub(crate) mod ingest;
pub(crate) mod overlap;
pub mod parts;
pub(crate) mod share;
pub(crate) mod timeout;
mod window;
