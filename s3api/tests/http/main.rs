//! Tests of the S3 and K2V servers over real sockets, with a client that writes raw HTTP.
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod bodies;
mod checksums;
mod common;
mod compatibility;
mod conformance;
mod connections;
mod early_errors;
mod forms;
mod k2v;
mod listings;
mod log;
mod objects;
mod other_stores;
mod permissions;
mod read_modes;
mod search;
mod settings;
mod tagging;
mod versions;
