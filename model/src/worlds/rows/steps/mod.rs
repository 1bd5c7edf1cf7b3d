//! The transitions of a row world: which actions are enabled, and what they do.

mod adoption;
pub(super) mod apply;
pub(super) mod client;
mod corruption;
pub(super) mod enabled_actions;
pub(super) mod force;
mod full;
pub(super) mod layouts;
pub(super) mod once;
mod purge;
pub(super) mod redundant;
pub(super) mod replica;
pub(super) mod stride;
pub(super) mod syncs;
