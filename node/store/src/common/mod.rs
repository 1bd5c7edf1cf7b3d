//! Types and helpers that several components of the store use.

pub(crate) mod cache;
pub(crate) mod cause;
pub(crate) mod credentials;
pub mod ids;
pub mod index;
pub(crate) mod session;
pub(crate) mod sources;
pub mod support;
