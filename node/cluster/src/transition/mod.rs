//! From one layout to the next: plans, elections, and data that move.

pub mod elect;
pub mod first_layout;
pub(crate) mod migration;
pub mod remains;
