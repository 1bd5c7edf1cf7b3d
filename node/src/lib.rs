//! The Trellis node: the public interface of the internal crates in the directories below this one. `ARCHITECTURE.md`
//! describes those crates.

mod exports;
pub mod testing;

pub use exports::membership::joining;
pub use exports::{admin, cli, cluster, config, env, events, folder, link, membership, size, storage, store, trace};
pub use start::node;
pub use trellis_cli::start;
