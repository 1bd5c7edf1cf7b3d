//! An S3 server that parses and authenticates requests, executes them on an [`ObjectStore`], and builds the responses.
//!
//! It also serves K2V, the key-value API of Garage ([`front::S3Server::serve_k2v`]) from a [`store::items::ItemStore`].
//!
//! The [`ObjectStore`] trait divides the crate into two parts.
//!
//! * The *store side* has no HTTP. [`store::ObjectStore`] specifies the operations and guarantees of a store.
//!   [`bucket`], [`object`], [`checksum`], [`store::multipart`] and [`body`] implement the rules of S3 that all stores
//!   share, as pure functions.
//! * The *wire side* translates HTTP requests into calls of that trait. It does not depend on clustering, and no other
//!   code depends on the library that parses the wire format.
//!
//! In this crate, a *store* is an implementation of that trait: the Trellis cluster, or the in-memory store of
//! `trellis-s3api-testing`.
//!
//! A module imports only those listed before it: `checksum`, `error`, `object`, `bucket`, `session`, `encryption`, `body`,
//! `http`, `tags`, `query`, `access`, `routing`, `auth`, `settings`, `store`, `s3`, `front`.

#![deny(missing_docs)]

pub mod access;
mod auth;
pub mod body;
pub mod bucket;
pub mod checksum;
pub mod encryption;
pub mod error;
pub mod front;
mod http;
pub mod object;
pub mod query;
pub mod reads;
mod routing;
mod s3;
pub mod session;
pub mod settings;
pub mod store;
pub mod tags;
mod task_context;

pub use error::StoreError;
pub use front::portal;
pub use http::connection::{network, port, proxy, tls};
pub use store::ObjectStore;

/// The functions with which a store keeps its data within the server's memory budget. They have no effect outside a
/// server.
pub mod budget {
    pub use crate::http::budget::buffers::{BufferMemory, share_buffer_memory, try_reserve_buffer};
    pub use crate::http::budget::meter::{record_received, record_waiting, stop_if_exceeded};
    pub use crate::http::budget::transfer::{READ_MIN_BYTES, read_size};
}
