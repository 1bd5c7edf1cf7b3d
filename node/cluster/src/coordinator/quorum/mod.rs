//! Sending requests to replicas and collecting their replies: retries, throttling and missed writes.

pub(crate) mod calls;
pub mod contact;
pub(crate) mod misses;
pub(crate) mod poll;
pub(crate) mod retry;
pub(crate) mod throttle;
pub(crate) mod trouble;
pub mod watched;
