//! Plans the changes to the *documents* of a bucket: its policy and its CORS, lifecycle and website configurations.

use std::collections::BTreeSet;

use serde_json::Value;
use trellis_admin::{BucketDocuments, Documents, bucket_name, routes};
use trellis_s3api::bucket::{AccessKey, BucketId, BucketInfo};
use trellis_s3api::front::document::{Document, Kind};
use trellis_s3api::object::Timestamp;
use trellis_s3api::portal::BODY_MAX_BYTES;
use trellis_s3api::settings::exposure::{PublicThrough, public_through};
use trellis_s3api::settings::{Settings, SettingsChange};

use super::edit::Edit;
use super::inputs::DeclaredDocuments;
use super::plan::CurrentState;
use crate::declared::{DeclaredBucket, DeclaredState};

pub(super) struct DocumentPlan {
    /// `None` if the documents are already as declared.
    pub(super) change: Option<Edit>,
    /// The documents that make the bucket public after the change, unless public access is blocked.
    pub(super) public_through: Vec<PublicThrough>,
}

pub(super) fn plan(
    bucket: &DeclaredBucket,
    declared_documents: &DeclaredDocuments,
    declared: &DeclaredState,
    current: &CurrentState,
) -> Result<DocumentPlan, String> {
    let stored_documents = current.documents.get(&bucket.name).cloned().unwrap_or_default();
    let mut changed = declared_documents.clone();
    if let Some(Some(policy)) = declared_documents.get(&Kind::Policy) {
        check_source_buckets(policy, declared, current)?;
        let keys = principals(policy, bucket, declared, current)?;
        if is_same_policy(policy, &keys, &stored_documents) {
            changed.remove(&Kind::Policy);
        }
    }
    let stored = stored_documents.documents.present();
    let stored = |kind: Kind| stored.iter().find(|(other, _)| *other == kind).map(|(_, text)| *text);
    let text = |document: &Option<Document>| document.as_ref().map(|document| document.text.clone());
    // Lifecycle rules are paused after a forced layout (disaster recovery). Writing them again resumes them.
    let must_write = |kind: Kind, document: &Option<Document>| {
        document.is_some() && (kind == Kind::Policy || (kind == Kind::Lifecycle && stored_documents.lifecycle_paused))
    };
    changed.retain(|kind, document| must_write(*kind, document) || text(document).as_deref() != stored(*kind));

    let policy = declared_documents.get(&Kind::Policy).map_or_else(|| stored(Kind::Policy).map(str::to_owned), text);
    let public_through = exposure(&bucket.name, [(Kind::Policy.setting(), policy)].into())?;
    let sets_public_policy = changed.contains_key(&Kind::Policy) && public_through.contains(&PublicThrough::Policy);
    if sets_public_policy && stored_documents.rejects_public_policies {
        return Err("the policy is public, but the bucket blocks public policies; remove the block with \
                    `aws s3api delete-public-access-block`"
            .to_owned());
    }
    let change = Documents::from_fn(|kind| changed.get(&kind).map(|document| text(document).unwrap_or_default()));
    if serde_json::to_vec(&change).is_ok_and(|body| body.len() as u64 > BODY_MAX_BYTES) {
        return Err(format!(
            "the changed documents exceed {BODY_MAX_BYTES} bytes; set the largest one with an S3 client instead"
        ));
    }
    Ok(DocumentPlan { change: (!changed.is_empty()).then(|| edit(&bucket.name, &change)), public_through })
}

fn edit(bucket: &str, documents: &Documents) -> Edit {
    let changes = documents.present().into_iter().map(|(kind, text)| {
        let verb = if text.is_empty() { "remove" } else { "set" };
        format!("{verb} {}", kind.setting().name())
    });
    let line = format!("~ bucket {bucket}: {}", changes.collect::<Vec<_>>().join(", "));
    Edit::in_bucket(bucket, line, routes::SetDocuments { bucket }, documents)
}

/// Whether the stored policy matches the declared one. A policy's key names are resolved to key IDs when it is set, so
/// the policy also differs if a name now refers to another key.
fn is_same_policy(policy: &Document, keys: &BTreeSet<String>, stored_documents: &BucketDocuments) -> bool {
    let json = |text: &str| serde_json::from_str::<Value>(text.trim_start_matches('\u{feff}')).ok();
    stored_documents.documents.policy.as_deref().and_then(json) == json(&policy.text)
        && stored_documents.policy_keys.iter().eq(keys)
}

/// The IDs of the keys in a policy, resolved as PutBucketPolicy does. A key that does not exist yet appears as it is written.
fn principals(
    policy: &Document,
    bucket: &DeclaredBucket,
    declared: &DeclaredState,
    current: &CurrentState,
) -> Result<BTreeSet<String>, String> {
    let existing = current.buckets.iter().find(|found| found.name == bucket.name);
    let resolve = |name: &String| {
        let keys = || current.keys.iter();
        let by_id: Vec<_> = keys().filter(|key| key.id == *name).collect();
        let local = keys().filter(|key| existing.is_some_and(|bucket| key.has_name_in(&bucket.id, name)));
        let global = keys().filter(|key| key.has_global_name(name));
        let mut candidates = [by_id, local.collect(), global.collect()].into_iter();
        match candidates.find(|found| !found.is_empty()).as_deref() {
            Some([key]) => Ok(key.id.clone()),
            Some(_) => Err(format!(
                "the policy names {name}, but several access keys have that name; use an ID from `trellis key list`"
            )),
            None if declared.find_key(name).is_some() || declared.has_bucket_key(&bucket.name, name) => {
                Ok(name.clone())
            }
            None => Err(format!(
                "the policy names the access key {name}, which does not exist; add a [[key]] for it, or correct the name"
            )),
        }
    };
    policy.principals.iter().map(resolve).collect()
}

fn check_source_buckets(policy: &Document, declared: &DeclaredState, current: &CurrentState) -> Result<(), String> {
    let declared_aliases = declared.bucket.iter().flat_map(|bucket| &bucket.aliases);
    let mut aliases = current.buckets.iter().flat_map(|bucket| &bucket.aliases).chain(declared_aliases);
    match aliases.find(|alias| policy.source_buckets.contains(*alias)) {
        Some(alias) => Err(format!(
            "the policy uses the alias {alias} in s3:x-amz-copy-source; use the name that the bucket was created with"
        )),
        None => Ok(()),
    }
}

/// The settings through which a bucket would be public if it had only these documents.
fn exposure(name: &str, documents: SettingsChange) -> Result<Vec<PublicThrough>, String> {
    let (bucket, settings) = bucket_with(name, &documents)?;
    Ok(public_through(&bucket, &settings))
}

/// A bucket that has only these settings.
pub(super) fn bucket_with(name: &str, documents: &SettingsChange) -> Result<(BucketInfo, Settings), String> {
    let bucket = BucketInfo {
        id: BucketId([0; 16]),
        name: bucket_name(name).map_err(|error| error.to_string())?,
        created: Timestamp::from_ms(0),
        owner: AccessKey(String::new()),
        grants: Default::default(),
    };
    let settings = Settings::default().changed(documents).ok_or("the documents are too large")?;
    Ok((bucket, settings))
}
