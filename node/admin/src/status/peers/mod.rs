//! The other nodes as seen from this one: their state, connections and settings.

pub(crate) mod connections;
pub(crate) mod links;
pub(crate) mod mismatch;
pub(crate) mod nodes;
pub(crate) mod relays;
pub(crate) mod settings;
pub(crate) mod votes;
