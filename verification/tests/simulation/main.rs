//! Complete nodes in a deterministic simulation.
//!
//! `docs/concepts/glossary.md` defines the terms of these tests, such as view, gate and fence.

#![expect(clippy::unwrap_used, reason = "test helpers fail like tests")]

mod busy;
mod clusters;
mod dates_and_snapshots;
mod features;
mod healing;
mod k2v;
mod reads;
mod rotation;
mod scenarios;
mod storms;
mod traces;
mod uplinks;
mod versions;

/// A simulation spends a tenth of its time in glibc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
