//! Access keys that were created for one bucket.
//!
//! A key that a bucket owner creates is a *child* of the owner's key. A child never has more than its parent: it works
//! only in that bucket, only while the parent exists and owns the bucket, and it shares the parent's expiry and rate
//! limit, and is subject to its denials. Nothing is copied into the child's row. The parent is read whenever the child is, so a change to the parent
//! needs no second write.
//!
//! The name of a key that was not created by an operator is in the namespace of its bucket. Otherwise the creator could
//! take a name that an operator later grants permissions to.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trellis_env::boxed;
use trellis_s3api::bucket::{AccessKey, BucketId, BucketInfo, Delegation};
use trellis_s3api::error::StoreError;
use trellis_s3api::object::hex;
use trellis_spec::register::Fetch;
use trellis_spec::row::{self as rows, Address, Blob};

use super::disabling::{KeyReport, report};
use super::row::{HIDDEN, KeyRow};
use super::{AccessKeys, KeyError, KeySummary, summary};
use crate::buckets::control::read_control;
use crate::common::support::CoordinatorExt;

/// Who created an access key, and for which bucket. Empty for keys of earlier versions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Provenance {
    /// The ID of an access key, or `token NAME`.
    pub created_by: Option<String>,
    pub bucket: Option<HomeBucket>,
    /// Whether the key's name is in the namespace of the bucket.
    pub is_namespaced: bool,
    pub parent: Option<String>,
}

/// The bucket that a key was created for. A bucket that is later created under the same name has another ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeBucket {
    pub(super) id: [u8; 16],
    pub(super) name: String,
}

/// A key with all rows that its permissions and limits depend on.
pub(super) struct EffectiveKey {
    /// The key whose permissions apply, with the limits that it inherits. For a user's access key, it is the user, with
    /// the earlier of their expiries.
    pub(super) principal: KeyRow,
    /// The row of a user's access key.
    pub(super) user_key: Option<KeyRow>,
    /// The parent of a child key, and then the key that it or its parent inherits from.
    pub(super) ancestors: Vec<KeyRow>,
}

impl EffectiveKey {
    /// The row that has the secret.
    pub(super) fn signing_row(&self) -> &KeyRow {
        self.user_key.as_ref().unwrap_or(&self.principal)
    }
}

impl Provenance {
    /// The bucket whose namespace the key's name is in, unless the name is global.
    pub(super) fn namespace(&self) -> Option<&HomeBucket> {
        self.bucket.as_ref().filter(|_| self.is_namespaced)
    }

    /// An independent key with a name in the global namespace.
    pub fn global(created_by: Option<String>, bucket: Option<&BucketInfo>) -> Self {
        let to_home_bucket = |bucket: &BucketInfo| HomeBucket { id: bucket.id.0, name: bucket.name.to_string() };
        Provenance { created_by, bucket: bucket.map(to_home_bucket), ..Provenance::default() }
    }

    /// An independent key with a name in the namespace of `bucket`.
    pub fn namespaced(created_by: Option<String>, bucket: &BucketInfo) -> Self {
        Provenance { is_namespaced: true, ..Provenance::global(created_by, Some(bucket)) }
    }

    /// A child of the key `parent`, which owns `bucket`.
    pub fn child(parent: &str, bucket: &BucketInfo) -> Self {
        Provenance { parent: Some(parent.to_owned()), ..Provenance::namespaced(Some(parent.to_owned()), bucket) }
    }
}

impl KeySummary {
    /// Whether the key has this name in the global namespace.
    pub fn has_global_name(&self, name: &str) -> bool {
        self.qualified_name.is_none() && self.user.is_none() && self.name == name
    }

    /// Whether the key was created for the bucket with this hexadecimal ID.
    pub fn is_for_bucket(&self, bucket_id: &str) -> bool {
        self.bucket_id.as_deref() == Some(bucket_id)
    }

    /// Whether the key has this name in the namespace of the bucket with this hexadecimal ID.
    pub fn has_name_in(&self, bucket_id: &str, name: &str) -> bool {
        self.qualified_name.is_some() && self.is_for_bucket(bucket_id) && self.name == name
    }

    /// Fails if this is a child key, which cannot own a bucket or use a second one, or a user's access key.
    pub fn require_independent(&self) -> Result<(), KeyError> {
        self.require_principal()?;
        let Some(parent) = self.parent.clone() else {
            return Ok(());
        };
        let id = self.id.clone();
        Err(KeyError::HasParent { id, parent })
    }
}

impl KeyRow {
    /// The parent and the bucket of a child key.
    pub(super) fn delegation(&self) -> Option<Delegation> {
        Some(Delegation {
            parent: AccessKey(self.provenance.parent.clone()?),
            bucket: BucketId(self.provenance.bucket.as_ref()?.id),
        })
    }

    /// This child key with the limits of its parent, or `None` if it is *suspended*, because the parent no longer
    /// exists, is disabled or no longer owns the bucket. `owner` is the current owner of that bucket.
    fn with_parent_limits(mut self, parent: Option<&KeyRow>, owner: Option<&str>) -> Option<KeyRow> {
        let parent = parent.filter(|parent| !parent.is_disabled() && !parent.is_unreadable());
        let parent = parent.filter(|parent| owner == Some(&parent.key.id) && parent.delegation().is_none())?;
        self.expires_ms = self.expires_ms.into_iter().chain(parent.expires_ms).min();
        self.rate = parent.rate;
        Some(self)
    }

    /// This key with the expiry of the key whose policies it inherits, or `None` if that key cannot be used.
    fn with_inherited_limits(mut self, source: Option<&KeyRow>) -> Option<KeyRow> {
        let source = source.filter(|source| !source.is_disabled() && source.can_be_inherited())?;
        self.expires_ms = self.expires_ms.into_iter().chain(source.expires_ms).min();
        Some(self)
    }
}

impl AccessKeys {
    /// A key with the limits that it inherits, or `None` if it does not exist or is suspended. It may have expired.
    pub(super) async fn effective_key(&self, id: &str) -> Result<Option<EffectiveKey>, StoreError> {
        let Some(mut row) = self.key_row(id).await?.filter(|row| !row.is_unreadable()) else {
            return Ok(None);
        };
        let mut user_key = None;
        if let Some(user) = &row.attachments.user {
            let Some(user) = row.principal_for(self.key_row(user).await?) else {
                return Ok(None);
            };
            user_key = Some(std::mem::replace(&mut row, user));
        }
        let mut ancestors = Vec::new();
        if let Some(delegation) = row.delegation() {
            let (parent, bucket) = tokio::try_join!(
                self.key_row(delegation.parent.as_str()),
                self.buckets.bucket_by_id(rows::BucketId(delegation.bucket.0))
            )?;
            let owner = bucket.as_ref().map(|bucket| bucket.owner.as_str());
            let Some(limited) = row.with_parent_limits(parent.as_ref(), owner) else {
                return Ok(None);
            };
            row = limited;
            ancestors.extend(parent);
        }
        let Some(source) = ancestors.last().unwrap_or(&row).attachments.inherits_from.clone() else {
            return Ok(Some(EffectiveKey { principal: row, user_key, ancestors }));
        };
        let source = self.key_row(&source).await?;
        let row = row.with_inherited_limits(source.as_ref());
        ancestors.extend(source);
        Ok(row.map(|principal| EffectiveKey { principal, user_key, ancestors }))
    }

    /// If `parent` has policies, hides the rows of its children from binaries before format 13, some of which would use
    /// a child without reading its parent. This follows each write of the parent's policies and of a new child, so that of two
    /// concurrent writes, at least one sees the other.
    #[boxed]
    pub(crate) async fn hide_children(&self, parent: &str) -> Result<(), KeyError> {
        if self.key_row(parent).await?.is_none_or(|row| row.attachments.is_empty()) {
            return Ok(());
        }
        let mut children = self.key_rows().await?;
        children.retain(|row| row.provenance.parent.as_deref() == Some(parent) && !row.fields.contains_key(&HIDDEN));
        for child in children {
            let hide = |row: &mut KeyRow| _ = row.fields.insert(HIDDEN, Blob::from(&[][..]));
            match self.change_key(&child.key.id, hide, KeyError::Store).await {
                Ok(_) | Err(KeyError::NoSuchKey(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    pub(crate) async fn key_row(&self, id: &str) -> Result<Option<KeyRow>, StoreError> {
        let found = read_control(&self.coordinator, Address::access_key(id), Fetch::Metadata).await?;
        Ok(found.live().and_then(KeyRow::read))
    }

    /// The parent and the bucket of a child key, from the cache.
    #[boxed]
    pub(crate) async fn find_delegation(&self, key: &AccessKey) -> Result<Option<Delegation>, StoreError> {
        // The key may have been revoked after the request was authenticated. Returning `None` would lift its
        // restrictions, so make the client retry; the retry then fails authentication.
        let cached = self.cached_key(key).await?.ok_or(StoreError::SlowDown)?;
        Ok(cached.delegation)
    }

    /// The name of a key in the policy of `bucket`, from the cache. A name in the namespace of another bucket is
    /// ignored.
    #[boxed]
    pub(crate) async fn find_name(&self, key: &AccessKey, bucket: &BucketInfo) -> Result<Option<String>, StoreError> {
        // For a revoked key, returning `None` could bypass a Deny statement that matches the name, so fail instead.
        let cached = self.cached_key(key).await?.ok_or(StoreError::SlowDown)?;
        let is_visible = !cached.name.is_empty() && cached.namespace.is_none_or(|namespace| namespace == bucket.id);
        Ok(is_visible.then(|| cached.name.to_string()))
    }

    /// Whether a key exists, even if it cannot sign requests.
    #[boxed]
    pub(crate) async fn has_key(&self, key: &AccessKey) -> Result<bool, StoreError> {
        Ok(self.cached_key(key).await?.is_some() || self.key_row(key.as_str()).await?.is_some())
    }

    /// Whether a key is an operator key, from the cache.
    #[boxed]
    pub(crate) async fn has_operator_flag(&self, key: &AccessKey) -> Result<bool, StoreError> {
        Ok(self.cached_key(key).await?.is_some_and(|cached| cached.is_operator))
    }

    /// All access keys with the limits that apply to them, including those that children inherit.
    pub async fn list_effective_keys(&self) -> Result<Vec<KeyReport>, StoreError> {
        let rows = self.key_rows().await?;
        let buckets = if rows.iter().any(|row| row.delegation().is_some()) {
            self.buckets.all_buckets().await?
        } else {
            Vec::new()
        };
        let owners: BTreeMap<BucketId, &str> =
            buckets.iter().map(|bucket| (bucket.id, bucket.owner.as_str())).collect();
        let by_id: BTreeMap<&str, &KeyRow> = rows.iter().map(|row| (row.key.id.as_str(), row)).collect();
        let effective = |row: &KeyRow| {
            let mut effective = Some(row.clone()).filter(|row| !row.is_unreadable())?;
            let mut source = row.attachments.inherits_from.as_deref();
            if let Some(Delegation { parent, bucket }) = row.delegation() {
                let parent = by_id.get(parent.as_str()).copied();
                let owner = owners.get(&bucket);
                effective = effective.with_parent_limits(parent, owner.copied())?;
                source = parent?.attachments.inherits_from.as_deref();
            }
            match source {
                Some(source) => effective.with_inherited_limits(by_id.get(source).copied()),
                None => Some(effective),
            }
        };
        let now_ms = self.coordinator.now_ms();
        let with_user_limits = |row: &KeyRow| {
            let Some(user) = &row.attachments.user else {
                return effective(row);
            };
            let user = effective(by_id.get(user.as_str())?).filter(|user| !user.has_expired(now_ms));
            Some(KeyRow { expires_ms: row.principal_for(user)?.expires_ms, ..row.clone() })
        };
        let describe = |row: &KeyRow| match with_user_limits(row) {
            Some(effective) => report(effective),
            None => {
                let mut report = report(row.clone());
                report.key.suspended = true;
                report
            }
        };
        Ok(rows.iter().map(describe).collect())
    }

    /// The keys with this name in the namespace of `bucket` or, if there are none, in the global namespace.
    #[boxed]
    pub(crate) async fn find_named(&self, bucket: &BucketInfo, name: &str) -> Result<Vec<AccessKey>, StoreError> {
        let bucket_id = hex(&bucket.id.0);
        let mut keys: Vec<KeySummary> = self.key_rows().await?.into_iter().map(summary).collect();
        if keys.iter().any(|key| key.has_name_in(&bucket_id, name)) {
            keys.retain(|key| key.has_name_in(&bucket_id, name))
        } else {
            keys.retain(|key| key.has_global_name(name))
        }
        Ok(keys.into_iter().map(|key| AccessKey(key.id)).collect())
    }

    /// Makes a key independent of its parent, and moves its name to the global namespace.
    pub async fn detach_key(&self, id: &str) -> Result<KeySummary, KeyError> {
        let change = |row: &mut KeyRow| (row.provenance.parent, row.provenance.is_namespaced) = (None, false);
        self.change_key(id, change, KeyError::Store).await
    }
}
