//! Adapts the configuration in a snapshot to a cluster that has since deleted some of its keys, whose IDs cannot be reused.

use std::collections::BTreeSet;

use hyper::StatusCode;
use trellis_admin::{BucketSummary, Client, ClientError, ImportCheck, ImportState};
use trellis_store::KeySummary;

use super::file::{DeclaredKey, DeclaredState};

/// The import of a deleted ID is rejected with any secret.
const PROBE_SECRET: &str = "probe-for-a-deleted-key";

/// Removes the deleted keys, the keys that depend on them, and all their grants. A bucket of a deleted key keeps its current
/// owner, or belongs to `restoring_key` if it is missing. Returns the removed keys.
pub(super) async fn omit(
    declared: &mut DeclaredState,
    node: &mut Client,
    restoring_key: &str,
) -> Result<Vec<DeclaredKey>, ClientError> {
    let deleted = find_deleted(declared, node).await?;
    if deleted.is_empty() {
        return Ok(Vec::new());
    }
    let existing: Vec<BucketSummary> = node.get("/v1/buckets").await?;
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
    let omitted: Vec<DeclaredKey> = declared.key.extract_if(.., is_omitted).collect();
    let ids: BTreeSet<String> = omitted.iter().filter_map(|key| key.id.clone()).collect();
    for bucket in &mut declared.bucket {
        for grantees in [&mut bucket.read, &mut bucket.write].into_iter().flatten() {
            grantees.retain(|grantee| !ids.contains(grantee));
        }
    }
    // A later key with the same name must not be trusted instead.
    let global_keys = omitted.iter().filter(|key| key.bucket.is_none());
    let principals = global_keys
        .map(|key| key.name_in_cluster().clone())
        .chain(ids)
        .collect();
    for role in &mut declared.role {
        role.remove_principals(&principals);
    }
    Ok(omitted)
}

/// The declared IDs that belong to deleted keys.
async fn find_deleted(declared: &DeclaredState, node: &mut Client) -> Result<BTreeSet<String>, ClientError> {
    let existing: Vec<KeySummary> = node.get("/v1/keys").await?;
    let mut absent: BTreeSet<&String> = declared.key.iter().filter_map(|key| key.id.as_ref()).collect();
    for key in &existing {
        absent.remove(&key.id);
    }
    let mut deleted = BTreeSet::new();
    for id in absent {
        let check = ImportCheck {
            id: id.clone(),
            secret: PROBE_SECRET.to_owned(),
        };
        let result: Result<ImportState, ClientError> = node.post("/v1/keys/import/check", &check).await;
        if matches!(&result, Err(ClientError::Refused(error)) if error.status == StatusCode::CONFLICT) {
            deleted.insert(check.id);
        } else {
            result?;
        }
    }
    Ok(deleted)
}
