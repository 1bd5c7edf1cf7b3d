//! What a node knows of its cluster, and whose turn it is to look at something.

#[path = "../../../../node/cluster/src/changes.rs"]
pub(crate) mod changes;
#[path = "../../../../node/cluster/src/inventory/due.rs"]
mod due;
#[path = "../../../../node/cluster/src/layouts/mod.rs"]
mod layouts;
#[path = "../../../../node/cluster/src/blocks/presence.rs"]
mod presence;

mod coordinator;
mod knowledge;
mod signals;
mod turns;

pub(crate) use coordinator::{Coordinator, Redundancy, assess_redundancy};

pub(crate) mod wire {
    pub(crate) use trellis_node::cluster::{DecodeError, decode, encode};
}
