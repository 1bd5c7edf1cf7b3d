//! Complete nodes in a deterministic simulation.
//!
//! `docs/concepts/glossary.md` defines the terms of these tests, such as view, gate and fence.
//!
//! A default test [forces](runs::Runs::forced) the faults that it needs. Searches over seeds are in modules named
//! `extended` or `deep`, which select the tier of their tests.

#![expect(clippy::unwrap_used, reason = "test helpers fail like tests")]

mod attributes;
mod busy;
mod clusters;
mod collection;
mod dates_and_snapshots;
mod disasters;
mod features;
mod healing;
mod idle;
mod k2v;
mod lasting;
mod reads;
mod relays;
mod rotation;
mod round_trips;
mod runs;
mod scenarios;
mod shares;
mod storms;
mod traces;
mod uplinks;
mod versions;

/// A simulation spends a tenth of its time in glibc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
