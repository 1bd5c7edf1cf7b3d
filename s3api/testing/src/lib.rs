//! An in-memory [`ObjectStore`](trellis_s3api::ObjectStore), and the conformance suite that every store must pass.
//!
//! This crate is for tests only. The `trellis` binary does not contain it.

#![deny(missing_docs)]

pub mod changes;
pub mod conformance;
pub mod memory;
