//! Operations on access keys that the setup of a backup and its restore share.

use std::collections::BTreeMap;

use serde_json::json;
use trellis_admin::{
    AttachmentChange, BucketSummary, Client, ClientError, ImportCheck, ImportState, KeySecret, NewKeyName, routes,
};
use trellis_env::Env;
use trellis_mirror::backup::Backup;
use trellis_store::{KeyReport, KeySummary};

use trellis_server::first_start::is_first_key_name;

pub(crate) async fn list_keys(node: &mut Client) -> Result<Vec<KeySummary>, ClientError> {
    Ok(node.send(routes::ListKeys).await?.into_iter().map(|report| report.key).collect())
}

pub(crate) async fn list_buckets(node: &mut Client) -> Result<Vec<BucketSummary>, ClientError> {
    Ok(node.send(routes::ListBuckets).await?.into_iter().map(|bucket| bucket.summary).collect())
}

/// Whether a key has the name that a node gives to the key of its first start.
pub(crate) fn is_first_key(key: &KeySummary) -> bool {
    key.qualified_name.is_none() && (is_first_key_name(&key.name) || key.name == "dev")
}

/// Whether a bucket is known to have no objects and no unfinished uploads.
pub(crate) fn is_empty(bucket: &BucketSummary) -> bool {
    (bucket.usage).is_some_and(|usage| usage.is_exact && usage.objects == 0 && usage.uploads == 0)
}

/// The first of the names `STEM`, `STEM-2` and so on that is not taken.
pub(crate) fn unused_name(stem: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let mut name = stem.to_owned();
    let mut number = 1;
    while is_taken(&name) {
        number += 1;
        name = format!("{stem}-{number}");
    }
    name
}

/// Creates a key without permissions, whose name no other key has.
pub(super) async fn create(node: &mut Client, stem: &str) -> Result<KeySecret, ClientError> {
    let keys = list_keys(node).await?;
    let request = NewKeyName {
        name: unused_name(stem, |name| keys.iter().any(|key| key.name == name)),
        creates_buckets: false,
        ..NewKeyName::default()
    };
    node.call(routes::CreateKey, &request).await
}

/// Creates the owner for a missing bucket whose own one does not exist, and returns its ID.
pub(crate) async fn create_owner(node: &mut Client, bucket: &str, backup: &Backup) -> Result<String, ClientError> {
    let KeySecret { id, name, .. } = create(node, &format!("{bucket}-owner")).await?;
    backup.note(&format!(
        "The bucket {bucket} belongs to the new key {name}, because its recorded owner does not exist. `trellis key rotate \
         {name}` prints a secret for that key."
    ));
    Ok(id)
}

/// Allows a new key these actions in all buckets. The policy belongs to the key, so it neither replaces a named policy nor
/// depends on one.
pub(super) async fn allow(node: &mut Client, id: &str, policy: &str, actions: &[&str]) -> Result<(), ClientError> {
    let statement = json!({ "Effect": "Allow", "Action": actions, "Resource": "*" });
    let document = json!({ "Version": "2012-10-17", "Statement": [statement] });
    let change = AttachmentChange {
        inline: Some(BTreeMap::from([(policy.to_owned(), document.to_string())])),
        ..AttachmentChange::default()
    };
    node.call(routes::ChangeKeyPolicies { key: id }, &change).await?;
    Ok(())
}

/// Whether the cluster has a key with this ID and this secret.
pub(super) async fn has_secret(node: &mut Client, id: &str, secret: &str) -> Result<bool, ClientError> {
    let check = ImportCheck { id: id.to_owned(), secret: secret.to_owned() };
    match node.call(routes::CheckKeyImport, &check).await {
        // The key was deleted, or no key can have these values.
        Err(ClientError::Refused(error)) if error.status < 500 => Ok(false),
        state => Ok(state? == ImportState::SameSecret),
    }
}

/// Whether the cluster accepts requests that are signed with this ID and this secret.
pub(super) async fn is_usable(node: &mut Client, id: &str, secret: &str) -> Result<bool, ClientError> {
    let keys = node.send(routes::ListKeys).await?;
    let now_ms = Env::real().clock.wall_us() / 1000;
    let is_active = |report: &KeyReport| {
        !report.disabled && !report.key.suspended && report.key.ends_ms.is_none_or(|ends_ms| now_ms < ends_ms)
    };
    let exists = keys.iter().any(|report| report.key.id == id && is_active(report));
    Ok(exists && has_secret(node, id, secret).await?)
}
