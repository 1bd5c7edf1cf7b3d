//! Operations on a single row.

pub(crate) mod conditional;
pub(super) mod driver;
pub(crate) mod inquiry;
pub(crate) mod local;
mod once;
pub(crate) mod operations;
mod removal;
pub(crate) mod stored;
pub(crate) mod survey;
