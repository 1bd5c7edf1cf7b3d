//! JSON schemas for the types in the admin API that cannot derive one: types of other crates, types with a custom
//! encoding, and types that the loom tests compile without `schemars`.
//!
//! A mirror type repeats the fields of the original, and its doc comments become the descriptions in the OpenAPI
//! document. `serde(remote)` and the test below keep each mirror in sync with its original.

use schemars::JsonSchema;
use serde::Serialize;
use trellis_cluster as cluster;
use trellis_s3api::settings::{consistency, exposure, quota};
use trellis_storage as storage;
pub(crate) use trellis_store::schema::Rate;

/// The usage of a bucket.
#[derive(Serialize, JsonSchema)]
#[serde(remote = "cluster::Usage")]
pub(crate) struct Usage {
    /// The number of objects.
    objects: u64,
    /// The total size of the objects and their annotations, before replication.
    bytes: u64,
    /// The number of multipart uploads that are neither complete nor aborted.
    uploads: u64,
    /// Whether a majority of the replicas agrees on these totals.
    is_exact: bool,
}

/// The quota of a bucket. A null or omitted field means no limit.
#[derive(Serialize, JsonSchema)]
#[serde(remote = "quota::Quota", deny_unknown_fields)]
pub(crate) struct Quota {
    /// The maximum number of objects.
    objects: Option<u64>,
    /// The maximum total size of the objects.
    bytes: Option<u64>,
}

/// How the objects of a bucket are read. In a request, an omitted field has its default.
#[derive(Serialize, JsonSchema)]
#[serde(remote = "consistency::Consistency", deny_unknown_fields)]
pub(crate) struct Consistency {
    /// The mode of requests that do not choose one. The default is `linearizable`.
    #[serde(default, serialize_with = "ReadMode::serialize")]
    #[schemars(with = "ReadMode")]
    mode: consistency::ReadMode,
    /// Whether requests may choose a local mode although `mode` is `linearizable`.
    #[serde(default)]
    per_request: bool,
    /// The staleness bound of local reads, from 1 to 3600 seconds.
    #[serde(default = "default_max_stale_s")]
    max_stale_s: u32,
    /// For how many seconds beyond that bound a site without a quorum keeps serving bounded reads, up to 30 days.
    #[serde(default)]
    offline_s: u32,
    /// Whether such a site also serves signed requests, although it cannot learn that an access key was revoked.
    #[serde(default)]
    offline_signed: bool,
}

fn default_max_stale_s() -> u32 {
    consistency::MAX_STALE_DEFAULT_S
}

/// The guarantee of a GET or HEAD.
#[derive(Serialize, JsonSchema)]
#[serde(remote = "consistency::ReadMode", rename_all = "lowercase")]
enum ReadMode {
    /// The read sees every acknowledged write, and needs a quorum.
    Linearizable,
    /// As `bounded`, and the read is no older than the client's session token.
    Session,
    /// The nearest replica serves the read, within the staleness bound.
    Bounded,
}

/// The configuration of a bucket in which every key ends in the SHA-256 of its object. It is fixed at creation.
#[derive(Serialize, JsonSchema)]
#[serde(remote = "consistency::ContentAddressing")]
pub(crate) struct ContentAddressing {
    /// Whether objects can be deleted, by a request or by a lifecycle rule.
    allow_delete: bool,
}

/// The settings that make a bucket public. Objects can also be public through their own ACLs.
#[derive(JsonSchema)]
pub(crate) struct PublicThrough(#[expect(dead_code, reason = "only the schema is used")] Vec<PublicSetting>);

/// A setting that opens a bucket to anonymous users or to every access key.
#[derive(Serialize, JsonSchema)]
#[serde(remote = "exposure::PublicThrough", rename_all = "kebab-case")]
#[schemars(rename = "PublicSetting")]
enum PublicSetting {
    /// The read permission for everyone.
    Permission,
    /// The bucket policy.
    Policy,
    /// The ACL of the bucket.
    Acl,
    /// The website configuration.
    Website,
}

/// The objects that a website serves.
#[derive(Serialize, JsonSchema)]
#[serde(remote = "exposure::WebsiteScope", rename_all = "kebab-case")]
pub(crate) enum WebsiteScope {
    /// Every object in the bucket, unless the policy denies it.
    Bucket,
    /// Only objects that anonymous users can also read through S3, because the policy grants anonymous reads.
    Policy,
}

/// The writes that a node accepts, given its free space.
#[derive(Serialize, JsonSchema)]
#[serde(remote = "storage::WriteAdmission", rename_all = "kebab-case")]
#[schemars(rename = "WriteAdmission")]
pub(crate) enum WriteAdmission {
    /// All writes.
    Everything,
    /// Only deletes and other maintenance, which use the reserved space.
    Upkeep,
    /// No writes, because the reserved space is also used up.
    Nothing,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;
    use serde_json::to_value;
    use serde_json::value::Serializer;
    use trellis_s3api::bucket;
    use trellis_strategies::any_value;

    use super::{Consistency, ContentAddressing, PublicSetting, Quota, Rate, Usage, WebsiteScope, WriteAdmission};
    use super::{cluster, consistency, exposure, quota, storage};

    proptest! {
        #[test]
        fn openapi_mirrors_serialise_like_their_originals(
            usage in any_value::<cluster::Usage>(),
            limits in any_value::<quota::Quota>(),
            modes in any_value::<consistency::Consistency>(),
            addressing in any_value::<consistency::ContentAddressing>(),
            rate in any_value::<bucket::Rate>(),
            setting in any_value::<exposure::PublicThrough>(),
            scope in any_value::<exposure::WebsiteScope>(),
            admission in any_value::<storage::WriteAdmission>(),
        ) {
            for (mirror, original) in [
                (Usage::serialize(&usage, Serializer), to_value(usage)),
                (Quota::serialize(&limits, Serializer), to_value(limits)),
                (Consistency::serialize(&modes, Serializer), to_value(modes)),
                (ContentAddressing::serialize(&addressing, Serializer), to_value(addressing)),
                (Rate::serialize(&rate, Serializer), to_value(rate)),
                (PublicSetting::serialize(&setting, Serializer), to_value(setting)),
                (WebsiteScope::serialize(&scope, Serializer), to_value(scope)),
                (WriteAdmission::serialize(&admission, Serializer), to_value(admission)),
            ] {
                assert_eq!(mirror.unwrap(), original.unwrap());
            }
        }
    }
}
