//! Background work on buckets and layouts.

pub mod healing;
pub(crate) mod lifecycle;
pub(crate) mod recovery;
pub mod shards;
pub(crate) mod upload_expiry;
