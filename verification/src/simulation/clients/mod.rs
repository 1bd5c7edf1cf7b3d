//! The clients of the ordinary workload, and the requests that they send.

pub(super) mod client;
pub(super) mod copies;
pub(super) mod encryption;
pub(super) mod preload;
pub(super) mod session;
pub(super) mod storm;
pub(super) mod transient;
pub(super) mod uploads;
