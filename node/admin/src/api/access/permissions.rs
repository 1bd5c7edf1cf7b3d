//! The report of effective access: who can use which bucket, and through which rule.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tokio::task::yield_now;
use trellis_env::{CollectTree, boxed};
use trellis_s3api::access::identity::Identity;
use trellis_s3api::access::survey::{self, Finding};
use trellis_s3api::bucket::{Access, AccessKey, Action, BucketInfo, Caller, EVERYONE, access};
use trellis_s3api::object::hex;
use trellis_s3api::settings::access::keys_in_policy;
use trellis_s3api::settings::exposure::{honors_acls, honors_public_acls};
use trellis_s3api::settings::versioning::Versioning;
use trellis_s3api::settings::{Setting, Settings};
use trellis_store::ObjectGrants;

use super::callers::{self, Principal};
use crate::context::AdminContext;
use crate::error::AdminError;

/// The permissions of one access key or role in one bucket. Public access is not included.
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
    pub name: String,
    /// Whether this is a role.
    pub role: bool,
    /// Whether the key is disabled, suspended, expired or deleted. `access` then shows what it could do otherwise.
    pub inactive: bool,
    /// The effective access, from all grants, policies, groups and roles, and the bucket's ACL.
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
    /// The condition keys of the bucket policy that can decide a request, such as `aws:SourceIp`. Omitted if empty.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub depends_on: BTreeSet<String>,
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
    /// The names of the keys and roles that can permanently delete versions that are not locked, or change a setting so
    /// that they are deleted. Null if the bucket has never had versioning.
    pub history_destroyers: Option<Vec<String>>,
    /// Whether the ACLs of objects were searched, but not all of them, because the search timed out.
    pub search_timed_out: bool,
}

/// Whether a report includes the ACLs of individual objects, which takes a search of the bucket.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ObjectAcls {
    Omitted,
    Included,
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
    for (bucket, settings) in context.buckets().buckets_with_settings(|_| true).await? {
        permissions.extend(in_bucket(principals, &bucket, &settings, &[], context.now_ms()).await);
        yield_now().await;
    }
    Ok(permissions)
}

#[boxed]
pub(crate) async fn show(
    context: &AdminContext,
    bucket: &BucketInfo,
    acls: ObjectAcls,
) -> Result<BucketAccess, AdminError> {
    let store = context.store();
    let now_ms = context.now_ms();
    let (settings, buckets) = tokio::try_join!(store.buckets.settings_uncached(bucket), store.buckets.all_buckets())?;
    let mut principals = callers::principals(context).await?;
    let grants = if acls == ObjectAcls::Included && honors_acls(bucket, &settings) {
        store.buckets.find_object_grants(bucket).await?
    } else {
        ObjectGrants::default()
    };
    let (public_grants, key_grants): (Vec<_>, Vec<_>) =
        object_access(&grants, bucket).partition(|(id, _)| id == EVERYONE);
    let permissions = in_bucket(&principals, bucket, &settings, &key_grants, now_ms).await;
    let public_acls = honors_public_acls(bucket, &settings);
    let mut public = anonymous_access(bucket, &settings);
    public.extend(public_grants.into_iter().filter(|_| public_acls).map(|(_, access)| access));
    principals.retain(|principal| principal.is_usable(now_ms));

    let operators: BTreeSet<&String> = (principals.iter().filter(|principal| principal.is_operator()))
        .flat_map(|operator| operator.assumed_by.iter().chain([operator.id()]))
        .collect_tree();
    let history_destroyers = history_destroyers(&principals, &operators, bucket, &settings).await;
    let operators = principals.iter().filter(|principal| operators.contains(principal.id()));
    let writers: BTreeSet<&String> = (permissions.iter())
        .filter(|permission| permission.access.iter().any(|access| access.allows("write")))
        .map(|permission| &permission.key)
        .collect_tree();
    let existing: BTreeSet<String> = buckets.iter().map(|bucket| bucket.name.to_string()).collect_tree();
    let creators = principals.iter().filter(|principal| {
        let key = &principal.report.key;
        let may_create = |identity: &Identity| survey::may_create_bucket(identity, key.creates_buckets, &existing);
        writers.contains(&key.id) && key.parent.is_none() && principal.identities.first().is_some_and(may_create)
    });
    Ok(BucketAccess {
        public,
        public_acls,
        history_destroyers,
        search_timed_out: grants.has_timed_out,
        operators: operators.map(Principal::label).collect(),
        bucket_creators: creators.map(Principal::label).collect(),
        permissions,
    })
}

/// The access that the settings of a bucket give to anonymous users.
pub(crate) fn anonymous_access(bucket: &BucketInfo, settings: &Settings) -> Vec<EffectiveAccess> {
    combine(survey::in_bucket(&[], "", bucket, settings))
}

/// The access that the ACLs of objects give, by the ID of the key or role.
fn object_access(grants: &ObjectGrants, bucket: &BucketInfo) -> impl Iterator<Item = (String, EffectiveAccess)> {
    let mut by_id = BTreeMap::<String, EffectiveAccess>::new();
    for (grantee, objects) in grants.by_grantee.iter().filter(|(grantee, _)| **grantee != bucket.owner) {
        // A user of a role owns objects as `ROLE_ID:PROVIDER:SUBJECT`.
        let id = grantee.as_str().split(':').next().unwrap_or_default();
        let access = by_id.entry(id.to_owned()).or_insert_with(|| EffectiveAccess {
            operations: vec!["read".to_owned()],
            prefix: String::new(),
            partial: true,
            source: format!("the ACLs of individual objects, such as {:?}", objects.first),
            through_role: None,
            depends_on: BTreeSet::new(),
        });
        if objects.changes_acls && !access.allows("write") {
            access.operations.push("write".to_owned());
        }
    }
    by_id.into_iter()
}

/// The name by which the bucket's policy knows a principal; `None` if the principal is restricted to another bucket.
fn name_in<'p>(principal: &'p Principal, bucket: &BucketInfo) -> Option<&'p str> {
    let key = &principal.report.key;
    let is_at_home = key.is_for_bucket(&hex(&bucket.id.0));
    let has_name = is_at_home || key.qualified_name.is_none();
    (is_at_home || key.parent.is_none()).then_some(if has_name { key.name.as_str() } else { "" })
}

/// See [`BucketAccess::history_destroyers`]. `operators` are the IDs of those who can grant themselves any access.
async fn history_destroyers(
    principals: &[Principal],
    operators: &BTreeSet<&String>,
    bucket: &BucketInfo,
    settings: &Settings,
) -> Option<Vec<String>> {
    if settings.versioning() == Versioning::Unversioned {
        return None;
    } else if survey::may_destroy_history(&[], "", bucket, settings) {
        return Some(vec!["everyone".to_owned()]);
    }
    let mut ids = operators.clone();
    for principal in principals {
        let may_destroy = |name| survey::may_destroy_history(&principal.identities, name, bucket, settings);
        if name_in(principal, bucket).is_some_and(may_destroy) {
            ids.extend(principal.assumed_by.iter().chain([principal.id()]));
        }
        yield_now().await;
    }
    let destroyers = principals.iter().filter(|principal| ids.contains(principal.id()));
    Some(destroyers.map(Principal::label).collect())
}

/// The permissions of the keys that the bucket names, and of those `principals` that have access, ordered by ID.
async fn in_bucket(
    principals: &[Principal],
    bucket: &BucketInfo,
    settings: &Settings,
    object_access: &[(String, EffectiveAccess)],
    now_ms: u64,
) -> Vec<KeyPermission> {
    let policy_keys = keys_in_policy(bucket, settings);
    let public = survey::in_bucket(&[], "", bucket, settings);
    let has_policy = settings.get(Setting::Policy).is_some();
    let mut by_key: BTreeMap<&String, Vec<EffectiveAccess>> = (bucket.grants.iter().map(|grant| &grant.key))
        .chain([&bucket.owner])
        .chain(&policy_keys)
        .filter(|key| key.as_str() != EVERYONE)
        .map(|key| (&key.0, Vec::new()))
        .collect_tree();
    for principal in principals {
        let key = &principal.report.key;
        let Some(name) = name_in(principal, bucket) else {
            continue;
        };
        let mut findings = survey::in_bucket(&principal.identities, name, bucket, settings);
        if has_policy {
            // The bucket's owner chooses the size of the policy, and thereby the duration of each survey.
            yield_now().await;
        }
        findings.retain(|finding| !public.contains(finding));
        let through_objects = object_access.iter().filter(|(id, _)| *id == key.id);
        for access in combine(findings).into_iter().chain(through_objects.map(|(_, access)| access.clone())) {
            for id in principal.assumed_by.iter().filter(|_| principal.is_usable(now_ms)) {
                by_key
                    .entry(id)
                    .or_default()
                    .push(EffectiveAccess { through_role: Some(principal.label()), ..access.clone() });
            }
            by_key.entry(&key.id).or_default().push(access);
        }
    }
    let describe = |(id, effective): (&String, Vec<EffectiveAccess>)| {
        let key = AccessKey(id.clone());
        let principal = principals.iter().find(|other| other.id() == id);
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
    let mut operations: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for finding in findings {
        let rule = (finding.prefix, finding.is_partial, finding.source, finding.depends_on);
        operations.entry(rule).or_default().push(finding.operation.to_owned());
    }
    let describe = |((prefix, partial, source, depends_on), operations)| EffectiveAccess {
        operations,
        prefix,
        partial,
        source,
        through_role: None,
        depends_on,
    };
    operations.into_iter().map(describe).collect()
}

impl EffectiveAccess {
    /// Whether this is one of the operations.
    pub fn allows(&self, operation: &str) -> bool {
        self.operations.iter().any(|other| other == operation)
    }
}
