//! Sending requests to replicas and collecting their replies: retries, throttling and missed writes.
//!
//! The drivers of rows, versioned keys and K2V items share the `Quorum` of `driver`. A client's unconditional write
//! adds the `OnceQuorum` of `once`, which owns its reservations. A read that loses to a writer holds its key with
//! `hold`.

pub(crate) mod calls;
pub(crate) mod contact;
pub(crate) mod driver;
pub(crate) mod hold;
pub(crate) mod misses;
pub(crate) mod once;
pub(crate) mod poll;
mod progress;
pub mod recorded;
pub(crate) mod replies;
mod reservation;
pub(crate) mod retry;
mod silence;
pub(crate) mod throttle;
pub(crate) mod transfer;
