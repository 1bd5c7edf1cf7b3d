//! The process launcher, the port reservation and the request signer that all Rust tests and test tools share.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail like tests")]

pub mod ports;
pub mod process;
pub mod sign;
