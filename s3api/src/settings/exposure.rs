//! Which settings make a bucket public.
//!
//! `Metadata::internal` is an object's internal metadata, such as its tags, ACL, lock and encryption parameters.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Setting, Settings, SettingsChange};
use crate::access::acl::{ACL, Acl, Grantee, Permission};
use crate::access::policy::Policy;
use crate::access::{PolicyRule, PublicAccessBlock};
use crate::bucket::{Access, AccessKey, BucketInfo, BucketName, EVERYONE};
use crate::object::Metadata;

/// A setting that opens a bucket to anonymous users or to every access key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "PublicSetting"))]
#[serde(rename_all = "kebab-case")]
pub enum PublicThrough {
    /// The read permission for everyone.
    Permission,
    /// The bucket policy.
    Policy,
    /// The ACL of the bucket.
    Acl,
}

/// The settings that make a bucket public; empty if there are none. Objects can also be public through their own ACLs.
pub fn public_through(bucket: &BucketInfo, settings: &Settings) -> Vec<PublicThrough> {
    let rules = settings.rules(bucket);
    let mut grants = bucket.grants.iter();
    let by_grant = grants.any(|grant| grant.key.as_str() == EVERYONE && grant.access != Access::None);
    let by_policy = matches!(rules.policy, PolicyRule::Parsed { is_public: true, .. });
    let by_acl = honors_public_acls(bucket, settings) && rules.acl.as_ref().is_some_and(Acl::is_public);
    let is_open = !blocks_public_access(bucket, settings);
    let causes = [
        (PublicThrough::Permission, is_open && by_grant),
        (PublicThrough::Policy, is_open && by_policy),
        (PublicThrough::Acl, by_acl),
    ];
    let causes = causes.into_iter().filter(|(_, applies)| *applies);
    causes.map(|(cause, _)| cause).collect()
}

/// Whether a public access block treats this policy as public; `None` if it is not a valid policy of the bucket.
pub fn is_public_policy(text: &str, bucket: &str) -> Option<bool> {
    let policy = Policy::parse(text, &BucketName::parse(bucket).ok()?).ok()?;
    Some(policy.is_public())
}

/// The public access block that is in effect.
pub fn public_access_block(bucket: &BucketInfo, settings: &Settings) -> PublicAccessBlock {
    settings.rules(bucket).block
}

/// Whether the public access block overrides the permission for [`EVERYONE`] and a public policy.
pub fn blocks_public_access(bucket: &BucketInfo, settings: &Settings) -> bool {
    settings.rules(bucket).block.restrict_buckets
}

/// Whether the public access block rejects new public ACLs.
pub fn rejects_public_acls(bucket: &BucketInfo, settings: &Settings) -> bool {
    settings.rules(bucket).block.block_acls
}

/// Whether the public access block rejects a new public policy.
pub fn rejects_public_policies(bucket: &BucketInfo, settings: &Settings) -> bool {
    settings.rules(bucket).block.block_policy
}

/// Whether public ACLs of the bucket and its objects take effect.
pub fn honors_public_acls(bucket: &BucketInfo, settings: &Settings) -> bool {
    let rules = settings.rules(bucket);
    rules.acls_enabled() && !rules.block.ignore_acls
}

/// Whether the ACL of an object grants access to anonymous users or to every access key.
pub fn has_public_acl(metadata: &Metadata) -> bool {
    let acl = metadata.internal.get(ACL).and_then(|text| Acl::parse(text));
    acl.is_some_and(|acl| acl.is_public())
}

/// Whether the ACLs and the owners of objects give access to keys.
pub fn honors_acls(bucket: &BucketInfo, settings: &Settings) -> bool {
    settings.rules(bucket).acls_enabled()
}

/// The keys to which an object gives access through its ACL or as its owner, each with whether it may change that ACL.
/// [`EVERYONE`] stands for anonymous users, and for all keys.
pub fn object_grantees(metadata: &Metadata) -> BTreeMap<AccessKey, bool> {
    let Some(acl) = metadata.internal.get(ACL).and_then(|text| Acl::parse(text)) else {
        return BTreeMap::new();
    };
    let mut grantees: BTreeMap<AccessKey, bool> = acl.owner.into_iter().map(|owner| (owner, true)).collect();
    for grant in acl.grants {
        let key = match grant.grantee {
            Grantee::Key(key) => key,
            Grantee::AllUsers | Grantee::AuthenticatedUsers => AccessKey(EVERYONE.to_owned()),
            Grantee::Owner | Grantee::LogDelivery => continue,
        };
        // `WRITE` has no effect on an object.
        if grant.permission != Permission::Write {
            *grantees.entry(key).or_default() |=
                matches!(grant.permission, Permission::WriteAcp | Permission::FullControl);
        }
    }
    grantees
}

/// The change that replaces the public access block. A block without settings is removed.
pub fn block_public_access(block: PublicAccessBlock) -> SettingsChange {
    let text = (block != PublicAccessBlock::NONE).then(|| block.to_text());
    SettingsChange::from([(Setting::PublicAccessBlock, text)])
}
