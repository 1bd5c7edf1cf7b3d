//! The election of the next layout, and the checks of one that is forced.

pub mod adoption;
pub mod elect;
pub mod first_layout;

pub mod surviving_rows;
