//! A bucket in the responses of the admin API.

use serde::{Deserialize, Serialize};
use trellis_cluster::Usage;
use trellis_s3api::settings::consistency::{Consistency, ContentAddressing};
use trellis_s3api::settings::exposure::PublicThrough;
use trellis_s3api::settings::quota::Quota;

/// A bucket with its permissions and usage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Bucket"))]
pub struct BucketSummary {
    /// The name of the bucket.
    pub name: String,
    /// The ID of the access key that owns the bucket.
    pub owner: String,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The bucket ID. A bucket that is deleted and created again gets a new ID.
    pub id: String,
    /// The name of the access key that owns the bucket.
    pub owner_name: String,
    /// Whether any setting makes the bucket public.
    pub is_public: bool,
    /// The settings that make the bucket public. Objects can also be public through their own ACLs.
    #[cfg_attr(test, schemars(with = "crate::schemas::PublicThrough"))]
    pub public_through: Vec<PublicThrough>,
    /// Whether the public access block overrides the permission for everyone and a public policy.
    pub blocks_public_access: bool,
    /// The additional names of the bucket.
    pub aliases: Vec<String>,
    /// The permissions of access keys other than the owner.
    pub rights: Vec<RightSummary>,
    /// The usage of the bucket. Null if it was not queried or no replica can report it.
    #[cfg_attr(test, schemars(with = "Option<crate::schemas::Usage>"))]
    pub usage: Option<Usage>,
    /// The quota of the bucket.
    pub quota: Quota,
    /// The read modes of the bucket.
    pub consistency: Consistency,
    /// The configuration of a content-addressed bucket. Null for other buckets.
    pub content_addressing: Option<ContentAddressing>,
}

impl BucketSummary {
    /// The higher of the percentages that the bucket uses of its two limits, rounded down. A limit of zero has none.
    pub fn quota_percent(&self) -> Option<u64> {
        quota_percent(self.quota, self.usage?)
    }
}

/// Implements [`BucketSummary::quota_percent`]. A limit of zero closes a bucket on purpose, and needs no warning.
pub(crate) fn quota_percent(quota: Quota, usage: Usage) -> Option<u64> {
    let percent = |used: u64, limit: Option<u64>| (u128::from(used) * 100).checked_div(limit?.into());
    let higher = percent(usage.objects, quota.objects).max(percent(usage.bytes, quota.bytes))?;
    Some(higher.try_into().unwrap_or(u64::MAX))
}

/// The permissions in a bucket of an access key other than the owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Right"))]
pub struct RightSummary {
    /// The access key ID.
    pub key: String,
    /// The name of the access key.
    pub name: String,
    /// Whether the key may write and delete objects, in addition to reading and listing them.
    pub writes: bool,
    /// Whether the key has been deleted, so that the permission has no effect. Omitted if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
}
