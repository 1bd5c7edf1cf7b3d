//! The routes that show, split and merge the shards of a bucket. A shard is a contiguous range of the bucket's keys
//! (`docs/operate/shards.md`). Bucket owners cannot use these routes, because the responses identify nodes.
//! A split or merge changes where data is stored, as a layout change does, so the token scope `buckets` does not cover it.

use serde::{Deserialize, Serialize};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::{KEY_MAX_BYTES, ObjectKey};
use trellis_spec::shard::ShardMap;
use trellis_store::{ShardError, ShardReport};

use crate::context::AdminContext;
use crate::error::AdminError;

/// A request to split a shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SplitShard {
    /// The first key of the new shard. If null or omitted, the largest shard is split in the middle.
    pub at: Option<String>,
}

/// A request to merge two adjacent shards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MergeShards {
    /// The first key of the second shard.
    pub at: String,
}

/// Reports the cached shard map, which the lookup of `bucket` has just refreshed.
pub(crate) async fn show(context: &AdminContext, bucket: &BucketInfo) -> Result<ShardReport, AdminError> {
    report(context, &context.store().cached_shard_map(bucket)).await
}

pub(crate) async fn split(
    context: &AdminContext,
    bucket: &BucketInfo,
    request: SplitShard,
) -> Result<ShardReport, AdminError> {
    let boundary = request.at.map(object_key).transpose()?;
    let shard_map = context.store().sharding.split(bucket, boundary.as_ref()).await?;
    report(context, &shard_map).await
}

pub(crate) async fn merge(
    context: &AdminContext,
    bucket: &BucketInfo,
    request: MergeShards,
) -> Result<ShardReport, AdminError> {
    let shard_map = context.store().sharding.merge(bucket, &object_key(request.at)?).await?;
    report(context, &shard_map).await
}

async fn report(context: &AdminContext, map: &ShardMap) -> Result<ShardReport, AdminError> {
    Ok(context.store().sharding.report(map).await?)
}

fn object_key(key: String) -> Result<ObjectKey, AdminError> {
    ObjectKey::parse(key)
        .map_err(|error| AdminError::invalid(format!("{error}; specify an object key of 1 to {KEY_MAX_BYTES} bytes")))
}

impl From<ShardError> for AdminError {
    fn from(error: ShardError) -> Self {
        match error {
            ShardError::FullyReplicated
            | ShardError::Moving
            | ShardError::BoundaryExists(_)
            | ShardError::TooFewKeys
            | ShardError::TooManyShards => AdminError::conflict(error.to_string()),
            ShardError::NoSuchBoundary(_) => AdminError::not_found(error.to_string()),
            ShardError::Store(error) => error.into(),
        }
    }
}
