//! Layout transitions: the election of the next layout, and the migration of data to its owners.
//!
//! A node announces that it is synced only after the copied data is durable, and deletes a partition only when
//! `trellis_spec::layout` allows it.

pub mod adoption;
pub mod elect;
pub mod first_layout;
pub(crate) mod migration;
pub mod surviving_rows;
