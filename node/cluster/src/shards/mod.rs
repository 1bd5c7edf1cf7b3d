//! The cluster's part in moving ranges between [shards](trellis_spec::shard). The store decides which ranges move, and
//! changes the maps.

mod client;
mod local;
pub mod rebuild;
mod survey;
mod transfer;

pub use client::ShardClient;
pub(crate) use local::epochs;
pub use local::{LocalBucket, local_buckets, requested_moves};
pub use rebuild::rebuild;
pub use survey::Survey;
pub use transfer::Pass;
