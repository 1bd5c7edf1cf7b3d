//! JSON schemas for the types in the admin API that cannot derive one: types of `spec`, and types that the loom tests
//! compile without `schemars`.
//!
//! A mirror type repeats the fields of the original, and its doc comments become the descriptions in the OpenAPI
//! document. `serde(remote)` and the test below keep each mirror in sync with its original.

use schemars::JsonSchema;
use serde::Serialize;
use trellis_cluster as cluster;
use trellis_s3api::settings::exposure;
use trellis_storage as storage;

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

/// The settings that make a bucket public. Objects can also be public through their own ACLs.
#[derive(JsonSchema)]
pub(crate) struct PublicThrough(#[expect(dead_code, reason = "only the schema is used")] Vec<exposure::PublicThrough>);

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
    use trellis_strategies::any_value;

    use super::{Usage, WriteAdmission, cluster, storage};

    proptest! {
        #[test]
        fn openapi_mirrors_serialise_like_their_originals(
            usage in any_value::<cluster::Usage>(),
            admission in any_value::<storage::WriteAdmission>(),
        ) {
            for (mirror, original) in [
                (Usage::serialize(&usage, Serializer), to_value(usage)),
                (WriteAdmission::serialize(&admission, Serializer), to_value(admission)),
            ] {
                assert_eq!(mirror.unwrap(), original.unwrap());
            }
        }
    }
}
