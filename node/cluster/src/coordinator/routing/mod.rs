//! Finding the shard, the partition and the replicas of a row or block.

pub mod place;
pub(crate) mod route;
pub(crate) mod shard_maps;
