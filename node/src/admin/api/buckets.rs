//! Buckets, and who may do what in them.

use std::sync::Arc;

use hyper::StatusCode;
use hyper::body::Bytes;
use serde::{Deserialize, Serialize};
use trellis_s3api::bucket::{Access, AccessKey, BucketInfo, BucketName, EVERYONE, Grant};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_s3api::settings::access::{is_public, keys_in_policy};
use trellis_s3api::settings::quota::Quota;
use trellis_s3api::settings::{Setting, Settings};
use trellis_s3api::store::{ObjectStore, Origin};

use super::{check_key_name, to_json};
use crate::admin::refusal::{Refused, refused};
use crate::admin::status::observer::Observer;
use crate::admin::status::{BucketSummary, KeySecret, NewAlias, NewBucket, NewBucketKey, NewRight, RightSummary};
use crate::store::{KeyError, KeyRights, KeySummary, RightChange, RightsError};

/// Tells of those buckets that are wanted.
pub(super) async fn list(observer: &Observer, wanted: impl Fn(&BucketInfo) -> bool) -> Result<Bytes, Refused> {
    let mut buckets = observer.store().all_buckets().await?;
    buckets.retain(wanted);
    Ok(to_json(&described(observer, buckets).await?))
}

/// Buckets with everything that operators are told of them.
async fn described(observer: &Observer, buckets: Vec<BucketInfo>) -> Result<Vec<BucketSummary>, Refused> {
    let store = observer.store();
    let (settings, keys, names, usage) = tokio::join!(
        store.settings_of_all(&buckets),
        store.list_keys(),
        store.names_of_buckets(),
        store.usage(&buckets)
    );
    let (settings, keys, mut names) = (settings?, keys?, names?);
    let describe = |(bucket, settings): (BucketInfo, Arc<Settings>)| {
        let mut aliases = names.remove(&bucket.id.0).unwrap_or_default();
        aliases.retain(|name| name != bucket.name.as_str());
        BucketSummary {
            aliases,
            is_public: is_public(&bucket, &settings),
            usage: usage.get(&bucket.id).copied(),
            quota: Quota::of(&settings),
            ..summary(bucket, &keys)
        }
    };
    Ok(buckets.into_iter().zip(settings).map(describe).collect())
}

/// A bucket with what its owner has set for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketDetails {
    /// The same as in lists.
    #[serde(flatten)]
    pub summary: BucketSummary,
    /// What is set: `policy`, `cors`, `lifecycle` and others.
    pub settings: Vec<String>,
    /// The access keys that its policy names.
    pub policy_keys: Vec<NamedKey>,
}

/// An access key, as people call it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedKey {
    /// The key.
    pub key: String,
    /// Its name; empty if it has none, or is there no more.
    pub name: String,
}

pub(super) async fn show(observer: &Observer, name: &str) -> Result<Bytes, Refused> {
    let (store, bucket) = (observer.store(), existing(observer, &bucket_name(name)?).await?);
    let (settings, keys, described) = tokio::join!(
        store.settings(&bucket),
        store.list_keys(),
        described(observer, vec![bucket.clone()])
    );
    let (settings, keys, mut described) = (settings?, keys?, described?);
    let in_policy = keys_in_policy(&bucket, &settings).into_iter();
    let named = |key: AccessKey| NamedKey {
        name: name_of(&keys, &key),
        key: key.0,
    };
    let is_shown = |name: &&str| *name != Setting::PolicyKeys.name();
    Ok(to_json(&BucketDetails {
        settings: settings.names().filter(is_shown).map(str::to_owned).collect(),
        policy_keys: in_policy.map(named).collect(),
        summary: described.pop().ok_or(StoreError::NoSuchBucket)?,
    }))
}

pub(super) async fn create(observer: &Observer, new: NewBucket) -> Result<Bytes, Refused> {
    let name = bucket_name(&new.name)?;
    let keys = observer.store().list_keys().await?;
    let origin = Origin {
        caller: AccessKey(find(&keys, &new.owner)?),
        invocation: None,
    };
    let created = observer.store().create_bucket(&origin, &name).await?;
    Ok(to_json(&summary(created, &keys)))
}

pub(super) async fn delete(observer: &Observer, name: &str) -> Result<Bytes, Refused> {
    let bucket = existing(observer, &bucket_name(name)?).await?;
    let origin = Origin {
        caller: bucket.owner.clone(),
        invocation: None,
    };
    observer.store().delete_bucket(&origin, &bucket).await?;
    Ok(to_json(&()))
}

/// The key whose rights are to change is one of `keys`.
pub(super) async fn change_right(
    observer: &Observer,
    bucket: &BucketInfo,
    new: &NewRight,
    keys: &[KeySummary],
) -> Result<Bytes, Refused> {
    // The rights of a key that was deleted can be taken away as well.
    let is_known = new.key == EVERYONE || bucket.grants.iter().any(|grant| grant.key.as_str() == new.key);
    let key = if is_known {
        new.key.clone()
    } else {
        find(keys, &new.key)?
    };
    let store = observer.store();
    let changed = store.change_right(&bucket.name, &AccessKey(key), new.change).await?;
    let mut described = described(observer, vec![changed]).await?;
    Ok(to_json(&described.pop().ok_or(StoreError::NoSuchBucket)?))
}

/// Creates a key that can use this bucket and nothing else.
pub(super) async fn create_key(observer: &Observer, bucket: &BucketInfo, new: NewBucketKey) -> Result<Bytes, Refused> {
    check_key_name(&new.name)?;
    let (store, rights) = (
        observer.store(),
        KeyRights {
            creates_buckets: false,
            operator: false,
        },
    );
    let key = store.create_key_with(&new.name, rights).await?;
    let change = if new.writes {
        RightChange::AllowWrite
    } else {
        RightChange::AllowRead
    };
    if let Err(error) = store.change_right(&bucket.name, &key.id, change).await {
        // Nobody learns its secret, and it may do nothing. What is said is why.
        let _ = store.delete_key(key.id.as_str()).await;
        return Err(error.into());
    }
    Ok(to_json(&KeySecret {
        id: key.id.0,
        name: new.name,
        secret: key.secret.0,
    }))
}

/// Deletes a key that can use this bucket and nothing else.
pub(super) async fn delete_key(observer: &Observer, bucket: &BucketInfo, wanted: &str) -> Result<Bytes, Refused> {
    let store = observer.store();
    let mut keys = store.list_keys().await?;
    keys.retain(|key| bucket.grants.iter().any(|grant| grant.key.as_str() == key.id));
    let id = AccessKey(find(&keys, wanted)?);
    let can_more = keys
        .iter()
        .any(|key| key.id == id.as_str() && (key.operator || key.creates_buckets));
    let others = store.buckets_of(&id).await?;
    if can_more || others.iter().any(|other| other.id != bucket.id) {
        let message =
            "the access key can do more than use this bucket: take back its right, and leave the rest to operators";
        return Err(refused(StatusCode::CONFLICT, message.to_owned()));
    }
    store.delete_key(id.as_str()).await?;
    store.change_right(&bucket.name, &id, RightChange::DenyAll).await?;
    Ok(to_json(&()))
}

/// The bucket that a part of a path means.
pub(super) async fn named(observer: &Observer, name: &str) -> Result<BucketInfo, Refused> {
    existing(observer, &bucket_name(name)?).await
}

pub(super) async fn set_quota(observer: &Observer, name: &str, quota: Quota) -> Result<Bytes, Refused> {
    let name = bucket_name(name)?;
    let bucket = existing(observer, &name).await?;
    observer.store().set_quota(&bucket, &quota).await?;
    show(observer, name.as_str()).await
}

pub(super) async fn add_alias(observer: &Observer, name: &str, new: NewAlias) -> Result<Bytes, Refused> {
    let bucket = existing(observer, &bucket_name(name)?).await?;
    observer.store().add_alias(&bucket, &bucket_name(&new.alias)?).await?;
    Ok(to_json(&new))
}

pub(super) async fn remove_alias(observer: &Observer, name: &str, alias: &str) -> Result<Bytes, Refused> {
    let (bucket, alias) = (existing(observer, &bucket_name(name)?).await?, bucket_name(alias)?);
    let removed = observer.store().remove_alias(&bucket, &alias).await;
    if matches!(removed, Err(StoreError::NoSuchBucket)) {
        let message = format!(
            "{alias} is no further name of {}; `trellis bucket list` shows those",
            bucket.name
        );
        return Err(refused(StatusCode::NOT_FOUND, message));
    }
    removed?;
    Ok(to_json(&()))
}

/// The id of the key that an operator means.
pub(super) async fn key(observer: &Observer, wanted: &str) -> Result<String, Refused> {
    find(&observer.store().list_keys().await?, wanted)
}

/// The key that an operator means: by its id, or by a name that no other key has.
fn find(keys: &[KeySummary], wanted: &str) -> Result<String, Refused> {
    if keys.iter().any(|key| key.id == wanted) {
        return Ok(wanted.to_owned());
    }
    let named: Vec<&str> = keys
        .iter()
        .filter(|key| key.name == wanted)
        .map(|key| key.id.as_str())
        .collect();
    match named.as_slice() {
        [id] if !wanted.is_empty() => Ok((*id).to_owned()),
        [] | [_] => Err(KeyError::NoSuchKey(wanted.to_owned()).into()),
        several => {
            let message = format!(
                "several access keys are named {wanted}: {}; name one of these",
                several.join(", ")
            );
            Err(refused(StatusCode::CONFLICT, message))
        }
    }
}

async fn existing(observer: &Observer, name: &BucketName) -> Result<BucketInfo, Refused> {
    let found = observer.store().bucket(name).await;
    if matches!(found, Err(StoreError::NoSuchBucket)) {
        let message = format!("there is no bucket {name}; `trellis bucket list` shows all");
        return Err(refused(StatusCode::NOT_FOUND, message));
    }
    Ok(found?)
}

fn bucket_name(name: &str) -> Result<BucketName, Refused> {
    let rules = "a bucket name has 3 to 63 characters of a-z, 0-9, dot and hyphen, with a letter or digit at both ends";
    BucketName::parse(name).map_err(|_| refused(StatusCode::BAD_REQUEST, rules.to_owned()))
}

fn name_of(keys: &[KeySummary], id: &AccessKey) -> String {
    let key = keys.iter().find(|key| key.id == id.as_str());
    key.map(|key| key.name.clone()).unwrap_or_default()
}

fn summary(info: BucketInfo, keys: &[KeySummary]) -> BucketSummary {
    let name = |id: &AccessKey| name_of(keys, id);
    let right = |grant: &Grant| RightSummary {
        key: grant.key.0.clone(),
        name: name(&grant.key),
        writes: matches!(grant.access, Access::Write | Access::ReadWrite | Access::Full),
    };
    let others = info.grants.iter().filter(|grant| grant.key.as_str() != EVERYONE);
    BucketSummary {
        rights: others.map(right).collect(),
        is_public: info.is_public(),
        aliases: Vec::new(),
        usage: None,
        quota: Quota::default(),
        owner_name: name(&info.owner),
        name: info.name.to_string(),
        created_ms: info.created.ms(),
        id: hex(&info.id.0),
        owner: info.owner.0,
    }
}

impl From<RightsError> for Refused {
    fn from(error: RightsError) -> Self {
        match error {
            RightsError::IsOwner(_) => refused(StatusCode::CONFLICT, error.to_string()),
            RightsError::EverybodyReads => refused(StatusCode::BAD_REQUEST, error.to_string()),
            RightsError::Store(error) => error.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use trellis_s3api::bucket::Rate;

    use super::*;

    #[test]
    fn a_key_is_found_by_its_id_or_a_name_of_its_own() {
        let key = |id: &str, name: &str| KeySummary {
            id: id.to_owned(),
            name: name.to_owned(),
            created_ms: 0,
            creates_buckets: true,
            operator: false,
            ends_ms: None,
            rate: Rate::default(),
        };
        let keys = [
            key("A", "anna"),
            key("B", "twice"),
            key("C", "twice"),
            key("D", ""),
            key("anna", "other"),
        ];
        let found = |wanted| find(&keys, wanted).map_err(|refused| refused.status);
        assert_eq!(found("A"), Ok("A".to_owned()));
        assert_eq!(found("anna"), Ok("anna".to_owned()));
        assert_eq!(found("other"), Ok("anna".to_owned()));
        assert_eq!(found("twice"), Err(409));
        assert_eq!(found(""), Err(404));
        assert_eq!(found("nobody"), Err(404));
    }
}
