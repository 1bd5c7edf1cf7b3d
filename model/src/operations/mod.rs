//! Client operations, and the coordinators that execute them in a world.
//!
//! The protocol decisions come from the state machines of `trellis-spec`. This module models only the node's drivers,
//! which act between two steps of a state machine, and must keep the order of their actions.

pub mod coordinator;
pub mod deletion;
pub mod listing;
pub mod operation;
pub mod script;
pub mod search;
pub mod sync;
pub mod value;
