//! Routes that list, create, describe and delete buckets, and that manage their quotas and aliases.

pub(crate) mod configuration;
pub(crate) mod consistency;
pub(crate) mod discard;
pub(crate) mod documents;
pub(crate) mod exposure;
pub(crate) mod items;
pub(crate) mod purge;
pub(crate) mod redundancy;
pub(crate) mod search;
pub(crate) mod shards;
mod summary;
pub(crate) mod versioning;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use trellis_cluster::ObjectCounts;
use trellis_env::CollectTree;
use trellis_s3api::access::PublicAccessBlock;
use trellis_s3api::bucket::{Access, AccessKey, BucketId, BucketInfo, BucketName, EVERYONE, Grant};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_s3api::settings::access::{keys_in_policy, policy_warnings, unmatchable_denials};
use trellis_s3api::settings::consistency::ContentAddressing;
use trellis_s3api::settings::exposure::{blocks_public_access, public_through};
use trellis_s3api::settings::quota::Quota;
use trellis_s3api::settings::{Setting, Settings};
use trellis_s3api::store::{ObjectStore, Origin};
use trellis_store::{KeyReport, KeySummary, RightsError};

use super::access::{callers, key_names};
use super::actor::Actor;
use super::arguments::Verbatim;
use super::buckets::redundancy::BucketRedundancy;
use super::buckets::versioning::BucketVersioning;
use super::dispatch::Call;
use crate::context::AdminContext;
use crate::error::AdminError;
pub(crate) use summary::quota_percent;
pub use summary::{BucketSummary, RightSummary};

/// A request to create a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewBucket {
    /// The name of the bucket.
    pub name: String,
    /// The ID or unique name of the access key that will own the bucket.
    pub owner: String,
    /// Whether every key must end in the SHA-256 of its object. This cannot be changed later.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub content_addressed: bool,
    /// Whether objects can be deleted from the content-addressed bucket. This cannot be changed later.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_delete: bool,
}

/// An additional name for a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewAlias {
    /// The alias: a valid bucket name or, for a website, a domain name that starts with `xn--`.
    pub alias: String,
}

/// The names of access keys, by ID.
struct KeyNames(BTreeMap<String, String>);

impl KeyNames {
    fn new<'k>(keys: impl Iterator<Item = &'k KeySummary>) -> KeyNames {
        KeyNames(keys.map(|key| (key.id.clone(), key.name.clone())).collect_tree())
    }

    fn name_of(&self, id: &AccessKey) -> String {
        self.0.get(id.as_str()).cloned().unwrap_or_default()
    }
}

/// A bucket in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListedBucket {
    #[serde(flatten)]
    pub summary: BucketSummary,
    /// The objects of `usage`, by kind. Null while the replicas cannot report them.
    pub counts: Option<ObjectCounts>,
    /// Whether the bucket uses full copies or the erasure code of the layout.
    pub redundancy: BucketRedundancy,
}

/// Lists all buckets, or only the caller's if it is an access key that is not an operator.
pub(super) async fn list(call: &Call<'_>) -> Result<Vec<ListedBucket>, AdminError> {
    let context = call.context;
    let is_visible = |bucket: &BucketInfo| match &call.actor {
        Actor::Socket | Actor::Operator(_) | Actor::Token(_) => true,
        Actor::Owner(key) => bucket.owner.as_str() == key.id,
        Actor::Anonymous => false,
    };
    let store = context.store();
    let buckets = store.buckets.buckets_with_settings(is_visible).await?;
    let may_be_coded = context.coordinator().layouts().now().peer.knowledge.has_had_shares();
    let coded = if may_be_coded { store.buckets.coded_buckets().await? } else { Vec::new() };
    Ok(describe_all(context, buckets, coded.iter().map(|bucket| bucket.id).collect_tree()).await?.0)
}

/// One bucket with its current settings and usage.
pub(super) async fn describe(context: &AdminContext, bucket: &BucketInfo) -> Result<BucketSummary, AdminError> {
    Ok(show(context, bucket).await?.summary)
}

/// Adds aliases, usage and the names of keys to buckets.
async fn describe_all(
    context: &AdminContext,
    buckets: Vec<(BucketInfo, Arc<Settings>)>,
    coded: BTreeSet<BucketId>,
) -> Result<(Vec<ListedBucket>, Vec<KeyReport>), AdminError> {
    let store = context.store();
    let (keys, names, usage) = tokio::join!(
        store.access_keys.list_key_reports(),
        store.buckets.names_of_buckets(),
        store.buckets.usage_with_counts(&buckets)
    );
    let keys = keys?;
    let mut names = names?;
    let key_names = KeyNames::new(keys.iter().map(|report| &report.key));
    let describe = |(bucket, settings): (BucketInfo, Arc<Settings>)| {
        let mut aliases = names.remove(&bucket.id.0).unwrap_or_default();
        aliases.retain(|name| name != bucket.name.as_str());
        let (usage, counts) = usage.get(&bucket.id).copied().unzip();
        ListedBucket {
            redundancy: BucketRedundancy::of(coded.contains(&bucket.id)),
            summary: BucketSummary { aliases, usage, ..summary(bucket, &settings, &key_names) },
            counts: counts.flatten(),
        }
    };
    Ok((buckets.into_iter().map(describe).collect(), keys))
}

/// A bucket with its permissions, usage, settings, versioning state and Object Lock configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "BucketDetails"))]
pub struct BucketReport {
    /// The fields that bucket listings also contain.
    #[serde(flatten)]
    pub summary: BucketSummary,
    /// The names of the configured settings, such as `policy`, `cors` and `lifecycle`.
    pub settings: Vec<String>,
    /// The access keys that the bucket policy names.
    pub policy_keys: Vec<NamedKey>,
    #[serde(flatten)]
    pub versioning: BucketVersioning,
    /// Whether the bucket has several shards, or a move between shards is in progress.
    pub is_sharded: bool,
    /// The URL at which this node serves the bucket's website while that is enabled. Null if the node serves no websites.
    pub website_url: Option<String>,
    /// The statements of the policy that protect less than they appear to, such as a `Deny` without its version action.
    pub policy_warnings: Vec<String>,
    /// The objects of `usage`, by kind. Null while the replicas cannot report them.
    pub counts: Option<ObjectCounts>,
    /// The IDs of the access keys that were created for this bucket.
    pub bucket_keys: Vec<String>,
    /// The IDs of the disabled access keys among the owner and the keys in `rights`.
    pub disabled_keys: Vec<String>,
    /// The IDs of the expired access keys among the owner and the keys in `rights`. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expired_keys: Vec<String>,
    /// Whether the bucket uses full copies or the erasure code of the layout.
    pub redundancy: BucketRedundancy,
    /// The erasure code of the layout, such as `2+1`. If it is null, coded buckets are stored as full copies too.
    pub erasure_code: Option<String>,
}

/// The ID and name of an access key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NamedKey {
    /// The access key ID.
    pub key: String,
    /// The name of the access key. Empty if the key has no name or was deleted.
    pub name: String,
}

pub(crate) async fn show(context: &AdminContext, bucket: &BucketInfo) -> Result<BucketReport, AdminError> {
    let store = context.store();
    let (settings, is_coded) =
        tokio::try_join!(store.buckets.settings_uncached(bucket), store.buckets.is_coded(bucket))?;
    let mut policy_warnings = policy_warnings(bucket, &settings);
    if settings.get(Setting::Policy).is_some() {
        let directory = callers::directory(context).await?;
        policy_warnings.extend(unmatchable_denials(bucket, &settings, &directory));
    }
    let coded = BTreeSet::from_iter(is_coded.then_some(bucket.id));
    let (mut listed, keys) = describe_all(context, vec![(bucket.clone(), settings.clone())], coded).await?;
    let ListedBucket { summary, counts, redundancy } = listed.pop().ok_or(StoreError::NoSuchBucket)?;
    let key_ids = |is_match: &dyn Fn(&KeyReport) -> bool| -> Vec<String> {
        let matches = keys.iter().filter(|report| is_match(report));
        matches.map(|report| report.key.id.clone()).collect()
    };
    let has_permission = |id: &String| *id == summary.owner || summary.rights.iter().any(|right| right.key == *id);
    let bucket_keys = key_ids(&|report| report.key.is_for_bucket(&summary.id));
    let disabled_keys = key_ids(&|report| report.disabled && has_permission(&report.key.id));
    let has_expired = |report: &KeyReport| report.key.ends_ms.is_some_and(|ends_ms| ends_ms <= context.now_ms());
    let expired_keys = key_ids(&|report| has_expired(report) && has_permission(&report.key.id));
    let key_names = KeyNames::new(keys.iter().map(|report| &report.key));
    let named_key = |key: AccessKey| NamedKey { name: key_names.name_of(&key), key: key.0 };
    let is_shown = |name: &&str| *name != Setting::PolicyKeys.name();
    let versioning = BucketVersioning::of(&settings);
    let map = context.store().cached_shard_map(bucket);
    let is_sharded = map.shards().len() > 1 || map.current_move().is_some();
    Ok(BucketReport {
        settings: settings.names().filter(is_shown).map(str::to_owned).collect(),
        policy_keys: keys_in_policy(bucket, &settings).into_iter().map(named_key).collect(),
        summary,
        versioning,
        is_sharded,
        website_url: context.website_url(bucket.name.as_str()),
        policy_warnings,
        counts,
        bucket_keys,
        disabled_keys,
        expired_keys,
        redundancy,
        erasure_code: redundancy::erasure_code(context),
    })
}

pub(super) async fn create(context: &AdminContext, request: NewBucket) -> Result<BucketSummary, AdminError> {
    let name = bucket_name(&request.name)?;
    if request.allow_delete && !request.content_addressed {
        return Err(AdminError::invalid("`allow_delete` applies only with `\"content_addressed\": true`"));
    }
    let keys = context.access_keys().list_keys().await?;
    let owner = key_names::find(&keys, &request.owner, None)?;
    owner.require_independent()?;
    let origin = Origin::new(AccessKey(owner.id.clone()));
    let store = context.store();
    let addressing = request.content_addressed.then_some(ContentAddressing { allow_delete: request.allow_delete });
    let created = store.create_bucket(&origin, &name, addressing).await?;
    let settings = Settings::for_new_bucket(PublicAccessBlock::NEW_BUCKET, addressing);
    Ok(summary(created, &settings, &KeyNames::new(keys.iter())))
}

pub(super) async fn delete(context: &AdminContext, Verbatim(name): Verbatim<'_>) -> Result<(), AdminError> {
    let bucket = find(context, name).await?;
    let origin = Origin::new(bucket.owner.clone());
    let deleted = context.store().delete_bucket(&origin, &bucket).await;
    if deleted != Err(StoreError::BucketNotEmpty) {
        return Ok(deleted?);
    }
    let settings = context.buckets().settings_uncached(&bucket).await?;
    let mut error = AdminError::from(StoreError::BucketNotEmpty);
    if settings.forbids_deletion() {
        error.message =
            "the bucket is not empty, and its content-addressed objects cannot be deleted individually".to_owned();
    }
    if name != bucket.name.as_str() {
        let own_name = &bucket.name;
        error.message += &format!(
            "; {name} is an alias of bucket {own_name}, so to remove only that name, run `trellis bucket alias {own_name} \
             {name} --remove`"
        );
    } else if settings.object_lock().is_none() {
        error.message += &format!(
            "; to delete the bucket with all its objects, run `trellis bucket delete {} --purge`",
            bucket.name
        );
    }
    Err(error)
}

/// Looks up the bucket that a path segment names.
pub(super) async fn find(context: &AdminContext, name: &str) -> Result<BucketInfo, AdminError> {
    let name = bucket_name(name)?;
    context.buckets().bucket_uncached(&name).await?.ok_or_else(|| {
        AdminError::not_found(format!(
            "there is no bucket {name}; run `trellis bucket list` to see the existing buckets"
        ))
    })
}

pub(super) async fn set_quota(
    context: &AdminContext,
    bucket: &BucketInfo,
    quota: Quota,
) -> Result<BucketReport, AdminError> {
    context.buckets().set_quota(bucket, &quota).await?;
    show(context, bucket).await
}

pub(super) async fn add_alias(
    context: &AdminContext,
    bucket: &BucketInfo,
    request: NewAlias,
) -> Result<NewAlias, AdminError> {
    context.buckets().add_alias(bucket, &alias_name(&request.alias)?).await?;
    Ok(request)
}

pub(super) async fn remove_alias(
    context: &AdminContext,
    bucket: &BucketInfo,
    Verbatim(alias): Verbatim<'_>,
) -> Result<(), AdminError> {
    let alias = alias_name(alias)?;
    let removed = context.buckets().remove_alias(bucket, &alias).await;
    if matches!(removed, Err(StoreError::NoSuchBucket)) {
        let message =
            format!("{alias} is not an alias of {}; run `trellis bucket list` to see its aliases", bucket.name);
        return Err(AdminError::not_found(message));
    }
    removed?;
    Ok(())
}

/// Validates a new or existing alias, which can be an international domain name.
pub fn alias_name(name: &str) -> Result<BucketName, AdminError> {
    if !name.is_ascii() {
        let message = format!(
            "{name:?} is not a valid alias; write an international domain name in Punycode, such as \
             xn--mller-kva.example for müller.example"
        );
        return Err(AdminError::invalid(message));
    }
    BucketName::parse_alias(name).or_else(|_| bucket_name(name))
}

/// Validates a name by which S3 requests can address a bucket.
pub fn bucket_name(name: &str) -> Result<BucketName, AdminError> {
    BucketName::parse(name).map_err(|_| {
        if BucketName::parse_alias(name).is_ok() {
            let message = format!(
                "{name:?} is not a valid bucket name, because S3 reserves the prefix xn--. Use another name for the bucket; \
                 `trellis bucket alias BUCKET {name}` adds this one for its website"
            );
            return AdminError::invalid(message);
        }
        let message = format!(
            "{name:?} is not a valid bucket name: a bucket name has 3 to 63 characters of a-z, 0-9, dot and hyphen, starts and \
             ends with a letter or digit, and has no adjacent dots. IP addresses and the prefixes and suffixes that S3 reserves \
             are not allowed"
        );
        AdminError::invalid(message)
    })
}

fn summary(info: BucketInfo, settings: &Settings, keys: &KeyNames) -> BucketSummary {
    let key_name = |id: &AccessKey| keys.name_of(id);
    let public_through = public_through(&info, settings);
    let permission = |grant: &Grant| RightSummary {
        key: grant.key.0.clone(),
        name: key_name(&grant.key),
        writes: matches!(grant.access, Access::Write | Access::ReadWrite | Access::Full),
        deleted: !keys.0.contains_key(grant.key.as_str()),
    };
    let key_grants = info.grants.iter().filter(|grant| grant.key.as_str() != EVERYONE);
    BucketSummary {
        rights: key_grants.map(permission).collect(),
        is_public: !public_through.is_empty(),
        public_through,
        blocks_public_access: blocks_public_access(&info, settings),
        aliases: Vec::new(),
        usage: None,
        quota: Quota::from_settings(settings),
        consistency: settings.consistency(),
        content_addressing: settings.content_addressing(),
        owner_name: key_name(&info.owner),
        name: info.name.to_string(),
        created_ms: info.created.ms(),
        id: hex(&info.id.0),
        owner: info.owner.0,
    }
}

impl From<RightsError> for AdminError {
    fn from(error: RightsError) -> Self {
        match error {
            RightsError::IsOwner(_) => AdminError::conflict(error.to_string()),
            RightsError::EverybodyReads => AdminError::invalid(error.to_string()),
            RightsError::Store(error) => error.into(),
        }
    }
}
