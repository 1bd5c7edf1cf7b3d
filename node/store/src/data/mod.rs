//! The contents of buckets: objects with their versions and uploads, and K2V items.

pub mod body;
pub(crate) mod commit;
mod expiry;
pub(crate) mod items;
pub(crate) mod listing;
pub mod object;
pub mod restore;
pub mod uploads;
pub mod versions;
