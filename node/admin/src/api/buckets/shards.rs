//! The routes that show, split and merge the shards of a bucket. A shard is a contiguous range of the bucket's keys
//! (`docs/operate/shards.md`). Bucket owners cannot use these routes, because the responses identify nodes.

use bytes::Bytes;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::{KEY_MAX_BYTES, ObjectKey};
use trellis_spec::shard::ShardMap;
use trellis_store::ShardError;

use crate::api::actor::Actor;
use crate::api::{parse_body, to_json};
use crate::error::{AdminError, admin_error};
use crate::status::context::AdminContext;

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
pub(crate) async fn show(context: &AdminContext, bucket: &BucketInfo) -> Result<Bytes, AdminError> {
    report(context, &context.store().cached_shard_map(bucket)).await
}

pub(crate) async fn split(
    context: &AdminContext,
    actor: &Actor,
    bucket: &BucketInfo,
    body: &[u8],
) -> Result<Bytes, AdminError> {
    require_operator(actor)?;
    let SplitShard { at: boundary } = parse_body(body)?;
    let boundary = boundary.map(object_key).transpose()?;
    let shard_map = context.store().sharding.split(bucket, boundary.as_ref()).await?;
    report(context, &shard_map).await
}

pub(crate) async fn merge(
    context: &AdminContext,
    actor: &Actor,
    bucket: &BucketInfo,
    body: &[u8],
) -> Result<Bytes, AdminError> {
    require_operator(actor)?;
    let MergeShards { at: boundary } = parse_body(body)?;
    let shard_map = context.store().sharding.merge(bucket, &object_key(boundary)?).await?;
    report(context, &shard_map).await
}

async fn report(context: &AdminContext, map: &ShardMap) -> Result<Bytes, AdminError> {
    Ok(to_json(&context.store().sharding.report(map).await?))
}

/// Fails unless the actor is an operator. A split or merge changes where data is stored, as a layout change does, so
/// the token scope `buckets` does not cover it.
fn require_operator(actor: &Actor) -> Result<(), AdminError> {
    if actor.is_operator() {
        return Ok(());
    }
    let message = "splitting or merging shards requires an operator key, or a token with the scope `all`";
    Err(admin_error(StatusCode::FORBIDDEN, message.to_owned()))
}

fn object_key(key: String) -> Result<ObjectKey, AdminError> {
    ObjectKey::parse(key).map_err(|error| {
        let message = format!("{error}; specify an object key of 1 to {KEY_MAX_BYTES} bytes");
        admin_error(StatusCode::BAD_REQUEST, message)
    })
}

impl From<ShardError> for AdminError {
    fn from(error: ShardError) -> Self {
        match error {
            ShardError::FullyReplicated
            | ShardError::Moving
            | ShardError::BoundaryExists(_)
            | ShardError::TooFewKeys
            | ShardError::TooManyShards => admin_error(StatusCode::CONFLICT, error.to_string()),
            ShardError::NoSuchBoundary(_) => admin_error(StatusCode::NOT_FOUND, error.to_string()),
            ShardError::Store(error) => error.into(),
        }
    }
}
