//! Starts one node of a cluster ([`server`]) or a development cluster ([`dev`]). Both assemble their nodes with
//! [`node`]. A server first runs the [`preflight`] checks, which change nothing.
//!
//! This crate is internal: its interface can change in any release.

mod bucket_variables;
mod certificate;
pub mod dev;
pub mod dev_space;
pub mod doubtful_variables;
pub mod first_start;
mod front;
mod keychain_file;
mod keychain_restore;
mod listening;
mod memory_limit;
pub mod node;
pub mod peer_listener;
pub mod preflight;
pub mod provisional;
mod replaced_keys;
pub mod runtime;
pub mod salvage;
mod secret_catch_up;
mod secret_check;
pub mod server;
mod variable_history;
