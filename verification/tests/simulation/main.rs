//! Complete nodes in a deterministic simulation.
//!
//! `docs/concepts/glossary.md` defines the terms of these tests, such as view, gate and fence.
//!
//! # Write a test
//!
//! Do not search for a seed that has the event that a test needs, because the next change to the node will lose it.
//! Force the random choices that cause the event, and leave the others to the seed:
//!
//! ```sh
//! cargo simulate --profile shards --nodes 4 --force crash-moment=move crash-all=true,false \
//!     limits.shard_interval_ms=250
//! ```
//!
//! `--help` lists the choices and their syntax. A value far outside the usual range can fail a run of correct nodes. To
//! add a choice, extend `Choice` in `src/simulation/config/forced.rs`, and pass the drawn value through
//! `SimHandle::choose`.
//!
//! A default test uses [`Runs::forced`](runs::Runs::forced), with at most three seeds. Searches without forced choices
//! ([`Runs::search`](runs::Runs::search)) are in modules named `extended` or `deep`, which select the tier of their
//! tests. To confirm that a test does not depend on its seeds, run it with others:
//!
//! ```sh
//! SIMULATION_SEED=100 cargo test --workspace --test simulation storms
//! ```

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
