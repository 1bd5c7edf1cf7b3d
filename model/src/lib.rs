//! Model checking of the Trellis protocols.
//!
//! - A [`World`](worlds::rows::World) runs the code of `trellis-spec` under every interleaving of messages, message
//!   losses and crashes that its configuration allows.
//! - A [`claim`] is a property of the protocols. It lists the *sizes* (configurations of a world) at which it is
//!   checked, and the [mutants](claim::Mutant) that it must detect.
//! - A [`trace`] records the protocol steps of a running node, so that they can be replayed against the same code.
//! - The [`workbench`] compares other replication protocols with those of Trellis.
//!
//! `docs/concepts/glossary.md` defines the terms of this crate, such as view, gate and fence.

pub mod claim;
pub mod operations;
pub mod parts;
pub mod program;
pub mod proof;
pub mod protocols;
pub mod search;
pub mod story;
pub mod sweep;
pub mod trace;
pub mod workbench;
pub mod worlds;
