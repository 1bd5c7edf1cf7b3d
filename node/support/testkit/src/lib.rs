//! The process launcher, the port reservation, the request signer and the writer of the manual's generated tables, which
//! all Rust tests and test tools share.

#![expect(clippy::unwrap_used, reason = "helpers of tests fail like tests")]

pub mod manual;
pub mod ports;
pub mod process;
pub mod sign;
