//! Proofs about the Rust code of a replica's row and of quorums, for all inputs.
//!
//! This crate compiles the source files of [`register::cell`] again, with [opaque](stamp) stamps, operation IDs and values.
//! That code can then only compare them, so two inputs whose stamps are in the same order take the same path. A step has
//! four stamps, and the tests try every order of them.

// The included files are public in their own crate, and have more functions than the proofs call.
#![allow(dead_code, unreachable_pub)]

#[path = "../../../spec/src/register"]
mod register {
    pub mod cell;
    pub mod message;
}

mod quorum;
mod refinement;
mod stamp;
mod steps;

use trellis_spec::flaw;
