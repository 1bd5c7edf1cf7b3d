//! The shards of a bucket. Bucket owners cannot use these routes, because the responses identify nodes.

use bytes::Bytes;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::object::{KEY_MAX_BYTES, ObjectKey};
use trellis_spec::shard::ShardMap;
use trellis_store::ShardError;

use super::actor::Actor;
use super::{read, to_json};
use crate::refusal::{Refused, refused};
use crate::status::observer::Observer;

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

/// The lookup of `bucket` has refreshed the cached map.
pub async fn show(observer: &Observer, bucket: &BucketInfo) -> Result<Bytes, Refused> {
    report(observer, &observer.store().cached_shard_map(bucket)).await
}

pub(super) async fn split(
    observer: &Observer,
    actor: &Actor,
    bucket: &BucketInfo,
    body: &[u8],
) -> Result<Bytes, Refused> {
    require_operator(actor)?;
    let SplitShard { at } = read(body)?;
    let at = at.map(object_key).transpose()?;
    let started = observer.store().split_shard(bucket, at.as_ref()).await?;
    report(observer, &started).await
}

pub(super) async fn merge(
    observer: &Observer,
    actor: &Actor,
    bucket: &BucketInfo,
    body: &[u8],
) -> Result<Bytes, Refused> {
    require_operator(actor)?;
    let MergeShards { at } = read(body)?;
    let started = observer.store().merge_shards(bucket, &object_key(at)?).await?;
    report(observer, &started).await
}

async fn report(observer: &Observer, map: &ShardMap) -> Result<Bytes, Refused> {
    Ok(to_json(&observer.store().shard_report(map).await?))
}

/// A move changes where data is stored, like a layout, so the scope `buckets` does not cover it.
fn require_operator(actor: &Actor) -> Result<(), Refused> {
    if actor.is_operator() {
        return Ok(());
    }
    let message = "splitting or merging shards requires an operator key, or a token with the scope `all`";
    Err(refused(StatusCode::FORBIDDEN, message.to_owned()))
}

fn object_key(key: String) -> Result<ObjectKey, Refused> {
    ObjectKey::parse(key).map_err(|error| {
        let message = format!("{error}; specify an object key of 1 to {KEY_MAX_BYTES} bytes");
        refused(StatusCode::BAD_REQUEST, message)
    })
}

impl From<ShardError> for Refused {
    fn from(error: ShardError) -> Self {
        match error {
            ShardError::FullyReplicated
            | ShardError::Moving
            | ShardError::BoundaryExists(_)
            | ShardError::TooFewKeys
            | ShardError::TooManyShards => refused(StatusCode::CONFLICT, error.to_string()),
            ShardError::NoSuchBoundary(_) => refused(StatusCode::NOT_FOUND, error.to_string()),
            ShardError::Store(error) => error.into(),
        }
    }
}
