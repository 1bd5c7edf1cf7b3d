//! Making a bucket public or private. Each request either has that effect, or fails and names what prevents it.

use serde::{Deserialize, Serialize};
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::bucket::{AccessKey, BucketInfo, EVERYONE};
use trellis_s3api::settings::Settings;
use trellis_s3api::settings::exposure::{
    PublicThrough, block_public_access, blocks_public_access, honors_public_acls, public_access_block, public_through,
};
use trellis_store::{PublicObjects, RightChange};

use super::BucketSummary;
use crate::api::access::permissions::{EffectiveAccess, anonymous_access};
use crate::api::buckets;
use crate::context::AdminContext;
use crate::error::AdminError;

/// Everything that makes a bucket or its objects public.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Exposure {
    /// The settings of the bucket that make it public.
    #[cfg_attr(test, schemars(with = "crate::schemas::PublicThrough"))]
    pub public_through: Vec<PublicThrough>,
    /// The key of the first object that is public through its own ACL.
    pub public_object: Option<String>,
    /// Whether the search for such an object timed out.
    pub search_timed_out: bool,
    /// The access that the settings give to anonymous users. It includes a policy for specific networks, which does not
    /// count as public, and which the public access block therefore leaves in effect.
    pub anonymous: Vec<EffectiveAccess>,
    /// The enabled settings of the public access block.
    pub public_access_block: Vec<String>,
    /// Whether these are all four settings.
    pub is_fully_blocked: bool,
    /// The effect of lifting the block for the permission and the policy. Null if it blocks neither.
    pub unblocked: Option<Unblocked>,
}

/// A bucket without the settings of its public access block that concern the read permission and the policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Unblocked {
    /// The remaining settings of the block, which concern ACLs.
    pub public_access_block: Vec<String>,
    /// The settings that would make the bucket public.
    #[cfg_attr(test, schemars(with = "crate::schemas::PublicThrough"))]
    pub public_through: Vec<PublicThrough>,
    /// The access that anonymous users would have.
    pub anonymous: Vec<EffectiveAccess>,
}

/// A request to replace the public access block of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewPublicAccessBlock {
    /// The settings to enable, such as `IgnorePublicAcls`. The others are disabled.
    pub settings: Vec<String>,
}

impl Exposure {
    /// A message that names everything which keeps the bucket public even without the read permission for everyone, and
    /// the next step. `None` if there is nothing.
    pub fn obstacles(&self, bucket: &str) -> Option<String> {
        let settings = self.public_through.iter().filter_map(|cause| match cause {
            PublicThrough::Permission => None,
            PublicThrough::Policy => {
                Some("its policy allows anonymous access (`aws s3api put-bucket-policy` without those statements)")
            }
            PublicThrough::Acl => Some("its ACL is public (`aws s3api put-bucket-acl --acl private`)"),
        });
        let mut causes: Vec<String> = settings.map(str::to_owned).collect();
        if let Some(key) = &self.public_object {
            causes.push(format!(
                "at least one object, {key:?}, has a public ACL (`aws s3api put-object-acl --acl private`, with \
                 `--version-id` for a noncurrent version)"
            ));
        }
        let block_command = format!("`trellis bucket deny {bucket} --everyone --block-public-access`");
        match (causes.is_empty(), self.search_timed_out) {
            (true, false) => None,
            (true, true) => Some(format!(
                "bucket {bucket} may still be public: it has too many objects to check all their ACLs. To override them, block \
                 public access: {block_command}"
            )),
            (false, _) => Some(format!(
                "bucket {bucket} is still public: {}. Remove each cause, or override them all by blocking public access: {block_command}",
                causes.join("; ")
            )),
        }
    }
}

/// The error for a bucket that is to become public while its public access block is on.
pub fn public_access_blocked_message(bucket: &str) -> String {
    format!(
        "bucket {bucket} cannot be made public while its public access block is on; remove the block with \
         `trellis bucket allow {bucket} --everyone --read --unblock-public-access` or `aws s3api delete-public-access-block`"
    )
}

/// Grants or revokes the read permission for everyone. It is revoked even if the bucket stays public for another reason.
pub(crate) async fn change_permission(
    context: &AdminContext,
    bucket: &BucketInfo,
    change: RightChange,
) -> Result<BucketSummary, AdminError> {
    let store = context.store();
    let name = bucket.name.as_str();
    if change == RightChange::AllowRead
        && blocks_public_access(bucket, &*store.buckets.settings_uncached(bucket).await?)
    {
        return Err(AdminError::conflict(public_access_blocked_message(name)));
    }
    let everyone = AccessKey(EVERYONE.to_owned());
    let updated_bucket = store.buckets.change_permission(&bucket.name, &everyone, change).await?;
    if change == RightChange::DenyAll
        && let Some(obstacles) = show(context, &updated_bucket).await?.obstacles(name)
    {
        let message = if bucket.is_public() {
            format!("the read permission for everyone was revoked, but {obstacles}")
        } else {
            obstacles
        };
        return Err(AdminError::conflict(message));
    }
    buckets::describe(context, &updated_bucket).await
}

/// Replaces the public access block.
pub(crate) async fn set_block(
    context: &AdminContext,
    bucket: &BucketInfo,
    block: PublicAccessBlock,
) -> Result<BucketSummary, AdminError> {
    context.buckets().block_public_access(bucket, block).await?;
    buckets::describe(context, bucket).await
}

/// Replaces the public access block with one that has the requested settings.
pub(crate) async fn set_partial_block(
    context: &AdminContext,
    bucket: &BucketInfo,
    request: NewPublicAccessBlock,
) -> Result<BucketSummary, AdminError> {
    let block = PublicAccessBlock::from_names(&request.settings);
    let block = block.map_err(AdminError::invalid)?;
    set_block(context, bucket, block).await
}

pub(crate) async fn show(context: &AdminContext, bucket: &BucketInfo) -> Result<Exposure, AdminError> {
    let store = context.store();
    let settings = store.buckets.settings_uncached(bucket).await?;
    let objects = if honors_public_acls(bucket, &settings) {
        store.buckets.find_public_object(bucket).await?
    } else {
        PublicObjects::None
    };
    let block = public_access_block(bucket, &settings);
    Ok(Exposure {
        anonymous: anonymous_access(bucket, &settings),
        public_access_block: setting_names(block),
        is_fully_blocked: block == PublicAccessBlock::ALL,
        unblocked: unblocked(bucket, &settings),
        public_through: public_through(bucket, &settings),
        search_timed_out: objects == PublicObjects::Unknown,
        public_object: match objects {
            PublicObjects::Found(key) => Some(key),
            PublicObjects::None | PublicObjects::Unknown => None,
        },
    })
}

fn unblocked(bucket: &BucketInfo, settings: &Settings) -> Option<Unblocked> {
    let block = public_access_block(bucket, settings);
    let remaining = PublicAccessBlock { block_policy: false, restrict_buckets: false, ..block };
    if remaining == block {
        return None;
    }
    // A smaller block cannot exceed the size limit of the settings.
    let settings = settings.changed(&block_public_access(remaining))?;
    Some(Unblocked {
        public_access_block: setting_names(remaining),
        public_through: public_through(bucket, &settings),
        anonymous: anonymous_access(bucket, &settings),
    })
}

fn setting_names(block: PublicAccessBlock) -> Vec<String> {
    block.names().into_iter().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_with_unchecked_objects_is_not_reported_private() {
        let mut exposure = Exposure { public_through: vec![PublicThrough::Permission], ..Exposure::default() };
        assert_eq!(exposure.obstacles("photos"), None);
        exposure.search_timed_out = true;
        assert!(exposure.obstacles("photos").unwrap().contains("too many objects"));
    }
}
