//! The cache of access keys. Changes to buckets invalidate it too, because a *child key*, which the owner of a bucket
//! has created for that bucket, works only while its parent key owns the bucket.

use std::sync::Arc;

use trellis_s3api::access::identity::Identity;
use trellis_s3api::bucket::{AccessKey, BucketId, Credential, Delegation};

use super::cache::Cache;

pub(crate) type CredentialCache = Cache<AccessKey, CachedKey>;

/// A cached access key, with the limits that it inherits. For a user's access key, everything but the secret and the
/// expiry describes the user.
#[derive(Clone)]
pub struct CachedKey {
    pub credential: Credential,
    /// False for a user without a secret of its own. The secret in `credential` must then verify nothing.
    pub(crate) has_secret: bool,
    pub expires_ms: Option<u64>,
    pub(crate) is_operator: bool,
    /// The parent key and the bucket, if this is a child key.
    pub(crate) delegation: Option<Delegation>,
    pub name: Arc<str>,
    /// The bucket to which the key's name is scoped; `None` if the name is global.
    pub(crate) namespace: Option<BucketId>,
    pub(crate) identity: Arc<Identity>,
    /// Whether the key or one of its ancestors has attachments. Otherwise its requests do not need the identity.
    pub(crate) has_policies: bool,
}

impl CredentialCache {
    /// Removes a key, its access keys, its children, and the keys that inherit from it.
    pub(crate) fn evict_key(&self, id: &str) {
        self.remove(&AccessKey(id.to_owned()));
        self.remove_where(|cached| {
            let mut lineage = std::iter::successors(Some(&*cached.identity), |identity| identity.parent.as_deref());
            lineage.any(|identity| identity.id == id)
        });
    }

    /// Removes the child keys that were created for a bucket.
    pub(crate) fn evict_bucket(&self, bucket: BucketId) {
        let is_for_bucket = |delegation: &Delegation| delegation.bucket == bucket;
        self.remove_where(|cached| cached.delegation.as_ref().is_some_and(is_for_bucket));
    }
}
