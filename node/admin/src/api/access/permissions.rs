//! The report of effective access: who can use which bucket, and through which rule.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::task::yield_now;
use trellis_env::boxed;
use trellis_s3api::access::identity::Identity;
use trellis_s3api::access::survey::{self, Finding};
use trellis_s3api::bucket::{Access, AccessKey, Action, BucketInfo, Caller, EVERYONE, access};
use trellis_s3api::object::hex;
use trellis_s3api::settings::access::keys_in_policy;
use trellis_s3api::settings::exposure::honors_public_acls;
use trellis_s3api::settings::{Setting, Settings};

use super::callers::{self, Principal};
use crate::api::to_json;
use crate::error::AdminError;
use crate::status::context::AdminContext;

/// The permissions of one access key or role in one bucket. Public access and the ACLs of objects are not included.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyPermission {
    /// The access key ID.
    pub key: String,
    /// The name of the bucket.
    pub bucket: String,
    /// Whether the key owns the bucket.
    pub owns: bool,
    /// Whether the key owns the bucket or has a grant to list and read objects.
    pub reads: bool,
    /// Whether the key owns the bucket or has a grant to write and delete objects.
    pub writes: bool,
    /// Whether the bucket policy names the key.
    pub in_policy: bool,
    /// The name of the key or role, or its ID if it has none.
    #[serde(default)]
    pub name: String,
    /// Whether this is a role.
    #[serde(default)]
    pub role: bool,
    /// Whether the key is disabled, suspended, expired or deleted. `access` then shows what it could do otherwise.
    #[serde(default)]
    pub inactive: bool,
    /// The effective access, from all grants, policies, groups and roles, and the bucket's ACL.
    #[serde(default)]
    pub access: Vec<EffectiveAccess>,
}

/// The operations that one rule allows under a key prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EffectiveAccess {
    /// Some of `list`, `read`, `write`, `delete` and `manage`.
    pub operations: Vec<String>,
    /// The start of the object keys; empty for the whole bucket.
    pub prefix: String,
    /// Whether a pattern, a condition or a `Deny` can exclude some of these requests.
    pub partial: bool,
    /// The statement, grant or other rule that allows the requests.
    pub source: String,
    /// The role that the key must assume first, if any.
    pub through_role: Option<String>,
}

/// Everyone who can use a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BucketAccess {
    /// The access of keys and roles.
    pub permissions: Vec<KeyPermission>,
    /// The access of anonymous users through the S3 API.
    pub public: Vec<EffectiveAccess>,
    /// Whether an object can be public through its own ACL.
    pub public_acls: bool,
    /// The names of the operator keys and roles, and of the keys that can assume such a role. They can grant any access.
    pub operators: Vec<String>,
    /// The names of the keys and roles that can write to the bucket and create other buckets, which its quota does not limit.
    pub bucket_creators: Vec<String>,
}

/// Lists the permissions of all keys, ordered by bucket.
#[boxed]
pub(crate) async fn list(context: &AdminContext) -> Result<Vec<KeyPermission>, AdminError> {
    let principals = callers::principals(context).await?;
    in_all_buckets(context, &principals).await
}

pub(super) async fn in_all_buckets(
    context: &AdminContext,
    principals: &[Principal],
) -> Result<Vec<KeyPermission>, AdminError> {
    let mut permissions = Vec::new();
    for (bucket, settings) in context.store().buckets_with_settings(|_| true).await? {
        permissions.extend(in_bucket(principals, &bucket, &settings, context.now_ms()).await);
        yield_now().await;
    }
    Ok(permissions)
}

#[boxed]
pub(crate) async fn show(context: &AdminContext, bucket: &BucketInfo) -> Result<Bytes, AdminError> {
    let (store, now_ms) = (context.store(), context.now_ms());
    let (settings, buckets) = tokio::try_join!(store.settings_uncached(bucket), store.all_buckets())?;
    let mut principals = callers::principals(context).await?;
    let permissions = in_bucket(&principals, bucket, &settings, now_ms).await;
    principals.retain(|principal| principal.is_usable(now_ms));

    let operators: BTreeSet<&String> = (principals.iter().filter(|principal| principal.is_operator()))
        .flat_map(|operator| operator.assumed_by.iter().chain([operator.id()]))
        .collect();
    let operators = principals.iter().filter(|principal| operators.contains(principal.id()));
    let writers: BTreeSet<&String> = (permissions.iter())
        .filter(|permission| permission.access.iter().any(|access| access.allows("write")))
        .map(|permission| &permission.key)
        .collect();
    let existing: BTreeSet<String> = buckets.iter().map(|bucket| bucket.name.to_string()).collect();
    let creators = principals.iter().filter(|principal| {
        let key = &principal.report.key;
        let may_create = |identity: &Identity| survey::may_create_bucket(identity, key.creates_buckets, &existing);
        writers.contains(&key.id) && key.parent.is_none() && principal.identities.first().is_some_and(may_create)
    });
    Ok(to_json(&BucketAccess {
        public: combine(survey::in_bucket(&[], "", bucket, &settings)),
        public_acls: honors_public_acls(bucket, &settings),
        operators: operators.map(Principal::label).collect(),
        bucket_creators: creators.map(Principal::label).collect(),
        permissions,
    }))
}

/// The permissions of the keys that the bucket names, and of those `principals` that have access, ordered by ID.
async fn in_bucket(
    principals: &[Principal],
    bucket: &BucketInfo,
    settings: &Settings,
    now_ms: u64,
) -> Vec<KeyPermission> {
    let (policy_keys, bucket_id) = (keys_in_policy(bucket, settings), hex(&bucket.id.0));
    let public = survey::in_bucket(&[], "", bucket, settings);
    let has_policy = settings.get(Setting::Policy).is_some();
    let mut by_key: BTreeMap<&String, Vec<EffectiveAccess>> = (bucket.grants.iter().map(|grant| &grant.key))
        .chain([&bucket.owner])
        .chain(&policy_keys)
        .filter(|key| key.as_str() != EVERYONE)
        .map(|key| (&key.0, Vec::new()))
        .collect();
    for principal in principals {
        let key = &principal.report.key;
        let is_at_home = key.is_for_bucket(&bucket_id);
        if key.parent.is_some() && !is_at_home {
            continue;
        }
        let name = if is_at_home || key.qualified_name.is_none() {
            key.name.as_str()
        } else {
            ""
        };
        let mut findings = survey::in_bucket(&principal.identities, name, bucket, settings);
        if has_policy {
            // The bucket's owner chooses the size of the policy, and thereby the duration of each survey.
            yield_now().await;
        }
        findings.retain(|finding| !public.contains(finding));
        for access in combine(findings) {
            for id in principal.assumed_by.iter().filter(|_| principal.is_usable(now_ms)) {
                by_key.entry(id).or_default().push(EffectiveAccess {
                    through_role: Some(principal.label()),
                    ..access.clone()
                });
            }
            by_key.entry(&key.id).or_default().push(access);
        }
    }
    let describe = |(id, effective): (&String, Vec<EffectiveAccess>)| {
        let (key, principal) = (AccessKey(id.clone()), principals.iter().find(|other| other.id() == id));
        let granted = access(&Caller::Key(key.clone()), bucket);
        KeyPermission {
            bucket: bucket.name.to_string(),
            owns: granted == Access::Full,
            reads: granted.allows(Action::Read),
            writes: granted.allows(Action::Write),
            in_policy: policy_keys.contains(&key),
            key: key.0,
            name: principal.map_or_else(|| id.clone(), Principal::label),
            role: principal.is_some_and(|principal| principal.report.role),
            inactive: principal.is_none_or(|principal| !principal.is_usable(now_ms)),
            access: effective,
        }
    };
    by_key.into_iter().map(describe).collect()
}

/// Combines the findings that differ only in their operation.
fn combine(findings: Vec<Finding>) -> Vec<EffectiveAccess> {
    let mut operations: BTreeMap<(String, bool, String), Vec<String>> = BTreeMap::new();
    for finding in findings {
        let rule = (finding.prefix, finding.is_partial, finding.source);
        operations.entry(rule).or_default().push(finding.operation.to_owned());
    }
    let describe = |((prefix, partial, source), operations)| EffectiveAccess {
        operations,
        prefix,
        partial,
        source,
        through_role: None,
    };
    operations.into_iter().map(describe).collect()
}

impl EffectiveAccess {
    /// Whether this is one of the operations.
    pub fn allows(&self, operation: &str) -> bool {
        self.operations.iter().any(|other| other == operation)
    }
}
