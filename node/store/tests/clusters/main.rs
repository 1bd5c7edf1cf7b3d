//! Tests of complete clusters in simulated time, and the unit tests of the store. They are outside the library, so that
//! the library is compiled only once.
//!
//! `docs/concepts/glossary.md` defines the terms of these tests, such as row, block and gate.

#![expect(clippy::unwrap_used, reason = "test helpers fail like tests")]

mod cluster;
mod costs;
mod fixtures;
mod store;
mod unit;

/// The allocator of the binary, with which the tests are faster than with glibc's.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
