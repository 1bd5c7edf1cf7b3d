//! The layers below HTTP requests: listening ports, IP networks, TLS, proxies, client sockets and their timeouts.

pub(crate) mod activity;
pub(crate) mod arrivals;
pub(crate) mod descriptors;
pub(crate) mod downloads;
pub(crate) mod footprint;
pub(crate) mod header_case;
pub(crate) mod interim;
pub(crate) mod local;
pub(crate) mod memory;
pub mod network;
pub(crate) mod peer;
pub mod port;
pub mod proxy;
pub(crate) mod rewind;
pub(crate) mod socket;
pub mod tls;
mod unread;
pub(crate) mod unsent;
pub(crate) mod yielding;

use tokio::time::Instant;

#[expect(clippy::disallowed_methods, reason = "the S3 server uses real sockets and does not run in simulations")]
pub(crate) fn now() -> Instant {
    Instant::now()
}
