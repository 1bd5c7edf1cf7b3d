//! The Trellis node: the driver around `trellis-spec`, its storage, its links and its command line.

pub mod admin;
pub mod cli;
pub mod cluster;
pub mod config;
pub mod env;
pub mod events;
pub mod folder;
pub mod link;
pub mod logging;
pub mod membership;
mod metrics;
pub mod start;
pub mod storage;
pub mod store;
pub mod testing;
pub(crate) mod text;
pub mod trace;

pub(crate) use env::{advice, sync};
pub(crate) use logging::access_log;
pub use membership::joining;
pub(crate) use start::front;
pub use start::node;
pub use text::size;
