//! Adapts the configuration in a snapshot to a cluster that has since deleted some of its keys. Their IDs cannot be reused, but
//! their names can.

use std::collections::{BTreeMap, BTreeSet};

use hyper::StatusCode;
use serde_json::Value;
use trellis_admin::{Client, ClientError, ImportCheck, routes};
use trellis_mirror::principals;
use trellis_store::KeySummary;

use super::plan::CurrentState;
use crate::backup::keys::{list_buckets, list_keys};
use crate::declared::{DeclaredKey, DeclaredState, DocumentSource};
use crate::transfer::identity::without_principals;

/// The import of a deleted ID is rejected with any secret.
const PROBE_SECRET: &str = "probe-for-a-deleted-key";

/// The keys that cannot be restored, because they, their parents or their users were deleted.
pub(super) struct Omission {
    pub(super) keys: Vec<DeclaredKey>,
    pub(super) ids: BTreeSet<String>,
    /// All keys of the snapshot, including the omitted ones.
    declared_keys: Vec<DeclaredKey>,
}

/// Removes the deleted keys, the keys that depend on them, and all their grants. A bucket of a deleted key keeps its current
/// owner, or belongs to `restoring_key` if it is missing.
pub(super) async fn omit(
    declared: &mut DeclaredState,
    node: &mut Client,
    restoring_key: &str,
) -> Result<Omission, ClientError> {
    let keys = list_keys(node).await?;
    let deleted = find_deleted(declared, &keys, node).await?;
    let existing = list_buckets(node).await?;
    // A user's access key cannot own a bucket.
    let user = keys.iter().find(|key| key.id == restoring_key).and_then(|key| key.user.as_deref());
    let restoring_key = user.unwrap_or(restoring_key);
    let mut transferred = BTreeSet::new();
    for bucket in (declared.bucket.iter_mut()).filter(|bucket| deleted.contains(&bucket.owner)) {
        let current = existing.iter().find(|current| current.name == bucket.name);
        bucket.owner = current.map_or(restoring_key, |current| &current.owner).to_owned();
        transferred.insert(bucket.name.clone());
    }

    // A dependent key stopped working with its parent. Declaring a child would attach it to the bucket's new owner.
    let is_omitted = |key: &mut DeclaredKey| {
        let is_deleted = |id: &Option<String>| id.as_ref().is_some_and(|id| deleted.contains(id));
        let is_orphan = !key.independent && key.bucket.as_ref().is_some_and(|name| transferred.contains(name));
        is_deleted(&key.id) || is_deleted(&key.inherits_from) || is_orphan
    };
    let declared_keys = declared.key.clone();
    let mut omitted: Vec<DeclaredKey> = declared.key.extract_if(.., is_omitted).collect();
    let ids = |keys: &[DeclaredKey]| -> BTreeSet<String> { keys.iter().filter_map(|key| key.id.clone()).collect() };
    let users = ids(&omitted);
    omitted.extend(declared.key.extract_if(.., |key| key.user.as_ref().is_some_and(|user| users.contains(user))));
    let omission = Omission { ids: ids(&omitted), keys: omitted, declared_keys };
    for bucket in &mut declared.bucket {
        for grantees in [&mut bucket.read, &mut bucket.write].into_iter().flatten() {
            grantees.retain(|grantee| !omission.ids.contains(grantee));
        }
        if let Some(DocumentSource::Text(text)) = &bucket.policy {
            let removal = DocumentSource::Inline(toml::Table::new());
            let adapted = omission.adapt_policy(text, &bucket.name, &keys);
            bucket.policy = Some(adapted.map_or(removal, DocumentSource::Text));
        }
    }
    // A later key with the same name must not be trusted instead.
    let global_keys = omission.keys.iter().filter(|key| key.bucket.is_none());
    let names = global_keys.map(DeclaredKey::name_in_cluster).chain(&omission.ids).cloned().collect();
    for role in &mut declared.role {
        // An export has each trust policy as text.
        if let DocumentSource::Text(text) = &mut role.trust_policy {
            *text = without_principals(text, &names);
        }
    }
    Ok(omission)
}

impl Omission {
    /// Adapts the cluster's policies like the declared ones. They can still name an omitted key, but that has no effect, so it
    /// is not a difference.
    pub(super) fn adapt_current(&self, current: &mut CurrentState) {
        for role in &mut current.federation.roles {
            let omitted = role.trusted_keys.extract_if(.., |_, id| self.ids.contains(id));
            let names = omitted.map(|(name, _)| name).collect();
            role.trust_policy = without_principals(&role.trust_policy, &names);
        }
        for (bucket, stored) in &mut current.documents {
            let is_declared =
                |id: &String| self.is_declared(id) || current.federation.roles.iter().any(|role| role.id == *id);
            // A policy that refers to a later key has been set again, and its names no longer mean the snapshot's keys.
            if stored.policy_keys.iter().all(is_declared) {
                stored.policy_keys.retain(|id| !self.ids.contains(id));
                let policy = stored.documents.policy.take();
                stored.documents.policy = policy.and_then(|text| self.adapt_policy(&text, bucket, &current.keys));
            }
        }
    }

    fn is_declared(&self, id: &String) -> bool {
        self.declared_keys.iter().any(|key| key.id.as_ref() == Some(id))
    }

    /// A bucket policy without the omitted keys, and with IDs for the names that a later key also has. Returns `None` if no
    /// statement remains.
    fn adapt_policy(&self, text: &str, bucket: &str, existing: &[KeySummary]) -> Option<String> {
        // A stored policy can have a byte order mark, and so can one that 0.3.0 or earlier has exported.
        let text = text.trim_start_matches('\u{feff}');
        let original: Value = serde_json::from_str(text).unwrap_or_default();
        let mut ids = BTreeMap::new();
        for principal in principals::names(&original) {
            let Some(id) = self.resolve(&principal, bucket) else {
                continue;
            };
            let is_later_match = |other: &KeySummary| {
                let is_in_scope = other.qualified_name.is_none() || other.bucket.as_deref() == Some(bucket);
                (other.id == principal || (is_in_scope && other.name == principal)) && !self.is_declared(&other.id)
            };
            if self.ids.contains(id) || existing.iter().any(is_later_match) {
                ids.insert(principal, id.clone());
            }
        }
        if ids.is_empty() {
            return Some(text.to_owned());
        }
        principals::remove(principals::replace(original, &ids), &self.ids).map(|policy| policy.to_string())
    }

    /// The ID of the snapshot's key that a principal in the policy of this bucket refers to.
    fn resolve(&self, principal: &String, bucket: &str) -> Option<&String> {
        let keys = || self.declared_keys.iter();
        let named_in =
            |namespace| keys().find(|key| key.name_in_cluster() == principal && key.bucket.as_deref() == namespace);
        let by_id = keys().find(|key| key.id.as_ref() == Some(principal));
        let key = by_id.or_else(|| named_in(Some(bucket))).or_else(|| named_in(None));
        key?.id.as_ref()
    }
}

/// The declared IDs that belong to deleted keys.
async fn find_deleted(
    declared: &DeclaredState,
    existing: &[KeySummary],
    node: &mut Client,
) -> Result<BTreeSet<String>, ClientError> {
    let mut absent: BTreeSet<&String> = declared.key.iter().filter_map(|key| key.id.as_ref()).collect();
    for key in existing {
        absent.remove(&key.id);
    }
    let mut deleted = BTreeSet::new();
    for id in absent {
        if is_deleted(id, node).await? {
            deleted.insert(id.clone());
        }
    }
    Ok(deleted)
}

/// Whether an ID that no existing key or role has belongs to a deleted one.
pub(crate) async fn is_deleted(id: &str, node: &mut Client) -> Result<bool, ClientError> {
    let check = ImportCheck { id: id.to_owned(), secret: PROBE_SECRET.to_owned() };
    match node.call(routes::CheckKeyImport, &check).await {
        Err(ClientError::Refused(error)) if error.status == StatusCode::CONFLICT => Ok(true),
        result => result.map(|_| false),
    }
}
