//! Keys, locks, amounts and limits that the other modules of this crate share.

pub mod amount;
pub(crate) mod disk_queue;
pub mod item_keys;
pub mod job;
pub(crate) mod key_locks;
pub mod keyspace;
pub mod limits;
pub mod reader;
pub mod recorded;
pub mod row_names;
pub mod running_total;
pub mod tombstone_ranges;
