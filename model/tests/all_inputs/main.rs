//! Proofs about the Rust code of a replica's row and of quorums, for all inputs.
//!
//! This crate compiles the source files of [`register::cell`] again, with [opaque](stamp) stamps, operation IDs and values.
//! That code can then only compare them, so two inputs whose stamps are in the same order take the same path. A step has
//! four stamps, and the tests try every order of them.
//!
//! The tests also check that values are stored and returned unchanged, and that every rejection is necessary. The
//! threshold is checked for all counts up to 255, the greatest replication factor. The proofs have these limits:
//!
//! - They assume that the derived order of `Stamp` is total with `ZERO` least, and that `cell.rs` has no `cfg`, global
//!   state or reflection, such as `size_of`.
//! - Abstract stamps leave one gap between ranks, which suffices while each guard quantifies over one stamp.
//! - For quorums, they trust the counting of votes, the combination of the layouts' sets, and that a set has at most
//!   255 nodes.
//! - They do not cover `View::join`, or `replica::serve` with its views, gates, fences, clock skew, corrupt rows and
//!   shortcut for full reads.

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
