//! State-space search for any model, and the checker for histories.

pub mod check;
pub mod engine;
pub(crate) mod erased;
pub(crate) mod guided;
pub mod history;
pub(crate) mod packed;
pub(crate) mod trail;
