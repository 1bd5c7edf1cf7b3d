//! Derives the access rules of a bucket from its settings.

use std::collections::BTreeSet;

use super::exposure::public_through;
use super::versioning::Versioning;
use super::{Setting, Settings};
use crate::access::acl::{Acl, Grantee};
use crate::access::policy::Policy;
use crate::access::policy::denials::Directory;
use crate::access::{Ownership, PolicyRule, PublicAccessBlock, Rules};
use crate::bucket::{AccessKey, BucketInfo};
use crate::tags::Tags;

/// Whether anonymous users or all access keys may read, list or write anything in the bucket. Individual objects
/// can be public even if the bucket is not.
pub fn is_public(bucket: &BucketInfo, settings: &Settings) -> bool {
    !public_through(bucket, settings).is_empty()
}

/// The access keys that the bucket policy refers to.
pub fn keys_in_policy(bucket: &BucketInfo, settings: &Settings) -> BTreeSet<AccessKey> {
    match &settings.rules(bucket).policy {
        PolicyRule::Parsed { policy, .. } => policy.keys().map(|key| AccessKey(key.to_owned())).collect(),
        PolicyRule::None | PolicyRule::Unreadable => BTreeSet::new(),
    }
}

/// The grants of the bucket's ACL as pairs of grantee and permission, such as `AllUsers` and `READ`. An access key
/// appears as its ID. Empty if the bucket has the default ACL.
pub fn acl_grants(bucket: &BucketInfo, settings: &Settings) -> Vec<(String, &'static str)> {
    let grants = settings.rules(bucket).acl.iter().flat_map(|acl| &acl.grants);
    let pairs = grants.map(|grant| {
        let grantee = match &grant.grantee {
            Grantee::Owner => bucket.owner.as_str(),
            Grantee::AllUsers => "AllUsers",
            Grantee::AuthenticatedUsers => "AuthenticatedUsers",
            Grantee::LogDelivery => "LogDelivery",
            Grantee::Key(key) => key.as_str(),
        };
        (grantee.to_owned(), grant.permission.name())
    });
    pairs.collect()
}

/// Describes the statements of a bucket's policy that protect less than they appear to, each with its remedy.
pub fn policy_warnings(bucket: &BucketInfo, settings: &Settings) -> Vec<String> {
    let rules = settings.rules(bucket);
    let Some(policy) = rules.parsed_policy() else {
        return Vec::new();
    };
    let mut warnings: Vec<String> = policy.ambiguous_numbers().collect();
    if rules.is_versioned {
        warnings.extend(policy.denials_without_versions());
    }
    warnings
}

/// Describes each `Deny` in a bucket's policy that cannot match.
pub fn unmatchable_denials(bucket: &BucketInfo, settings: &Settings, directory: &Directory) -> Vec<String> {
    let policy = settings.rules(bucket).parsed_policy();
    policy.map(|policy| directory.review(policy)).unwrap_or_default()
}

impl Rules {
    pub(super) fn from_settings(settings: &Settings, bucket: &BucketInfo) -> Rules {
        let policy = match settings.get(Setting::Policy).map(|text| Policy::parse(text, &bucket.name)) {
            None => PolicyRule::None,
            Some(Ok(mut policy)) => {
                if let Some(names) = settings.get(Setting::PolicyKeys).and_then(Tags::decode) {
                    policy.resolve(&names);
                }
                PolicyRule::Parsed { is_public: policy.is_public(), policy }
            }
            Some(Err(_)) => PolicyRule::Unreadable,
        };
        // A setting that cannot be parsed was written by a later release. Assume its strictest possible value.
        let block = settings.get(Setting::PublicAccessBlock);
        let ownership = settings.get(Setting::Ownership);
        let enforced = Ownership::BucketOwnerEnforced;
        Rules {
            is_versioned: settings.versioning() != Versioning::Unversioned,
            accepts_private_acl: settings.dialect().is_some(),
            policy,
            block: block.map_or(PublicAccessBlock::default(), |text| {
                PublicAccessBlock::parse(text).unwrap_or(PublicAccessBlock::ALL)
            }),
            ownership: ownership.map(|text| Ownership::parse(text).unwrap_or(enforced)),
            acl: settings.get(Setting::Acl).and_then(Acl::parse),
        }
    }
}
