//! Objects that their own ACLs publish or share, and the public access block.

use std::collections::BTreeMap;
use std::time::Duration;

use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::bucket::{AccessKey, BucketInfo};
use trellis_s3api::error::StoreError;
use trellis_s3api::settings::exposure::{block_public_access, has_public_acl, object_grantees};
use trellis_spec::row::Object;

use super::Buckets;
use crate::data::listing::version_rows::VersionRows;
use crate::data::object::attributes;

/// How long the objects of one bucket are searched. Commands wait 60 seconds for a response.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of a search for objects with a public ACL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PublicObjects {
    None,
    /// The key of the first public object.
    Found(String),
    /// The bucket is too large to search within the timeout.
    Unknown,
}

/// The objects and versions whose ACLs give one key access.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedObjects {
    /// The key of the first object.
    pub first: String,
    /// Whether the key may change the ACL of some object.
    pub changes_acls: bool,
}

/// The result of a search for the grantees of objects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectGrants {
    pub by_grantee: BTreeMap<AccessKey, SharedObjects>,
    /// Whether the bucket is too large to search within the timeout, so that grantees may be missing.
    pub has_timed_out: bool,
}

impl Buckets {
    /// Searches all objects and versions of a bucket for the keys to which they give access.
    pub async fn find_object_grants(&self, bucket: &BucketInfo) -> Result<ObjectGrants, StoreError> {
        let mut grants = ObjectGrants::default();
        let search = self.search_grants(bucket, &mut grants.by_grantee);
        match self.coordinator.env.timeout(SEARCH_TIMEOUT, search).await {
            Ok(result) => result?,
            Err(_) => grants.has_timed_out = true,
        }
        Ok(grants)
    }

    async fn search_grants(
        &self,
        bucket: &BucketInfo,
        by_grantee: &mut BTreeMap<AccessKey, SharedObjects>,
    ) -> Result<(), StoreError> {
        let mut rows = VersionRows::of(&self.coordinator, bucket);
        while let Some(page) = rows.next_page().await? {
            for (key, version) in page {
                let Some(object) = version.body.object() else { continue };
                for (grantee, changes_acl) in object_grantees(&attributes::to_metadata(&object.headers)) {
                    let objects = by_grantee
                        .entry(grantee)
                        .or_insert_with(|| SharedObjects { first: key.clone(), changes_acls: false });
                    objects.changes_acls |= changes_acl;
                }
            }
        }
        Ok(())
    }

    /// Searches a bucket for an object whose ACL grants access to anonymous users or to every access key. Noncurrent
    /// versions count, because they can be read by their IDs.
    pub async fn find_public_object(&self, bucket: &BucketInfo) -> Result<PublicObjects, StoreError> {
        let search = self.search_objects(bucket);
        let found = self.coordinator.env.timeout(SEARCH_TIMEOUT, search).await;
        found.unwrap_or(Ok(PublicObjects::Unknown))
    }

    async fn search_objects(&self, bucket: &BucketInfo) -> Result<PublicObjects, StoreError> {
        let is_public = |object: &Object| has_public_acl(&attributes::to_metadata(&object.headers));
        let mut rows = VersionRows::of(&self.coordinator, bucket);
        while let Some(page) = rows.next_page().await? {
            for (key, version) in page {
                if version.body.object().is_some_and(is_public) {
                    return Ok(PublicObjects::Found(key));
                }
            }
        }
        Ok(PublicObjects::None)
    }

    /// Replaces a bucket's public access block.
    pub async fn block_public_access(&self, bucket: &BucketInfo, block: PublicAccessBlock) -> Result<(), StoreError> {
        self.set(bucket, &block_public_access(block)).await
    }
}
