//! The route that shows the content of a bucket's settings, which S3 shows only to keys with a permission in the bucket.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_env::{CollectTree, boxed};
use trellis_s3api::bucket::BucketInfo;
use trellis_s3api::settings::Setting;
use trellis_s3api::settings::access::acl_grants;
use trellis_s3api::settings::encryption::Defaults;
use trellis_s3api::tags::Tags;

use super::documents::Documents;
use super::versioning::{BucketVersioning, ObjectLock, VersioningStatus};
use crate::context::AdminContext;
use crate::error::AdminError;

/// The content of the settings of a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BucketConfiguration {
    /// The policy and the CORS, lifecycle and website configurations, each of which is null if it is not set.
    pub documents: Documents,
    /// Whether the lifecycle rules are paused after a forced layout, until they are written again or confirmed.
    pub lifecycle_paused: bool,
    /// The bucket's default encryption: `AES256`, `aws:kms` or `aws:kms:KEY`. Null if the bucket has none.
    pub encryption: Option<String>,
    /// Whether writes with a customer-provided key (SSE-C) are rejected.
    pub blocks_customer_keys: bool,
    /// The event notification configuration, as XML. Null if it is not set.
    pub notification: Option<String>,
    /// The object ownership, such as `BucketOwnerEnforced`. Null if it is not set.
    pub ownership: Option<String>,
    /// The grants of the bucket's ACL. Empty for the default ACL.
    pub acl: Vec<BucketGrant>,
    /// The enabled settings of the public access block, such as `BlockPublicAcls`.
    pub public_access_block: Vec<String>,
    /// The tags of the bucket.
    pub tags: BTreeMap<String, String>,
    /// The versioning state. Null if the bucket has never had versioning.
    // A response without this field must not be taken for that of an unversioned bucket.
    #[serde(deserialize_with = "Option::deserialize")]
    pub versioning: Option<VersioningStatus>,
    /// The Object Lock configuration. Null if the bucket does not have Object Lock.
    pub object_lock: Option<ObjectLock>,
}

/// A grant in the ACL of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BucketGrant {
    /// An access key ID, `AllUsers`, `AuthenticatedUsers` or `LogDelivery`.
    pub grantee: String,
    /// The permission, such as `READ` or `FULL_CONTROL`.
    pub permission: String,
}

/// Reads only this bucket, because an export requests it for every bucket.
#[boxed]
pub(crate) async fn show(context: &AdminContext, bucket: &BucketInfo) -> Result<BucketConfiguration, AdminError> {
    let store = context.store();
    let (settings, lifecycle_paused) =
        tokio::try_join!(store.buckets.settings_uncached(bucket), store.buckets.is_lifecycle_paused(bucket))?;
    let text = |setting: Setting| settings.get(setting).map(str::to_owned);
    let encryption = settings.get(Setting::Encryption).and_then(Defaults::from_stored);
    let tags = settings.get(Setting::Tagging).and_then(Tags::decode).unwrap_or_default();
    let block = settings.get(Setting::PublicAccessBlock).unwrap_or_default();
    let grant = |(grantee, permission): (String, &str)| BucketGrant { grantee, permission: permission.to_owned() };
    let BucketVersioning { versioning, object_lock } = BucketVersioning::of(&settings);
    Ok(BucketConfiguration {
        documents: Documents::from_fn(|kind| text(kind.setting())),
        lifecycle_paused,
        blocks_customer_keys: encryption.as_ref().is_some_and(Defaults::blocks_customer_keys),
        encryption: encryption.map(|defaults| defaults.to_string()).filter(|method| !method.is_empty()),
        notification: text(Setting::Notification),
        ownership: text(Setting::Ownership),
        acl: acl_grants(bucket, &settings).into_iter().map(grant).collect(),
        public_access_block: block.split_terminator(',').map(str::to_owned).collect(),
        tags: tags.iter().map(|tag| (tag.key.clone(), tag.value.clone())).collect_tree(),
        versioning,
        object_lock,
    })
}
