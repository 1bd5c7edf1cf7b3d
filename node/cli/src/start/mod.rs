//! Starts one node of a cluster ([`server`]) or a development cluster ([`dev`]). Both assemble their nodes with
//! [`node`]. A server first runs the [`preflight`] checks, which change nothing.

mod bucket_variables;
mod certificate;
pub mod dev;
pub mod dev_space;
pub(crate) mod doubtful_variables;
pub(crate) mod first_start;
pub(crate) mod front;
mod keychain_file;
mod keychain_restore;
mod listening;
mod memory_limit;
pub mod node;
pub(crate) mod peer_listener;
pub mod preflight;
pub(crate) mod provisional;
mod replaced_keys;
pub(crate) mod runtime;
pub(crate) mod salvage;
mod secret_catch_up;
mod secret_check;
pub mod server;
mod variable_history;
