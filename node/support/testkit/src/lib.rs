//! The process launcher and the request signer that all Rust tests and test tools share.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail like tests")]

pub mod process;
pub mod sign;
