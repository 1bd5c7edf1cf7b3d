//! The transitions of a row world: which actions are enabled, and what they do.

pub(super) mod act;
pub(super) mod client;
pub(super) mod collection;
mod corruption;
pub(super) mod force;
pub(super) mod layouts;
pub(super) mod possible;
pub(super) mod redundant;
pub(super) mod replica;
pub(super) mod stride;
pub(super) mod syncs;
