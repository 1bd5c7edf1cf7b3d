//! Keys, locks, amounts and limits that the other folders of `cluster` share.

pub(super) mod amount;
pub(crate) mod item_keys;
pub(super) mod kept;
pub(super) mod keyspace;
pub(super) mod limits;
pub(super) mod row_names;
pub(super) mod turns;
pub(super) mod watched;
