//! The buckets that each access key can use.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use trellis_s3api::bucket::{Access, Action, Caller, EVERYONE, access};
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::access::keys_in_policy;

use crate::status::context::AdminContext;

/// The permissions of one access key in one bucket. Public access and access control lists are not included.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyPermission {
    /// The access key ID.
    pub key: String,
    /// The name of the bucket.
    pub bucket: String,
    /// Whether the key owns the bucket.
    pub owns: bool,
    /// Whether the key has permission to list and read objects.
    pub reads: bool,
    /// Whether the key has permission to write and delete objects.
    pub writes: bool,
    /// Whether the bucket policy names the key, and may therefore allow more or less than the other fields state.
    pub in_policy: bool,
}

/// Lists the permissions of all keys, ordered by bucket.
pub(crate) async fn list(context: &AdminContext) -> Result<Vec<KeyPermission>, StoreError> {
    let mut permissions = Vec::new();
    for (bucket, settings) in context.store().buckets_with_settings(|_| true).await? {
        let policy_keys = keys_in_policy(&bucket, &settings);
        let grantees = bucket.grants.iter().map(|grant| &grant.key);
        let keys: BTreeSet<_> = grantees.chain([&bucket.owner]).chain(&policy_keys).collect();
        for key in keys.into_iter().filter(|key| key.as_str() != EVERYONE) {
            let access = access(&Caller::Key(key.clone()), &bucket);
            permissions.push(KeyPermission {
                key: key.0.clone(),
                bucket: bucket.name.to_string(),
                owns: access == Access::Full,
                reads: access.allows(Action::Read),
                writes: access.allows(Action::Write),
                in_policy: policy_keys.contains(key),
            });
        }
    }
    Ok(permissions)
}
