//! The blocks of one node: their data, and the references that prevent their deletion.
//!
//! No other module adds or removes either. A block's data is deleted only after the removal of its last reference is
//! durable.

pub(crate) mod block_store;
pub(crate) mod cleared;
pub(crate) mod conversions;
pub(crate) mod dependents;
pub mod listing;
pub mod presence;
pub mod references;
pub(crate) mod suspects;
pub mod traced;
