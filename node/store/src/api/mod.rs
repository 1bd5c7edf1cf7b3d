//! The operations of [`ClusterStore`](crate::ClusterStore), which delegate to its components.

pub(crate) mod entries;
pub(crate) mod management;
pub(crate) mod s3;
