//! Determines whether this node and its peers can be trusted after a restart, and checks this node's clock against
//! theirs.
//!
//! A node serves a peer only after that peer has confirmed that the node has not lost state. A node that has lost state
//! never serves again, unless an operator adopts it.

pub mod active_layouts;
pub(crate) mod clock;
pub mod history;
pub mod logs;
pub mod refusal;
pub mod reports;
pub mod trust;
