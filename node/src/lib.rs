//! The Trellis node: its startup, its command line, and the public interface of the internal crates in the directories
//! below this one. `ARCHITECTURE.md` describes those crates.

pub mod cli;
mod exports;
pub mod start;
pub mod testing;

pub use exports::membership::joining;
pub use exports::{admin, cluster, config, env, events, folder, link, membership, size, storage, store, trace};
pub(crate) use start::front;
pub use start::node;
