//! Keys, locks, amounts and limits that the other folders of `cluster` share.

pub mod amount;
pub mod item_keys;
pub mod kept;
pub mod keyspace;
pub mod limits;
pub mod row_names;
pub(crate) mod turns;
pub mod watched;
